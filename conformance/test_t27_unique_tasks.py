"""T27: a key has one task at a time, however many ask for it."""

from __future__ import annotations

from conformance.audit import audit
from conformance.bench import Bench, code_of, together


def test_one_task_for_many_who_ask_at_the_same_time(bench: Bench) -> None:
    """Everybody is answered with the same task, alone and in batches, and the log has one."""
    queue, key = bench.queue(), bench.name("unique")
    spec = {"queue": queue, "kind": "review", "brief": {"pull_request": 7}, "unique_key": key}

    def ask(number: int) -> str:
        if number % 2:
            return bench.client.enqueue(spec)
        first, again = bench.client.enqueue_batch([spec, {**spec, "brief": {"n": number}}])
        assert first == again
        return first

    (task_id,) = set(together(8, ask))
    assert [line.task_id for line in bench.log() if line.type == "enqueued"] == [task_id]
    assert bench.counts(queue) == {"ready": 1}
    assert bench.enqueue(queue, unique_key=bench.name()) != task_id
    assert bench.enqueue(bench.queue(), unique_key=key) != task_id  # a key belongs to its queue
    audit(bench)


def test_how_long_a_task_stands_for_its_key(bench: Bench) -> None:
    """Until it was claimed, until it has ended, or for a time after it has succeeded. The task that stands
    keeps its brief, and a task that depends on the id that was not made waits for the one that stands. A
    requeued task stands for the dead one.
    """
    queue, once = bench.queue(max_attempts=1), bench.name("unique")
    waits = bench.enqueue(queue, unique_key=once, unique_until="claimed")
    assert bench.enqueue(queue, unique_key=once, brief={"other": 1}) == waits
    assert bench.task(waits).brief == {"for": queue}
    lease = bench.claim(queue)
    runs = bench.enqueue(queue, unique_key=once)
    assert runs != waits
    bench.ok(lease)
    lease = bench.claim(queue)
    assert bench.enqueue(queue, unique_key=once) == lease.task_id == runs
    bench.fail(lease)
    again = bench.client.requeue(runs)
    assert bench.enqueue(queue, unique_key=once) == again
    bench.ok(bench.claim(queue))

    lately = bench.enqueue(queue, unique_key=once, unique_seconds=600)
    assert lately not in {waits, runs, again}
    bench.ok(bench.claim(queue))
    not_made, after = bench.name("t"), bench.name("t")
    spec = {"queue": queue, "kind": "work", "brief": {}}
    batch = [
        {**spec, "unique_key": once, "task_id": not_made},
        {**spec, "task_id": after, "depends_on": [not_made]},
    ]
    assert bench.client.enqueue_batch(batch) == [lately, after]
    assert bench.task(after).depends_on == [lately]
    assert code_of(lambda: bench.task(not_made)) == "not_found"
    audit(bench)


def test_a_key_that_says_too_little_or_too_much(bench: Bench) -> None:
    """A time without a key, and one that would count from two instants, are refused."""
    queue = bench.queue()
    for wrong in (
        {"unique_seconds": 5},
        {"unique_until": "ended"},
        {"unique_key": "a b"},
        {
            "unique_key": "a",
            "unique_until": "claimed",
            "unique_seconds": 5,
        },
    ):
        assert code_of(lambda wrong=wrong: bench.enqueue(queue, **wrong)) == "invalid_request"
    assert bench.counts(queue) == {}
