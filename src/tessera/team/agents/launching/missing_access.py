"""Warn, before a team starts, about what the sandbox hides from its agent programs.

An agent may need credentials to reach its model, and files or hosts to run the user's MCP servers. Tessera
does not grant these automatically, because the agent's commands would get them too. Each warning shows the
lines to add to `swarm.toml` instead.
"""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from tessera.agent_programs import PROGRAMS, claude, opencode
from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.record import AgentProgram, Settings, table
from tessera.core.text.safe_text import visible
from tessera.repository.config import FILE, Agents, TeamConfig
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.state_directory import homes
from tessera.repository.permissions import hosts
from tessera.repository.permissions.hosts import AllowList
from tessera.repository.processes import environment, program_settings
from tessera.repository.sandbox import allowed_hosts, package_settings, toolchains
from tessera.team.agents.launching import certificates, logins

# The sandbox hides these if they contain a password.
_PROXY_VARIABLES: Final = ("HTTPS_PROXY", "HTTP_PROXY", "https_proxy", "http_proxy")
_AWS_VARIABLES: Final = (
    *("AWS_PROFILE", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_ROLE_ARN"),
    *("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE"),
)
OWN_SERVER: Final = "tessera"  # started agents get Tessera's tools in another way
_PROJECT_SETTINGS_FILES: Final = {
    "codex": (".codex/config.toml",),
    "opencode": ("opencode.json", "opencode.jsonc"),
}
_CLAUDE_PROJECT_FILES: Final = (".claude/settings.json", ".claude/settings.local.json")
_SERVER_TABLES: Final = (("mcpServers",), ("mcp_servers",), ("mcp",), ("mcp", "servers"))  # in settings
# These commands download an MCP server when they start it.
_DOWNLOAD_HOSTS: Final = {
    **dict.fromkeys(("npx", "pnpx", "bunx"), ("registry.npmjs.org:443",)),
    **dict.fromkeys(("uvx", "pipx"), ("pypi.org:443", "files.pythonhosted.org:443")),
}


def all_warnings(team_config: TeamConfig, checkout: Checkout, environ: Mapping[str, str]) -> list[str]:
    """Return the warnings about the agents' models, certificate authorities and MCP servers."""
    return [
        *model_warnings(team_config, environ),
        *certificate_warnings(team_config, checkout, environ),
        *mcp_server_warnings(team_config, checkout, environ),
    ]


def model_warnings(team_config: TeamConfig, environ: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each login, credential or proxy that agents seem to need, but the sandbox hides."""
    sandbox = team_config.sandbox
    if not sandbox.enabled:
        return
    agents_environ = {**environ, **team_config.workspace.env}
    programs = _program_names(team_config)

    if sys.platform == "darwin" and CLAUDE.name in programs and _claude_needs_keychain(agents_environ):
        yield claude.KEYCHAIN_ADVICE

    opencode_logins = opencode.stored_logins(environ) if opencode.OPENCODE.name in programs else {}
    providers = [name for name, login in opencode_logins.items() if login["type"] != "key"]
    if providers:
        yield (
            f"in the sandbox, opencode 2 cannot use your login to {', '.join(providers)}. Give it an API key"
            f" with `opencode auth login`, or set `enabled = false` under [sandbox] in {FILE}"
        )

    needed_variables, needed_paths = _cloud_credentials(team_config, agents_environ)
    if sandbox.network == "open":  # otherwise Tessera's own proxy makes the connections
        needed_variables += _PROXY_VARIABLES
    passed_variables = {*toolchains.passed_variables(environ, sandbox.env), *team_config.workspace.env}
    hidden_variables = [name for name in needed_variables if name in environ and name not in passed_variables]
    shared_paths = [Path(path).expanduser() for path in (*sandbox.read, *sandbox.write)]
    hidden_paths = [path for path in needed_paths if _is_hidden(path, shared_paths)]
    settings = setting_line("env", sandbox.env, hidden_variables)
    settings += setting_line("read", sandbox.read, hidden_paths)
    if settings:
        yield (
            "the sandbox hides credentials or certificates that the agents may need to reach their model. To"
            f" share them with the agents and their commands, set under [sandbox] in {FILE}:{settings}"
        )


def certificate_warnings(
    team_config: TeamConfig, checkout: Checkout, environ: Mapping[str, str]
) -> Iterator[str]:
    """Yield a warning if the sandbox hides certificate authorities that an agent program's settings name.

    It hides a file that may hold a private key, and one that only the project's settings name, because agents
    can change those.
    """
    sandbox = team_config.sandbox
    if not sandbox.enabled:
        return
    visible_paths = [checkout.root / os.path.expanduser(path) for path in (*sandbox.read, *sandbox.write)]
    visible_paths += toolchains.find({**environ, **team_config.workspace.env}, Path.home(), *homes())
    hidden: dict[str, str] = {}  # the variable for each path
    for program in (PROGRAMS[name] for name in sorted(_program_names(team_config)) if name in PROGRAMS):
        variables = program_settings.variables(program, program_settings.read(program, environ), environ)
        readable = [*visible_paths, *certificates.readable(variables)]
        for name, path in _named_authorities(program, variables, checkout):
            if not any(map(path.is_relative_to, readable)):
                hidden[with_tilde(path)] = name
    if hidden:
        names = ", ".join(dict.fromkeys(hidden.values()))
        yield (
            f"the sandbox hides the certificates that an agent program's settings name in {names}. To share"
            f" these files, with any private key in them, set under [sandbox] in {FILE}:"
            + setting_line("read", sandbox.read, list(hidden))
        )


def _named_authorities(
    program: AgentProgram, variables: Mapping[str, str], checkout: Checkout
) -> Iterator[tuple[str, Path]]:
    """Yield each variable that names certificates for a program or its commands, with the path."""
    yield from certificates.named_in(variables)
    for name in _CLAUDE_PROJECT_FILES if program is CLAUDE else ():
        yield from certificates.named_in(table(program_settings.read_file(checkout.root / name), "env"))


def mcp_server_warnings(
    team_config: TeamConfig, checkout: Checkout, environ: Mapping[str, str]
) -> Iterator[str]:
    """Yield a warning if the sandbox hides the files or blocks the hosts of the user's MCP servers."""
    sandbox = team_config.sandbox
    if not sandbox.enabled:
        return
    allow_list = None
    if sandbox.network == "packages":
        package_hosts = allowed_hosts.preview(checkout, team_config.workspace)
        allow_list = AllowList.of([*package_hosts, *sandbox.listed_hosts])
    elif sandbox.network != "open":
        allow_list = AllowList.of(list(sandbox.listed_hosts))
    shared_paths = [checkout.root / os.path.expanduser(path) for path in (*sandbox.read, *sandbox.write)]

    needs = list(_unmet_needs(_program_names(team_config), checkout, environ, shared_paths, allow_list))
    if needs:
        servers = ", ".join(dict.fromkeys(visible(need.server) for need in needs))
        settings = setting_line("read", sandbox.read, [path for need in needs for path in need.paths])
        settings += setting_line("hosts", sandbox.hosts, [host for need in needs for host in need.hosts])
        yield (
            f"these MCP servers will not work in the sandbox: {servers}. To let the agents and their commands"
            f" use them, set under [sandbox] in {FILE}:{settings}"
        )


def setting_line(name: str, current: Sequence[str], additions: Sequence[str]) -> str:
    """Return a new line of TOML that extends the list setting `name`, or "" without `additions`."""
    if not additions:
        return ""
    values = list(dict.fromkeys([*current, *additions]))
    return f"\n  {name} = {visible(json.dumps(values, ensure_ascii=False))}"


def _agent_settings(team_config: TeamConfig) -> list[Agents]:
    """Return the settings of every agent that the team may start, including the reviewer."""
    reviewer = team_config.review.agent
    return [*team_config.agents, reviewer] if reviewer else list(team_config.agents)


def agent_programs(team_config: TeamConfig) -> list[tuple[str, str | None]]:
    """Return the name of the executable, and the model, of each of the team's agents and their fallbacks."""
    commands: list[tuple[str, str | None]] = []
    for agent in _agent_settings(team_config):
        commands.append((agent.runs, agent.model))
        commands += [(fallback.program or agent.runs, fallback.model) for fallback in agent.fallback]
    return list(
        dict.fromkeys((Path(command.split()[0]).name, model) for command, model in commands if command)
    )


def _program_names(team_config: TeamConfig) -> set[str]:
    return {name for name, _ in agent_programs(team_config)}


# Access to the model


def _claude_needs_keychain(environ: Mapping[str, str]) -> bool:
    """Return True if Claude Code's only login is in the macOS Keychain, which a sandbox cannot read."""
    settings = program_settings.read(CLAUDE, environ)
    return claude.needs_keychain(settings, program_settings.variables(CLAUDE, settings, environ))


def _cloud_credentials(team_config: TeamConfig, environ: Mapping[str, str]) -> tuple[list[str], list[str]]:
    """Return the variables and the paths that hold the agents' cloud credentials and client certificates."""
    names: list[str] = []
    paths: list[str] = []
    for agent in _agent_settings(team_config):
        program = PROGRAMS.get(agent.executable)
        if program is None:
            continue
        settings = program_settings.read(program, environ)
        variables = program_settings.variables(program, settings, environ)
        providers = program.providers(settings, variables, agent.model)
        urls = [url for provider in providers for url in provider.urls]
        uses_bedrock = any("//bedrock" in url for url in urls)
        uses_vertex = any("aiplatform" in url for url in urls)

        if uses_bedrock and not variables.get("AWS_BEARER_TOKEN_BEDROCK"):
            names += _AWS_VARIABLES
            paths.append("~/.aws")
            paths += [variables.get(name, "") for name in _AWS_VARIABLES if name.endswith("_FILE")]
        if program is CLAUDE:
            names += package_settings.CLIENT_CERTIFICATE_VARIABLES
            paths += [variables.get(name, "") for name in package_settings.CLIENT_CERTIFICATE_VARIABLES]
        if uses_vertex:
            names.append("GOOGLE_APPLICATION_CREDENTIALS")
            paths.append(variables.get("GOOGLE_APPLICATION_CREDENTIALS", "~/.config/gcloud"))
    return names, paths


def _is_hidden(path: str, shared_paths: Collection[Path]) -> bool:
    """Return True if `path` exists, and the sandbox gets neither it nor any part of it."""
    expanded = os.path.expanduser(path)
    return os.path.exists(expanded) and not any(
        shared.is_relative_to(expanded) or Path(expanded).is_relative_to(shared) for shared in shared_paths
    )


# Access for MCP servers


class _ServerNeeds(NamedTuple):
    """The paths and allow list entries without which an MCP server does not work in the sandbox."""

    server: str
    paths: list[str]
    hosts: list[str]


def _unmet_needs(
    program_names: Collection[str],
    checkout: Checkout,
    environ: Mapping[str, str],
    shared_paths: Collection[Path],
    allow_list: AllowList | None,
) -> Iterator[_ServerNeeds]:
    """Yield what each MCP server of these agent programs lacks in the sandbox.

    `shared_paths` are those that `[sandbox]` lists. `allow_list` is None if the network is open.
    """
    toolchain_paths = toolchains.find(environ, Path.home(), *homes())
    for program in (PROGRAMS[name] for name in sorted(program_names) if name in PROGRAMS):
        readable = [*shared_paths, *toolchain_paths, *_linked_settings(program, environ)]
        for name, server in _configured_servers(program, checkout, environ).items():
            if name == OWN_SERVER or server.get("enabled") is False or server.get("disabled"):
                continue
            arguments = [environment.expand(text, environ) for text in _command_and_urls(server)]
            paths = filter(None, (_path_needed_for(argument, checkout) for argument in arguments))
            hidden_paths = [with_tilde(path) for path in paths if not any(map(path.is_relative_to, readable))]
            blocked_hosts = [host for host in _hosts_needed_for(arguments) if _is_blocked(host, allow_list)]
            if hidden_paths or blocked_hosts:
                yield _ServerNeeds(name, hidden_paths, blocked_hosts)


def _configured_servers(
    program: AgentProgram, checkout: Checkout, environ: Mapping[str, str]
) -> dict[str, Settings]:
    """Return the settings of a program's MCP servers by name. The project's settings override the user's."""
    if program is CLAUDE:
        user_state = logins.claude_state(environ)
        documents = [user_state, program_settings.read_file(checkout.root / ".mcp.json")]
        for project in (checkout.common_dir.parent, checkout.root):
            documents.append(table(user_state, "projects", str(project)))
    else:
        documents = [program_settings.read(program, environ)]
        for name in _PROJECT_SETTINGS_FILES.get(program.name, ()):
            documents.append(program_settings.read_file(checkout.root / name))

    servers: dict[str, Settings] = {}
    for document in documents:
        for keys in _SERVER_TABLES:
            servers |= {name: table(server) for name, server in table(document, *keys).items()}
    return servers


def _command_and_urls(server: Settings) -> Iterator[str]:
    """Yield the strings of a server's settings that may name a file or a host, starting with its command."""
    for key in ("command", "args", "url", "httpUrl", "cwd"):
        value = server.get(key)
        items = value if isinstance(value, list) else [value]
        yield from (item for item in items if isinstance(item, str))


def _path_needed_for(argument: str, checkout: Checkout) -> Path | None:
    """Return the file or installation directory that an argument names by an absolute path, if any.

    The whole home directory and the whole checkout are never suggested.
    """
    without_option = re.sub(r"^--?[\w-]+=", "", argument)
    path = Path(os.path.expanduser(without_option))
    if not path.is_absolute() or not os.path.exists(path):
        return None
    if Path.home().is_relative_to(path) or path == checkout.root:
        return None
    return toolchains.of_program(path, Path.home())[-1]


def _linked_settings(program: AgentProgram, environ: Mapping[str, str]) -> Iterator[Path]:
    """Yield the program's own files, such as plugins, that Tessera links into every sandbox."""
    for directory in program.directories:
        for pattern in directory.linked:
            yield from directory.path(environ).absolute().glob(pattern)


def _hosts_needed_for(arguments: list[str]) -> Iterator[str]:
    """Yield the hosts from which a server is downloaded, and those of its URLs, as allow list entries."""
    if arguments:
        yield from _DOWNLOAD_HOSTS.get(Path(arguments[0]).name, ())
    for argument in arguments:
        if "://" in argument and (entry := hosts.entry_for_url(argument)):
            yield entry


def _is_blocked(entry: str, allow_list: AllowList | None) -> bool:
    if not allow_list:
        return False
    endpoint = hosts.endpoint(entry)
    return endpoint is not None and not allow_list.allows(endpoint)


def with_tilde(path: Path) -> str:
    """Return a path with `~` in place of the home directory."""
    return f"~/{path.relative_to(Path.home())}" if path.is_relative_to(Path.home()) else str(path)
