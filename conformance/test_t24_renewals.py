"""T24: a holder can renew its lease atomically, without counting a failure."""

from __future__ import annotations

from conformance.audit import audit
from conformance.bench import PAST_SHORT, SHORT, Bench


def test_renewal_continues_the_attempt_under_a_new_lease(bench: Bench) -> None:
    """A renewal issues a new token and hard deadline, and keeps the attempt and the checkpoint.

    The old token becomes stale.
    """
    queue = bench.queue(heartbeat_seconds=2, miss_limit=1, lease_seconds=3)
    task_id = bench.enqueue(queue)
    old = bench.claim(queue)
    bench.pass_seconds(1)
    new = bench.client.heartbeat(task_id, old.fencing_token, checkpoint={"page": 3}, renew=True)
    assert new.fencing_token > old.fencing_token
    assert new.hard_expires_at > old.hard_expires_at
    assert (new.attempts, new.failures, new.worker) == (1, 0, old.worker)
    assert bench.client.claim(queue, "other") is None
    assert bench.client.handover(task_id).checkpoint == {"page": 3}
    with bench.refused("stale_lease", task_id):
        bench.client.submit(task_id, old.fencing_token, "late", bench.name("k"))
    assert bench.ok(new, "done").fencing_token == new.fencing_token
    audit(bench)


def test_renewal_is_idempotent(bench: Bench) -> None:
    """Repeating a renewal returns the same new lease until that lease ends."""
    queue = bench.queue(**SHORT)
    task_id = bench.enqueue(queue)
    old = bench.claim(queue)
    new = bench.client.heartbeat(task_id, old.fencing_token, renew=True)
    again = bench.client.heartbeat(task_id, old.fencing_token, renew=True)
    assert again.fencing_token == new.fencing_token
    bench.pass_seconds(PAST_SHORT)
    bench.lengthen(queue)
    assert bench.claim(queue, "next").fencing_token == new.fencing_token + 1
    for token in (old.fencing_token, new.fencing_token):
        with bench.refused("stale_lease", task_id):
            bench.client.heartbeat(task_id, token, renew=True)
    audit(bench)
