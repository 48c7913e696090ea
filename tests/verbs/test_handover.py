"""Notes, questions, instructions, progress: what workers pass on to each other."""

from __future__ import annotations

from typing import Any

import pytest
from verbs.bench import LAPSE, Bench
from verbs.refusals import refused, refused_after_lapse, unchanged

from tessera.handover.models import Handover
from tessera.queue.models import Lease

VERBS = (
    "overview", "handover", "note", "notes", "ask", "answer", "question", "questions", "set_instructions",
    "instructions",
)  # fmt: skip
KIB = 1 << 10


def passed_on(lease: Lease) -> Handover:
    """What others pass on with a lease."""
    assert isinstance(lease.handover, Handover)
    return lease.handover


def test_a_failed_attempt_hands_over_to_the_next(bench: Bench) -> None:
    """The next holder has the notes on task and queue, how far the last one was, its checkpoint and the
    answer to its question; so has whoever works on a dead task that was requeued.
    """
    bench.queue("q", max_attempts=2)
    task_id = bench.enqueue(brief={"subject": "Audit  the\npages"})
    bench.store.note("Look at b.py, not at a.py.", queue="q", worker="ann")
    first = bench.claim(worker="one", handover=True)
    assert (passed_on(first).title, passed_on(first).checkpoint) == ("Audit the pages", None)
    bench.store.heartbeat(task_id, 1, progress="page 3", fraction=0.5, checkpoint={"page": 3})
    bench.store.heartbeat(task_id, 1, fraction=0.6)
    asked = bench.store.ask(task_id, 1, "Which licence?")
    bench.store.note("Page 4 is long.", task_id)
    bench.fail(first)
    assert bench.store.answer(asked.question_id, "MIT", worker="ann").answered_by == "ann"

    second = bench.claim(worker="two", handover=True)
    told = passed_on(second)
    assert [(one.text, one.worker) for one in told.notes] == [
        ("Look at b.py, not at a.py.", "ann"),
        ("Page 4 is long.", "one"),
    ]
    assert told.progress is not None
    assert (told.progress.line, told.progress.fraction, told.checkpoint) == ("page 3", 0.6, {"page": 3})
    assert [(one.question, one.asked_by, one.answer, one.answered_by) for one in told.questions] == [
        ("Which licence?", "one", "MIT", "ann")
    ]
    assert bench.store.handover(task_id) == told
    bench.fail(second)

    again = bench.store.requeue(task_id)
    third = passed_on(bench.claim(worker="three", handover=True))
    assert (third.title, third.notes, third.questions) == (told.title, told.notes, told.questions)
    assert (third.progress, third.checkpoint) == (None, {"page": 3})
    assert bench.store.note("It was the disk.", task_id).task_id == task_id  # also after its end
    assert [one.text for one in bench.store.handover(again).notes][-1] == "It was the disk."
    assert bench.store.verify().ok


def test_a_parks_question_outlives_its_time(bench: Bench) -> None:
    """A park's question is listed as open, stays so when the park's time is up, and can still be answered;
    whoever holds the task sees question, asker and answer together.
    """
    lease = bench.leased(task_id="t")
    bench.store.park("t", 1, "Which licence?", 5, input_schema={"type": "string"})
    (question,) = bench.store.questions(open=True).questions
    assert (question.question, question.park, question.asked_by) == ("Which licence?", 1, lease.worker)
    bench.world.pass_seconds(5)
    late = bench.claim(worker="late", handover=True)
    assert [one.input for one in late.inputs] == [{"timed_out": True}]
    (open_,) = passed_on(late).questions
    assert (open_.timed_out, open_.answered_at, open_.answer) == (True, None, None)
    assert bench.store.questions("t", open=True).questions == [open_]
    refused(bench, "invalid_request", bench.store.answer, question.question_id, 7)

    bench.store.answer(question.question_id, "MIT")
    (known,) = bench.store.handover("t").questions
    assert (known.answer, known.answered_at, known.timed_out) == ("MIT", bench.now(), False)
    assert bench.store.questions(open=True).questions == []


def test_answering_the_question_of_a_park_resumes_its_task(bench: Bench) -> None:
    """`answer` and `resume` do the same for a parked task, and either shows who answered."""
    key = bench.key(name="Ann")
    for verb in ("answer", "resume"):
        task_id = bench.parked(reason="go on?").task_id
        (question,) = bench.store.questions(task_id).questions
        if verb == "answer":
            key.answer(question.question_id, "yes")
        else:
            key.resume(task_id, "yes")
        assert bench.story(task_id)[-2:] == ["parked", "resumed"]
        answered = bench.store.question(question.question_id)
        assert (answered.answer, answered.answered_by) == ("yes", "Ann")
        assert [one.input for one in bench.claim().inputs] == ["yes"]
        assert (
            unchanged(bench, key.answer, question.question_id, "yes") == answered
        )  # a lost answer costs nothing


def test_instructions_are_shown_once(bench: Bench) -> None:
    """A worker gets the text of each version with one lease, and with that lease again if its answer was
    lost.
    """
    bench.store.set_instructions("q", "Read first.")
    bench.store.set_instructions("q", "Only for audits.", kind="audit")
    bench.store.set_instructions("q", "Not for these.", kind="other")
    for _ in range(4):
        bench.enqueue(kind="audit")
    claim: dict[str, Any] = {"handover": True, "idempotency_key": "1"}
    texts = [[one.text for one in passed_on(bench.claim(**claim)).instructions] for _ in range(2)]
    assert texts == [["Read first.", "Only for audits."]] * 2
    bench.world.pass_seconds(1)
    assert [one.text for one in passed_on(bench.claim(handover=True)).instructions] == [None, None]
    bench.store.set_instructions("q", "Read twice.")
    bench.store.set_instructions("q", "", kind="audit")
    (new,) = passed_on(bench.claim(handover=True)).instructions
    assert (new.text, new.version) == ("Read twice.", 2)
    assert [one.text for one in bench.store.instructions("q")] == ["Read twice.", "Not for these."]
    assert unchanged(bench, bench.store.set_instructions, "q", "Read twice.").version == 2


def test_the_short_list(bench: Bench) -> None:
    """A task's line has its title, who works on it since when and how far that is, or who did, and the last
    word.
    """
    bench.enqueue(brief={"name": "by its brief"}, title=" by itself ", task_id="a")
    bench.enqueue(brief={"goal": "first words"}, task_id="b")
    lease = bench.claim(worker="one")
    bench.world.pass_seconds(1)
    bench.store.heartbeat("a", 1, progress="reading")
    bench.store.ask("a", 1, "Really?")
    bench.store.note("a\nnote", "a")
    first, second = bench.store.overview("q").tasks
    assert first.progress is not None
    assert (first.title, first.state, first.worker, first.since) == (
        "by itself",
        "leased",
        "one",
        lease.claimed_at,
    )
    assert (first.progress.line, first.last_note, first.open_question) == ("reading", "a note", "Really?")
    assert (second.title, second.worker, second.progress) == ("first words", None, None)
    bench.fail(lease, "x" * 300)
    again = bench.store.overview(limit=1)
    assert (again.tasks[0].worker, len(again.tasks[0].last_error or ""), again.next) == ("one", 200, "a")
    assert [one.task_id for one in bench.store.overview(after="a").tasks] == ["b"]


def test_pages_and_events(bench: Bench) -> None:
    """Notes and questions come in pages; whoever follows the log hears of each, and of no text."""
    bench.leased(task_id="t")
    seq = bench.seq()
    notes = [bench.store.note(f"note {number}", "t") for number in range(3)]
    page = bench.store.notes("t", limit=2)
    assert (page.notes, bench.store.notes("t", after=page.next).notes) == (notes[:2], notes[2:])
    mine = bench.store.note("on the queue", queue="q")
    assert bench.store.notes(queue="q", after=notes[1].note_id).notes == [notes[2], mine]
    assert bench.store.notes(limit=1).notes == notes[:1]
    questions = [bench.store.ask("t", 1, f"question {number}") for number in range(3)]
    assert bench.store.ask("t", 1, "question 1") == questions[1]  # asked twice, it is the same question
    first = bench.store.questions(queue="q", limit=1)
    assert first.questions + bench.store.questions("t", after=first.next).questions == questions
    bench.store.answer(questions[0].question_id, 1)
    bench.store.set_instructions("q", "text")
    lines = bench.log(seq)
    assert [line.type for line in lines] == ["noted"] * 4 + ["asked"] * 3 + ["answered", "instructions_set"]
    assert [line.data for line in (lines[2], lines[4])] == [
        {"note_id": notes[2].note_id},
        {"question_id": questions[0].question_id},
    ]


@pytest.fixture
def asked(bench: Bench) -> str:
    """A question about the leased task `t`, asked by a key of its own."""
    bench.enqueue(task_id="t")
    asker = bench.key(name="asker")
    asker.claim("q", "w")
    question_id = asker.ask("t", 1, "why?").question_id
    refused(bench, "forbidden", asker.answer, question_id, 1)
    return question_id


def test_who_may_not(bench: Bench, asked: str) -> None:
    """Each verb refuses keys of other queues, what does not exist, and what is too long."""
    store, other, plain = bench.store, bench.key(queues=["other"]), bench.key()
    refused(bench, "forbidden", other.overview, "q")
    refused(bench, "forbidden", other.handover, "t")
    refused(bench, "forbidden", other.note, "text", "t")
    refused(bench, "forbidden", bench.key(kinds=["other"]).note, "text", "t")
    refused(bench, "forbidden", other.notes, queue="q")
    refused(bench, "forbidden", other.ask, "t", 1, "?")
    refused(bench, "forbidden", other.question, asked)
    refused(bench, "forbidden", other.questions, "t")
    refused(bench, "forbidden", other.instructions, "q")
    refused(bench, "forbidden", bench.key(queues=["other"], scopes=["admin"]).set_instructions, "q", "x")
    refused(bench, "scope_denied", plain.set_instructions, "q", "x")
    refused(bench, "scope_denied", plain.ask, "t", 1, "?")
    refused(bench, "not_found", store.overview, after="none")
    refused(bench, "not_found", store.handover, "none")
    refused(bench, "not_found", store.note, "text", queue="none")
    refused(bench, "not_found", store.notes, "t", after="none")
    refused(bench, "not_found", store.ask, "none", 1, "?")
    refused(bench, "not_found", store.answer, "none", 1)
    refused(bench, "not_found", store.question, "none")
    refused(bench, "not_found", store.questions, after="none")
    refused(bench, "not_found", store.set_instructions, "none", "x")
    refused(bench, "not_found", store.instructions, "none")
    refused(bench, "invalid_request", store.overview, limit=0)
    refused(bench, "invalid_request", store.handover, "")
    refused(bench, "invalid_request", store.note, "ü" * 4 * KIB + "x", "t")
    refused(bench, "invalid_request", store.note, "text", "t", queue="q")
    refused(bench, "invalid_request", store.notes, limit=0)
    refused(bench, "invalid_request", store.ask, "t", 1, "?", answer_schema={"type": "no type"})
    refused(bench, "invalid_request", store.question, "")
    refused(bench, "invalid_request", store.questions, limit=0)
    refused(bench, "invalid_request", store.set_instructions, "q", "ü" * 16 * KIB + "x")
    refused(bench, "invalid_request", store.instructions, "Q")
    refused(bench, "invalid_request", store.heartbeat, "t", 1, checkpoint="x" * 64 * KIB)


def test_what_has_ended(bench: Bench, asked: str) -> None:
    """Only the lease's holder asks, and an answer is given once: by whoever may start such work."""
    refused(bench, "stale_lease", bench.store.ask, "t", 2, "?")
    bench.world.pass_seconds(LAPSE)
    refused_after_lapse(bench, "stale_lease", bench.store.ask, "t", 1, "?")
    bench.store.answer(asked, {"because": 1})
    refused(bench, "invalid_state", bench.store.answer, asked, {"because": 2})
    bench.leased("q2" if bench.queue("q2") else "", task_id="w", effect_class="write-internal")
    question = bench.store.ask("w", 1, "?").question_id
    refused(bench, "scope_denied", bench.key().answer, question, 1)
