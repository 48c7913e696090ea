"""T27: a unique key deduplicates enqueues, even concurrent ones."""

from __future__ import annotations

from conformance.audit import audit
from conformance.bench import Bench, code_of, together


def test_concurrent_enqueues_create_one_task(bench: Bench) -> None:
    """Concurrent single and batch enqueues with one unique key return the same task and log one event."""
    queue, key = bench.queue(), bench.name("unique")
    spec = {"queue": queue, "kind": "review", "brief": {"pull_request": 7}, "unique_key": key}

    def enqueue(number: int) -> str:
        if number % 2:
            return bench.client.enqueue(spec)
        first, again = bench.client.enqueue_batch([spec, {**spec, "brief": {"n": number}}])
        assert first == again
        return first

    (task_id,) = set(together(8, enqueue))
    assert [event.task_id for event in bench.log() if event.type == "enqueued"] == [task_id]
    assert bench.counts(queue) == {"ready": 1}
    assert bench.enqueue(queue, unique_key=bench.name()) != task_id
    assert bench.enqueue(bench.queue(), unique_key=key) != task_id  # unique keys are per queue
    audit(bench)


def test_how_long_a_task_holds_its_key(bench: Bench) -> None:
    """A task holds its unique key until it is claimed, until it ends, or for a time after it succeeds.

    The holder keeps its brief, and a dependency on a deduplicated id resolves to the holder. A requeued task
    takes over the dead task's key.
    """
    queue, key = bench.queue(max_attempts=1), bench.name("unique")
    waits = bench.enqueue(queue, unique_key=key, unique_until="claimed")
    assert bench.enqueue(queue, unique_key=key, brief={"other": 1}) == waits
    assert bench.task(waits).brief == {"for": queue}
    lease = bench.claim(queue)
    runs = bench.enqueue(queue, unique_key=key)
    assert runs != waits
    bench.ok(lease)
    lease = bench.claim(queue)
    assert bench.enqueue(queue, unique_key=key) == lease.task_id == runs
    bench.fail(lease)
    again = bench.client.requeue(runs)
    assert bench.enqueue(queue, unique_key=key) == again
    bench.ok(bench.claim(queue))

    recent = bench.enqueue(queue, unique_key=key, unique_seconds=600)
    assert recent not in {waits, runs, again}
    bench.ok(bench.claim(queue))
    duplicate, after = bench.name("t"), bench.name("t")
    spec = {"queue": queue, "kind": "work", "brief": {}}
    batch = [
        {**spec, "unique_key": key, "task_id": duplicate},
        {**spec, "task_id": after, "depends_on": [duplicate]},
    ]
    assert bench.client.enqueue_batch(batch) == [recent, after]
    assert bench.task(after).depends_on == [recent]
    assert code_of(lambda: bench.task(duplicate)) == "not_found"
    audit(bench)


def test_invalid_unique_options_are_rejected(bench: Bench) -> None:
    """A malformed key, options without a key, and conflicting options are rejected."""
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
