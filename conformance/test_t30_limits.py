"""T30: no more tasks start than limits allow, whoever asks and however leases end, and those that may start
do.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from random import Random

from conformance.audit import audit
from conformance.bench import Bench, together
from tessera.library import Tessera
from tessera.queue.models import Event

WORKERS = 8
ENDS = {"submitted", "released", "retry_scheduled", "dead_lettered", "cancelled", "parked", "split"}


def work(client: Tessera, queue: str, worker: int) -> None:
    """Claim, and end each lease in some way, until nothing is left."""
    chance, misses = Random(worker), 0
    while misses < 60 and client.backlog(queue).ready + client.backlog(queue).leased:
        lease = client.claim(queue, f"worker-{worker}")
        if lease is None:
            misses += 1
            continue
        task_id, token = lease.task_id, lease.fencing_token
        match chance.randrange(12):
            case 0 | 1:
                client.release(task_id, token)
            case 2:
                client.submit(task_id, token, None, f"{task_id}:{token}", ok=False)
            case 3:
                client.cancel(task_id, "enough")
            case _:
                client.submit(task_id, token, None, f"{task_id}:{token}")


def most_leased(log: Iterable[Event], groups: Mapping[str, Sequence[str]]) -> Counter[str]:
    """How many tasks of each group were leased at once, by the log; `groups` has those of each task."""
    held: Counter[str] = Counter()
    most: Counter[str] = Counter()
    for line in log:
        failed = line.type == "submitted" and line.data == {"ok": False}  # the next line tells what follows
        ended = line.type in ENDS and line.fencing_token is not None and not failed
        for name in groups.get(line.task_id or "", ()):
            held[name] += (line.type == "claimed") - ended
            most[name] = max(most[name], held[name])
    assert not +held
    return most


def test_limits_hold_while_workers_race(bench: Bench) -> None:
    """8 workers claim and end 80 tasks of four accounts in every way. The log has no instant at which an
    account, or the queue, had more leases than it may; and everything is done in the end.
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
    most = most_leased(bench.log(), groups)
    assert most.pop(queue) <= 5
    assert max(most.values()) <= 2
    assert bench.counts(queue).keys() <= {"done", "cancelled"}
    audit(bench)


def test_each_in_turn(bench: Bench) -> None:
    """Among tasks of one priority those of one customer do not keep the others waiting."""
    queue = bench.queue()
    customers = {bench.enqueue(queue, uses=["customer:a"]): "a" for _ in range(6)}
    customers[bench.enqueue(queue, uses=["customer:b"])] = "b"
    customers[bench.enqueue(queue, uses=["customer:c"], priority=1)] = "c"
    order = [customers[bench.claim(queue).task_id] for _ in range(8)]
    assert "".join(order) == "cabaaaaa"
    audit(bench)


def test_a_pause_and_a_minute(bench: Bench) -> None:
    """What a provider refuses is paused by the worker that was refused; other tasks go on. An empty queue
    says how many tasks are held back.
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


def test_what_a_task_has_alone(bench: Bench) -> None:
    """Nobody works in a folder that another task has alone, in one inside it, or in one around it."""
    queue = bench.queue()
    names = {}
    for place in ("path:src/api", "path:src", "path:docs", "path:src/api/v1"):
        names[bench.enqueue(queue, alone=[place])] = place
    first, beside = bench.claim(queue), bench.claim(queue)
    assert [names[one.task_id] for one in (first, beside)] == ["path:src/api", "path:docs"]
    bench.idle(queue)
    bench.ok(first)
    around = bench.claim(queue)
    assert names[around.task_id] == "path:src"
    bench.idle(queue)
    bench.ok(around)
    assert names[bench.claim(queue).task_id] == "path:src/api/v1"
    audit(bench)


def test_a_lock_excludes_what_is_used_inside(bench: Bench) -> None:
    """A task that only uses something inside a locked path waits; one that uses a path around it does not."""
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
    """No younger task starts inside a path that a task waits for, until that task has run or is gone."""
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
    """300 blocked tasks do not keep a claim from the free one behind them."""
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
