"""`heartbeat_batch` accepts or rejects each heartbeat independently."""

from __future__ import annotations

from tessera.core.errors import TesseraError
from tessera.testing import World
from tests.support.harness import LAPSE, SETTINGS, StoreHarness
from tests.support.refusals import refused


def test_each_stands_alone(harness: StoreHarness, world: World) -> None:
    """Rejected heartbeats do not affect the others, and results keep the request order."""
    store = harness.store
    lapsed = harness.leased(harness.queue("short", **SETTINGS)).task_id
    store.define_queue("q", heartbeat_seconds=60, lease_seconds=600)
    plain, renewed, large = (harness.leased(brief={"n": n}) for n in range(3))
    world.pass_seconds(LAPSE)
    entries = [
        {"task_id": plain.task_id, "checkpoint": {"page": 3}},
        {"task_id": lapsed},
        {"task_id": "absent"},
        {"task_id": large.task_id, "checkpoint": "x" * 70_000},
        {"task_id": plain.task_id, "renew": True},
        {"task_id": renewed.task_id, "renew": True},
    ]

    for _ in range(2):  # a repeated renewal returns the new lease
        results = store.heartbeat_batch({"fencing_token": 1, **entry} for entry in entries)
        assert [
            each.code if isinstance(each, TesseraError) else (each.brief["n"], each.fencing_token)
            for each in results
        ] == [(0, 1), "stale_lease", "not_found", "invalid_request", "invalid_request", (1, 2)]

    assert store.task(plain.task_id).expires_at == results[0].expires_at > plain.expires_at
    assert store.task(large.task_id).expires_at == large.expires_at
    assert store.handover(plain.task_id).checkpoint == {"page": 3}
    assert harness.state(lapsed) == "ready"
    refused(harness, "invalid_request", store.heartbeat_batch, [])
