"""The stored sessions of the web UI, which all processes of a store share.

These operations receive and store only hashes of a session's secrets.

Why: docs/decisions/web-ui.md#sessions-are-stored-as-hashes
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct
from msgspec.structs import asdict

from tessera.access.grants import Caller
from tessera.access.rows import SessionHash, UiSessionRow
from tessera.core.canonical_json import json_text
from tessera.core.limits import SECOND_US, SESSION_SECONDS
from tessera.core.runtime import Runtime
from tessera.storage.port import Transaction

SESSIONS_PER_KEY_MAX: Final = 20  # beyond this limit, the key's oldest session is ended


class SessionHashes(Struct, frozen=True):
    """The hashes of a session's two secrets."""

    cookie_sha256: str
    prefix_sha256: str


class _SessionCutoff(Struct, frozen=True):
    until: int


def start_session(tx: Transaction, runtime: Runtime, caller: Caller, hashes: SessionHashes) -> None:
    """Store a session of the caller's API key, and delete expired sessions."""
    newest_first = [row.cookie_sha256 for row in tx.all("ui_sessions_of_key", key_id=caller.key_id)]
    end_sessions(tx, runtime, newest_first[SESSIONS_PER_KEY_MAX - 1 :])
    _delete_expiring(tx, tx.now)
    tx.write(
        "add_ui_session",
        cookie_sha256=hashes.cookie_sha256,
        prefix_sha256=hashes.prefix_sha256,
        key_id=caller.key_id,
        expires_at=tx.now + SESSION_SECONDS * SECOND_US,
    )


def describe_session(
    tx: Transaction, runtime: Runtime, caller: Caller, hashes: SessionHashes
) -> UiSessionRow:
    """Return a session of the caller's API key without storing it."""
    return tx.one("unstored_ui_session", key_id=caller.key_id, **asdict(hashes))


def find_sessions(tx: Transaction, runtime: Runtime, cookie_hashes: list[str]) -> list[UiSessionRow]:
    """Return the unexpired sessions of these cookies. Their keys may have expired or been revoked."""
    return tx.all("ui_sessions_hashed", hashes=json_text(cookie_hashes), now=tx.now)


def end_sessions(tx: Transaction, runtime: Runtime, cookie_hashes: list[str]) -> None:
    """Delete the sessions of these cookies, if they exist."""
    if cookie_hashes:
        tx.save_any("delete_ui_session", [SessionHash(each) for each in cookie_hashes])


def end_all_sessions(tx: Transaction) -> None:
    """Delete every session."""
    _delete_expiring(tx, tx.now + SESSION_SECONDS * SECOND_US)


def _delete_expiring(tx: Transaction, until: int) -> None:
    tx.save_any("delete_expiring_ui_sessions", [_SessionCutoff(until)])
