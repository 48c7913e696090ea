"""Helpers for hashing, validating and displaying API keys."""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.access.grants import Caller, require_unexpired
from tessera.access.models import ApprovalBody, KeyGrant
from tessera.access.rows import KeyRow, KeyValidityRow
from tessera.core.errors import Unauthorized
from tessera.core.names import VIEW
from tessera.core.times.timestamps import rfc3339, rfc3339_or_none
from tessera.storage.port import Transaction

VIEW_SUFFIX: Final = ".view"  # also in `fragments.sql`


def digest(secret: str) -> str:
    """Return the hex SHA-256 under which a secret is stored. Accepts any string, even invalid Unicode."""
    return hashlib.sha256(secret.encode(errors="surrogatepass")).hexdigest()


def require_valid_key(tx: Transaction, caller: Caller) -> None:
    """Raise `Unauthorized` if the caller's API key is unknown, expired or revoked as of this transaction."""
    if caller.key_id is None:
        return
    key: KeyValidityRow | None = tx.one("key_standing", key_id=caller.key_id)
    if key is None:
        raise Unauthorized
    require_unexpired(key.expires_at, key.revoked_at, tx.now)


def stored_form(secret: str, grant: ApprovalBody) -> tuple[str, ApprovalBody]:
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
