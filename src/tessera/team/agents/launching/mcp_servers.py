"""Find what the user's own MCP servers need, but the sandbox hides: their files and their hosts."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from tessera.agent_programs import PROGRAMS
from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.record import AgentProgram, Settings, table
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.state_directory import homes
from tessera.repository.permissions import hosts
from tessera.repository.permissions.hosts import AllowList
from tessera.repository.processes import environment, program_settings
from tessera.repository.sandbox import toolchains
from tessera.team.agents.launching import logins

_OWN_SERVER: Final = "tessera"  # started agents get Tessera's tools in another way
_IN_PROJECT: Final = {"codex": (".codex/config.toml",), "opencode": ("opencode.json", "opencode.jsonc")}
# These download the server when it starts.
_RUNNERS: Final = {
    **dict.fromkeys(("npx", "pnpx", "bunx"), ("registry.npmjs.org:443",)),
    **dict.fromkeys(("uvx", "pipx"), ("pypi.org:443", "files.pythonhosted.org:443")),
}


class Needs(NamedTuple):
    """The paths and allow list entries without which an MCP server does not work in the sandbox."""

    server: str
    paths: list[str]
    hosts: list[str]


def unmet(
    programs: Collection[str],
    checkout: Checkout,
    environ: Mapping[str, str],
    granted: Collection[Path],
    allowed: AllowList | None,
) -> Iterator[Needs]:
    """Yield what the servers of `programs` lack.

    `granted` has the paths that `[sandbox]` adds. `allowed` is None if the network is open.
    """
    tools = [*granted, *toolchains.find(environ, Path.home(), *homes())]
    for program in (PROGRAMS[name] for name in sorted(programs) if name in PROGRAMS):
        readable = [*tools, *_linked(program, environ)]
        for name, server in _servers(program, checkout, environ).items():
            if name == _OWN_SERVER or server.get("enabled") is False or server.get("disabled"):
                continue
            words = [environment.expand(word, environ) for word in _words(server)]
            files = (file for word in words if (file := _hidden_file(word, checkout)))
            paths = [_shown(file) for file in files if not any(map(file.is_relative_to, readable))]
            entries = [each for each in _entries(words) if allowed and not _allows(allowed, each)]
            if paths or entries:
                yield Needs(name, paths, entries)


def _servers(program: AgentProgram, checkout: Checkout, environ: Mapping[str, str]) -> dict[str, Settings]:
    if program is CLAUDE:
        state = logins.claude_state(environ)
        projects = (
            table(state, "projects", str(each)) for each in (checkout.common_dir.parent, checkout.root)
        )
        layers = [state, program_settings.read_file(checkout.root / ".mcp.json"), *projects]
    else:
        own = (program_settings.read_file(checkout.root / name) for name in _IN_PROJECT.get(program.name, ()))
        layers = [program_settings.read(program, environ), *own]
    places = (("mcpServers",), ("mcp_servers",), ("mcp",), ("mcp", "servers"))
    found = (table(layer, *keys) for layer in layers for keys in places)
    return {name: table(server) for servers in found for name, server in servers.items()}


def _words(server: Settings) -> Iterator[str]:
    for key in ("command", "args", "url", "httpUrl", "cwd"):
        value = server.get(key)
        yield from (each for each in (value if isinstance(value, list) else [value]) if isinstance(each, str))


def _hidden_file(word: str, checkout: Checkout) -> Path | None:
    """Return the absolute path that an argument names, unless it is the whole home directory or checkout."""
    path = Path(os.path.expanduser(re.sub(r"^--?[\w-]+=", "", word)))
    if not path.is_absolute() or not os.path.exists(path) or Path.home().is_relative_to(path):
        return None
    return None if path == checkout.root else toolchains.of_program(path, Path.home())[-1]


def _linked(program: AgentProgram, environ: Mapping[str, str]) -> Iterator[Path]:
    for part in program.directories:
        yield from (path for pattern in part.linked for path in part.path(environ).absolute().glob(pattern))


def _entries(words: list[str]) -> Iterator[str]:
    yield from _RUNNERS.get(Path(words[0]).name, ()) if words else ()
    yield from filter(None, (hosts.entry_for_url(word) for word in words if "://" in word))


def _allows(allowed: AllowList, entry: str) -> bool:
    target = hosts.endpoint(entry)
    return target is None or allowed.allows(target)


def _shown(path: Path) -> str:
    return f"~/{path.relative_to(Path.home())}" if path.is_relative_to(Path.home()) else str(path)
