"""Exporting a topic's messages and a workspace's secret."""

from __future__ import annotations

from tessera.claims.claim_message import Commitments, decode
from tests.claims.workspace_helpers import ROLE, put, set_up_workspace
from tests.support.harness import StoreHarness
from tests.support.refusals import refused


def test_rows_of_a_topic(harness: StoreHarness) -> None:
    """A role's rows come in pages, in order; a role without claims has none."""
    store = harness.store
    set_up_workspace(store)
    assert store.topic_messages(ROLE).messages == []
    for _ in range(3):
        put(store)
        store.claim_next("drafts", "agt_ann", harness.name())
    first = store.topic_messages(ROLE, limit=2)
    rest = store.topic_messages(ROLE, after=first.next, limit=2)

    assert [row.sequence_number for row in [*first.messages, *rest.messages]] == [1, 2, 3]
    assert (first.topic_id, rest.next) == (store.workspace("ws_a").roles[0].topic_id, 3)
    assert store.topic_messages(ROLE, after=3).next == 3


def test_foreign_role_looks_missing(harness: StoreHarness) -> None:
    """A workspace's key cannot distinguish another workspace's role from a missing one.

    An admin must name the workspace if the role id is ambiguous.
    """
    store = harness.store
    for workspace_id, queue in (("ws_a", "drafts"), ("ws_b", "letters")):
        set_up_workspace(store, workspace_id, queue)
        put(store, workspace_id, queue)
        store.claim_next(queue, "agt_ann", "once")
    store.define_role("ws_b", "role_other", "Other")
    key = harness.key(scopes=["agent:runtime"], workspace_id="ws_a")
    admin = harness.key(scopes=["admin"])

    assert key.topic_messages(ROLE) == key.topic_messages(ROLE, "ws_a") == admin.topic_messages(ROLE, "ws_a")
    assert key.topic_messages(ROLE) != admin.topic_messages(ROLE, "ws_b")
    there = refused(harness, "not_found", key.topic_messages, "role_other")
    gone = refused(harness, "not_found", key.topic_messages, "role_none")
    assert there.detail == gone.detail
    refused(harness, "not_found", key.topic_messages, ROLE, "ws_b")
    refused(harness, "not_found", harness.key().topic_messages, ROLE)
    refused(harness, "not_found", admin.topic_messages, "role_none")
    assert "workspace_id: required" in refused(harness, "invalid_request", admin.topic_messages, ROLE).detail
    refused(harness, "invalid_request", admin.topic_messages, ROLE, "ws_a", limit=1_001)


def test_only_the_owner_reads_the_secret(harness: StoreHarness) -> None:
    """Only the store's owner can read a workspace's secret, which reproduces the log's commitments."""
    store = harness.store
    set_up_workspace(store)
    put(store)
    store.claim_next("drafts", "agt_ann", "once")
    names = Commitments(bytes.fromhex(store.workspace_secret("ws_a")))
    (row,) = store.topic_messages(ROLE).messages
    claim = decode(row.message)

    assert claim is not None
    assert (claim.agent, claim.role) == (names.of("agent", "agt_ann"), names.of("role", ROLE))
    refused(harness, "scope_denied", harness.key(scopes=["admin"]).workspace_secret, "ws_a")
    refused(harness, "not_found", store.workspace_secret, "ws_b")
    refused(harness, "invalid_request", store.workspace_secret, "")
