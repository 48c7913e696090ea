"""T07: requests are safe to retry. A repeated submit is stored once, and a key belongs to one task."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from conformance.audit import audit
from conformance.bench import PAST_SHORT, SHORT, Bench, code_of, together
from tessera.core.errors import TesseraError
from tessera.models import Lease


def test_repeated_submit_stores_one_result(bench: Bench) -> None:
    """A replay returns the original receipt, marked as replayed, and writes nothing."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    key = bench.name("k")
    first = bench.ok(lease, {"answer": 42}, key)
    assert (first.task_id, first.fencing_token, first.idempotency_key) == (task_id, lease.fencing_token, key)
    before = bench.log()
    again = bench.client.submit(task_id, lease.fencing_token, {"answer": 42}, key)
    assert again == replace(first, replayed=True)
    assert bench.log() == before
    assert [result.idempotency_key for result in bench.client.results(task_id)] == [key]
    audit(bench)


def test_replay_ignores_changed_arguments(bench: Bench) -> None:
    """A replay with a different output, outcome or token still returns the original receipt."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    key = bench.name("k")
    first = bench.ok(lease, {"answer": 42}, key)
    expected = replace(first, replayed=True)
    assert bench.client.submit(task_id, lease.fencing_token, "other", key) == expected
    assert bench.client.submit(task_id, lease.fencing_token, None, key, ok=False, error="no") == expected
    assert bench.client.submit(task_id, lease.fencing_token + 7, None, key) == expected
    assert [result.output for result in bench.client.results(task_id)] == [{"answer": 42}]
    audit(bench)


def test_failed_submit_replays_after_a_new_claim(bench: Bench) -> None:
    """Replaying a failed submit returns its receipt and does not affect the task's new lease."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    key = bench.name("k")
    first = bench.client.submit(task_id, lease.fencing_token, None, key, ok=False, error="no luck")
    assert (first.ok, first.replayed, first.state) == (False, False, "ready")
    holder = bench.claim(queue, "next")
    assert bench.client.submit(task_id, lease.fencing_token, None, key) == replace(first, replayed=True)
    assert bench.task(task_id).worker == "next"
    assert bench.task(task_id).failures == 1
    assert bench.ok(holder).state == "done"
    assert len(bench.client.results(task_id)) == 2
    audit(bench)


def test_replay_works_after_the_lease_ends(bench: Bench) -> None:
    """A late retry of a stored submit returns its receipt instead of `stale_lease`."""
    queue = bench.queue(**SHORT)
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    key = bench.name("k")
    first = bench.ok(lease, "done in time", key)
    bench.pass_seconds(PAST_SHORT)
    assert bench.client.submit(task_id, lease.fencing_token, "done in time", key) == replace(
        first, replayed=True
    )
    with bench.refused("stale_lease", task_id):
        bench.client.submit(task_id, lease.fencing_token, "done in time", bench.name("k"))
    audit(bench)


def test_key_used_for_another_task_is_rejected(bench: Bench) -> None:
    """Idempotency keys are global, so reuse for a task in any queue is a conflict that changes nothing."""
    queues = [bench.queue(), bench.queue()]
    first, second = (bench.enqueue(queue) for queue in queues)
    key = bench.name("k")
    bench.ok(bench.claim(queues[0]), "same", key)
    lease = bench.claim(queues[1])
    with bench.refused("idempotency_conflict", first, second):
        bench.client.submit(second, lease.fencing_token, "same", key)
    assert bench.state(second) == "leased"
    assert bench.ok(lease, "same").state == "done"
    audit(bench)


def test_invalid_idempotency_keys_are_rejected(bench: Bench) -> None:
    """A key must be 1 to 255 visible ASCII characters. An invalid key leaves the lease intact."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    invalid_keys: list[Any] = ["", "a b", "tab\t", "line\n", "x" * 256, "schlüssel", None]
    for key in invalid_keys:
        with bench.refused("invalid_request", task_id):
            bench.client.submit(task_id, lease.fencing_token, None, key)
    longest = bench.name("k").ljust(255, "~")
    assert bench.ok(lease, None, longest).idempotency_key == longest
    audit(bench)


def test_concurrent_identical_submits_store_one_result(bench: Bench) -> None:
    """Of 8 identical concurrent submits, one is stored and seven are replays."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    key = bench.name("k")
    receipts = together(8, lambda _: bench.client.submit(task_id, lease.fencing_token, [1, 2], key))
    assert sorted(receipt.replayed for receipt in receipts) == [False] + [True] * 7
    assert len({replace(receipt, replayed=False) for receipt in receipts}) == 1
    assert len(bench.client.results(task_id)) == 1
    audit(bench)


def test_concurrent_distinct_submits_have_one_winner(bench: Bench) -> None:
    """Of 8 concurrent submits with different keys, one succeeds and the rest are `stale_lease`."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    keys = [bench.name("k") for _ in range(8)]
    codes = together(
        8, lambda n: code_of(lambda: bench.client.submit(task_id, lease.fencing_token, n, keys[n]))
    )
    assert sorted(map(str, codes)) == ["None"] + ["stale_lease"] * 7
    stored = bench.client.results(task_id)
    assert [(result.output, result.idempotency_key) for result in stored] == [
        (codes.index(None), keys[codes.index(None)])
    ]
    audit(bench)


def test_repeated_claim_returns_the_live_lease(bench: Bench) -> None:
    """A repeated claim returns the same lease while it is live, and claims a new task afterwards."""
    queue = bench.queue()
    tasks = [bench.enqueue(queue) for _ in range(2)]
    key = bench.name("k")
    lease = bench.claim(queue, idempotency_key=key)
    assert bench.claim(queue, idempotency_key=key) == lease
    assert bench.task(lease.task_id).attempts == 1
    bench.ok(lease)
    assert [lease.task_id, bench.claim(queue, idempotency_key=key).task_id] == tasks
    assert bench.counts(queue) == {"leased": 1, "done": 1}
    audit(bench)


def test_claim_keys_are_scoped_to_api_key_and_queue(bench: Bench) -> None:
    """The same idempotency key makes a separate claim with another API key or on another queue."""
    queue, other = bench.queue(), bench.queue()
    for name in (queue, queue, other):
        bench.enqueue(name)
    mine, theirs = bench.backend.keyed(queues=[queue, other]), bench.backend.keyed(queues=[queue])
    key = bench.name("k")
    first = mine.claim(queue, "me", idempotency_key=key)
    second = theirs.claim(queue, "them", idempotency_key=key)
    third = mine.claim(other, "me", idempotency_key=key)
    assert first is not None
    assert second is not None
    assert third is not None
    assert len({first.task_id, second.task_id, third.task_id}) == 3
    assert mine.claim(queue, "me", idempotency_key=key) == first
    audit(bench)


def test_enqueueing_an_existing_id_changes_nothing(bench: Bench) -> None:
    """Enqueueing an existing id is a no-op in the same queue and a conflict in another queue."""
    queue, other = bench.queue(), bench.queue()
    task_id = bench.name("task")
    assert bench.enqueue(queue, task_id=task_id, brief={"v": 1}) == task_id
    assert bench.enqueue(queue, task_id=task_id, brief={"v": 2}, priority=9) == task_id
    assert bench.task(task_id).brief == {"v": 1}
    bench.ok(bench.claim(queue))
    assert bench.enqueue(queue, task_id=task_id) == task_id
    assert bench.state(task_id) == "done"
    with bench.refused("idempotency_conflict", task_id):
        bench.enqueue(other, task_id=task_id)
    assert bench.story(task_id).count("enqueued") == 1
    assert bench.counts(other) == {}
    audit(bench)


def test_concurrent_enqueues_of_one_id_create_one_task(bench: Bench) -> None:
    """When 8 threads enqueue the same id, all of them get that id and one task is created."""
    queue = bench.queue()
    task_id = bench.name("task")
    results = together(8, lambda _: bench.client.enqueue(queue=queue, kind="work", brief={}, task_id=task_id))
    assert results == [task_id] * 8
    assert bench.counts(queue) == {"ready": 1}
    audit(bench)


def test_batch_enqueue_is_atomic(bench: Bench) -> None:
    """One invalid task rejects the whole batch. A valid batch creates each id once and can be repeated."""
    queue, other = bench.queue(), bench.queue()
    known, fresh = bench.enqueue(queue), bench.name("task")
    taken = bench.enqueue(other)

    def spec(**fields: Any) -> dict[str, Any]:
        return {"queue": queue, "kind": "work", "brief": {}, **fields}

    good = [spec(task_id=known), spec(task_id=fresh), spec(task_id=fresh), spec(depends_on=[fresh, known])]
    for code, fault in (
        ("not_found", spec(queue=bench.name("q"))),
        ("not_found", spec(depends_on=[bench.name("nobody")])),
        ("idempotency_conflict", spec(task_id=taken)),
        ("invalid_request", spec(brief=[])),
        ("invalid_request", spec(task_id=fresh, brief={"another": 1})),
    ):
        with bench.refused(code, known, taken):
            bench.client.enqueue_batch([*good, fault])
    for number in (0, 1_001):
        with bench.refused("invalid_request", known):
            bench.client.enqueue_batch([spec()] * number)
    created = bench.client.enqueue_batch(good)
    assert created[:3] == [known, fresh, fresh]
    assert (bench.task(created[3]).state, bench.task(created[3]).pending_deps) == ("waiting", 2)
    assert bench.client.enqueue_batch(good[:3]) == created[:3]
    assert bench.counts(queue) == {"ready": 2, "waiting": 1}
    audit(bench)


def test_batch_submits_are_independent(bench: Bench) -> None:
    """Submits in a batch apply in order and fail independently, and the stored ones can be replayed."""
    queue = bench.queue(max_attempts=1)
    for _ in range(4):
        bench.enqueue(queue)
    first, second, third, fourth = bench.client.claim_batch(queue, "worker", 4)
    keys = [bench.name("k") for _ in range(3)]

    def submit(lease: Lease, key: str, **fields: Any) -> dict[str, Any]:
        about = {"task_id": lease.task_id, "fencing_token": lease.fencing_token}
        return {**about, "idempotency_key": key, **fields}

    batch = [
        submit(first, keys[0], output=1),
        submit(second, keys[0]),
        submit(second, keys[1], ok=False, error="no"),
        submit(first, keys[0], output=2),
        submit(first, bench.name("k")),
        submit(third, keys[2], fencing_token=9),
        submit(third, keys[2], output=3),
        {**submit(fourth, bench.name("k")), "task_id": bench.name("nobody")},
    ]
    results = bench.client.submit_batch(batch)
    assert [item.code if isinstance(item, TesseraError) else item.state for item in results] == [
        "done",
        "idempotency_conflict",
        "dead",
        "done",
        "stale_lease",
        "stale_lease",
        "done",
        "not_found",
    ]
    stored = {n: results[n] for n in (0, 2, 6)}
    assert results[3] == replace(stored[0], replayed=True)
    again = bench.client.submit_batch([batch[n] for n in stored])
    assert again == [replace(receipt, replayed=True) for receipt in stored.values()]
    assert bench.counts(queue) == {"done": 2, "dead": 1, "leased": 1}
    bench.ok(fourth)
    audit(bench)


def test_repeated_batch_claim_returns_its_live_leases(bench: Bench) -> None:
    """A repeated batch claim returns the leases that are still live, in their original order."""
    queue = bench.queue()
    for priority in (0, 5, 0, 5, 0):
        bench.enqueue(queue, priority=priority)
    key = bench.name("k")
    leases = bench.client.claim_batch(queue, "worker", 3, idempotency_key=key)
    assert bench.client.claim_batch(queue, "other", 5, idempotency_key=key) == leases
    bench.ok(leases[0])
    assert bench.client.claim_batch(queue, "worker", 3, idempotency_key=key) == leases[1:]
    assert bench.counts(queue) == {"done": 1, "leased": 2, "ready": 2}
    audit(bench)


def test_submit_and_claim_is_safe_to_repeat(bench: Bench) -> None:
    """The claim is declined or sees the submit. A repeat returns the same receipt and the same lease."""
    queue = bench.queue()
    bench.enqueue(queue)
    lease = bench.claim(queue)
    bench.enqueue(queue)
    dependent = bench.enqueue(queue, priority=1, depends_on=[lease.task_id])
    held = {"task_id": lease.task_id, "fencing_token": lease.fencing_token}
    submits, key = [{**held, "idempotency_key": bench.name("k")}], bench.name("k")

    first = bench.client.submit_and_claim(submits, queue, "worker", 1, idempotency_key=key)
    leases = bench.client.claim_batch(queue, "worker", 1, idempotency_key=key)
    again = bench.client.submit_and_claim(submits, queue, "worker", 1, idempotency_key=key)

    assert [each.task_id for each in leases] == [dependent]
    assert (first.leases, first.retry_after_seconds) in ((leases, 0), ([], 0))
    (receipt,) = first.results
    assert not isinstance(receipt, TesseraError)
    assert (again.results, again.leases) == ([replace(receipt, replayed=True)], leases)
    assert bench.counts(queue) == {"done": 1, "leased": 1, "ready": 1}

    live = {"task_id": dependent, "fencing_token": leases[0].fencing_token}
    results = bench.client.heartbeat_batch([held, live])
    assert [each.code if isinstance(each, TesseraError) else each.task_id for each in results] == [
        "stale_lease",
        dependent,
    ]
