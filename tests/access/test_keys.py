"""Issuing, listing and revoking API keys."""

from __future__ import annotations

import hashlib
from typing import Any

import msgspec
import pytest

from tessera.access.models import KeyGrant
from tessera.core.limits import DAY_SECONDS
from tests.support.harness import StoreHarness
from tests.support.refusals import dump, refused, unchanged

EFFECTS = ["read", "write-internal", "write-repo", "public"]


def test_key_defaults(harness: StoreHarness) -> None:
    """By default a key covers every queue and kind, may read, and lasts fourteen days."""
    issued = harness.store.issue_key()
    assert issued.grant == KeyGrant(
        key_id=issued.grant.key_id,
        name=None,
        queues=["*"],
        kinds=["*"],
        effect_classes=["read"],
        scopes=[],
        workspace_id=None,
        created_at=harness.now(),
        expires_at=harness.after(14 * DAY_SECONDS),
        revoked_at=None,
    )
    assert issued.grant.key_id.startswith("k_")
    assert issued.key.startswith("tessera_")


def test_grant_is_normalized(harness: StoreHarness) -> None:
    """Names come back sorted and once each, effect classes and scopes in their order; `*` covers all."""
    grant = harness.store.issue_key(
        name="ü\n",
        queues=["b", "a", "b"],
        kinds=["x", "*"],
        days=1,
        effect_classes=["write-repo", "read", "read"],
        scopes=["store", "admin"],
    ).grant
    assert (grant.name, grant.queues, grant.kinds) == ("ü\n", ["a", "b"], ["*"])
    assert (grant.effect_classes, grant.scopes) == (["read", "write-repo"], ["admin", "store"])
    assert grant.expires_at == harness.after(DAY_SECONDS)


def test_secret_appears_only_in_the_response(harness: StoreHarness) -> None:
    """The store keeps a secret's hash alone: no table, list or event holds the secret."""
    issued = harness.store.issue_key(name="n")
    everything = repr(dump(harness.path)) + repr(harness.store.keys()) + repr(harness.log())
    assert issued.key not in everything
    assert issued.key.removeprefix("tessera_") not in everything
    assert dump(harness.path)["keys"][0][1] == hashlib.sha256(issued.key.encode()).hexdigest()
    assert harness.store.as_key(issued.key).queues()


def test_issuing_and_revoking_record_events(harness: StoreHarness) -> None:
    """Issuing and revoking each record one event with the key's id and the caller. A repeat records none."""
    admin = harness.key(scopes=["admin"])
    acting = harness.key_id()
    seq = harness.seq()
    key_id = admin.issue_key().grant.key_id
    admin.revoke_key(key_id)
    unchanged(harness, admin.revoke_key, key_id)
    assert [(line.type, line.data, line.key_id) for line in harness.log(seq)] == [
        ("key_issued", {"key_id": key_id}, acting),
        ("key_revoked", {"key_id": key_id}, acting),
    ]
    assert {(line.queue, line.task_id, line.worker) for line in harness.log(seq)} == {(None, None, None)}


def test_revoking(harness: StoreHarness) -> None:
    """A revoked key stops working immediately. Revoking it again keeps the first revocation time."""
    issued = harness.store.issue_key()
    key = harness.store.as_key(issued.key)
    harness.world.pass_seconds(1)
    revoked = harness.store.revoke_key(issued.grant.key_id)
    assert revoked == msgspec.structs.replace(issued.grant, revoked_at=harness.now())
    refused(harness, "unauthorized", key.queues)
    harness.world.pass_seconds(1)
    assert unchanged(harness, harness.store.revoke_key, issued.grant.key_id) == revoked
    assert harness.store.keys() == [revoked]


def test_a_key_may_revoke_itself(harness: StoreHarness) -> None:
    """An admin key can revoke itself, and stops working afterwards."""
    admin = harness.key(scopes=["admin"])
    assert admin.revoke_key(harness.key_id()).revoked_at == harness.now()
    refused(harness, "unauthorized", admin.keys)


def test_an_expired_key_may_be_revoked(harness: StoreHarness) -> None:
    """Expiry and revocation are two things; the list shows both."""
    key_id = harness.store.issue_key(days=1).grant.key_id
    harness.world.pass_seconds(DAY_SECONDS)
    assert harness.store.revoke_key(key_id).revoked_at == harness.now()


def test_revocation_by_another_process_takes_effect(harness: StoreHarness) -> None:
    """A key that another process issues or revokes takes effect here immediately."""
    with harness.beside() as beside:
        issued = beside.issue_key()
        key = harness.store.as_key(issued.key)
        harness.enqueue()
        lease = key.claim("q", "w")
        assert lease is not None
        beside.revoke_key(issued.grant.key_id)
        refused(harness, "unauthorized", key.heartbeat, lease.task_id, 1)
        refused(harness, "unauthorized", key.queues)


def test_the_list_is_oldest_first(harness: StoreHarness) -> None:
    """Every key is listed in the order it was made, without its secret."""
    grants = []
    for number in range(5):
        grants.append(harness.store.issue_key(name=str(number)).grant)
        harness.world.pass_seconds(1)
    assert unchanged(harness, harness.store.keys) == grants


KEYS: list[Any] = [
        {"days": 1}, {"days": 14}, {"name": "n" * 200}, {"name": ""}, {"queues": ["q"] * 1_000},
        {"kinds": [f"k{n}" for n in range(1_000)]}, {"effect_classes": EFFECTS[:3]}, {"scopes": ["admin"]},
        {"approval": "not needed"},
    ]  # fmt: skip


def test_boundary_values_are_accepted(harness: StoreHarness) -> None:
    """Values at the limits are accepted, and an unnecessary approval is ignored."""
    for body in KEYS:
        assert harness.key(**body).queues()


NO_KEYS: list[Any] = [
        {"days": 0}, {"days": 15}, {"days": -1}, {"days": 1.5}, {"days": "1"}, {"days": None},
        {"name": "n" * 201}, {"name": 1}, {"queues": []}, {"queues": None}, {"queues": "q"},
        {"queues": ["q"] * 1_001}, {"queues": ["Q"]}, {"queues": ["q\n"]}, {"queues": ["*\n"]},
        {"queues": ["q*"]}, {"queues": ["**"]}, {"queues": [""]}, {"queues": [None]}, {"kinds": []},
        {"kinds": ["k"] * 1_001}, {"kinds": ["K"]}, {"kinds": ["k "]}, {"effect_classes": []},
        {"effect_classes": ["*"]}, {"effect_classes": ["all"]}, {"effect_classes": "read"},
        {"effect_classes": ["read"] * 6}, {"scopes": ["owner"]}, {"scopes": ["*"]}, {"scopes": "admin"},
        {"scopes": ["admin"] * 6}, {"scopes": None}, {"approval": ""}, {"approval": "x" * 201},
        {"approval": 1}, {"spare": 1}, {"key": "chosen"}, {"key_id": "k_1"},
    ]  # fmt: skip


def test_invalid_key_requests_are_rejected(harness: StoreHarness) -> None:
    """Empty grants, unknown values, excessive lifetimes and caller-chosen secrets are rejected."""
    for body in NO_KEYS:
        refused(harness, "invalid_request", harness.store.issue_key, **body)


def test_invalid_key_ids_are_rejected(harness: StoreHarness) -> None:
    """A key id is 1 to 128 characters of text."""
    for key_id in ["", "x" * 129, None, 1]:
        refused(harness, "invalid_request", harness.store.revoke_key, key_id)


def test_unknown_key_is_not_found(harness: StoreHarness) -> None:
    """A key that does not exist, or is named by its secret, is not found."""
    secret = harness.store.issue_key().key
    refused(harness, "not_found", harness.store.revoke_key, "k_none")
    refused(harness, "not_found", harness.store.revoke_key, secret)


def test_managing_keys_needs_the_admin_scope(harness: StoreHarness) -> None:
    """A key without the admin scope cannot issue, list or revoke keys, including itself."""
    key = harness.key(scopes=["store"], effect_classes=EFFECTS[:3])
    refused(harness, "scope_denied", key.issue_key)
    refused(harness, "scope_denied", key.keys)
    refused(harness, "scope_denied", key.revoke_key, harness.key_id())
    refused(harness, "scope_denied", key.revoke_key, "k_none")


@pytest.mark.parametrize(("kinds", "claims"), [(["k"], True), (["*"], True), (["other"], False)])
def test_wildcard_covers_every_queue_and_kind(harness: StoreHarness, kinds: list[str], claims: bool) -> None:
    """`*` covers every queue and kind, those that come later too; a list covers what it names."""
    key = harness.key(kinds=kinds)
    harness.queue("later")
    harness.enqueue("later")
    assert (key.claim("later", "w") is not None) is claims
