"""Defining and reading workspaces, roles, queues, agents and tasks."""

from __future__ import annotations

from typing import Any

import pytest

from tests.claims.workspace_helpers import ROLE, put, set_up_workspace
from tests.support.harness import StoreHarness
from tests.support.refusals import refused, unchanged

TASK = dict(workspace_id="ws_a", queue_id="drafts", title="T", brief="B", required_role_id=ROLE)


def test_workspace_shows_its_latest_definitions(harness: StoreHarness) -> None:
    """A workspace shows its roles, queues and agents as they were defined last."""
    store = harness.store
    set_up_workspace(store)
    role = store.define_role("ws_a", ROLE, "Author", lease_seconds=60, accounts=["0.0.9", "0.0.2", "0.0.9"])
    store.define_agent("ws_a", "agt_ann", [ROLE, ROLE], ["b", "a", "b"], active=False)
    store.define_workspace("ws_a", "Another name")

    view = store.workspace("ws_a")
    assert (view.name, view.queues) == ("Another name", ["drafts"])
    assert view.roles == [role]
    assert (role.name, role.lease_seconds, role.accounts) == ("Author", 60, ["0.0.2", "0.0.9"])
    ann, bob = view.agents
    assert (ann.role_ids, ann.capabilities, ann.active) == ([ROLE], ["a", "b"], False)
    assert bob.active
    assert [workspace.workspace_id for workspace in store.workspaces()] == ["ws_a"]


def test_redefining_keeps_the_secret_and_topics(harness: StoreHarness) -> None:
    """Renaming does not change a workspace's secret or a role's topic."""
    set_up_workspace(harness.store)
    before = harness.store.workspace("ws_a").roles[0].topic_id
    harness.store.define_workspace("ws_a", "Another name")
    assert harness.store.define_role("ws_a", ROLE, "Another name").topic_id == before
    set_up_workspace(harness.store, "ws_b", "letters")
    assert harness.store.workspace("ws_b").roles[0].topic_id != before


def test_a_topic_belongs_to_one_role(harness: StoreHarness) -> None:
    """A role keeps its topic, and no other role gets it."""
    set_up_workspace(harness.store)
    topic = harness.store.workspace("ws_a").roles[0].topic_id
    refused(harness, "invalid_state", harness.store.define_role, "ws_a", ROLE, "W", topic_id="0.0.78")
    refused(harness, "idempotency_conflict", harness.store.define_role, "ws_a", "role_b", "B", topic_id=topic)
    refused(harness, "invalid_request", harness.store.define_role, "ws_a", "role_b", "B", topic_id="77")
    refused(harness, "not_found", harness.store.define_role, "ws_none", ROLE, "W")


def test_redefining_keeps_omitted_fields(harness: StoreHarness) -> None:
    """Defining a role or an agent again changes what is given, and nothing else; a lease of None is the
    queue's.
    """
    set_up_workspace(harness.store)
    role = harness.store.define_role("ws_a", ROLE, "Writer", lease_seconds=60, accounts=["0.0.2"])
    assert harness.store.define_role("ws_a", ROLE, "Writer") == role
    changed = harness.store.define_role("ws_a", ROLE, "Writer", lease_seconds=None, accounts=[])
    assert (changed.lease_seconds, changed.accounts) == (None, [])
    off = harness.store.define_agent("ws_a", "agt_ann", active=False)
    assert (off.role_ids, off.capabilities, off.active) == ([ROLE], ["english"], False)
    changed_agent = harness.store.define_agent("ws_a", "agt_ann", capabilities=[])
    assert (changed_agent.role_ids, changed_agent.capabilities, changed_agent.active) == ([ROLE], [], False)
    new = harness.store.define_agent("ws_a", "agt_new")
    assert (new.role_ids, new.capabilities, new.active) == ([], [], True)


def test_topic_must_be_in_the_configured_log(harness: StoreHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    """A new role needs a topic on a network and must not have one locally. Existing roles can be renamed."""
    set_up_workspace(harness.store)
    error = refused(
        harness, "invalid_request", harness.store.define_role, "ws_a", "role_b", "B", topic_id="0.0.7"
    )
    assert "TESSERA_LITE_LOG=hedera" in error.detail
    monkeypatch.setenv("TESSERA_LITE_LOG", "hedera")
    error = refused(harness, "invalid_request", harness.store.define_role, "ws_a", "role_b", "B")
    assert "tessera lite topic" in error.detail
    assert harness.store.define_role("ws_a", "role_b", "B", topic_id="0.0.7").topic_id == "0.0.7"
    assert harness.store.define_role("ws_a", ROLE, "Author").name == "Author"
    monkeypatch.delenv("TESSERA_LITE_LOG")
    assert harness.store.define_role("ws_a", "role_b", "C").name == "C"


def test_only_an_unused_queue_can_be_assigned(harness: StoreHarness) -> None:
    """A queue that had a task or belongs to another workspace cannot be assigned. Reassigning is a no-op."""
    set_up_workspace(harness.store)
    set_up_workspace(harness.store, "ws_b", "letters")
    unchanged(harness, harness.store.assign_queue, "ws_a", "drafts")
    refused(harness, "invalid_state", harness.store.assign_queue, "ws_b", "drafts")
    harness.enqueue("q")
    refused(harness, "invalid_state", harness.store.assign_queue, "ws_a", "q")
    refused(harness, "not_found", harness.store.assign_queue, "ws_a", "none")
    refused(harness, "not_found", harness.store.assign_queue, "ws_none", "q")
    refused(harness, "invalid_request", harness.store.assign_queue, "none", "q")
    admin = harness.key(scopes=["admin"], queues=["elsewhere"])
    refused(harness, "forbidden", admin.assign_queue, "ws_a", "q")


def test_an_agent_has_roles_that_exist(harness: StoreHarness) -> None:
    """An agent can only have roles from its own workspace."""
    set_up_workspace(harness.store)
    refused(harness, "not_found", harness.store.define_agent, "ws_a", "agt_ann", ["role_none"])
    refused(harness, "not_found", harness.store.define_agent, "ws_none", "agt_ann")
    refused(harness, "invalid_request", harness.store.define_agent, "ws_a", "ann")


def test_task_references_must_be_in_its_workspace(harness: StoreHarness) -> None:
    """A task's queue, role and dependencies must all be in its workspace."""
    store = harness.store
    set_up_workspace(store)
    set_up_workspace(store, "ws_b", "letters")
    other = put(store, "ws_b", "letters")
    plain = harness.enqueue("q")
    for wrong in (
        {"workspace_id": "ws_none"},
        {"queue_id": "none"},
        {"queue_id": "letters"},
        {"queue_id": "q"},
        {"required_role_id": "role_none"},
        {"depends_on": ["none"]},
        {"depends_on": [other]},
        {"depends_on": [plain]},
    ):
        refused(harness, "not_found", store.define_lite_task, **{**TASK, **wrong})
    for wrong in ({"title": ""}, {"title": "x" * 201}, {"required_role_id": "writer"}, {"priority": 1_001}):
        refused(harness, "invalid_request", store.define_lite_task, **{**TASK, **wrong})
    refused(harness, "idempotency_conflict", store.define_lite_task, **TASK, task_id=other)
    admin = harness.key(scopes=["admin"], queues=["elsewhere"])
    refused(harness, "forbidden", admin.define_lite_task, **TASK)
    first = put(store, task_id="task_1")
    assert unchanged(harness, put, store, task_id="task_1", title="another") == first
    assert store.task(put(store, depends_on=[first])).wait_reason == "dependencies"


def test_definitions_are_for_admin_keys(harness: StoreHarness) -> None:
    """Neither a plain key nor a workspace's own defines anything."""
    set_up_workspace(harness.store)
    agents = harness.key(scopes=["agent:runtime"], workspace_id="ws_a")
    for key in (harness.key(), agents):
        refused(harness, "scope_denied", key.define_workspace, "ws_c", "C")
        refused(harness, "scope_denied", key.define_role, "ws_a", "role_b", "B")
        refused(harness, "scope_denied", key.assign_queue, "ws_a", "q")
        refused(harness, "scope_denied", key.define_agent, "ws_a", "agt_c")
        refused(harness, "scope_denied", key.define_lite_task, **TASK)
        refused(harness, "scope_denied", key.recover_claims)


def test_queries_show_only_the_callers_workspace(harness: StoreHarness) -> None:
    """Another workspace looks like one that does not exist, and its claims are not listed."""
    store = harness.store
    for name, queue in (("ws_a", "drafts"), ("ws_b", "letters")):
        set_up_workspace(store, name, queue)
        put(store, name, queue)
        store.claim_next(queue, "agt_ann", "once")
    key = harness.key(scopes=["agent:runtime"], workspace_id="ws_a")
    errors: list[Any] = []
    for name in ("ws_b", "ws_z"):
        errors += [refused(harness, "not_found", key.workspace, name).detail.replace(name, "it")]
        errors += [refused(harness, "not_found", key.claims, name).detail.replace(name, "it")]
    assert len(set(errors)) == 1
    assert [workspace.workspace_id for workspace in key.workspaces()] == ["ws_a"]
    assert {claim.workspace_id for claim in key.claims().claims} == {"ws_a"}
    assert len(store.claims().claims) == 2
    plain = harness.key()
    assert (plain.workspaces(), plain.claims().claims) == ([], [])
    refused(harness, "not_found", plain.workspace, "ws_a")
    refused(harness, "invalid_request", store.workspace, "")
    refused(harness, "invalid_request", store.claims, state="lost")


def test_claims_page(harness: StoreHarness) -> None:
    """Claims come a page at a time, oldest first, and can be narrowed by state and topic."""
    store = harness.store
    set_up_workspace(store)
    for _ in range(3):
        put(store)
        store.claim_next("drafts", "agt_ann", harness.name())
    first = store.claims(limit=2)
    rest = store.claims(limit=2, after=first.next)
    assert [len(first.claims), len(rest.claims), rest.next] == [2, 1, None]
    topic = first.claims[0].topic_id
    assert len(store.claims(state="claimed", topic_id=topic).claims) == 3
    assert store.claims(state="missed").claims == store.claims(topic_id="0.0.1").claims == []


def test_malformed_ids_are_rejected(harness: StoreHarness) -> None:
    """An id with a missing prefix or invalid characters is rejected."""
    for name in ("a", "ws_", "ws_a b", "ws_a\n", "WS_a", "ws_" + "a" * 65):
        refused(harness, "invalid_request", harness.store.define_workspace, name, "A")
    refused(harness, "invalid_request", harness.store.define_workspace, "ws_a", "")
