"""Create the adapter for the forge that `swarm.toml` names."""

from __future__ import annotations

from collections.abc import Mapping

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime, real_runtime
from tessera.swarm import config
from tessera.swarm.forges import tokens
from tessera.swarm.forges.address import Address
from tessera.swarm.forges.client import Client
from tessera.swarm.forges.gitea import Gitea
from tessera.swarm.forges.github import GitHub
from tessera.swarm.forges.model import Forge


def open_forge(settings: config.Forge, env: Mapping[str, str], runtime: Runtime | None = None) -> Forge:
    """Return a forge without sending a request. Raise `InvalidRequest` if no token is found."""
    address, runtime = Address.parse(settings.kind, settings.url), runtime or real_runtime()
    if (token := tokens.find(settings, env)) is None:
        raise InvalidRequest(f"found no token for {address.host}: name its variable in `token_env`")
    adapter = GitHub if address.is_github else Gitea
    return adapter(Client(address, token, runtime), address.repository, settings, runtime)
