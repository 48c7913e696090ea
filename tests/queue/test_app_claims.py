"""An app's claims get its defaults for the settings that no person has chosen."""

import pytest

from tessera.core.timestamps import instant_us
from tessera.testing import temporary_store


def terms(store, **claim):
    """Return a new lease's seconds between heartbeats, until it expires, and until it times out."""
    store.enqueue(queue="video", kind="encode", brief={})
    lease = store.claim("video", "w", **claim)
    extended = store.heartbeat(lease.task_id, lease.fencing_token)
    ends = (extended.expires_at, extended.hard_expires_at)
    return lease.heartbeat_seconds, *(
        (instant_us(end) - instant_us(lease.claimed_at)) // 10**6 for end in ends
    )


@pytest.mark.parametrize(
    ("settings", "for_app", "for_others"),
    [
        ({}, (5, 20, 3_600), (60, 180, 600)),
        ({"lease_seconds": 600}, (5, 20, 600), (60, 180, 600)),
        ({"miss_limit": 1}, (60, 60, 3_600), (60, 60, 600)),
        ({"heartbeat_seconds": 60, "lease_seconds": 900}, (60, 180, 900), (60, 180, 900)),
    ],
)
def test_only_the_apps_leases_change(store, world, settings, for_app, for_others):
    store.define_queue("video", **settings)
    store.define_queue("video", weight=2)
    with temporary_store(world) as copy:
        copy.import_lines(store.export())
        for each in (store, copy):
            assert (terms(each, runner="app"), terms(each)) == (for_app, for_others)


def test_a_reclaimed_lease_uses_no_attempt(store, world):
    store.define_queue("video")
    task_id = store.enqueue(queue="video", kind="encode", brief={})
    lease = store.claim("video", "w", runner="app", max_attempts={"encode": 2})
    world.pass_seconds(21)
    store.reap()
    assert store.task(task_id).state == "ready"

    lease = store.reclaim(task_id, lease.fencing_token)
    assert lease.crashes == 0
    assert (
        store.submit(task_id, lease.fencing_token, None, "once", ok=False, error="timeout").state == "ready"
    )
