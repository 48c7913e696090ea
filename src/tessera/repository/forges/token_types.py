"""GitHub's types of tokens: how to recognize each, where its permissions are set, and its limits."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from enum import Enum
from typing import Final

from tessera.repository import config
from tessera.repository.forges.tokens import Token

ACTIONS_HOURLY_REQUESTS: Final = 1_000
_TITLES: Final = {"statuses": "Commit statuses", "pull-requests": "Pull requests"}


class TokenType(Enum):
    """A type of token. The value says where its permissions are changed."""

    CLASSIC = "to the token's scopes"
    FINE_GRAINED = "to the token's repository permissions"
    APP = "to the App's repository permissions, and accept the change in its installation"
    ACTIONS = "under `permissions` in the workflow"

    def advice(self, permission: str, level: str) -> str:
        """Explain how to grant a permission, such as `pull-requests`, in the words of GitHub's settings."""
        if self is TokenType.ACTIONS:
            return f"add `{permission}: {level}` {self.value}"
        title = _TITLES.get(permission, permission.capitalize())
        return f'add "{title}: {"Read and write" if level == "write" else "Read-only"}" {self.value}'


def _token_type(token: Token, headers: Mapping[str, str], env: Mapping[str, str]) -> TokenType:
    """Return the type of a token, given the headers of a response to it."""
    if token.value.startswith(
        ("github_pat_", "ghu_")
    ):  # an App that acts for a user has the same permissions
        return TokenType.FINE_GRAINED
    if not token.value.startswith("ghs_"):
        return TokenType.CLASSIC
    # The token of Actions is an App's token too. Its rate limit is higher on Enterprise Cloud.
    is_own = "GITHUB_ACTIONS" in env and token.source == "GITHUB_TOKEN"
    has_low_limit = headers.get("x-ratelimit-limit") == str(ACTIONS_HOURLY_REQUESTS)
    return TokenType.ACTIONS if is_own or has_low_limit else TokenType.APP


def _classic_scopes(headers: Mapping[str, str]) -> list[str] | None:
    """Return a classic token's scopes from the headers of a response, or None if they are not listed."""
    return re.findall(r"[\w:]+", headers["x-oauth-scopes"]) if "x-oauth-scopes" in headers else None


def _token_warnings(kind: TokenType, settings: config.Forge) -> Iterator[str]:
    """Yield warnings about what a type of token cannot do, whatever its permissions."""
    if kind is TokenType.APP and not settings.token_command:
        yield "a GitHub App's token expires after an hour: set `token_command` under [forge] to renew it"
    if kind is TokenType.ACTIONS:
        yield (
            "with the token of GitHub Actions, pushes start no workflows, those of pull requests run at most"
            " after a person's approval, workflow files cannot be changed, and the rate limit is usually"
            f" {ACTIONS_HOURLY_REQUESTS:,} requests an hour: use a GitHub App's token to avoid that"
        )
