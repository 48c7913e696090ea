"""Lite claim requests that raise an error. tests/claims covers how claims are decided."""

from __future__ import annotations

from tests.claims.workspace_helpers import put, set_up_workspace
from tests.support.harness import StoreHarness
from tests.support.refusals import refused


def test_claim_needs_an_idempotency_key(harness: StoreHarness) -> None:
    """A claim needs a valid idempotency key."""
    set_up_workspace(harness.store)
    task_id = put(harness.store)
    for key in ("", "two words", "x" * 256, "é"):
        refused(harness, "invalid_request", harness.store.claim_next, "drafts", "agt_ann", key)
        refused(harness, "invalid_request", harness.store.claim_task, task_id, "agt_ann", key)


def test_task_outside_a_workspace_cannot_be_claimed(harness: StoreHarness) -> None:
    """A task outside a workspace, or one that does not exist, cannot be claimed."""
    set_up_workspace(harness.store)
    for task_id in (harness.enqueue("q"), "none"):
        refused(harness, "not_found", harness.store.claim_task, task_id, "agt_ann", "once")


def test_a_claim_on_an_ordinary_task_names_the_right_operation(harness: StoreHarness) -> None:
    """The advice is given only to callers that can see the task or queue."""
    task_id = harness.enqueue("q")
    for key, sees in ((harness.key(scopes=["admin"]), True), (harness.key(queues=["other"]), False)):
        for response in (key.claim_task(task_id, "agt_ann", "1"), key.claim_next("q", "agt_ann", "1")):
            assert response.reason == "unauthorized_scope"
            assert ("POST /v1/tasks/claim" in str(response.detail)) == sees


def test_agent_key_needs_a_workspace_and_no_other_scope(harness: StoreHarness) -> None:
    """The `agent:runtime` scope needs an existing workspace and excludes other scopes."""
    set_up_workspace(harness.store)
    issue = harness.store.issue_key
    for grant in (
        {"scopes": ["agent:runtime"]},
        {"workspace_id": "ws_a"},
        {"workspace_id": "ws_a", "scopes": ["agent:runtime", "store"]},
        {"workspace_id": "ws_a", "scopes": ["agent:runtime", "admin"]},
        {"workspace_id": "a", "scopes": ["agent:runtime"]},
    ):
        refused(harness, "invalid_request", issue, **grant)
    refused(harness, "not_found", harness.store.issue_key, workspace_id="ws_none", scopes=["agent:runtime"])
    grant = issue(workspace_id="ws_a", scopes=["agent:runtime"]).grant
    assert (grant.workspace_id, grant.scopes) == ("ws_a", ["agent:runtime"])
