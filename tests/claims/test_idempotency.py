"""Repeating a claim with the same idempotency key."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.claims.claim_next import Pending
from tessera.claims.models import Claimed, NoTasks, Rejected
from tessera.core.limits import CLAIM_POLLS_MAX, CLAIM_REPLAY_SECONDS
from tessera.library import Tessera
from tessera.testing import World
from tests.claims.workspace_helpers import (
    ROLE,
    Steps,
    agents_key,
    claims,
    file_of,
    fresh,
    messages,
    next_of,
    one_of,
    put,
    set_up_workspace,
    won,
)

CONFLICT = Rejected("idempotency_conflict", retryable=False)
ENDED = Rejected("idempotency_conflict", retryable=True, retry_after_seconds=1)


def test_retry_returns_the_same_claim(store: Tessera) -> None:
    """A retry returns the same claim, lease and proof without a new message, but only to the same API key."""
    set_up_workspace(store)
    put(store), put(store)
    agent = agents_key(store)
    first = agent.claim_next("drafts", "agt_ann", "once")
    assert [agent.claim_next("drafts", "agt_ann", "once") for _ in range(2)] == [first, first]
    assert agents_key(store).claim_next("drafts", "agt_ann", "once") == ENDED
    assert len(messages(store)) == 1
    other = agent.claim_next("drafts", "agt_bob", "once")
    assert (other.status, other.task_id != first.task_id) == ("claimed", True)


def test_a_key_is_for_one_target(store: Tessera) -> None:
    """Idempotency keys for a queue and for a task are independent."""
    set_up_workspace(store)
    put(store)
    first = store.claim_next("drafts", "agt_ann", "once")
    second = put(store)
    assert store.claim_task(second, "agt_ann", "once").claim_id != first.claim_id


@pytest.mark.parametrize("other", [{"lease_seconds": 60}, {"role_ids": [ROLE]}, {"role_ids": []}])
def test_key_reuse_with_other_options_conflicts(store: Tessera, other: dict[str, Any]) -> None:
    """Reusing a key with different options is a conflict, whatever the first response was."""
    set_up_workspace(store)
    assert isinstance(store.claim_next("drafts", "agt_ann", "nothing"), NoTasks)
    assert store.claim_next("drafts", "agt_ann", "nothing", **other) == CONFLICT
    put(store)
    store.claim_next("drafts", "agt_ann", "won")
    assert store.claim_next("drafts", "agt_ann", "won", **other) == CONFLICT
    assert len(messages(store)) == 1


@pytest.mark.parametrize("end", ["submit", "lapse", "release", "cancel"])
def test_key_reuse_after_the_lease_conflicts(store: Tessera, world: World, end: str) -> None:
    """After the lease has ended, reusing the key is a retryable conflict."""
    set_up_workspace(store)
    put(store)
    lease = store.claim_next("drafts", "agt_ann", "once", lease_seconds=60)
    if end == "submit":
        store.submit(lease.task_id, lease.fencing_token, 1, "key")
    elif end == "lapse":
        world.pass_seconds(60)
    elif end == "release":
        store.release(lease.task_id, lease.fencing_token)
    else:
        store.cancel(lease.task_id, "why")
    assert store.claim_next("drafts", "agt_ann", "once", lease_seconds=60) == ENDED
    assert len(messages(store)) == 1


def test_no_tasks_is_replayed_until_its_retry_time(store: Tessera, world: World) -> None:
    """`no_tasks` is replayed until its retry time, even if a task arrives. Other keys can claim the task."""
    set_up_workspace(store)
    first = store.claim_next("drafts", "agt_ann", "once")
    put(store), put(store)
    assert store.claim_next("drafts", "agt_ann", "once") == first
    assert isinstance(store.claim_next("drafts", "agt_ann", "other"), Claimed)
    world.pass_seconds(first.retry_after_seconds - 0.000001)
    assert store.claim_next("drafts", "agt_ann", "once") == first
    world.pass_seconds(0.000001)
    assert isinstance(store.claim_next("drafts", "agt_ann", "once"), Claimed)


def test_rejection_is_replayed_for_a_day(store: Tessera, world: World) -> None:
    """A rejection is replayed for a day, even if the agent has become eligible."""
    set_up_workspace(store)
    put(store)
    store.define_agent("ws_a", "agt_ann", [ROLE], active=False)
    inactive = Rejected("inactive_agent", retryable=False)
    assert store.claim_next("drafts", "agt_ann", "once") == inactive
    store.define_agent("ws_a", "agt_ann", active=True)
    world.pass_seconds(CLAIM_REPLAY_SECONDS - 1)
    assert store.claim_next("drafts", "agt_ann", "once") == inactive
    world.pass_seconds(1)
    assert isinstance(store.claim_next("drafts", "agt_ann", "once"), Claimed)


def test_expired_idempotency_records_are_deleted(store: Tessera, world: World) -> None:
    """Expired idempotency records are deleted, while claims and proofs are kept."""
    set_up_workspace(store)
    put(store)
    won(store)
    store.claim_next("drafts", "agt_ann", fresh())
    store.recover_claims()
    assert _requests(store) == 2
    world.pass_seconds(30)
    store.recover_claims()
    assert _requests(store) == 1
    world.pass_seconds(CLAIM_REPLAY_SECONDS)
    store.recover_claims()
    assert _requests(store) == 0
    assert [claim.state for claim in claims(store)] == ["claimed"]


def test_responses_are_replayed_after_a_restart(tmp_path: Path, world: World) -> None:
    """Responses are replayed after the store is reopened."""
    path = str(tmp_path / "s.db")
    with tessera.open(path, runtime=world.runtime()) as store:
        set_up_workspace(store)
        put(store)
        first = store.claim_next("drafts", "agt_ann", "won"), store.claim_next("drafts", "agt_bob", "none")
    with tessera.open(path, runtime=world.runtime()) as store:
        again = store.claim_next("drafts", "agt_ann", "won"), store.claim_next("drafts", "agt_bob", "none")
        assert again == first
        assert len(messages(store)) == 1


@pytest.mark.parametrize("point", ["append_message", "settle_claim"])
def test_retry_waits_for_the_running_claim(store: Tessera, point: str) -> None:
    """A retry during a running claim waits, sends no second message, and gets the same response."""
    set_up_workspace(store)
    put(store), put(store)
    first = Steps(store, next_of(key="once")).until(point)
    second = Steps(store, next_of(key="once"))
    for _ in range(4):
        second.take()
    assert set(second.taken) == {"reserve_claim", "PauseStep"}
    assert isinstance(first.finish(), Claimed)
    assert second.finish() == first.answer
    assert len(messages(store)) == 1


def test_retry_that_waits_too_long_is_rejected(store: Tessera) -> None:
    """A retry that waits too long, or a call that another overtakes, gets a retryable rejection."""
    set_up_workspace(store)
    put(store)
    Steps(store, next_of(key="once")).until("append_message").die()
    second = Steps(store, next_of(key="once"))
    assert second.finish() == Rejected("rate_limited", retryable=True, retry_after_seconds=1)
    assert second.taken.count("PauseStep") == CLAIM_POLLS_MAX


def test_other_options_during_a_running_claim_conflict(store: Tessera) -> None:
    """Different options for a key that is in progress are an immediate conflict."""
    set_up_workspace(store)
    put(store)
    Steps(store, next_of(key="once")).until("append_message")
    assert store.claim_next("drafts", "agt_ann", "once", lease_seconds=9) == CONFLICT


def test_overtaken_call_wins_nothing(store: Tessera, world: World) -> None:
    """A stalled call wins nothing after another call has taken over its key, so a key never has two
    leases.
    """
    set_up_workspace(store)
    first = put(store, priority=1)
    second = put(store)
    slow = Steps(store, next_of(key="once")).until("append_message")
    Steps(store, one_of(first)).finish()
    slow.until("reserve_claim")
    world.pass_seconds(61)
    fast = store.claim_next("drafts", "agt_ann", "once")
    assert fast.task_id == second
    put(store)
    assert slow.finish().claim_id == fast.claim_id
    assert [claim.state for claim in claims(store)] == ["missed", "claimed", "claimed"]


def test_pending_is_not_an_api_response() -> None:
    """The internal `Pending` marker is not one of the API's responses."""
    assert not issubclass(Pending, Claimed | NoTasks | Rejected)


def _requests(store: Tessera) -> int:
    with closing(file_of(store)) as file:
        return int(file.execute("select count(*) from claim_requests").get)
