"""T23: notes, answers, progress and checkpoints reach a task's next lease holder."""

from __future__ import annotations

from typing import Any

from conformance.audit import audit
from conformance.bench import PAST_SHORT, Bench
from tessera.models import Handover, Lease


def handover_of(lease: Lease) -> Handover:
    """Return a lease's handover, asserting that it has one."""
    assert isinstance(lease.handover, Handover)
    return lease.handover


def test_next_lease_receives_the_handover(bench: Bench) -> None:
    """After a lease expires, the next lease includes the notes, answers, progress and checkpoint."""
    queue = bench.queue()
    task_id = bench.enqueue(queue, brief={"subject": "Which file"})
    client = bench.client
    client.note("It is b.py.", queue=queue, worker="ann")
    lease = bench.claim(queue, "first")
    question = client.ask(task_id, lease.fencing_token, "May I?", answer_schema={"type": "boolean"})
    checkpoint: dict[str, Any] = {"done": [1, 2]}
    client.heartbeat(task_id, lease.fencing_token, progress="halfway", fraction=0.5, checkpoint=checkpoint)
    (summary,) = client.overview(queue).tasks
    assert (summary.title, summary.worker, summary.open_question) == ("Which file", "first", "May I?")
    with bench.refused("invalid_request", task_id):
        client.answer(question.question_id, "perhaps")
    bench.shorten(lease)
    bench.pass_seconds(PAST_SHORT)
    bench.lengthen(queue)
    client.answer(question.question_id, True, worker="ann")

    received = handover_of(bench.claim(queue, "second", handover=True))
    assert [note.text for note in received.notes] == ["It is b.py."]
    assert [(item.question, item.asked_by, item.answer, item.answered_by) for item in received.questions] == [
        ("May I?", "first", True, "ann")
    ]
    assert received.progress is not None
    assert (received.progress.line, received.progress.fraction, received.checkpoint) == (
        "halfway",
        0.5,
        checkpoint,
    )
    assert received == client.handover(task_id)
    audit(bench)


def test_question_stays_open_after_its_park_times_out(bench: Bench) -> None:
    """A timed-out park leaves its question open, and a late answer appears in the handover."""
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


def test_instructions_are_sent_once(bench: Bench) -> None:
    """A worker's first lease includes the queue's instructions. Later leases include only their version."""
    queue = bench.queue()
    bench.client.set_instructions(queue, "Read first.")
    for _ in range(2):
        bench.enqueue(queue)
    (first,) = handover_of(bench.claim(queue, handover=True)).instructions
    bench.pass_seconds(0.01)
    (again,) = handover_of(bench.claim(queue, handover=True)).instructions
    assert (first.version, first.text, again.version, again.text) == (1, "Read first.", 1, None)
    audit(bench)
