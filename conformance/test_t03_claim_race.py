"""T03: a task is never leased to two workers at once, however many claim concurrently."""

from __future__ import annotations

from collections import Counter

import pytest

from conformance.audit import audit
from conformance.bench import LONG, Bench, together
from tessera.models import Lease

WORKERS = 8
TASKS = 1_000


def test_concurrent_claims_lease_each_task_once(bench: Bench) -> None:
    """When 8 workers race for 1,000 tasks, each task is leased once, to the worker that received it."""
    queue = bench.queue()

    def fill(number: int) -> list[str]:
        return [bench.enqueue(queue, brief={"n": n}) for n in range(number, TASKS, WORKERS)]

    enqueued = [task_id for share in together(WORKERS, fill) for task_id in share]
    assert bench.counts(queue) == {"ready": TASKS}

    def drain(number: int) -> list[Lease]:
        won = []
        while (lease := bench.client.claim(queue, f"worker-{number}")) is not None:
            won.append(lease)
        return won

    shares = together(WORKERS, drain)
    leases = [lease for share in shares for lease in share]
    assert Counter(lease.task_id for lease in leases) == Counter(enqueued)
    assert {lease.fencing_token for lease in leases} == {1}
    assert all(lease.worker == f"worker-{number}" for number, share in enumerate(shares) for lease in share)
    assert bench.counts(queue) == {"leased": TASKS}
    holders = {event.task_id: event.worker for event in bench.log() if event.type == "claimed"}
    assert holders == {lease.task_id: lease.worker for lease in leases}
    audit(bench)


def test_race_for_one_task_has_one_winner(bench: Bench) -> None:
    """When 8 workers race for one task, exactly one gets a lease, in each of 20 rounds."""
    queue = bench.queue()
    for _ in range(20):
        task_id = bench.enqueue(queue)
        results = together(WORKERS, lambda number: bench.client.claim(queue, f"worker-{number}"))
        leases = [result for result in results if result is not None]
        assert [(lease.task_id, lease.fencing_token) for lease in leases] == [(task_id, 1)]
        assert bench.task(task_id).worker == leases[0].worker
        bench.ok(leases[0])
    audit(bench)


def test_race_for_a_released_task_has_one_winner(bench: Bench) -> None:
    """Each race for a released task produces one lease with the next fencing token."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    for token in range(1, 11):
        results = together(WORKERS, lambda number: bench.client.claim(queue, f"worker-{number}"))
        tokens = [result.fencing_token for result in results if result is not None]
        assert tokens == [token]
        bench.client.release(task_id, token)
    assert bench.task(task_id).attempts == 10
    audit(bench)


def test_claims_are_ordered_by_priority_then_age(bench: Bench) -> None:
    """The highest priority is leased first, and ties go to the oldest task."""
    queue = bench.queue()
    low = [bench.enqueue(queue, priority=-5) for _ in range(2)]
    usual = [bench.enqueue(queue) for _ in range(3)]
    high = [bench.enqueue(queue, priority=1_000) for _ in range(2)]
    order = [bench.claim(queue).task_id for _ in range(7)]
    assert order[:2] == high
    assert order[2:5] == usual
    assert order[5:] == low
    audit(bench)


def test_batch_claims_are_ordered_by_priority_then_age(bench: Bench) -> None:
    """A batch claim returns the same tasks as repeated single claims, up to its limit."""
    queue = bench.queue()
    low, high = ([bench.enqueue(queue, priority=priority) for _ in range(3)] for priority in (-5, 5))
    first = bench.client.claim_batch(queue, "worker", 4)
    assert [lease.task_id for lease in first] == high + low[:1]
    assert {(lease.worker, lease.fencing_token, lease.attempts) for lease in first} == {("worker", 1, 1)}
    assert [lease.task_id for lease in bench.client.claim_batch(queue, "worker", 4)] == low[1:]
    assert bench.client.claim_batch(queue, "worker", 4) == []
    for limit in (0, 101):
        with bench.refused("invalid_request"):
            bench.client.claim_batch(queue, "worker", limit)
    for lease in first:
        bench.ok(lease)
    audit(bench)


def test_concurrent_batch_claims_lease_each_task_once(bench: Bench) -> None:
    """When 8 workers claim batches of up to 20 from two queues, each task is leased exactly once."""
    queues = [bench.queue(), bench.queue(weight=9)]
    specs = [{"queue": queues[n % 2], "kind": "work", "brief": {"n": n}} for n in range(TASKS)]
    enqueued = bench.client.enqueue_batch(specs)
    assert len(set(enqueued)) == TASKS

    def drain(number: int) -> list[str]:
        won: list[str] = []
        while leases := bench.client.claim_batch(queues, f"worker-{number}", 20 - number):
            won += [lease.task_id for lease in leases]
        return won

    shares = together(WORKERS, drain)
    assert Counter(task_id for share in shares for task_id in share) == Counter(enqueued)
    audit(bench)


def test_several_queues_are_served_by_weight(bench: Bench) -> None:
    """With weights 1 and 4, the lighter queue gets about a fifth of the leases. Empty and paused queues get
    none.
    """
    light, heavy, empty, paused = (bench.queue(weight=weight) for weight in (1, 4, 1_000, 1_000))
    for queue in (light, heavy, paused):
        bench.client.enqueue_batch([{"queue": queue, "kind": "work", "brief": {}}] * 400)
    bench.client.pause_queue(paused)
    served: Counter[str] = Counter()
    for _ in range(4):
        leases = bench.client.claim_batch([empty, light, paused, heavy], "worker", 100)
        served.update(lease.queue for lease in leases)
    assert served[light] + served[heavy] == 400
    assert 40 <= served[light] <= 120  # five standard deviations either way
    lease = bench.client.claim([light, empty], "worker")
    assert lease is not None
    assert lease.queue == light
    audit(bench)


def test_filtered_claim_skips_other_tasks(bench: Bench) -> None:
    """Kind and effect class filters skip non-matching tasks, even those with higher priority."""
    queue = bench.queue()
    for _ in range(20):
        bench.enqueue(queue, kind="loud", priority=1_000)
    wanted = bench.enqueue(queue, kind="quiet", effect_class="write-internal")
    bench.idle(queue, kinds=["other"])
    bench.idle(queue, kinds=["loud"], effect_classes=["write-internal"])
    bench.idle(queue, kinds=["quiet"], effect_classes=["read"])
    lease = bench.claim(queue, kinds=["quiet", "other"], effect_classes=["write-internal"])
    assert (lease.task_id, lease.kind, lease.effect_class) == (wanted, "quiet", "write-internal")
    audit(bench)


def test_filtered_claim_keeps_the_order(bench: Bench) -> None:
    """A claim filtered by kind still orders tasks by priority, then by age."""
    queue = bench.queue()
    low = bench.enqueue(queue, kind="b", priority=-5)
    usual = [bench.enqueue(queue, kind=kind) for kind in ("b", "a", "b")]
    bench.enqueue(queue, kind="c", priority=9)
    high = [bench.enqueue(queue, kind=kind, priority=5) for kind in ("a", "b")]
    assert [bench.claim(queue, kinds=["b", "a"]).task_id for _ in range(6)] == [*high, *usual, low]
    bench.idle(queue, kinds=["b", "a"])
    audit(bench)


def test_pausing_a_queue_stops_only_claims(bench: Bench) -> None:
    """A paused queue grants no new leases, but existing leases and enqueues still work."""
    queue = bench.queue()
    bench.enqueue(queue)
    lease = bench.claim(queue)
    assert bench.client.pause_queue(queue).paused
    later = bench.enqueue(queue)
    bench.idle(queue)
    bench.client.heartbeat(lease.task_id, lease.fencing_token)
    assert bench.ok(lease).state == "done"
    assert not bench.client.resume_queue(queue).paused
    assert bench.claim(queue).task_id == later
    audit(bench)


def test_delayed_task_is_claimable_after_its_delay(bench: Bench) -> None:
    """A task enqueued with a delay becomes claimable only after the delay."""
    queue = bench.queue()
    task_id = bench.enqueue(queue, delay_seconds=2)
    not_before = bench.task(task_id).not_before
    assert not_before is not None
    bench.idle(queue)
    bench.pass_until(not_before)
    assert bench.claim(queue).task_id == task_id
    audit(bench)


def test_redefining_a_queue_keeps_omitted_settings(bench: Bench) -> None:
    """Redefining a queue changes only the given settings, and out-of-range values are rejected."""
    queue = bench.queue(max_attempts=7)
    assert bench.client.define_queue(queue, weight=5).max_attempts == 7
    stored = {config.name: config for config in bench.client.queues()}[queue]
    assert (stored.max_attempts, stored.weight, stored.paused) == (7, 5, False)
    assert stored.heartbeat_seconds == LONG["heartbeat_seconds"]
    out_of_bounds = {"heartbeat_seconds": 0, "miss_limit": 11, "lease_seconds": 3_601, "max_attempts": 21}
    for setting, value in out_of_bounds.items():
        with bench.refused("invalid_request"):
            bench.client.define_queue(queue, **{setting: value})
    assert {config.name: config for config in bench.client.queues()}[queue] == stored
    bench.enqueue(queue)
    audit(bench)


@pytest.mark.parametrize(
    "name", ["", "Upper", "-dash", "a" * 65, "line\n", "space here", "ünïcode"], ids=repr
)
def test_invalid_queue_names_are_rejected(bench: Bench, name: str) -> None:
    """An invalid name is rejected and creates no queue."""
    queues = [config.name for config in bench.client.queues()]
    with bench.refused("invalid_request"):
        bench.client.define_queue(name)
    assert [config.name for config in bench.client.queues()] == queues
