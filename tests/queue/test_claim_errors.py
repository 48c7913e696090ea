"""Errors from `claim`, and its handling of corrupt briefs."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.support.refusals import refused

WORKERS = ["w", "w" * 200, "€" * 200, "\n", " ", "\U0001f600" * 200, "a\nb", "<script>"]
KEYS = ["!", "~" * 255, "x", "a-b_c.d:e/f", "'\"\\"]
NO_KEYS = ["", "x" * 256, " x", "x ", "x y", "x\n", "\n", "x\x00", "\x7f", "é", "€", "\u200b", 1, {}]


def test_names_of_workers(harness: StoreHarness) -> None:
    """A worker's name is any text of 1 to 200 characters, kept exactly."""
    for worker in WORKERS:
        harness.enqueue()
        lease = harness.claim(worker=worker)
        assert lease.worker == harness.store.task(lease.task_id).worker == harness.log()[-1].worker == worker


def test_invalid_worker_name(harness: StoreHarness) -> None:
    """An empty, overlong or invalid Unicode worker name is rejected."""
    for worker in ["", "w" * 201, "€" * 201, None, 1, ["w"], "\ud800"]:
        harness.enqueue()
        refused(harness, "invalid_request", harness.store.claim, "q", worker)


@pytest.mark.parametrize("key", KEYS, ids=ascii)
def test_idempotency_keys(harness: StoreHarness, key: str) -> None:
    """An idempotency key is 1 to 255 visible ASCII characters."""
    harness.enqueue()
    assert harness.claim(idempotency_key=key) == harness.claim(idempotency_key=key)


def test_invalid_idempotency_key(harness: StoreHarness) -> None:
    """Spaces, control characters, non-ASCII characters and overlong keys are rejected."""
    for key in NO_KEYS:
        harness.enqueue()
        refused(harness, "invalid_request", harness.store.claim, "q", "w", idempotency_key=key)


def test_the_length_of_the_filters(harness: StoreHarness) -> None:
    """A claim names at most 1,000 kinds and four effect classes."""
    kinds = [f"kind-{number}" for number in range(1_001)]
    assert harness.store.claim("q", "w", kinds[:1_000]) is None
    refused(harness, "invalid_request", harness.store.claim, "q", "w", kinds)
    assert harness.store.claim("q", "w", None, ["read"] * 4) is None
    refused(harness, "invalid_request", harness.store.claim, "q", "w", None, ["read"] * 5)


NO_FILTERS: list[Any] = [
    {"kinds": "k"}, {"kinds": 1}, {"kinds": [None]}, {"kinds": ["*"]}, {"effect_classes": "read"},
    {"effect_classes": ["READ"]}, {"effect_classes": ["all"]},
]  # fmt: skip


def test_invalid_filter(harness: StoreHarness) -> None:
    """A filter must be a list of names, not a string or a wildcard."""
    for filters in NO_FILTERS:
        refused(harness, "invalid_request", harness.store.claim, "q", "w", **filters)


def test_an_unknown_queue(harness: StoreHarness) -> None:
    """A claim on a queue that does not exist is `not_found`, also for a key of other queues."""
    refused(harness, "not_found", harness.store.claim, "none", "w")
    refused(harness, "not_found", harness.key(queues=["q"]).claim, "none", "w")


def test_asking_for_more_than_the_grant(harness: StoreHarness) -> None:
    """One queue, kind or effect class outside the key's permissions rejects the whole claim."""
    harness.queue("other")
    harness.enqueue()
    key = harness.key(queues=["q"], kinds=["k"], effect_classes=["read", "write-internal"])
    refused(harness, "forbidden", key.claim, "other", "w")
    refused(harness, "forbidden", key.claim, "q", "w", kinds=["k", "x"])
    refused(harness, "scope_denied", key.claim, "q", "w", effect_classes=["read", "write-repo"])
    assert key.claim("q", "w", ["k"], ["read"]) is not None


def test_admin_grants_neither_queues_nor_effects(harness: StoreHarness) -> None:
    """An admin key claims only from its queues and only its effect classes."""
    harness.queue("other")
    harness.enqueue(effect_class="write-repo")
    admin = harness.key(scopes=["admin", "store"], queues=["q"])
    refused(harness, "forbidden", admin.claim, "other", "w")
    refused(harness, "scope_denied", admin.claim, "q", "w", effect_classes=["write-repo"])
    assert admin.claim("q", "w") is None


def test_a_rejected_claim_expires_nothing(harness: StoreHarness) -> None:
    """A rejected claim does not process overdue work."""
    harness.queue("other")
    harness.leased()
    harness.world.pass_seconds(100)
    refused(harness, "forbidden", harness.key(queues=["other"]).claim, "q", "w")
    refused(harness, "scope_denied", harness.key().claim, "q", "w", effect_classes=["public"])


DAMAGE = {
    "another text": "update briefs set brief = '{}' where serial = 1",
    "no JSON": "update briefs set brief = '{\"for\":' where serial = 1",
    "no text": "update briefs set brief = cast(x'7bff7d' as text) where serial = 1",
    "another hash": "update briefs set sha256 = 'x' where serial = 1",
    "no row": "delete from briefs where serial = 1",
}


def damaged(harness: StoreHarness, how: str) -> None:
    """Corrupt the first task's brief, as a faulty disk or program would."""
    file = open_sqlite(harness.path)
    file.execute(DAMAGE[how])
    file.close()


@pytest.mark.parametrize("how", DAMAGE)
def test_a_damaged_brief_is_dead_lettered(harness: StoreHarness, how: str) -> None:
    """A task whose stored brief does not match its hash is dead-lettered by the claim that meets it, and the
    next one is served.
    """
    bad = harness.enqueue(priority=9)
    good = harness.enqueue()
    damaged(harness, how)
    assert harness.claim().task_id == good
    task = harness.store.task(bad)
    assert (task.state, task.brief, task.failures, task.attempts) == ("dead", None, 0, 0)
    assert task.last_error == "the stored brief does not match its hash"
    assert harness.story(bad) == ["enqueued", "dead_lettered"]
    assert harness.log(task_id=bad)[-1].data == {"failures": 0, "unreadable": True}
    assert [task.task_id for task in harness.store.tasks().tasks] == [bad, good]


@pytest.mark.parametrize("how", DAMAGE)
def test_a_brief_damaged_under_a_lease(harness: StoreHarness, how: str) -> None:
    """The worker already has the brief, so heartbeats, a replayed claim and the submit still succeed."""
    harness.enqueue()
    lease = harness.claim(idempotency_key="i")
    damaged(harness, how)
    assert harness.store.heartbeat(lease.task_id, 1).brief is None
    assert harness.claim(idempotency_key="i").brief is None
    harness.ok(lease)
    assert harness.state(lease.task_id) == "done"
