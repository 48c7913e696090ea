"""Sign in to the web UI: single-use links for the store's owner, and the sessions that follow.

A link contains a random token. On a user's first sign-in, an API key is registered to represent that user, so
that their actions are attributed and their access can be revoked. That key works only through browser
sessions, never as a bearer token.

A link is stored in the table of key approvals, which are single-use too, with its recipient as `grant_json`.

Sessions are stored, so that all processes of a store share them. Only hashes of tokens and of sessions'
secrets are stored.

Why: docs/decisions/web-ui.md#sign-in-links
Why: docs/decisions/web-ui.md#sessions-are-stored-as-hashes
"""

from __future__ import annotations

import os
import re
from types import SimpleNamespace
from typing import Final
from urllib.parse import quote, urlsplit

import msgspec
from msgspec import Struct
from msgspec.structs import asdict

from tessera.access import api_keys, grants
from tessera.access.grants import Caller
from tessera.access.models import ApprovalBody
from tessera.access.rows import ApprovalRow, KeyRow, SessionHash, UiSessionRow
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, Unauthorized
from tessera.core.limits import DAY_SECONDS, SECOND_US, SESSION_SECONDS, SIGN_IN_LINK_SECONDS
from tessera.core.names import EFFECT_CLASSES
from tessera.core.proxies import is_loopback
from tessera.core.runtime import Runtime
from tessera.core.system.identity import user_name
from tessera.storage.port import Transaction

LINK_PREFIX: Final = "link_"  # of a token, and of the values that stand in for hashes in the store
_PAGE: Final = re.compile(r"/(?:(?:work|admin)(?:/[\w.:~%-]+)*(?:\?[\w.:~%=&+-]*)?)?", re.ASCII)
_GRANT: Final = ApprovalBody(effect_classes=list(EFFECT_CLASSES), scopes=["admin", "store"])
SESSIONS_PER_KEY_MAX: Final = 20  # beyond this limit, the key's oldest session is ended


class Recipient(msgspec.Struct, frozen=True):
    """The operating system user that a sign-in link is for.

    If `uid` is set, other users of the service's machine cannot use the link.
    """

    user: str
    uid: int | None


class Redemption(msgspec.Struct, frozen=True):
    """An attempt to use a sign-in link.

    `uids` identifies the operating system user who is connecting, if known. It is checked against the user
    that the link was made for.
    """

    token: str
    uids: frozenset[int]


def current_user(url: str, *, any_user: bool = False) -> Recipient:
    """Return the current operating system user, as the recipient of a web UI sign-in link.

    If the service at `url` is local, only that user can use the link, unless `any_user` is set.
    """
    is_local = is_loopback(urlsplit(url).hostname or "")
    return Recipient(user_name(), os.getuid() if is_local and not any_user else None)


def key_name(user: str) -> str:
    """Return the name of the API key that a user's sign-in links act as."""
    return f"{user} (web UI)"


def is_page(path: str) -> bool:
    """Return True if `path` is a web UI page, and so a safe redirect target after sign-in."""
    return _PAGE.fullmatch(path) is not None


def link(url: str, token: str, page: str = "/") -> str:
    """Return the sign-in URL for a token.

    The token is in the URL's fragment, which browsers do not send to the server.
    """
    query = "" if page == "/" else f"?next={quote(page)}"
    return f"{url.rstrip('/')}/sign-in{query}#{token}"


def issue_link(tx: Transaction, runtime: Runtime, caller: Caller, recipient: Recipient) -> str:
    """Create the token for a new sign-in link, and delete expired tokens.

    Requires direct access to the store, without an API key. Raises `Forbidden` in a process that one of
    Tessera's coding agents started.
    """
    grants.require_owner(caller)
    if caller.is_agent:
        raise Forbidden(
            "cannot create a sign-in link from an agent's worktree, because agents may not sign in",
            next="Run it in your own checkout.",
        )
    token = LINK_PREFIX + runtime.token()
    tx.save_any("delete_expired_links", [SimpleNamespace(prefix=LINK_PREFIX, now=tx.now)])
    tx.write(
        "add_approval",
        approval_sha256=LINK_PREFIX + api_keys.digest(token),
        grant_json=msgspec.json.encode(recipient).decode(),
        now=tx.now,
        expires_at=tx.now + SIGN_IN_LINK_SECONDS * SECOND_US,
    )
    return token


def redeem_link(tx: Transaction, runtime: Runtime, attempt: Redemption) -> Caller:
    """Use up a sign-in link's token, and return the signed-in user's `Caller`.

    Raises `Unauthorized` if the token is unknown, expired, already used or meant for another user.
    """
    stored_as = LINK_PREFIX + api_keys.digest(attempt.token)
    stored_link: ApprovalRow | None = tx.one("approval_hashed", approval_sha256=stored_as)
    if stored_link is None or stored_link.key_id is not None or stored_link.expires_at <= tx.now:
        raise Unauthorized("This link has expired or was already used. Run `tessera sign-in` for a new one.")
    recipient = msgspec.json.decode(stored_link.grant_json, type=Recipient)
    if recipient.uid is not None and not attempt.uids <= {recipient.uid, 0}:  # 0 is root
        raise Unauthorized(
            "This link was created by another user of this machine, and only that user can open it. "
            "For a link that anyone can open, run `tessera sign-in --any-user`."
        )
    name = key_name(recipient.user)
    grant_json = msgspec.json.encode(_GRANT).decode()
    until = tx.now + SESSION_SECONDS * SECOND_US
    key: KeyRow | None = tx.one("key_of_links", name=name, grant_json=grant_json, until=until)
    caller = grants.caller_of(runtime.new_id("k_") if key is None else key.key_id, _GRANT)
    if key is None:
        tx.write(
            "add_key",
            key_id=caller.key_id,
            key_sha256=f"{LINK_PREFIX}{caller.key_id}",  # not a hash, so no secret matches it
            name=name,
            grant_json=grant_json,
            now=tx.now,
            expires_at=tx.now + _GRANT.days * DAY_SECONDS * SECOND_US,
        )
        grants.OWNER.record(tx, "key_issued", key_id=caller.key_id)
    tx.write("consume_approval", approval_sha256=stored_as, key_id=caller.key_id)
    return caller


class SessionHashes(Struct, frozen=True):
    """The hashes of a session's two secrets."""

    cookie_sha256: str
    prefix_sha256: str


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
        tx.save_any("delete_ui_session", [SessionHash(cookie_hash) for cookie_hash in cookie_hashes])


def end_all_sessions(tx: Transaction) -> None:
    """Delete every session."""
    _delete_expiring(tx, tx.now + SESSION_SECONDS * SECOND_US)


def _delete_expiring(tx: Transaction, until: int) -> None:
    tx.save_any("delete_expiring_ui_sessions", [SimpleNamespace(until=until)])
