"""Operations to issue, list, revoke and look up API keys, and to approve issuing a key."""

from __future__ import annotations

from typing import Final

import msgspec

from tessera.access import grants, key_lookup
from tessera.access.grants import Caller
from tessera.access.models import Approval, ApprovalBody, IssuedKey, IssueKeyBody, KeyGrant, KeyRef, Keys
from tessera.access.rows import ApprovalRow, KeyRow
from tessera.core.errors import InvalidRequest, NotFound, ScopeDenied, Unauthorized
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.models import ListNames
from tessera.core.names import ALL, DELEGATE, EFFECT_CLASSES, RUNTIME, SCOPES, VIEW
from tessera.core.operations.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import rfc3339
from tessera.storage.port import Transaction

APPROVAL_SECONDS: Final = 3_600


def issue_key(tx: Transaction, runtime: Runtime, caller: Caller, request: IssueKeyBody) -> IssuedKey:
    """Create an API key and return its secret. Only a hash is stored, so the secret is shown only once.

    Allowing the `public` effect class (side effects such as sending email) needs an approval token from
    `issue_approval`. The token must be for exactly the requested permissions, and works only once.
    """
    grants.require_admin(caller)
    grant = _normalize(request)
    if {"admin", DELEGATE} <= set(grant.scopes):
        raise InvalidRequest(f"scopes: an admin key can lift the limits of {DELEGATE}; choose one of them")
    if {"admin", VIEW} <= set(grant.scopes):
        raise InvalidRequest(f"scopes: a key cannot have both admin and {VIEW}; choose one of them")
    _check_workspace(tx, grant)
    approval = _check_approval(tx, request.approval, grant) if "public" in grant.effect_classes else None
    key_id = runtime.new_id("k_")
    secret = f"tessera_{runtime.token()}"
    stored_hash, stored_grant = key_lookup.stored_form(secret, grant)
    key = KeyRow(
        key_id=key_id,
        name=request.name,
        grant_json=_grant_json(stored_grant),
        created_at=tx.now,
        expires_at=tx.now + grant.days * DAY_SECONDS * SECOND_US,
        revoked_at=None,
        is_view=int(VIEW in grant.scopes),
    )
    runtime.reach("issue_key.read")

    if approval is not None:
        tx.write("consume_approval", approval_sha256=approval, key_id=key.key_id)
    tx.write(
        "add_key",
        key_id=key.key_id,
        key_sha256=stored_hash,
        name=key.name,
        grant_json=key.grant_json,
        now=tx.now,
        expires_at=key.expires_at,
    )
    caller.record(tx, "key_issued", key_id=key.key_id)
    runtime.reach("issue_key.written")
    return IssuedKey(key=secret, grant=key_lookup.to_model(key))


def issue_approval(tx: Transaction, runtime: Runtime, caller: Caller, request: ApprovalBody) -> Approval:
    """Create the approval token that an admin needs to issue an API key with the `public` effect class.

    That class covers tasks that affect the outside world, such as by sending email. Pass the token to
    `issue_key` within one hour, with exactly the permissions listed in this request. The token works only
    once.

    This operation requires direct access to the store, without an API key.
    """
    grants.require_owner(caller)
    token = f"approval_{runtime.token()}"
    expires_at = tx.now + APPROVAL_SECONDS * SECOND_US
    runtime.reach("issue_approval.read")

    tx.write(
        "add_approval",
        approval_sha256=key_lookup.digest(token),
        grant_json=_grant_json(_normalize(request)),
        now=tx.now,
        expires_at=expires_at,
    )
    tx.event("approval_issued")
    runtime.reach("issue_approval.written")
    return Approval(approval=token, expires_at=rfc3339(expires_at))


def revoke_key(tx: Transaction, runtime: Runtime, caller: Caller, request: KeyRef) -> KeyGrant:
    """Revoke an API key immediately. Revoking it again has no effect."""
    grants.require_admin(caller)
    key: KeyRow | None = tx.one("key_named", key_id=request.key_id)
    if key is None:
        raise NotFound("the API key does not exist")
    runtime.reach("revoke_key.read")
    if key.revoked_at is not None:
        return key_lookup.to_model(key)

    tx.write("revoke_key", key_id=key.key_id, now=tx.now)
    caller.record(tx, "key_revoked", key_id=key.key_id)
    runtime.reach("revoke_key.written")
    return key_lookup.to_model(msgspec.structs.replace(key, revoked_at=tx.now))


def keys(tx: Transaction, runtime: Runtime, caller: Caller, request: ListNames) -> Keys:
    """List API keys, oldest first, without their secrets."""
    grants.require_admin(caller)
    rows: list[KeyRow] = tx.all("keys_page", after=request.after or "", limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "key_id")
    return Keys(keys=[key_lookup.to_model(row) for row in page], next=after)


def caller_for(tx: Transaction, runtime: Runtime, key_sha256: str) -> Caller:
    """Authenticate an API key by the hash of its secret. Raises `Unauthorized` if the key is not valid."""
    key: KeyRow | None = tx.one("key_hashed", key_sha256=key_sha256)
    if key is None:
        raise Unauthorized
    grants.require_unexpired(key.expires_at, key.revoked_at, tx.now)
    return grants.caller_of(key.key_id, key_lookup.grant_of(key))


def _check_approval(tx: Transaction, token: str | None, grant: ApprovalBody) -> str:
    """Check that an approval token is valid for the permissions in `grant`, and return its hash.

    Raises `ScopeDenied` otherwise. The message deliberately does not reveal why the token is invalid.
    """
    if token is None:
        raise ScopeDenied(
            "issuing a key that allows `public` side effects needs an approval token: "
            "run `tessera key-approvals issue` on the store's machine"
        )
    sha256 = key_lookup.digest(token)
    found: ApprovalRow | None = tx.one("approval_hashed", approval_sha256=sha256)
    fresh = found is not None and found.key_id is None and tx.now < found.expires_at
    if found is None or not fresh or found.grant_json != _grant_json(grant):
        raise ScopeDenied(
            "the approval token is unknown, already used, expired, or for a key with other permissions: "
            "get a new one with `tessera key-approvals issue`"
        )
    return sha256


def _normalize(request: ApprovalBody) -> ApprovalBody:
    """Normalize a key's permissions, so that equal permissions have identical JSON.

    Each list is sorted and deduplicated. A list that contains `*` is reduced to just `*`.
    """
    return ApprovalBody(
        queues=[ALL] if ALL in request.queues else sorted(set(request.queues)),
        kinds=[ALL] if ALL in request.kinds else sorted(set(request.kinds)),
        effect_classes=[name for name in EFFECT_CLASSES if name in request.effect_classes],
        scopes=[name for name in SCOPES if name in request.scopes],
        days=request.days,
        workspace_id=request.workspace_id,
    )


def _check_workspace(tx: Transaction, grant: ApprovalBody) -> None:
    """Check that a new API key's scopes are consistent with its workspace (tenant).

    A key with the `agent:runtime` scope must name an existing workspace and have no other scope. A key
    without that scope must not name a workspace.
    """
    if (RUNTIME in grant.scopes) != (grant.workspace_id is not None):
        raise InvalidRequest(f"workspace_id: specify both `workspace_id` and the {RUNTIME} scope, or neither")
    if grant.workspace_id is None:
        return
    if grant.scopes != [RUNTIME]:
        raise InvalidRequest(
            f"scopes: {RUNTIME} must be the key's only scope; issue a second key for the other scopes"
        )
    if tx.one("workspace_named", workspace_id=grant.workspace_id) is None:
        raise NotFound(f"workspace {grant.workspace_id} does not exist: define it first")


def _grant_json(grant: ApprovalBody) -> str:
    """Encode a key's permissions as JSON, for storage and comparison. Fields are in the model's order."""
    return msgspec.json.encode(grant).decode()
