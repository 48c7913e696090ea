"""T05: only the current fencing token can write, and a stale token changes nothing."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from conformance.audit import audit
from conformance.bench import PAST_SHORT, SHORT, Bench
from tessera.models import Lease


def lease_operations(bench: Bench, task_id: str, token: int) -> dict[str, Callable[[], object]]:
    """Return a callable for each operation on a lease, keyed by name."""
    return {
        "heartbeat": lambda: bench.client.heartbeat(task_id, token),
        "submit": lambda: bench.client.submit(task_id, token, {"by": token}, bench.name("k")),
        "failed submit": lambda: bench.client.submit(
            task_id, token, None, bench.name("k"), ok=False, error="late"
        ),
        "split": lambda: bench.client.split(task_id, token, [{"brief": {}}]),
        "park": lambda: bench.client.park(task_id, token, "late"),
        "release": lambda: bench.client.release(task_id, token),
    }


def leased_again(bench: Bench) -> tuple[Lease, Lease]:
    """Let a task's lease expire, claim the task again, and return the old and the new lease."""
    queue = bench.queue(**SHORT)
    bench.enqueue(queue)
    old = bench.claim(queue, "old")
    bench.pass_seconds(PAST_SHORT)
    bench.lengthen(queue)
    return old, bench.claim(queue, "new")


def test_old_token_is_rejected_and_new_token_succeeds(bench: Bench) -> None:
    """After a new claim, every operation with the old token is rejected and the new token can submit."""
    old, new = leased_again(bench)
    for operation in lease_operations(bench, old.task_id, old.fencing_token).values():
        with bench.refused("stale_lease", old.task_id):
            operation()
    assert bench.ok(new, {"by": "new"}).state == "done"
    results = bench.client.results(new.task_id)
    assert [(result.fencing_token, result.worker) for result in results] == [(new.fencing_token, "new")]
    audit(bench)


def test_old_token_is_rejected_after_completion(bench: Bench) -> None:
    """The old token is still rejected after the new holder has submitted a result."""
    old, new = leased_again(bench)
    bench.ok(new, {"by": "new"})
    for operation in lease_operations(bench, old.task_id, old.fencing_token).values():
        with bench.refused("stale_lease", old.task_id):
            operation()
    assert [result.output for result in bench.client.results(new.task_id)] == [{"by": "new"}]
    audit(bench)


def test_rejected_submit_does_not_consume_its_key(bench: Bench) -> None:
    """The new holder can use the idempotency key of a rejected submit."""
    old, new = leased_again(bench)
    key = bench.name("k")
    with bench.refused("stale_lease", old.task_id):
        bench.client.submit(old.task_id, old.fencing_token, "old", key)
    receipt = bench.ok(new, "new", key)
    assert (receipt.fencing_token, receipt.idempotency_key) == (new.fencing_token, key)
    audit(bench)


def test_unissued_token_is_rejected(bench: Bench) -> None:
    """A token that was never issued is rejected without affecting the lease holder."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    for operation in lease_operations(bench, task_id, lease.fencing_token + 1).values():
        with bench.refused("stale_lease", task_id):
            operation()
    assert bench.ok(lease).state == "done"
    audit(bench)


def test_token_is_enough_to_continue_a_lease(bench: Bench) -> None:
    """A worker can heartbeat and submit with only the task id and the token, without its name."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    token = bench.claim(queue, "forgetful").fencing_token
    assert bench.client.heartbeat(task_id, token).worker == "forgetful"
    assert bench.client.submit(task_id, token, None, bench.name("k")).state == "done"
    audit(bench)


@pytest.mark.parametrize("ending", ["submit", "failed submit", "split", "park", "release", "cancel"])
def test_ended_lease_stays_ended(bench: Bench, ending: str) -> None:
    """However a lease ends, its token is stale from then on."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    token = bench.claim(queue).fencing_token
    operations = lease_operations(bench, task_id, token)
    if ending == "cancel":
        bench.client.cancel(task_id, "no longer wanted")
    else:
        operations[ending]()
    failures = bench.task(task_id).failures
    assert failures == (1 if ending == "failed submit" else 0)
    for operation in operations.values():
        with bench.refused("stale_lease", task_id):
            operation()
    audit(bench)


@pytest.mark.parametrize("before", ["ready", "dependencies"])
def test_unleased_task_rejects_lease_operations(bench: Bench, before: str) -> None:
    """Lease operations are `stale_lease` on a task that was never leased, and `not_found` on an unknown
    task.
    """
    queue = bench.queue()
    depends_on = [bench.enqueue(queue)] if before == "dependencies" else []
    task_id = bench.enqueue(queue, depends_on=depends_on)
    for operation in lease_operations(bench, task_id, 1).values():
        with bench.refused("stale_lease", task_id):
            operation()
    for operation in lease_operations(bench, bench.name("nobody"), 1).values():
        with bench.refused("not_found"):
            operation()
    audit(bench)


def test_another_key_cannot_use_a_lease(bench: Bench) -> None:
    """Only the API key that claimed a lease can use it, even if another key knows the token."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    mine, other = bench.backend.keyed(queues=[queue]), bench.backend.keyed(queues=[queue])
    lease = mine.claim(queue, "mine")
    assert lease is not None
    with bench.refused("scope_denied", task_id):
        other.heartbeat(task_id, lease.fencing_token)
    with bench.refused("scope_denied", task_id):
        other.submit(task_id, lease.fencing_token, None, bench.name("k"))
    with bench.refused("stale_lease", task_id):
        other.submit(task_id, lease.fencing_token + 1, None, bench.name("k"))
    assert mine.submit(task_id, lease.fencing_token, None, bench.name("k")).state == "done"
    audit(bench)
