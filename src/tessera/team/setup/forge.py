"""Find out which forge hosts a remote. No token is sent anywhere."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from typing import Final, Literal, NamedTuple
from urllib.parse import urlsplit

from tessera.core.proxies import is_loopback
from tessera.repository import config
from tessera.repository.forges import tokens
from tessera.repository.forges.address import GITHUB
from tessera.repository.git.checkout import Checkout

ForgeKind = Literal["github", "gitea", "forgejo"]

PROBE_SECONDS: Final = 2.0
_KNOWN: Final[dict[str, ForgeKind]] = {GITHUB: "github", "gitea.com": "gitea", "codeberg.org": "forgejo"}
_UNSUPPORTED: Final = re.compile(
    r"(.*\.)?(gitlab\.com|bitbucket\.org|sr\.ht|(azure|visualstudio|googlesource|amazonaws)\.com)"
)
_SCP_STYLE: Final = re.compile(r"((?:[^@/:]+@)?(?:\[[^\]/]+\]|[^@/:]+)):(?!//|:)/?(.+)")


class _Remote(NamedTuple):
    is_ssh: bool
    name: str  # of the host
    origin: str  # of the web pages. For SSH, this is a guess
    path: str


def detect_forge(checkout: Checkout, remote: str, env: Mapping[str, str]) -> config.Forge | None:
    """Identify the hosting service behind `remote`, a remote's name or URL. None if unsupported."""
    rewritten = checkout.git.text("ls-remote", "--get-url", "--", remote)  # applies `insteadOf`, offline
    written = checkout.git.text("config", "--get", f"remote.{remote}.url", exit_codes=(0, 1))
    # A rewritten URL can be a mirror's, and a written one can be an abbreviation.
    remotes = [found for url in (rewritten, written) if (found := _parse(url))]
    for found in remotes:
        if forge := _recognize(found, env):
            return forge
    if not remotes:
        return None
    found = _without_alias(remotes[0], env)
    if forge := _recognize(found, env):
        return forge
    url = f"{found.origin}/{found.path}"
    if _UNSUPPORTED.fullmatch(found.name) or not (guess := _settings("gitea", url)):
        return None
    kind = probe_forge(guess.address.root)
    return _settings(kind, url) if kind else None


def is_unencrypted(forge: config.Forge) -> bool:
    """Return True if the forge's token would cross the network over plain HTTP.

    If so, `tessera init` leaves it to the user to enable the forge.
    """
    return forge.address.scheme == "http" and not is_loopback(urlsplit(forge.url).hostname or "")


def probe_forge(root: str) -> ForgeKind | None:
    """Detect whether the server at `root` runs Gitea, Forgejo or GitHub Enterprise.

    No token is needed, even if the server requires a login. Return None if it is not recognized.
    """
    import httpx

    from tessera.repository.forges.client import Transport
    from tessera.repository.forges.model import ForgeError

    with closing(Transport(PROBE_SECONDS)) as transport, suppress(ForgeError, httpx.InvalidURL):
        with transport.stream("GET", httpx.URL(f"{root}/api/v1/version"), {}) as response:
            start = next(response.iter_bytes(1_000), b"")
        if re.match(rb'\{\s*"version":\s*"[^"]*"\s*\}|\{\s*"message":\s*"Only signed in user', start):
            return "forgejo" if b"+gitea" in start else "gitea"
        with transport.stream("GET", httpx.URL(f"{root}/api/v3/meta"), {}) as response:
            if {"x-github-enterprise-version", "x-github-request-id"} & set(response.headers):
                return "github"
    return None


def _parse(url: str) -> _Remote | None:
    """Parse a remote's URL, dropping any user name and password. Return None for a local path."""
    if scp_style := _SCP_STYLE.fullmatch(url):
        url = f"ssh://{scp_style[1]}/{scp_style[2]}"
    try:
        parts = urlsplit(url)
    except ValueError:
        return None
    name = parts.hostname
    path = parts.path.strip("/").removesuffix(".git")
    if name and parts.scheme in ("http", "https"):
        return _Remote(False, name, f"{parts.scheme}://{parts.netloc.rpartition('@')[2].lower()}", path)
    if name and parts.scheme in ("ssh", "git+ssh", "ssh+git", "git"):
        return _over_ssh(name, path)
    return None


def _over_ssh(name: str, path: str) -> _Remote:
    name = GITHUB if name == f"ssh.{GITHUB}" else name
    return _Remote(True, name, f"https://[{name}]" if ":" in name else f"https://{name}", path)


def _without_alias(remote: _Remote, env: Mapping[str, str]) -> _Remote:
    """Resolve a host's alias in the SSH configuration. This opens no connection."""
    if remote.is_ssh:
        with suppress(OSError, subprocess.SubprocessError):
            argv = ["ssh", "-G", "--", remote.name]
            done = subprocess.run(  # noqa: S603
                argv, env=env, input=b"", capture_output=True, timeout=PROBE_SECONDS, check=True
            )
            if name := re.search(rb"(?m)^hostname ([\w.:-]+)$", done.stdout):
                return _over_ssh(name[1].decode().lower(), remote.path)
    return remote


def _recognize(remote: _Remote, env: Mapping[str, str]) -> config.Forge | None:
    return next(filter(None, (_settings(kind, url) for kind, url in _guesses(remote, env))), None)


def _guesses(remote: _Remote, env: Mapping[str, str]) -> Iterator[tuple[ForgeKind, str]]:
    """Yield `(kind, url)` guesses for a remote's forge, from known hosts and `gh` or `tea` logins."""
    url = f"{remote.origin}/{remote.path}"
    name = remote.name.removeprefix("www.")
    if kind := "github" if name.endswith(".ghe.com") else _KNOWN.get(name):
        yield kind, f"https://{name}/{remote.path}"
    if remote.origin.partition("://")[2] in (*tokens.gh_hosts(env), env.get("GH_HOST")):
        yield "github", url
    for login in tokens.tea_logins(env):
        if remote.is_ssh:
            hosts = filter(None, (_parse(login.url), _parse(f"ssh://{login.ssh_host}")))
            if any(host.name == remote.name for host in hosts):
                yield "gitea", "/".join([login.url, *remote.path.split("/")[-2:]])
        elif url.rsplit("/", 2)[0] == login.url:
            yield "gitea", url


def _settings(kind: ForgeKind, url: str) -> config.Forge | None:
    try:
        return config.Forge(kind, url)
    except ValueError:
        return None
