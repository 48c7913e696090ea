"""Create the adapter for the forge that `swarm.toml` names."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import closing

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime, real_runtime
from tessera.swarm import config
from tessera.swarm.forges import tokens
from tessera.swarm.forges.client import Client
from tessera.swarm.forges.gitea import Gitea
from tessera.swarm.forges.github import GitHub
from tessera.swarm.forges.model import Forge, ForgeError, ForgeUnavailable


def open_forge(settings: config.Forge, env: Mapping[str, str], runtime: Runtime | None = None) -> Forge:
    """Create a forge client without sending a request. Raise `InvalidRequest` if no token is found."""
    return _adapter(settings, tokens.find(settings, env), runtime or real_runtime())


def check(settings: config.Forge, env: Mapping[str, str]) -> Iterator[str]:
    """Check the forge token's permissions, and yield status messages and warnings for the user.

    Raise `InvalidRequest` if the token is missing or lacks a required permission.

    An unreachable forge causes only a warning, because the swarm can start and retry later.
    """
    token = tokens.find(settings, env)
    with closing(_adapter(settings, token, real_runtime())) as forge:
        try:
            warnings = forge.check_access()
            yield f"forge: {settings.url} as {forge.login()}, with the token from {token.source}"
        except ForgeUnavailable as error:
            warnings = [f"could not check the forge's token: {error}"]
        except ForgeError as error:
            raise InvalidRequest(f"cannot use {settings.url}: {error}") from None
    yield from (f"warning: {warning}" for warning in warnings)


def _adapter(settings: config.Forge, token: tokens.Token, runtime: Runtime) -> Forge:
    adapter = GitHub if settings.address.is_github else Gitea
    return adapter(Client(settings.address, token, runtime), settings, runtime)
