"""T30: limits are never exceeded, and they block only the tasks that they apply to."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from random import Random

from conformance.audit import audit
from conformance.bench import Bench, together
from tessera.library import Tessera
from tessera.models import Event

WORKERS = 8
ENDS = {"submitted", "released", "retry_scheduled", "dead_lettered", "cancelled", "parked", "split"}


def work(client: Tessera, queue: str, worker: int) -> None:
    """Claim tasks and end each lease in a random way until no work is left."""
    rng, misses = Random(worker), 0
    while misses < 60 and client.backlog(queue).ready + client.backlog(queue).leased:
        lease = client.claim(queue, f"worker-{worker}")
        if lease is None:
            misses += 1
            continue
        task_id, token = lease.task_id, lease.fencing_token
        match rng.randrange(12):
            case 0 | 1:
                client.release(task_id, token)
            case 2:
                client.submit(task_id, token, None, f"{task_id}:{token}", ok=False)
            case 3:
                client.cancel(task_id, "enough")
            case _:
                client.submit(task_id, token, None, f"{task_id}:{token}")


def most_leased(log: Iterable[Event], groups: Mapping[str, Sequence[str]]) -> Counter[str]:
    """Return each group's peak number of concurrent leases. `groups` maps task ids to their groups."""
    held: Counter[str] = Counter()
    peak: Counter[str] = Counter()
    for event in log:
        failed = event.type == "submitted" and event.data == {"ok": False}  # the next event ends the lease
        ended = event.type in ENDS and event.fencing_token is not None and not failed
        for name in groups.get(event.task_id or "", ()):
            held[name] += (event.type == "claimed") - ended
            peak[name] = max(peak[name], held[name])
    assert not +held
    return peak


def test_limits_hold_while_workers_race(bench: Bench) -> None:
    """Queue and account concurrency limits hold while 8 workers process 80 tasks of four accounts.

    Leases end in various ways, and every task finishes.
    """
    queue = bench.queue(max_attempts=20, backoff_base_seconds=0)
    bench.client.define_limit(queue, at_once=5)
    bench.client.define_limit(queue, resource="account:*", at_once=2)
    groups = {}
    for number in range(80):
        account = f"account:{number % 4}"
        groups[bench.enqueue(queue, uses=[account])] = (queue, account)
    together(WORKERS, lambda worker: work(bench.client, queue, worker))
    work(bench.client, queue, WORKERS)
    peak = most_leased(bench.log(), groups)
    assert peak.pop(queue) <= 5
    assert max(peak.values()) <= 2
    assert bench.counts(queue).keys() <= {"done", "cancelled"}
    audit(bench)


def test_a_shared_limit_holds_across_queues(bench: Bench) -> None:
    """A shared concurrency limit holds while workers race in two queues, and a pause applies to both."""
    queues = [bench.queue(max_attempts=20, backoff_base_seconds=0) for _ in range(2)]
    account = f"account:{bench.name()}"
    bench.client.define_shared_limit(account, at_once=2)
    groups = {bench.enqueue(queue, uses=[account]): (account,) for queue in queues * 6}
    together(4, lambda worker: work(bench.client, queues[worker % 2], worker))
    for queue in queues:
        work(bench.client, queue, WORKERS)
    assert most_leased(bench.log(), groups)[account] <= 2
    assert all(bench.counts(queue).keys() <= {"done", "cancelled"} for queue in queues)
    bench.enqueue(queues[0], uses=[account])
    bench.client.pause_starts(queues[1], 600, resource=account)
    bench.idle(queues[0])
    bench.client.remove_shared_limit(account)
    bench.claim(queues[0])
    audit(bench)


def test_resources_are_served_round_robin(bench: Bench) -> None:
    """At equal priority, one customer's backlog does not starve other customers."""
    queue = bench.queue()
    customers = {bench.enqueue(queue, uses=["customer:a"]): "a" for _ in range(6)}
    customers[bench.enqueue(queue, uses=["customer:b"])] = "b"
    customers[bench.enqueue(queue, uses=["customer:c"], priority=1)] = "c"
    order = [customers[bench.claim(queue).task_id] for _ in range(8)]
    assert "".join(order) == "cabaaaaa"
    audit(bench)


def test_resource_pause_and_rate_limit(bench: Bench) -> None:
    """A worker can pause a throttled resource while other tasks continue.

    Tasks blocked by a pause or a rate limit are reported as held back.
    """
    queue = bench.queue()
    for _ in range(2):
        bench.enqueue(queue, uses=["account:a"])
    worker = bench.backend.keyed(queues=[queue])
    lease = worker.claim(queue, "w")
    assert lease is not None
    worker.release(lease.task_id, lease.fencing_token, pause_seconds=1.5)
    bench.enqueue(queue, kind="other", task_id=(free := bench.name()))
    assert bench.claim(queue).task_id == free
    bench.idle(queue)
    assert bench.client.backlog(queue).held_back == 2
    bench.pass_seconds(1.6)
    bench.claim(queue)
    bench.client.define_limit(queue, per_minute=1)
    bench.claim(queue)
    bench.enqueue(queue)
    bench.idle(queue)
    assert bench.client.limits(queue).held_back == 1
    audit(bench)


def test_exclusive_lock_covers_parents_and_children(bench: Bench) -> None:
    """An exclusive lock on a path blocks locks on its parent and child paths."""
    queue = bench.queue()
    names = {}
    for place in ("path:src/api", "path:src", "path:docs", "path:src/api/v1"):
        names[bench.enqueue(queue, alone=[place])] = place
    first, beside = bench.claim(queue), bench.claim(queue)
    assert [names[item.task_id] for item in (first, beside)] == ["path:src/api", "path:docs"]
    bench.idle(queue)
    bench.ok(first)
    around = bench.claim(queue)
    assert names[around.task_id] == "path:src"
    bench.idle(queue)
    bench.ok(around)
    assert names[bench.claim(queue).task_id] == "path:src/api/v1"
    audit(bench)


def test_a_lock_excludes_what_is_used_inside(bench: Bench) -> None:
    """A lock on a path blocks tasks that use a child path, but not tasks that use a parent path."""
    queue = bench.queue()
    bench.enqueue(queue, alone=["path:src/api"])
    lock = bench.claim(queue)
    inside, around = (bench.enqueue(queue, uses=[path]) for path in ("path:src/api/v1", "path:src"))
    assert bench.claim(queue).task_id == around
    bench.idle(queue)
    bench.ok(lock)
    assert bench.claim(queue).task_id == inside
    audit(bench)


def test_a_waiting_lock_is_reserved(bench: Bench) -> None:
    """A task waiting for a path lock blocks newer tasks inside that path until it runs or is cancelled."""
    queue = bench.queue()
    bench.enqueue(queue, alone=["path:src/a"])
    running = bench.claim(queue)
    cancelled, wide = (bench.enqueue(queue, alone=["path:src"], priority=n) for n in (3, 1))
    urgent = bench.enqueue(queue, alone=["path:src/b"], priority=2)
    narrow = bench.enqueue(queue, uses=["path:src/c"])
    bench.idle(queue)
    assert bench.client.backlog(queue).held_back == 4
    bench.client.cancel(cancelled, "not needed")
    bench.ok(running)
    for expected in (urgent, wide, narrow):
        lease = bench.claim(queue)
        assert lease.task_id == expected
        bench.idle(queue)
        bench.ok(lease)
    audit(bench)


def test_many_tasks_behind_one_lock(bench: Bench) -> None:
    """A claim finds the one available task behind 300 blocked tasks."""
    queue = bench.queue()
    bench.enqueue(queue, alone=["path:src"])
    bench.claim(queue)
    bench.client.enqueue_batch(
        {"queue": queue, "kind": "k", "brief": {}, "alone": [f"path:src/{n}"]} for n in range(300)
    )
    free = bench.enqueue(queue, alone=["path:docs"])
    assert bench.claim(queue).task_id == free
    assert bench.client.backlog(queue).held_back == 300
    audit(bench)
