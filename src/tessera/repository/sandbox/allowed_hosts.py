"""The hosts that a repository's sandboxes can reach on the default network.

They are detected once and kept in the state directory, which no sandbox can write. Otherwise an agent could
open the network by adding a URL to a lock file. After that, only the user's answers add hosts.

Detection finds the hosts from which packages are downloaded. A lock file also links to home pages and
sponsors. Agents could upload to those, so they are left out.
"""

from __future__ import annotations

import json
import os
import re
import tomllib
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase, translate
from pathlib import Path
from typing import Final
from urllib.parse import unquote

import msgspec

from tessera.agent_programs.record import table
from tessera.core.documents import lenient
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.repository import config
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import Checkout
from tessera.repository.languages.python import PYPI
from tessera.repository.languages.registry import LANGUAGES
from tessera.repository.permissions import hosts
from tessera.repository.processes import environment
from tessera.repository.sandbox import package_settings
from tessera.repository.sandbox.package_settings import text_of

FILE: Final = "hosts.json"
_REGISTRIES: Final = [entry for language in LANGUAGES for entry in language.hosts.registries.items()]
_DOWNLOADS: Final = [entry for language in LANGUAGES for entry in language.hosts.downloads.items()]
_TABLES: Final = [entry for language in LANGUAGES for entry in language.hosts.tables.items()]
_GITHUB_ARCHIVES: Final = "codeload.github.com"
_REDIRECTS: Final = {
    "github.com": (_GITHUB_ARCHIVES, "release-assets.githubusercontent.com"),
    "api.github.com": (_GITHUB_ARCHIVES,),
    "pypi.org": PYPI,
}
# These count even if git ignores them.
_PROJECT_SETTINGS: Final = (
    *(".npmrc", ".yarnrc", ".yarnrc.yml", "pnpm-workspace.yaml", "bunfig.toml", "uv.toml", "pip.conf"),
    ".cargo/config.toml",
)
_GLOBS: Final = " ".join([*(globs for globs, _ in (*_REGISTRIES, *_DOWNLOADS, *_TABLES)), *_PROJECT_SETTINGS])
_KNOWN_NAME: Final = re.compile("|".join(translate(Path(each).name) for each in _GLOBS.split()))
_SYSTEM_SETTINGS: Final = ("/etc/pip.conf", "/etc/xdg/pip/pip.conf", "/etc/uv/uv.toml", "/etc/npmrc")
_INDEX_VARIABLE: Final = re.compile(
    r"PIP_(\w*INDEX_URL|FIND_LINKS)|UV_\w*INDEX(_URL)?|(?i:npm_config_registry)|YARN_(NPM_)?REGISTRY(_SERVER)?"
    r"|BUN_CONFIG_REGISTRY|COREPACK_NPM_REGISTRY|CARGO_REGISTRIES_\w+_INDEX|GOPROXY"
)
_ORIGIN: Final = re.compile(r"""https?://(?:[^/\s"']*@)?[^/\s"',|;#?\\}]+""")


class Hosts(msgspec.Struct, frozen=True):
    """Allow list entries that were detected or that the user has allowed, and those that they refused."""

    allowed: tuple[str, ...] = ()
    refused: tuple[str, ...] = ()


def read(state: Path) -> Hosts:
    """Return the hosts that are stored in a state directory."""
    return lenient.read(state / FILE, Hosts) or Hosts()


def for_settings(settings: config.Sandbox, state: Path) -> tuple[str, ...]:
    """Return the entries that every command can reach, unless the network is open."""
    stored = read(state).allowed if settings.network == "packages" else ()
    return (*stored, *settings.listed_hosts)


def preview(checkout: Checkout, workspace: config.Workspace) -> tuple[str, ...]:
    """Return the hosts that are stored for a checkout, or else those that `remember` would store."""
    state = state_directory.find(checkout)
    if state and (state / FILE).exists():
        return read(state).allowed
    return tuple(detect(checkout, environment.extended(os.environ, workspace.env)))


def remember(checkout: Checkout, workspace: config.Workspace, state: Path) -> None:
    """Detect a checkout's download hosts and store them in its state directory, unless that was done."""
    if not (state / FILE).exists():
        _add(state, allowed=preview(checkout, workspace), refused=())


def decide(state: Path, entries: Iterable[str], *, is_allowed: bool) -> None:
    """Store the user's answer about `entries`."""
    _add(state, allowed=entries if is_allowed else (), refused=() if is_allowed else entries)


def _add(state: Path, allowed: Iterable[str], refused: Iterable[str]) -> None:
    with locked(state / "hosts.lock"):
        old = read(state)
        new = Hosts(tuple(sorted({*old.allowed, *allowed})), tuple(sorted({*old.refused, *refused})))
        write_atomically(state / FILE, msgspec.json.format(msgspec.json.encode(new)))


def detect(checkout: Checkout, env: Mapping[str, str]) -> list[str]:
    """Return the allow list entries for a checkout's registries, lock files and package settings."""
    listed = checkout.git.fields("ls-files", "-z", "--cached", "--others", "--exclude-standard")
    names = {name for name in listed if "node_modules/" not in name} | {*_PROJECT_SETTINGS}
    texts = [text for name in names for text in _downloads_in(checkout.root, name)]
    settings = package_settings.in_home(env, Path.home()) | {name: Path(name) for name in _SYSTEM_SETTINGS}
    texts += [package_settings.harmless_part(name, text_of(file)) for name, file in settings.items()]
    texts += [value for name, value in env.items() if _INDEX_VARIABLE.fullmatch(name)]
    origins = {origin for text in texts for origin in _ORIGIN.findall(text)}
    return sorted({entry for origin in origins for entry in _entries(origin)})


def _downloads_in(root: Path, path: str) -> Iterator[str]:
    """Yield texts with the URLs that one file of the checkout makes a package manager download from."""
    directory, _, name = path.rpartition("/")
    if directory.endswith("requirements") and name.endswith((".txt", ".in")):
        name = "requirements.txt"
    if not _KNOWN_NAME.match(name):
        return
    for patterns, registries in _REGISTRIES:
        if _matches(name, patterns):
            yield from (f"https://{host}" for host in registries)
    text = text_of(root / path)
    if f"/{path}".endswith(tuple(f"/{each}" for each in _PROJECT_SETTINGS)):
        yield package_settings.harmless_part(name, text)
    for patterns, part in _DOWNLOADS:
        if _matches(name, patterns):
            for download in re.findall(part, text):
                # npm fetches an archive for `github:owner/name`, and Yarn quotes an archive's URL.
                yield (
                    f"https://{_GITHUB_ARCHIVES}" if "ssh://git@github.com" in download else unquote(download)
                )
    for patterns, keys in _TABLES:
        if _matches(name, patterns):
            with suppress(ValueError, RecursionError):
                yield from _values(tomllib.loads(text) if name.endswith(".toml") else json.loads(text), keys)


def _values(document: object, keys: Iterable[str]) -> Iterator[str]:
    for key in keys:
        *parents, last = key.split(".")
        yield str(table(document, *parents).get(last, ""))


def _matches(name: str, patterns: str) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns.split())


def _entries(origin: str) -> Iterator[str]:
    """Yield entries with a port, which lets the name of a company's mirror resolve to a private address."""
    entry = hosts.entry_for_url(origin)
    target = hosts.endpoint(entry) if entry else None
    if target is None or ((address := hosts.ip_address(target.host)) and address.is_link_local):
        return
    yield str(target)
    redirects = _REDIRECTS.get(target.host, ())
    if target.port == hosts.DEFAULT_PORTS["http"] and not target.loopback_addresses:
        redirects = (target.host, *redirects)
    yield from (str(hosts.Endpoint(host, hosts.DEFAULT_PORTS["https"])) for host in redirects)
