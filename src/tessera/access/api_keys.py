"""Issue, list, revoke and authenticate API keys, and approve issuing a key.

A key's *grant* is its set of permissions (see `grants.py`), which is stored as an `ApprovalBody`.
"""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.access.models import Approval, ApprovalBody, IssuedKey, IssueKeyBody, KeyGrant, KeyRef, Keys
from tessera.access.rows import ApprovalRow, KeyRow, KeyValidityRow
from tessera.core.errors import InvalidRequest, NotFound, ScopeDenied, Unauthorized
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.models import ListNames
from tessera.core.names import ALL, DELEGATE, EFFECT_CLASSES, RUNTIME, SCOPES, VIEW
from tessera.core.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.storage.port import Transaction

APPROVAL_SECONDS: Final = 3_600
VIEW_SUFFIX: Final = ".view"  # also in `fragments.sql`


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
    stored_hash, stored_grant = _stored_form(secret, grant)
    key = KeyRow(
        key_id=key_id,
        name=request.name,
        grant_json=_grant_json(stored_grant),
        created_at=tx.now,
        expires_at=tx.now + grant.days * DAY_SECONDS * SECOND_US,
        revoked_at=None,
        is_view=int(VIEW in grant.scopes),
    )
    runtime.crash_point("issue_key.read")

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
    runtime.crash_point("issue_key.written")
    return IssuedKey(key=secret, grant=to_model(key))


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
    runtime.crash_point("issue_approval.read")

    tx.write(
        "add_approval",
        approval_sha256=digest(token),
        grant_json=_grant_json(_normalize(request)),
        now=tx.now,
        expires_at=expires_at,
    )
    tx.event("approval_issued")
    runtime.crash_point("issue_approval.written")
    return Approval(approval=token, expires_at=rfc3339(expires_at))


def revoke_key(tx: Transaction, runtime: Runtime, caller: Caller, request: KeyRef) -> KeyGrant:
    """Revoke an API key immediately. Revoking it again has no effect."""
    grants.require_admin(caller)
    key: KeyRow | None = tx.one("key_named", key_id=request.key_id)
    if key is None:
        raise NotFound("the API key does not exist")
    runtime.crash_point("revoke_key.read")
    if key.revoked_at is not None:
        return to_model(key)

    tx.write("revoke_key", key_id=key.key_id, now=tx.now)
    caller.record(tx, "key_revoked", key_id=key.key_id)
    runtime.crash_point("revoke_key.written")
    return to_model(msgspec.structs.replace(key, revoked_at=tx.now))


def keys(tx: Transaction, runtime: Runtime, caller: Caller, request: ListNames) -> Keys:
    """List API keys, oldest first, without their secrets."""
    grants.require_admin(caller)
    rows: list[KeyRow] = tx.all("keys_page", after=request.after or "", limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "key_id")
    return Keys(keys=[to_model(row) for row in page], next=after)


def caller_for(tx: Transaction, runtime: Runtime, key_sha256: str) -> Caller:
    """Authenticate an API key by the hash of its secret. Raises `Unauthorized` if the key is not valid."""
    return holder_of(tx.one("key_hashed", key_sha256=key_sha256), tx.now)


def holder_of(key: KeyRow | None, now: int) -> Caller:
    """Return the caller for a stored API key. Raises `Unauthorized` if it is missing, expired or revoked."""
    if key is None:
        raise Unauthorized
    grants.require_unexpired(key.expires_at, key.revoked_at, now)
    return grants.caller_of(key.key_id, grant_of(key))


def require_valid_key(tx: Transaction, caller: Caller) -> None:
    """Raise `Unauthorized` if the caller's API key is unknown, expired or revoked as of this transaction."""
    if caller.key_id is None:
        return
    key: KeyValidityRow | None = tx.one("key_standing", key_id=caller.key_id)
    if key is None:
        raise Unauthorized
    grants.require_unexpired(key.expires_at, key.revoked_at, tx.now)


def digest(secret: str) -> str:
    """Return the hex SHA-256 under which a secret is stored. Accepts any string, even invalid Unicode."""
    return hashlib.sha256(secret.encode(errors="surrogatepass")).hexdigest()


def _stored_form(secret: str, grant: ApprovalBody) -> tuple[str, ApprovalBody]:
    """Return the hash and the permissions to store for a new API key.

    The `view` scope is stored as a suffix of the hash. A process that does not know the scope, and would let
    the key write, therefore cannot find it.
    """
    if VIEW not in grant.scopes:
        return digest(secret), grant
    others = [scope for scope in grant.scopes if scope != VIEW]
    return digest(secret) + VIEW_SUFFIX, replace(grant, scopes=others)


def grant_of(key: KeyRow) -> ApprovalBody:
    """Decode the permissions stored with an API key."""
    grant = msgspec.json.decode(key.grant_json, type=ApprovalBody)
    return replace(grant, scopes=[*grant.scopes, VIEW]) if key.is_view else grant


def to_model(key: KeyRow) -> KeyGrant:
    """Convert a key's row to its response model, which does not include the secret."""
    grant = grant_of(key)
    return KeyGrant(
        key_id=key.key_id,
        name=key.name,
        queues=grant.queues,
        kinds=grant.kinds,
        effect_classes=list(grant.effect_classes),
        scopes=list(grant.scopes),
        workspace_id=grant.workspace_id,
        created_at=rfc3339(key.created_at),
        expires_at=rfc3339(key.expires_at),
        revoked_at=rfc3339_or_none(key.revoked_at),
    )


def _check_approval(tx: Transaction, token: str | None, grant: ApprovalBody) -> str:
    """Check that an approval token is valid for the permissions in `grant`, and return its hash.

    Raises `ScopeDenied` otherwise. The message deliberately does not reveal why the token is invalid.
    """
    if token is None:
        raise ScopeDenied(
            "issuing a key that allows `public` side effects needs an approval token: "
            "run `tessera key-approvals issue` on the store's machine"
        )
    sha256 = digest(token)
    approval: ApprovalRow | None = tx.one("approval_hashed", approval_sha256=sha256)
    is_usable = approval is not None and approval.key_id is None and tx.now < approval.expires_at
    if approval is None or not is_usable or approval.grant_json != _grant_json(grant):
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
