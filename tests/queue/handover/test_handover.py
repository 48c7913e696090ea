"""Notes, questions, instructions and progress passed between workers."""

from __future__ import annotations

from typing import Any

import pytest

from tessera.queue.models import Handover, Lease
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused, refused_after_lapse, unchanged

KIB = 1 << 10


def handover_of(lease: Lease) -> Handover:
    """Return a lease's handover."""
    assert isinstance(lease.handover, Handover)
    return lease.handover


def test_a_failed_attempt_hands_over_to_the_next(harness: StoreHarness) -> None:
    """The next worker gets the notes, progress, checkpoint and answers, even after a requeue."""
    harness.queue("q", max_attempts=2)
    task_id = harness.enqueue(brief={"subject": "Audit  the\npages"})
    harness.store.note("Look at b.py, not at a.py.", queue="q", worker="ann")
    first = harness.claim(worker="one", handover=True)
    assert (handover_of(first).title, handover_of(first).checkpoint) == ("Audit the pages", None)
    harness.store.heartbeat(task_id, 1, progress="page 3", fraction=0.5, checkpoint={"page": 3})
    harness.store.heartbeat(task_id, 1, fraction=0.6)
    asked = harness.store.ask(task_id, 1, "Which licence?")
    harness.store.note("Page 4 is long.", task_id)
    harness.fail(first)
    assert harness.store.answer(asked.question_id, "MIT", worker="ann").answered_by == "ann"

    second = harness.claim(worker="two", handover=True)
    handover = handover_of(second)
    assert [(one.text, one.worker) for one in handover.notes] == [
        ("Look at b.py, not at a.py.", "ann"),
        ("Page 4 is long.", "one"),
    ]
    assert handover.progress is not None
    assert (handover.progress.line, handover.progress.fraction, handover.checkpoint) == (
        "page 3",
        0.6,
        {"page": 3},
    )
    assert [(one.question, one.asked_by, one.answer, one.answered_by) for one in handover.questions] == [
        ("Which licence?", "one", "MIT", "ann")
    ]
    assert harness.store.handover(task_id) == handover
    harness.fail(second)

    again = harness.store.requeue(task_id)
    third = handover_of(harness.claim(worker="three", handover=True))
    assert (third.title, third.notes, third.questions) == (handover.title, handover.notes, handover.questions)
    assert (third.progress, third.checkpoint) == (None, {"page": 3})
    # a finished task accepts notes too
    assert harness.store.note("It was the disk.", task_id).task_id == task_id
    assert [one.text for one in harness.store.handover(again).notes][-1] == "It was the disk."
    assert harness.store.verify().ok


def test_a_parks_question_outlives_its_time(harness: StoreHarness) -> None:
    """A park's question stays open after the park times out, and the next worker sees its answer."""
    lease = harness.leased(task_id="t")
    harness.store.park("t", 1, "Which licence?", 5, input_schema={"type": "string"})
    (question,) = harness.store.questions(open=True).questions
    assert (question.question, question.park, question.asked_by) == ("Which licence?", 1, lease.worker)
    harness.world.pass_seconds(5)
    late = harness.claim(worker="late", handover=True)
    assert [one.input for one in late.inputs] == [{"timed_out": True}]
    (open_,) = handover_of(late).questions
    assert (open_.timed_out, open_.answered_at, open_.answer) == (True, None, None)
    assert harness.store.questions("t", open=True).questions == [open_]
    refused(harness, "invalid_request", harness.store.answer, question.question_id, 7)

    harness.store.answer(question.question_id, "MIT")
    (known,) = harness.store.handover("t").questions
    assert (known.answer, known.answered_at, known.timed_out) == ("MIT", harness.now(), False)
    assert harness.store.questions(open=True).questions == []


def test_answering_the_question_of_a_park_resumes_its_task(harness: StoreHarness) -> None:
    """`answer` and `resume` both resume a parked task and record who answered."""
    key = harness.key(name="Ann")
    for verb in ("answer", "resume"):
        task_id = harness.parked(reason="go on?").task_id
        (question,) = harness.store.questions(task_id).questions
        if verb == "answer":
            key.answer(question.question_id, "yes")
        else:
            key.resume(task_id, "yes")
        assert harness.story(task_id)[-2:] == ["parked", "resumed"]
        answered = harness.store.question(question.question_id)
        assert (answered.answer, answered.answered_by) == ("yes", "Ann")
        assert [one.input for one in harness.claim().inputs] == ["yes"]
        assert (
            unchanged(harness, key.answer, question.question_id, "yes") == answered
        )  # repeating an answer is harmless


def test_instructions_are_shown_once(harness: StoreHarness) -> None:
    """A worker gets each version's text with one lease, and again only if that claim is replayed."""
    harness.store.set_instructions("q", "Read first.")
    harness.store.set_instructions("q", "Only for audits.", kind="audit")
    harness.store.set_instructions("q", "Not for these.", kind="other")
    for _ in range(4):
        harness.enqueue(kind="audit")
    claim: dict[str, Any] = {"handover": True, "idempotency_key": "1"}
    texts = [[one.text for one in handover_of(harness.claim(**claim)).instructions] for _ in range(2)]
    assert texts == [["Read first.", "Only for audits."]] * 2
    harness.world.pass_seconds(1)
    assert [one.text for one in handover_of(harness.claim(handover=True)).instructions] == [None, None]
    harness.store.set_instructions("q", "Read twice.")
    harness.store.set_instructions("q", "", kind="audit")
    (new,) = handover_of(harness.claim(handover=True)).instructions
    assert (new.text, new.version) == ("Read twice.", 2)
    assert [one.text for one in harness.store.instructions("q")] == ["Read twice.", "Not for these."]
    assert unchanged(harness, harness.store.set_instructions, "q", "Read twice.").version == 2


def test_the_short_list(harness: StoreHarness) -> None:
    """A task summary has the title, worker, start time, progress and latest note."""
    harness.enqueue(brief={"name": "by its brief"}, title=" by itself ", task_id="a")
    harness.enqueue(brief={"goal": "first words"}, task_id="b")
    lease = harness.claim(worker="one")
    harness.world.pass_seconds(1)
    harness.store.heartbeat("a", 1, progress="reading")
    harness.store.ask("a", 1, "Really?")
    harness.store.note("a\nnote", "a")
    first, second = harness.store.overview("q").tasks
    assert first.progress is not None
    assert (first.title, first.state, first.worker, first.since) == (
        "by itself",
        "leased",
        "one",
        lease.claimed_at,
    )
    assert (first.progress.line, first.last_note, first.open_question) == ("reading", "a note", "Really?")
    assert (second.title, second.worker, second.progress) == ("first words", None, None)
    harness.fail(lease, "x" * 300)
    again = harness.store.overview(limit=1)
    assert (again.tasks[0].worker, len(again.tasks[0].last_error or ""), again.next) == ("one", 200, "a")
    assert [one.task_id for one in harness.store.overview(after="a").tasks] == ["b"]


def test_pages_and_events(harness: StoreHarness) -> None:
    """Notes and questions are paginated, and each one logs an event without its text."""
    harness.leased(task_id="t")
    seq = harness.seq()
    notes = [harness.store.note(f"note {number}", "t") for number in range(3)]
    page = harness.store.notes("t", limit=2)
    assert (page.notes, harness.store.notes("t", after=page.next).notes) == (notes[:2], notes[2:])
    mine = harness.store.note("on the queue", queue="q")
    assert harness.store.notes(queue="q", after=notes[1].note_id).notes == [notes[2], mine]
    assert harness.store.notes(limit=1).notes == notes[:1]
    questions = [harness.store.ask("t", 1, f"question {number}") for number in range(3)]
    assert harness.store.ask("t", 1, "question 1") == questions[1]  # a repeated question is deduplicated
    first = harness.store.questions(queue="q", limit=1)
    assert first.questions + harness.store.questions("t", after=first.next).questions == questions
    harness.store.answer(questions[0].question_id, 1)
    harness.store.set_instructions("q", "text")
    lines = harness.log(seq)
    assert [line.type for line in lines] == ["noted"] * 4 + ["asked"] * 3 + ["answered", "instructions_set"]
    assert [line.data for line in (lines[2], lines[4])] == [
        {"note_id": notes[2].note_id},
        {"question_id": questions[0].question_id},
    ]


@pytest.fixture
def asked(harness: StoreHarness) -> str:
    """Ask a question about the leased task `t` with a new API key."""
    harness.enqueue(task_id="t")
    asker = harness.key(name="asker")
    asker.claim("q", "w")
    question_id = asker.ask("t", 1, "why?").question_id
    refused(harness, "forbidden", asker.answer, question_id, 1)
    return question_id


def test_permissions_and_limits(harness: StoreHarness, asked: str) -> None:
    """Each operation rejects keys for other queues, missing objects and oversized text."""
    store = harness.store
    other = harness.key(queues=["other"])
    plain = harness.key()
    refused(harness, "forbidden", other.overview, "q")
    refused(harness, "forbidden", other.handover, "t")
    refused(harness, "forbidden", other.note, "text", "t")
    refused(harness, "forbidden", harness.key(kinds=["other"]).note, "text", "t")
    refused(harness, "forbidden", other.notes, queue="q")
    refused(harness, "forbidden", other.ask, "t", 1, "?")
    refused(harness, "forbidden", other.question, asked)
    refused(harness, "forbidden", other.questions, "t")
    refused(harness, "forbidden", other.instructions, "q")
    refused(harness, "forbidden", harness.key(queues=["other"], scopes=["admin"]).set_instructions, "q", "x")
    refused(harness, "scope_denied", plain.set_instructions, "q", "x")
    refused(harness, "scope_denied", plain.ask, "t", 1, "?")
    refused(harness, "not_found", store.overview, after="none")
    refused(harness, "not_found", store.handover, "none")
    refused(harness, "not_found", store.note, "text", queue="none")
    refused(harness, "not_found", store.notes, "t", after="none")
    refused(harness, "not_found", store.ask, "none", 1, "?")
    refused(harness, "not_found", store.answer, "none", 1)
    refused(harness, "not_found", store.question, "none")
    refused(harness, "not_found", store.questions, after="none")
    refused(harness, "not_found", store.set_instructions, "none", "x")
    refused(harness, "not_found", store.instructions, "none")
    refused(harness, "invalid_request", store.overview, limit=0)
    refused(harness, "invalid_request", store.handover, "")
    refused(harness, "invalid_request", store.note, "ü" * 4 * KIB + "x", "t")
    refused(harness, "invalid_request", store.note, "text", "t", queue="q")
    refused(harness, "invalid_request", store.notes, limit=0)
    refused(harness, "invalid_request", store.ask, "t", 1, "?", answer_schema={"type": "no type"})
    refused(harness, "invalid_request", store.question, "")
    refused(harness, "invalid_request", store.questions, limit=0)
    refused(harness, "invalid_request", store.set_instructions, "q", "ü" * 16 * KIB + "x")
    refused(harness, "invalid_request", store.instructions, "Q")
    refused(harness, "invalid_request", store.heartbeat, "t", 1, checkpoint="x" * 64 * KIB)


def test_what_has_ended(harness: StoreHarness, asked: str) -> None:
    """Only the lease holder can ask. A question is answered once, by a key that may start the task."""
    refused(harness, "stale_lease", harness.store.ask, "t", 2, "?")
    harness.world.pass_seconds(LAPSE)
    refused_after_lapse(harness, "stale_lease", harness.store.ask, "t", 1, "?")
    harness.store.answer(asked, {"because": 1})
    refused(harness, "invalid_state", harness.store.answer, asked, {"because": 2})
    harness.leased("q2" if harness.queue("q2") else "", task_id="w", effect_class="write-internal")
    question = harness.store.ask("w", 1, "?").question_id
    refused(harness, "scope_denied", harness.key().answer, question, 1)
