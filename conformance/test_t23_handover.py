"""T23: what a holder says, asks and saves reaches the next one, and short lists tell what goes on."""

from __future__ import annotations

from typing import Any

from conformance.audit import audit
from conformance.bench import PAST_SHORT, Bench
from tessera.models import Handover, Lease


def passed_on(lease: Lease) -> Handover:
    """What others pass on with a lease."""
    assert isinstance(lease.handover, Handover)
    return lease.handover


def test_a_lapsed_attempt_hands_over(bench: Bench) -> None:
    """Notes, the answer to a question, the progress and the checkpoint of a lapsed attempt are on the next
    lease.
    """
    queue = bench.queue()
    task_id = bench.enqueue(queue, brief={"subject": "Which file"})
    client = bench.client
    client.note("It is b.py.", queue=queue, worker="ann")
    lease = bench.claim(queue, "first")
    question = client.ask(task_id, lease.fencing_token, "May I?", answer_schema={"type": "boolean"})
    checkpoint: dict[str, Any] = {"done": [1, 2]}
    client.heartbeat(task_id, lease.fencing_token, progress="halfway", fraction=0.5, checkpoint=checkpoint)
    (line,) = client.overview(queue).tasks
    assert (line.title, line.worker, line.open_question) == ("Which file", "first", "May I?")
    bench.shorten(lease)
    bench.pass_seconds(PAST_SHORT)
    bench.lengthen(queue)
    with bench.refused("invalid_request", task_id):
        client.answer(question.question_id, "perhaps")
    client.answer(question.question_id, True, worker="ann")

    told = passed_on(bench.claim(queue, "second", handover=True))
    assert [note.text for note in told.notes] == ["It is b.py."]
    assert [(one.question, one.asked_by, one.answer, one.answered_by) for one in told.questions] == [
        ("May I?", "first", True, "ann")
    ]
    assert told.progress is not None
    assert (told.progress.line, told.progress.fraction, told.checkpoint) == ("halfway", 0.5, checkpoint)
    assert told == client.handover(task_id)
    audit(bench)


def test_the_question_of_a_park_outlives_its_time(bench: Bench) -> None:
    """A park whose time is up leaves its question open; an answer that comes late is there for every later
    holder.
    """
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue, "asker")
    bench.client.park(task_id, lease.fencing_token, "which one?", 0.2)
    bench.pass_seconds(PAST_SHORT)
    bench.claim(queue, "late")
    (question,) = bench.client.questions(queue=queue, open=True).questions
    assert (question.question, question.asked_by, question.timed_out) == ("which one?", "asker", True)
    bench.client.answer(question.question_id, "b")
    (known,) = bench.client.handover(task_id).questions
    assert (known.question, known.answer, known.timed_out) == ("which one?", "b", False)
    assert bench.client.questions(queue=queue, open=True).questions == []
    audit(bench)


def test_instructions_come_once(bench: Bench) -> None:
    """A worker gets a queue's instructions with its first lease, and later ones only name their version."""
    queue = bench.queue()
    bench.client.set_instructions(queue, "Read first.")
    for _ in range(2):
        bench.enqueue(queue)
    (first,) = passed_on(bench.claim(queue, handover=True)).instructions
    bench.pass_seconds(0.01)
    (again,) = passed_on(bench.claim(queue, handover=True)).instructions
    assert (first.version, first.text, again.version, again.text) == (1, "Read first.", 1, None)
    audit(bench)
