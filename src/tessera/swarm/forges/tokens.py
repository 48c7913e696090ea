"""Find the token for a forge."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from tessera.swarm import config


@dataclass(frozen=True)
class Token:
    """A token, and a description of where it was found."""

    value: str = field(repr=False)
    source: str


def variables(settings: config.Forge) -> tuple[str, ...]:
    """Return the names of the variables that may hold a forge's token. Agents must not see them."""
    usual = (
        "GH_TOKEN",
        "GITHUB_TOKEN",
        "GH_ENTERPRISE_TOKEN",
        "GITHUB_ENTERPRISE_TOKEN",
        "GITEA_TOKEN",
        "FORGEJO_TOKEN",
    )
    return tuple(dict.fromkeys(filter(None, (settings.token_env, *usual))))


def find(settings: config.Forge, env: Mapping[str, str]) -> Token | None:
    """Return the token for a forge, or None if there is none."""
    names = (
        (settings.token_env,)
        if settings.token_env
        else ("GH_ENTERPRISE_TOKEN",)
        if settings.kind == "github"
        else ("GITEA_TOKEN", "FORGEJO_TOKEN")
    )
    return next((Token(env[name].strip(), name) for name in names if env.get(name)), None)
