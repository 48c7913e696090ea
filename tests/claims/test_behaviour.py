"""The specified behavior of claim-next."""

from __future__ import annotations

from typing import Any

import pytest

from tessera.claims.models import Claimed, Missed, NoTasks, Rejected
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
    messages,
    next_of,
    one_of,
    put,
    set_up_workspace,
    won,
)


def test_eligible_agent_claims_a_task(store: Tessera) -> None:
    """An eligible agent gets the one available task: details, lease and a proof that the log has."""
    set_up_workspace(store)
    task_id = put(store, required_capabilities=["english"])
    answer = agents_key(store).claim_next("drafts", "agt_ann", "once", [ROLE], 300)

    assert isinstance(answer, Claimed)
    assert (answer.task_id, answer.title, answer.brief) == (task_id, "the title", "the brief of it")
    assert (answer.status, answer.input) == ("claimed", {"x": "what it starts from"})
    task = store.task(task_id)
    assert (task.state, task.worker, task.fencing_token) == ("leased", "agt_ann", answer.fencing_token)
    assert task.expires_at == answer.lease_expires_at
    (message,) = messages(store)
    assert (message.claim_id, message.lease_seconds) == (answer.claim_id, 300)
    (claim,) = claims(store)
    assert (claim.state, claim.proof) == ("claimed", answer.proof)
    assert (answer.proof.status, answer.proof.sequence_number) == ("verified", 1)
    assert_sound(store)


def test_won_claim_is_a_lease(store: Tessera, world: World) -> None:
    """A lite lease supports heartbeat, split, park, release and submit. A heartbeat never shortens it."""
    set_up_workspace(store)
    put(store)
    agent = agents_key(store)
    first = agent.claim_next("drafts", "agt_ann", "1", lease_seconds=500)
    beat = agent.heartbeat(first.task_id, first.fencing_token)
    assert beat.expires_at == first.lease_expires_at
    assert beat.brief == {"title": first.title, "brief": first.brief, "input": first.input}
    assert agent.park(first.task_id, first.fencing_token, "which tone?").state == "waiting"
    store.resume(first.task_id, "kind")
    second = agent.claim_next("drafts", "agt_ann", "2")
    assert [item.input for item in second.inputs] == ["kind"]
    child = {"brief": {"title": "a part", "brief": "do it"}}
    (part,) = agent.split(second.task_id, second.fencing_token, [child])
    third = agent.claim_next("drafts", "agt_bob", "3")
    assert (third.task_id, third.title, third.brief, third.input) == (part, "a part", "do it", None)
    agent.submit(part, third.fencing_token, {"text": "done"}, "part")
    fourth = agent.claim_next("drafts", "agt_ann", "4")
    assert [child.output for child in fourth.children] == [{"text": "done"}]
    assert agent.release(fourth.task_id, fourth.fencing_token).state == "ready"
    fifth = agent.claim_next("drafts", "agt_ann", "5")
    assert agent.submit(fifth.task_id, fifth.fencing_token, "all", "all").state == "done"
    assert_sound(store)


def test_no_tasks_without_a_write(store: Tessera) -> None:
    """When no eligible task exists the answer is no_tasks, and the log is not written to."""
    set_up_workspace(store)
    answer = store.claim_next("drafts", "agt_ann", "once")
    assert answer == NoTasks(agent_id="agt_ann", queue_id="drafts", retry_after_seconds=30)
    assert messages(store) == []


REJECTED: list[tuple[dict[str, Any], dict[str, Any], str]] = [
    ({"active": False}, {}, "inactive_agent"),
    ({"role_ids": []}, {}, "role_not_assigned"),
    ({"role_ids": ["role_other"]}, {}, "role_not_assigned"),
    ({}, {"role_ids": ["role_other"]}, "role_not_assigned"),
    ({}, {"role_ids": []}, "role_not_assigned"),
    ({"capabilities": []}, {}, "missing_capability"),
    ({"capabilities": ["french"]}, {}, "missing_capability"),
    ({}, {"lease_seconds": 0}, "invalid_lease"),
    ({}, {"lease_seconds": -1}, "invalid_lease"),
    ({}, {"lease_seconds": 3_601}, "invalid_lease"),
    ({}, {"agent_id": "agt_none"}, "agent_not_in_workspace"),
    ({}, {"queue_id": "none"}, "queue_not_found"),
    ({}, {"queue_id": "plain"}, "queue_not_found"),
]


@pytest.mark.parametrize(("agent", "ask", "reason"), REJECTED)
def test_rejected_without_a_write(
    store: Tessera, agent: dict[str, Any], ask: dict[str, Any], reason: str
) -> None:
    """Both kinds of claim give the reason for a rejection, and write nothing to the log."""
    set_up_workspace(store)
    store.define_queue("plain")
    store.define_role("ws_a", "role_other", "Other")
    task_id = put(store, required_capabilities=["english"])
    had = {"role_ids": [ROLE], "capabilities": ["english"], **agent}
    store.define_agent("ws_a", "agt_ann", **had)

    request = {"queue_id": "drafts", "agent_id": "agt_ann", "idempotency_key": "once", **ask}
    assert store.claim_next(**request) == Rejected(reason, retryable=False)
    if reason != "queue_not_found":
        del request["queue_id"]
        assert store.claim_task(task_id, **request) == Rejected(reason, retryable=False)
    assert messages(store) == []
    assert list(claims(store)) == []


def test_key_without_the_scope_is_rejected(store: Tessera) -> None:
    """A key without `agent:runtime`, or without the queue or kind, gets only `unauthorized_scope`."""
    set_up_workspace(store)
    task_id = put(store)
    lacking = Rejected("unauthorized_scope", retryable=False)
    admin = store.as_key(store.issue_key(scopes=["admin"]).key)
    for key in (admin, agents_key(store, queues=["other"]), agents_key(store, kinds=["other"])):
        assert key.claim_next("drafts", "agt_ann", fresh()) == lacking
        assert key.claim_task(task_id, "agt_ann", fresh()) == lacking
    assert messages(store) == []


def test_lost_race_tries_the_next_candidate(store: Tessera) -> None:
    """An agent that loses its first candidate wins the second within the same call."""
    set_up_workspace(store)
    first = put(store, priority=1)
    second = put(store)
    ann = Steps(store, next_of()).until("append_message")
    assert isinstance(Steps(store, one_of(first)).finish(), Claimed)

    answer = ann.finish()

    assert (answer.status, answer.task_id) == ("claimed", second)
    assert [claim.state for claim in claims(store)] == ["missed", "claimed", "claimed"]
    assert len(messages(store)) == 3
    assert_sound(store)


def test_no_more_than_three_candidates(store: Tessera) -> None:
    """After three lost candidates the call returns `no_tasks` with a one-second delay, even if more
    remain.
    """
    set_up_workspace(store)
    tasks = [put(store, priority=10 - place) for place in range(4)]
    ann = Steps(store, next_of())
    for task_id in tasks[:3]:
        ann.until("append_message")
        assert isinstance(Steps(store, one_of(task_id)).finish(), Claimed)
        ann.take()

    assert ann.finish() == NoTasks(agent_id="agt_ann", queue_id="drafts", retry_after_seconds=1)
    assert [claim.state for claim in claims(store)].count("missed") == 3
    assert store.task(tasks[3]).state == "ready"
    assert_sound(store)


def test_a_direct_claim_may_miss(store: Tessera) -> None:
    """A direct claim that loses, or whose task is unavailable, reports a miss and tries no other task."""
    set_up_workspace(store)
    task_id = put(store)
    other = put(store)
    bob = Steps(store, one_of(task_id)).until("append_message")
    assert Steps(store, one_of(task_id, "agt_ann")).finish().task_id == task_id
    missed = Missed(agent_id="agt_bob", task_id=task_id, retry_after_seconds=1)
    assert bob.finish() == missed
    late = store.claim_task(task_id, "agt_bob", fresh())
    assert isinstance(late, Missed)
    assert late.status == "missed"
    assert len(messages(store)) == 2
    assert store.task(other).state == "ready"


def test_order_of_candidates(store: Tessera, world: World) -> None:
    """Priority first, then age, then id, whatever roles and capabilities the tasks ask for."""
    set_up_workspace(store)
    store.define_role("ws_a", "role_b", "B")
    store.define_agent("ws_a", "agt_ann", [ROLE, "role_b"], ["english"])
    world.pass_seconds(1)
    late = put(store, required_role_id="role_b", task_id="task_b")
    later = put(store, task_id="task_c")
    high = put(store, priority=5, required_capabilities=["english"])
    world.pass_seconds(1)
    last = put(store, required_role_id="role_b", task_id="task_a")
    assert [won(store).task_id for _ in range(4)] == [high, late, later, last]


def test_requested_roles_narrow_the_choice(store: Tessera) -> None:
    """Requested roles that the agent does not have are ignored."""
    set_up_workspace(store)
    store.define_role("ws_a", "role_b", "B")
    store.define_agent("ws_a", "agt_ann", [ROLE, "role_b"])
    put(store, priority=9)
    other = put(store, required_role_id="role_b")
    assert won(store, role_ids=["role_b", "role_none"]).task_id == other
    assert isinstance(store.claim_next("drafts", "agt_ann", fresh(), ["role_b"]), NoTasks)


def test_unready_tasks_are_not_candidates(store: Tessera) -> None:
    """Tasks with unfinished dependencies and tasks in a paused queue cannot be claimed."""
    set_up_workspace(store)
    first = put(store)
    put(store, depends_on=[first])
    store.pause_queue("drafts")
    assert isinstance(store.claim_next("drafts", "agt_ann", fresh()), NoTasks)
    assert isinstance(store.claim_task(first, "agt_ann", fresh()), Missed)
    store.resume_queue("drafts")
    assert won(store).task_id == first
    assert isinstance(store.claim_next("drafts", "agt_ann", fresh()), NoTasks)
    assert len(messages(store)) == 1


def test_foreign_dependency_is_reported_by_index(store: Tessera) -> None:
    """A dependency outside the workspace is not found, and the error gives its zero-based index."""
    set_up_workspace(store)
    store.define_queue("plain")
    first = put(store)
    outside = store.enqueue(queue="plain", kind="k", brief={})
    with pytest.raises(NotFound, match=r"^depends_on\[1\]: the task does not exist: enqueue it first$"):
        put(store, depends_on=[first, outside])


def test_lease_duration_precedence(store: Tessera, world: World) -> None:
    """The lease duration comes from the request, or else the role, or else the queue."""
    set_up_workspace(store)
    store.define_queue("drafts", lease_seconds=700)
    for requested, seconds in ((1, 1), (3_600, 3_600), (None, 700)):
        put(store)
        answer = won(store, lease_seconds=requested)
        assert messages(store)[-1].lease_seconds == seconds
        world.pass_seconds(seconds)
        assert store.reap() == 1
        store.cancel(answer.task_id, "enough")
    store.define_role("ws_a", ROLE, "Writer", lease_seconds=50)
    put(store)
    won(store)
    assert messages(store)[-1].lease_seconds == 50


@pytest.mark.parametrize("workspace_id", ["ws_b", "ws_none"])
def test_cross_workspace_claims_are_rejected(store: Tessera, workspace_id: str) -> None:
    """Another workspace's queue, agent and task are rejected exactly like missing ones, with no log write."""
    set_up_workspace(store, "ws_a", "drafts", "agt_ann")
    set_up_workspace(store, "ws_b", "letters", "agt_zoe")
    theirs = put(store, "ws_b", "letters") if workspace_id == "ws_b" else "task_none"
    queue, agent = ("letters", "agt_zoe") if workspace_id == "ws_b" else ("none", "agt_none")
    put(store)
    key = agents_key(store)

    assert key.claim_next(queue, "agt_ann", "1") == Rejected("queue_not_found", retryable=False)
    assert key.claim_next("drafts", agent, "2") == Rejected("agent_not_in_workspace", retryable=False)
    with pytest.raises(NotFound, match=r"^the task does not exist$"):
        key.claim_task(theirs, "agt_ann", "3")
    assert messages(store) == []
    assert list(claims(store)) == []
