"""Lite claims: who wins a task, and how abandoned claims are recovered."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

import tessera
from tessera.claims.models import Claimed, NoTasks, Rejected
from tessera.claims.rules import winners
from tessera.core.errors import NotFound
from tessera.library import Tessera
from tessera.testing import World
from tests.claims.workspace_helpers import (
    ROLE,
    Steps,
    agents_key,
    assert_sound,
    claims,
    fresh,
    log_rows,
    messages,
    next_of,
    one_of,
    put,
    set_up_workspace,
    won,
)


def test_c04_one_key_one_message(store: Tessera) -> None:
    """C04: a retry while the first call waits for the log sends nothing and gets the same response.

    A retry with a different body conflicts immediately.
    """
    set_up_workspace(store)
    put(store), put(store)
    first = Steps(store, next_of(key="once")).until("append_message")
    again = Steps(store, next_of(key="once"))
    for _ in range(4):
        again.take()
    other = store.claim_next("drafts", "agt_ann", "once", lease_seconds=9)
    assert other == Rejected("idempotency_conflict", retryable=False)
    assert messages(store) == []
    assert first.finish().claim_id == again.finish().claim_id
    assert len(messages(store)) == 1


def test_c07_agent_with_many_roles(store: Tessera, world: World) -> None:
    """C07: a claim by an agent with twelve roles, each with its own topic, takes a bounded number of steps.

    Recovery completes a claim that the agent abandoned.
    """
    set_up_workspace(store)
    roles = [f"role_{number}" for number in range(12)]
    for role in roles:
        store.define_role("ws_a", role, role)
    store.define_agent("ws_a", "agt_ann", roles)
    put(store, required_role_id=roles[0], depends_on=[put(store)])
    assert isinstance(store.claim_next("drafts", "agt_ann", fresh()), NoTasks)
    tasks = {put(store, required_role_id=role) for role in roles}
    left = Steps(store, next_of()).until("settle_claim")
    assert left.taken == ["reserve_claim", "append_message"]
    left.die()
    world.pass_seconds(61)
    store.recover_claims()
    found = {won(store).task_id for _ in range(11)} | {claim.task_id for claim in claims(store)}
    assert found == tasks
    assert len({claim.topic_id for claim in claims(store)}) == 12
    assert not [claim for claim in claims(store) if claim.state == "reserved"]


def test_c11_two_readers_one_winner(tmp_path: Path, world: World) -> None:
    """C11: every reader of the topic finds the same winner as the store.

    A win that a crash kept out of the store gets its lease during recovery, and no rival wins meanwhile.
    """
    path = str(tmp_path / "s.db")
    with tessera.open(path, runtime=world.runtime()) as store:
        set_up_workspace(store)
        task_id = put(store)
        ann = Steps(store, next_of("agt_ann", key="ann")).until("append_message")
        bob = Steps(store, one_of(task_id, "agt_bob", key="bob")).until("append_message")
        ann.take()
        bob.take()
        ann.die()
        assert bob.finish().status == "missed"
    shutil.copy(path, tmp_path / "copy.db")
    world.pass_seconds(61)
    winner_ids = []
    for name in ("s.db", "copy.db"):
        with tessera.open(str(tmp_path / name), runtime=world.runtime()) as store:
            store.recover_claims()
            (topic,) = {claim.topic_id for claim in claims(store)}
            rows = log_rows(store, topic)
            decided = winners(rows, {row.payer_account_id for row in rows}).values()
            winner_ids.append([found.claim.claim_id for found in decided])
            assert [claim.claim_id for claim in claims(store) if claim.state == "claimed"] == winner_ids[-1]
            assert store.task(task_id).worker == "agt_ann"
            assert_sound(store)
    assert winner_ids[0] == winner_ids[1]


def test_c14_lost_and_hidden_candidates(store: Tessera) -> None:
    """C14: a claim that loses a candidate tries the next, and returns `no_tasks` after three losses.

    Unassigned roles get no tasks, another workspace's queue looks nonexistent, and only the winner sees the
    brief.
    """
    set_up_workspace(store)
    set_up_workspace(store, "ws_b", "letters")
    first, second, third, fourth = (put(store, priority=9 - place) for place in range(4))
    ann = Steps(store, next_of()).until("append_message")
    Steps(store, one_of(first)).finish()
    assert ann.finish().task_id == second
    fifth = put(store, priority=1)
    ann = Steps(store, next_of())
    for task_id in (third, fourth, fifth):
        ann.until("append_message")
        assert isinstance(Steps(store, one_of(task_id)).finish(), Claimed)
        ann.take()
    assert ann.finish() == NoTasks("agt_ann", "drafts", 1)

    before = len(messages(store))
    key = agents_key(store)
    last = put(store)
    response = key.claim_next("drafts", "agt_ann", fresh(), ["role_other"])
    assert response == Rejected("role_not_assigned", retryable=False)
    assert key.claim_next("letters", "agt_ann", fresh()) == key.claim_next("no", "agt_ann", fresh())
    with pytest.raises(NotFound):
        key.claim_task(put(store, "ws_b", "letters"), "agt_ann", fresh())
    assert key.task(last).brief is None
    assert len(messages(store)) == before
    assert key.claim_next("drafts", "agt_ann", fresh(), [ROLE, "role_other"]).brief == "the brief of it"


def test_c15_no_tasks_response_is_replayed_briefly(store: Tessera, world: World) -> None:
    """C15: a `no_tasks` response is replayed only for its idempotency key and only until its retry time.

    Reusing the key of a lease that has ended gives a conflict, which can be retried with a new key.
    """
    set_up_workspace(store)
    nothing = store.claim_next("drafts", "agt_ann", "once")
    assert isinstance(nothing, NoTasks)
    put(store), put(store)
    assert store.claim_next("drafts", "agt_ann", "once") == nothing
    assert isinstance(store.claim_next("drafts", "agt_ann", "new"), Claimed)
    world.pass_seconds(nothing.retry_after_seconds)
    lease = store.claim_next("drafts", "agt_ann", "once")
    assert isinstance(lease, Claimed)
    store.release(lease.task_id, lease.fencing_token)
    ended = store.claim_next("drafts", "agt_ann", "once")
    assert (ended.reason, ended.retryable) == ("idempotency_conflict", True)
    assert isinstance(store.claim_next("drafts", "agt_ann", "another"), Claimed)
