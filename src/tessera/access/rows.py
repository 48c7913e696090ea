"""Database rows for API keys and approvals."""

from __future__ import annotations

from tessera.core.rows import Row


class KeyRow(Row, frozen=True):
    """An API key, without the hash of its secret."""

    key_id: str
    name: str | None
    grant_json: str
    created_at: int
    expires_at: int
    revoked_at: int | None
    is_view: int  # 1 if the key has the `view` scope, which `grant_json` omits


class UiSessionRow(KeyRow, frozen=True):
    """A session of the web UI, and its API key."""

    key_sha256: str
    cookie_sha256: str
    prefix_sha256: str


class SessionHash(Row, frozen=True):
    """The hash of a session's cookie."""

    cookie_sha256: str


class KeyValidityRow(Row, frozen=True):
    """An API key's expiry and revocation times."""

    expires_at: int
    revoked_at: int | None


class ApprovalRow(Row, frozen=True):
    """An approval to issue an API key with specific permissions. `key_id` is set once that key is issued."""

    grant_json: str
    expires_at: int
    key_id: str | None


class KeyLifetime(Row, frozen=True):
    """When an API key was issued, and when it expires."""

    key_id: str
    name: str | None
    created_at: int
    expires_at: int


class KeyUsage(KeyLifetime, frozen=True):
    """The signs that an API key is still needed. A time of 0 means never."""

    has_lease: int
    used_at: int  # by a worker
    replaced_at: int  # by a key with the same name that expires later


class KeyEvent(Row, frozen=True):
    """The time of the latest event that an API key has caused."""

    key_id: str
    at: int


class WorkspaceRow(Row, frozen=True):
    """A workspace: a tenant with its own agents and queues.

    `secret` is an HMAC key in hex. It is used to hide task and agent ids in the audit log.
    """

    workspace_id: str
    name: str
    secret: str
    created_at: int
