"""Approvals, which the store's owner issues for API keys with the `public` effect class."""

from __future__ import annotations

from threading import Barrier, Thread
from typing import Any

import pytest

from tessera.core.errors import TesseraError
from tests.support.harness import StoreHarness
from tests.support.refusals import dump, refused

PUBLIC = {"effect_classes": ["public"], "queues": ["q"]}
HOUR = 3_600


def approved(harness: StoreHarness, **grant: Any) -> str:
    """Issue an approval and return its token."""
    return harness.store.issue_approval(**{**PUBLIC, **grant}).approval


def test_approval_permits_a_public_key(harness: StoreHarness) -> None:
    """An approval permits a `public` key. Its token is shown once and stored only as a hash."""
    answer = harness.store.issue_approval(**PUBLIC)
    assert answer.expires_at == harness.after(HOUR)
    assert answer.approval not in repr(dump(harness.path)) + repr(harness.log())
    issued = harness.store.issue_key(**PUBLIC, approval=answer.approval)
    assert issued.grant.effect_classes == ["public"]
    assert dump(harness.path)["approvals"][0][4] == issued.grant.key_id


def test_approval_records_one_event(harness: StoreHarness) -> None:
    """Issuing an approval records one event, which does not contain the token."""
    seq = harness.seq()
    approved(harness)
    (line,) = harness.log(seq)
    assert (line.type, line.queue, line.task_id, line.key_id, line.data) == (
        "approval_issued",
        None,
        None,
        None,
        None,
    )


def test_public_key_requires_an_approval(harness: StoreHarness) -> None:
    """Neither the owner nor an admin key makes a `public` key without an approval."""
    admin = harness.key(scopes=["admin"])
    refused(harness, "scope_denied", harness.store.issue_key, **PUBLIC)
    refused(harness, "scope_denied", admin.issue_key, **PUBLIC)
    refused(harness, "scope_denied", harness.store.issue_key, effect_classes=["read", "public"])
    assert admin.issue_key(**PUBLIC, approval=approved(harness)).grant.queues == ["q"]


def test_approval_is_single_use(harness: StoreHarness) -> None:
    """Reusing an approval fails with the same error as any invalid token."""
    token = approved(harness)
    harness.store.issue_key(**PUBLIC, approval=token)
    used = refused(harness, "scope_denied", harness.store.issue_key, **PUBLIC, approval=token)
    unknown = refused(harness, "scope_denied", harness.store.issue_key, **PUBLIC, approval="approval_x")
    assert used.detail == unknown.detail


def test_approval_expires_after_an_hour(harness: StoreHarness) -> None:
    """An approval is valid until one microsecond before the hour is up."""
    first = approved(harness)
    second = approved(harness)
    harness.world.pass_seconds(HOUR - 0.000001)
    harness.store.issue_key(**PUBLIC, approval=first)
    harness.world.pass_seconds(0.000001)
    refused(harness, "scope_denied", harness.store.issue_key, **PUBLIC, approval=second)


@pytest.mark.parametrize(
    "change",
    [{"queues": ["*"]}, {"queues": ["q", "r"]}, {"kinds": ["k"]}, {"scopes": ["admin"]}, {"days": 13},
     {"effect_classes": ["read", "public"]}],
)  # fmt: skip
def test_approval_is_bound_to_its_grant(harness: StoreHarness, change: dict[str, Any]) -> None:
    """Any grant other than the approved one is rejected, and the approval stays valid."""
    token = approved(harness)
    refused(harness, "scope_denied", harness.store.issue_key, **{**PUBLIC, **change}, approval=token)
    assert harness.store.issue_key(**PUBLIC, approval=token).grant.queues == ["q"]


def test_grants_are_compared_in_normal_form(harness: StoreHarness) -> None:
    """The order and repetition of names, and the key's label, do not affect the match."""
    token = approved(harness, queues=["b", "a", "b"], scopes=["store", "admin"])
    issued = harness.store.issue_key(
        **{**PUBLIC, "queues": ["a", "b"], "scopes": ["admin", "store"]}, name="label", approval=token
    )
    assert issued.grant.queues == ["a", "b"]


def test_rejected_request_keeps_the_approval(harness: StoreHarness) -> None:
    """A malformed key request does not use up the approval."""
    token = approved(harness)
    refused(harness, "invalid_request", harness.store.issue_key, **PUBLIC, days=99, approval=token)
    harness.store.issue_key(**PUBLIC, approval=token)


def test_only_the_owner_approves(harness: StoreHarness) -> None:
    """No API key can issue an approval, not even an admin key."""
    for key in (harness.key(), harness.key(scopes=["admin", "store"])):
        refused(harness, "scope_denied", key.issue_approval, **PUBLIC)


def test_invalid_approval_requests_are_rejected(harness: StoreHarness) -> None:
    """An approval request accepts only the fields of a grant."""
    for body in [{"days": 15}, {"name": "n"}, {"approval": "x"}, {"effect_classes": []}]:
        refused(harness, "invalid_request", harness.store.issue_approval, **body)


def test_concurrent_use_creates_one_key(harness: StoreHarness) -> None:
    """Eight threads that share one approval create exactly one key."""
    token = approved(harness)
    start = Barrier(8)
    made = []

    def issue() -> None:
        start.wait(120)
        try:
            made.append(harness.store.issue_key(**PUBLIC, approval=token))
        except TesseraError as rejection:
            made.append(rejection.code)

    threads = [Thread(target=issue) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert made.count("scope_denied") == 7
    assert len(harness.store.keys()) == 1
