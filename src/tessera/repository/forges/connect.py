"""Create the adapter for the forge that `swarm.toml` names."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import closing

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime
from tessera.repository import config
from tessera.repository.forges import tokens
from tessera.repository.forges.access import AccessCheck
from tessera.repository.forges.client import Client
from tessera.repository.forges.gitea import Gitea
from tessera.repository.forges.github import GitHub
from tessera.repository.forges.model import Forge, ForgeError, ForgeUnavailable
from tessera.repository.levels import Detail


def open_forge(settings: config.Forge, env: Mapping[str, str], runtime: Runtime) -> Forge:
    """Create a forge client without sending a request. Raise `InvalidRequest` if no token is found."""
    return _connect(settings, env, runtime)[0]


def check(
    settings: config.Forge,
    env: Mapping[str, str],
    runtime: Runtime,
    landing: config.Landing | None = None,
    *,
    pushes_with_token: bool = False,
) -> Iterator[str]:
    """Check the token's permissions and the repository's rules, and yield messages for the user.

    Raise `InvalidRequest`, with one line for each problem, if the team could not work.

    An unreachable forge causes only a warning, because the team can start and retry later.
    """
    forge, client = _connect(settings, env, runtime)
    access = AccessCheck(forge, client, settings)
    with closing(forge):
        try:
            access.run(landing or config.Landing(), env, pushes_with_token=pushes_with_token)
            account = forge.login() or "an App"
            yield Detail(f"forge: {settings.url} as {account}, with the token from {client.token.source}")
        except ForgeUnavailable as error:
            access.warnings.append(f"could not check the forge's token: {error}")
        except ForgeError as error:
            access.errors.append(str(error))
    yield from (f"warning: {warning}" for warning in access.warnings)
    if access.errors:
        raise InvalidRequest("\n  ".join([f"cannot use {settings.url}:", *access.errors]))


def _connect(settings: config.Forge, env: Mapping[str, str], runtime: Runtime) -> tuple[Forge, Client]:
    client = Client(settings.address, tokens.find(settings, env, runtime), runtime)
    adapter = GitHub if settings.address.is_github else Gitea
    return adapter(client, settings, runtime), client
