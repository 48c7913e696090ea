"""The environment variables that hold forge tokens, and which host each variable applies to."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final
from urllib.parse import urlsplit

from tessera.repository.forge_address import GITHUB, Address

_GITHUB_CLOUD: Final = ("GH_TOKEN", "GITHUB_TOKEN")
_GITHUB_SERVER: Final = ("GH_ENTERPRISE_TOKEN", "GITHUB_ENTERPRISE_TOKEN")
_GITEA: Final = ("GITEA_TOKEN", "GITEA_SERVER_TOKEN")
_FORGEJO: Final = ("FORGEJO_TOKEN",)
USUAL_VARIABLES: Final = (*_GITHUB_CLOUD, *_GITHUB_SERVER, *_GITEA, *_FORGEJO)


def variables_for_host(kind: str, address: Address, env: Mapping[str, str]) -> list[str]:
    """Return the names of the environment variables that may hold a token for the host in `address`.

    A variable is skipped if a setting in `env`, such as `GH_HOST`, ties it to a different host.
    """
    gh_host = _host(env, "GH_HOST")
    is_cloud = gh_host == GITHUB or gh_host.endswith(".ghe.com")
    cloud_host = _host(env, "GITHUB_SERVER_URL") or (gh_host if is_cloud else GITHUB)
    owners: dict[tuple[str, ...], str | None]  # "" stands for any host, and None for none
    if kind == "github":
        server_host = None if address.is_github_cloud else gh_host if not is_cloud else ""
        owners = {_GITHUB_SERVER: server_host, _GITHUB_CLOUD: cloud_host}
    else:
        gitea = _host(env, "GITEA_SERVER_URL", "GITEA_INSTANCE_URL")
        forgejo = _host(env, "FORGEJO_SERVER_URL")
        owners = (
            {_FORGEJO: forgejo, _GITEA: gitea} if kind == "forgejo" else {_GITEA: gitea, _FORGEJO: forgejo}
        )
    return [name for names, host in owners.items() if host in ("", address.host) for name in names]


def _host(env: Mapping[str, str], *names: str) -> str:
    """Return the host from the first environment variable in `names` that is set, or ""."""
    value = next(filter(None, map(env.get, names)), "").strip().lower()
    try:
        return (urlsplit(value).netloc if "://" in value else value).removesuffix(":443")
    except ValueError:
        return value
