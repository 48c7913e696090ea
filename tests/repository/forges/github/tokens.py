"""GitHub's types of tokens, and what each may do according to GitHub's documentation."""

from __future__ import annotations

import math
import re
import secrets
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from tests.repository.forges.github.description import Operation

Kind = Literal["classic", "fine-grained", "app", "actions"]

APP_LOGIN = "tessera-app[bot]"
ACTIONS_LOGIN = "github-actions[bot]"
_PREFIXES = {"classic": "ghp_", "fine-grained": "github_pat_", "app": "ghs_", "actions": "ghs_"}
_LOGINS = {"app": APP_LOGIN, "actions": ACTIONS_LOGIN}
_USUAL = ("contents=write", "issues=write", "pull_requests=write", "actions=read", "statuses=read")
_DEFAULTS = {"classic": ("repo", "workflow"), "fine-grained": _USUAL}
# The first pattern that matches an `operationId` lists the permissions of which one is needed.
_PERMISSIONS = {
    r"pulls/.*merge.*|git/.*|repos/get-(branch|commit)": ("contents",),
    r"pulls/.*": ("pull_requests",),
    r"issues/(create|list-for-repo|.*dependenc.*)": ("issues",),
    r"issues/.*": ("issues", "pull_requests"),
    r"checks/.*": ("checks",),
    r"actions/.*": ("actions",),
    r"repos/.*status.*": ("statuses",),
    r"repos/.*(protection|update|add-collaborator).*": ("administration",),
}


@dataclass
class Token:
    """A token. `permissions` holds a classic token's scopes, or else entries such as `issues=write`."""

    kind: Kind
    login: str
    permissions: set[str]
    secret: str
    expires_at: float = math.inf

    @classmethod
    def issue(cls, kind: Kind, permissions: Iterable[str] | None, login: str, now: float) -> Token:
        """Create a token. By default, it has the permissions that Tessera needs."""
        granted = set(_DEFAULTS.get(kind, (*_USUAL, "checks=read")) if permissions is None else permissions)
        assert kind != "fine-grained" or "checks=read" not in granted, "GitHub does not offer this"
        assert kind != "actions" or "workflows=write" not in granted, "GitHub does not offer this"
        secret = _PREFIXES[kind] + secrets.token_hex(18)
        return cls(kind, _LOGINS.get(kind, login), granted, secret, now + 3600 if kind == "app" else math.inf)

    @property
    def is_installation(self) -> bool:
        return self.kind in _LOGINS

    @property
    def denial(self) -> str:
        """The message of a 403 response."""
        holder = "integration" if self.is_installation else "personal access token"
        return f"Resource not accessible by {holder}"

    @property
    def workflow_denial(self) -> str | None:
        """The message that rejects a push of workflow files, or None if the token may push them."""
        if {"workflow", "workflows=write"} & self.permissions:
            return None
        holder = "GitHub App" if self.is_installation else "Personal Access Token"
        missing = "`workflows` permission" if self.is_installation else "`workflow` scope"
        return f"refusing to allow a {holder} to create or update workflow `ci.yml` without {missing}"

    def has(self, permission: str, level: str) -> bool:
        """Return True if the token has `read` or `write` access to a part of a private repository."""
        if self.kind == "classic":
            return level == "read" or "repo" in self.permissions
        return bool({f"{permission}={level}", f"{permission}=write"} & self.permissions)

    def lacks(self, operation: Operation, method: str) -> dict[str, str] | None:
        """Return the headers of the 403 response if the token may not use an operation."""
        if self.is_installation and operation.id == "users/get-authenticated":
            return {}
        level = "read" if method == "GET" else "write"
        names = next((names for key, names in _PERMISSIONS.items() if re.fullmatch(key, operation.id)), ())
        if not names or any(self.has(name, level) for name in names):
            return None
        if self.kind == "classic":
            return {"x-accepted-oauth-scopes": "repo"}
        return {"x-accepted-github-permissions": "; ".join(f"{name}={level}" for name in names)}
