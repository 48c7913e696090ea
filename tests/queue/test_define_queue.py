"""The `define_queue` operation."""

from __future__ import annotations

import pytest
from msgspec.structs import asdict

from tessera.queue.models import QueueConfig
from tests.support.harness import StoreHarness
from tests.support.refusals import refused, unchanged

DAYS_30 = 30 * 24 * 3_600
DEFAULTS = {
    "heartbeat_seconds": 60, "miss_limit": 3, "lease_seconds": 600, "max_attempts": 3,
    "backoff_base_seconds": 30, "backoff_cap_seconds": 900, "weight": 1, "paused": False,
}  # fmt: skip
BOUNDS = {
    "heartbeat_seconds": (1, 600), "miss_limit": (1, 10), "lease_seconds": (1, 3_600),
    "max_attempts": (1, 20), "backoff_base_seconds": (0, DAYS_30), "backoff_cap_seconds": (0, DAYS_30),
    "weight": (1, 1_000),
}  # fmt: skip
NAMES = ["a", "0", "a" * 64, "a.b_c-d", "9-", "queue.with.many.dots", "claim", "nul"]
NO_NAMES = [
    "", "a" * 65, "A", "é", "_a", ".a", "-a", "a b", "a/b", "a\n", "\na", "a\x00", "a:b", "*", "..",
    "\uff41", "a\u0301", "\u0661",
]  # fmt: skip


def test_a_new_queue_has_the_specified_defaults(harness: StoreHarness) -> None:
    """A queue defined with only a name gets the specified defaults and zero counts."""
    assert harness.store.define_queue("new") == QueueConfig(name="new", **DEFAULTS)
    assert set(asdict(harness.counts("new")).values()) == {0}
    assert [queue.name for queue in harness.store.queues()] == ["new", "q"]


def test_defining_again_changes_what_is_given_only(harness: StoreHarness) -> None:
    """An omitted setting of an existing queue keeps its value."""
    harness.store.define_queue("new", weight=7, lease_seconds=30, paused=True)
    changed = harness.store.define_queue("new", lease_seconds=31)
    assert changed == QueueConfig(
        name="new", **{**DEFAULTS, "weight": 7, "lease_seconds": 31, "paused": True}
    )
    assert harness.store.queues()[0] == changed


def test_the_log_says_who_defined_what(harness: StoreHarness) -> None:
    """Each definition logs one event with the queue and key, plus one if `paused` changes."""
    seq = harness.seq()
    key = harness.key(scopes=["admin"])
    for paused in (False, True, True, False):
        key.define_queue("new", paused=paused)
    lines = harness.log(seq)[1:]
    assert [line.type for line in lines] == [
        "queue_defined",
        "queue_defined",
        "queue_paused",
        "queue_defined",
        "queue_defined",
        "queue_resumed",
    ]
    for line in lines:
        assert (line.queue, line.task_id, line.worker, line.fencing_token) == ("new", None, None, None)
        assert (line.key_id, line.data, line.at) == (harness.key_id(), None, harness.now())


@pytest.mark.parametrize("setting", BOUNDS)
def test_the_bounds_of_a_setting(harness: StoreHarness, setting: str) -> None:
    """Both bounds are accepted. Out-of-range values, fractions, strings and null are rejected by name."""
    least, most = BOUNDS[setting]
    for allowed in (least, most):
        assert getattr(harness.store.define_queue("q", **{setting: allowed}), setting) == allowed
    for beyond in (least - 1, most + 1, least + 0.5, str(least), None, True, 2**63, -1):
        refusal = refused(harness, "invalid_request", harness.store.define_queue, "q", **{setting: beyond})
        assert setting in refusal.detail


@pytest.mark.parametrize("setting", [*BOUNDS, "paused"])
def test_a_setting_is_an_integer(harness: StoreHarness, setting: str) -> None:
    """Infinity, NaN and floats are rejected."""
    for number in ("NaN", "Infinity", "-Infinity", "1e400", "1e3", "1.0"):
        ask = f'{{"name":"q","{setting}":{number}}}'.encode()
        refused(harness, "invalid_request", harness.raw, "define_queue", ask)
        refused(harness, "invalid_request", harness.store.define_queue, "q", **{setting: float(number)})


@pytest.mark.parametrize("name", NAMES)
def test_names_of_queues(harness: StoreHarness, name: str) -> None:
    """Any name that matches the specified pattern creates a working queue."""
    assert harness.store.define_queue(name).name == name
    harness.leased(name)


def test_invalid_queue_name(harness: StoreHarness) -> None:
    """The whole name must match: no trailing newline, non-ASCII letter or extra character."""
    for name in NO_NAMES:
        refused(harness, "invalid_request", harness.store.define_queue, name)
        refused(harness, "invalid_request", harness.store.enqueue, queue=name, kind="k", brief={})
        refused(harness, "invalid_request", harness.store.enqueue, queue="q", kind=name, brief={})
        refused(harness, "invalid_request", harness.store.claim, name, "w")
        refused(harness, "invalid_request", harness.store.claim, "q", "w", kinds=[name])
        refused(harness, "invalid_request", harness.store.tasks, name)


def test_only_an_admin_key_defines(harness: StoreHarness) -> None:
    """A key without the admin scope is rejected, whatever its other permissions."""
    key = harness.key(scopes=["store"], effect_classes=["read", "write-internal", "write-repo"])
    refused(harness, "scope_denied", key.define_queue, "q", weight=2)
    refused(harness, "scope_denied", key.define_queue, "new")


def test_an_admin_key_defines_its_own_queues_only(harness: StoreHarness) -> None:
    """An admin key for one queue can neither change nor create another queue."""
    key = harness.key(scopes=["admin"], queues=["q"])
    assert key.define_queue("q", weight=2).weight == 2
    refused(harness, "forbidden", key.define_queue, "new")


def test_the_hard_deadline_of_a_lease_that_is_out_stays(harness: StoreHarness) -> None:
    """New settings apply from the next heartbeat, but never move a lease's hard deadline."""
    lease = harness.leased()
    harness.store.define_queue("q", heartbeat_seconds=2, lease_seconds=3_600)
    assert harness.store.task(lease.task_id).expires_at == lease.expires_at
    beat = harness.store.heartbeat(lease.task_id, lease.fencing_token)
    assert (beat.expires_at, beat.hard_expires_at) == (harness.after(2), lease.hard_expires_at)
    assert beat.heartbeat_seconds == 2


def test_fewer_attempts_count_from_the_next_failure(harness: StoreHarness) -> None:
    """Lowering `max_attempts` below a task's failure count takes effect at its next failure."""
    harness.queue("few", max_attempts=20)
    task_id = harness.enqueue("few")
    for _ in range(3):
        harness.fail(harness.claim("few"))
    harness.store.define_queue("few", max_attempts=1)
    assert harness.state(task_id) == "ready"
    harness.fail(harness.claim("few"))
    assert (harness.state(task_id), harness.store.task(task_id).failures) == ("dead", 4)


def test_listing_queues_changes_nothing(harness: StoreHarness) -> None:
    """The list shows every queue to any key, in the order of their names."""
    for name in ("b", "a.1", "a-1", "0"):
        harness.queue(name)
    key = harness.key(queues=["b"])
    assert [queue.name for queue in unchanged(harness, key.queues)] == ["0", "a-1", "a.1", "b", "q"]
