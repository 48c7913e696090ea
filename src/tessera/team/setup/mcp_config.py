"""Edit the settings that connect Claude Code, opencode (both JSON) and Codex (TOML) to Tessera's MCP server.

`client` is the name of one of these programs, and an `Entry` describes one server in its settings. The
functions return the new text of a file, and write nothing.

Permission rules make a program ask before a command that decides for the user, such as `tessera accept`.
Codex has no such rules, so its shell can never decide. Claude Code also gets permission to use the MCP tools.
Its rules are in the local settings of the main checkout, which also apply in subdirectories and worktrees.

API keys are never written. An entry only names the variable or file that holds the key.

For the servers of one project, Claude Code has a section for each repository in its own settings, which
covers all worktrees. The others read only a file in the checkout, so each worktree needs a copy, which is
excluded from git.
"""

from __future__ import annotations

import copy
import json
import re
import shutil
import subprocess
import tomllib
from collections.abc import Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs import TESTED
from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.codex import CODEX, LOADED_TOOLS
from tessera.agent_programs.opencode import OPENCODE, is_version_2
from tessera.agent_programs.record import table
from tessera.core import running_labels
from tessera.core.documents.agent_files import edited_json, json_object, program, text_of, with_json
from tessera.core.errors import InvalidRequest
from tessera.core.locations.repository_store import Repository, repository_of
from tessera.team.setup.set_up_record import CHECKOUT_FILES, Before, Installed, checkouts

PATTERNS: Final = ("*tessera *answer *", "*tessera accept *", "*tessera review *", "*tessera resume *")
CLAUDE_FILE: Final = Path(".claude/settings.local.json")
# These match the shell tools of versions 1 and 2. Without `*`, they would replace the user's `"bash": "ask"`.
OPENCODE_SHELLS: Final = ("bash*", "shell*")
# These apply even in the default mode, where a model approves commands, and when permissions are bypassed.
CLAUDE_ASK_RULES: Final = tuple(f"Bash({pattern})" for pattern in PATTERNS)
_OPENCODE_ASKS: Final = dict.fromkeys(PATTERNS, "ask")
KEY_VARIABLE: Final = "TESSERA_KEY"
TOOL_SECONDS: Final = 60  # a claim may wait for 25 s; this equals Codex's default timeout
START_SECONDS: Final = 30  # with many agents starting, the server may need more than Codex's default of 10 s
_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,64}")
_TABLE: Final = "mcp_servers"
# If `mcpServers` was empty before installation, our entry starts right after its opening brace.
_WAS_EMPTY: Final = re.compile(r'\n\s*"mcpServers"\s*:\s*\{"')
# By default, Codex starts its first turn without a server that needs more than a second. Marking the server
# as `required` would instead keep Codex from starting whenever the server fails.
_WAIT_KEY: Final = "mcp_optional_startup_grace_ms"
_WAIT_LINE: Final = f"{_WAIT_KEY} = 10000  # Written by Tessera, so that the first prompt has its tools"
# By default, opencode 2 stops its MCP servers after an idle hour, which would leave nothing to wake it.
_STAYS_LOADED: Final = {"location_idle_timeout": False}
Entry = dict[str, Any]
EXCLUDED_FILES: Final = {**CHECKOUT_FILES, "claude": CLAUDE_FILE}


def asks_before(program: str, command: str, directory: Path) -> bool:
    """Return True if the settings of the repository in `directory` make `program` ask about `command`."""
    repository = repository_of(directory)
    patterns = [pattern for pattern in PATTERNS if fnmatchcase(command, pattern)]
    with suppress(InvalidRequest, OSError):  # the program cannot read such a file either
        return repository is not None and any(_has_rule(program, repository, pattern) for pattern in patterns)
    return False


def _has_rule(program: str, repository: Repository, pattern: str) -> bool:
    if program == CLAUDE.name:
        permissions = table(json_object(repository.main / CLAUDE_FILE), "permissions")
        return f"Bash({pattern})" in (permissions.get("ask") or ())
    if program == OPENCODE.name:
        settings = json_object(repository.root / CHECKOUT_FILES[program])
        return all(table(settings, "permission", shell).get(pattern) == "ask" for shell in OPENCODE_SHELLS)
    return False


def is_claude_file_tracked(checkout: Path) -> bool:
    """Return True if git tracks the settings, so that a rule would reach everyone who has the repository."""
    command = ["git", "ls-files", str(CLAUDE_FILE)]
    return bool(subprocess.run(command, cwd=checkout, capture_output=True, check=False).stdout)  # noqa: S603


def claude_settings_before(path: Path, name: str) -> Before | None:
    """Describe the settings in `path`. Return None if they already allow the server `name`."""
    settings = json_object(path)
    if f"mcp__{name}" in _claude_rules(path):
        return None
    blank_text = text_of(path) if path.exists() and not settings else None
    return Before("permissions" in settings, "allow" in table(settings, "permissions"), blank_text)


def claude_text_with(path: Path, name: str) -> str:
    """Return the text of the settings with the rules for the server `name`."""
    settings = json_object(path)
    if claude_settings_before(path, name):
        settings["permissions"] = table(settings, "permissions") | {
            "allow": [*_claude_rules(path), f"mcp__{name}"]
        }
    ask_rules = _claude_rules(path, "ask")
    settings["permissions"]["ask"] = [
        *ask_rules,
        *(rule for rule in CLAUDE_ASK_RULES if rule not in ask_rules),
    ]
    return with_json(path, settings)


def claude_text_without(path: Path, name: str, earlier: Before | None, *, keeps_asking: bool) -> str | None:
    """Return the text of the settings without the rules, or None if the file existed only for them.

    `earlier` is None if the user has allowed the server. Set `keeps_asking` if another server remains.
    """
    settings = json_object(path)
    permissions = settings.get("permissions", {})
    if not keeps_asking and (ask_rules := _claude_rules(path, "ask")):
        permissions["ask"] = [rule for rule in ask_rules if rule not in CLAUDE_ASK_RULES]
        if not permissions["ask"]:
            del permissions["ask"]
    if earlier is None or claude_settings_before(path, name):
        return with_json(path, settings)
    permissions["allow"].remove(f"mcp__{name}")
    if not (permissions["allow"] or earlier.has_allow):
        del permissions["allow"]
    if not (permissions or earlier.has_permissions):
        del settings["permissions"]
    return with_json(path, settings) if settings else earlier.blank_text


def _claude_rules(path: Path, kind: str = "allow") -> list[object]:
    permissions = json_object(path).get("permissions", {})
    rules = permissions.get(kind, []) if isinstance(permissions, dict) else None
    if not isinstance(rules, list):
        raise InvalidRequest(f"{path}: permissions.{kind} must be a list of rules; fix the file by hand")
    return rules


def opencode_text_with(text: str) -> str:
    """Return the text of opencode's settings with the rule, which comes last and so takes precedence."""
    settings = json.loads(text)
    permission = settings.get("permission", {})
    rules = permission if isinstance(permission, dict) else {"*": permission}
    shell_rules = {shell: table(rules, shell) | _OPENCODE_ASKS for shell in OPENCODE_SHELLS}
    return edited_json(text, settings | {"permission": rules | shell_rules})


def opencode_text_without(text: str) -> str:
    """Undo `opencode_text_with`."""
    settings = json.loads(text.strip() or "{}")
    rules = table(settings, "permission")
    kept = {
        tool: rule for tool, rule in rules.items() if tool not in OPENCODE_SHELLS or rule != _OPENCODE_ASKS
    }
    if kept == rules:
        return text
    settings["permission"] = kept
    if not settings["permission"]:
        del settings["permission"]
    return edited_json(text, settings) if settings.keys() - {"$schema"} else "{}\n"  # opencode adds that key


def installed_programs() -> list[str]:
    """Return the tested agent programs that are installed."""
    return [name for name in TESTED if shutil.which(name)]


def default_path(client: str, environ: Mapping[str, str]) -> Path:
    """Return the path of an MCP client's configuration file.

    Claude Code and opencode use a file in the project. Codex uses a file that belongs to the user.
    """
    if client == "claude":
        return Path(".mcp.json").absolute()
    if client == "opencode":
        return Path("opencode.json").absolute()
    return CODEX.config_directory(environ) / "config.toml"


def start_command(client: str, name: str, *, is_allowed: bool = False) -> str:
    """Return the command that starts a client with permission to use the tools of the server `name`.

    If `is_allowed`, its settings already give that permission.
    """
    if client == "opencode":
        # No setting gives a terminal its own server, which wakes need.
        return "opencode --standalone" if is_version_2() else "opencode --port 0"
    return f"claude --allowedTools mcp__{name}" if client == "claude" and not is_allowed else client


def entry(
    client: str, url: str, key_file: str | None, team_root: Path | None = None, *, wide: bool = False
) -> Entry:
    """Return the entry that describes Tessera's MCP server in a client's configuration.

    The entry starts `tessera mcp stdio` even for a service, because that process sends heartbeats.

    With `wide`, it serves all tools instead of only the worker tools.
    If `team_root` is the root of a checkout, it serves the tools that delegate tasks to that checkout's team.
    """
    store = url if "://" in url else str(Path(url).absolute())
    tools = ["--short", *_tool_set(wide)] if team_root is None else ["--delegate", str(team_root)]
    return _entry(client, [*tools, "--store", store], url, key_file)


def joining_entry(
    client: str, url: str, key_file: str | None, name: str, queues: list[str], *, wide: bool
) -> Entry:
    """Return the entry of a server whose sessions join `queues`.

    It names no store, so it finds the repository's store as commands do, even after the repository has moved.
    """
    joins = [word for queue in queues for word in ("--queue", queue)]
    server = _entry(client, [*joins, "--name", name, *_tool_set(wide)], url, key_file)
    return server | LOADED_TOOLS if client == "codex" else server  # preloaded tools save a model request


def servers_in(client: str, path: Path, project: Path | None = None) -> Mapping[str, Any]:
    """Return the servers in a configuration file, or in a project's section of it, by name."""
    if client == "codex":
        return table(_toml(text_of(path), path), _TABLE)
    if client == "opencode":
        return table(json_object(path), "mcp")
    section = () if project is None else ("projects", str(project))
    return table(json_object(path), *section, "mcpServers")


def worker_stores(client: str, path: Path) -> list[str]:
    """Return the stores that the worker tools in a configuration file name."""
    commands = [table(server).get("args") for server in servers_in(client, path).values()]
    tessera_commands = [
        args for args in commands if isinstance(args, list) and args[:3] == ["mcp", "stdio", "--short"]
    ]
    return [
        str(value) for args in tessera_commands for option, value in pairwise(args) if option == "--store"
    ]


def _tool_set(wide: bool) -> list[str]:
    return ["--tools", "all"] if wide else []


def _entry(client: str, arguments: list[str], url: str, key_file: str | None) -> Entry:
    from tessera.core.locations.store_urls import is_service

    needs_variable = is_service(url) and key_file is None
    key_args = [] if key_file is None else ["--key-file", str(Path(key_file).absolute())]
    server: Entry = {"command": program(), "args": ["mcp", "stdio", *arguments, *key_args]}
    if client == "codex":
        # Codex passes on only the variables that are named. Only the full set of tools can enqueue.
        variables = [KEY_VARIABLE] if needs_variable else []
        variables += [running_labels.VARIABLE] if "--tools" in arguments else []
        server |= {"env_vars": variables} if variables else {}
        return {**server, "startup_timeout_sec": START_SECONDS, "tool_timeout_sec": TOOL_SECONDS}
    if client == "opencode":  # it passes on its whole environment
        server = {"type": "local", "command": [program(), *server["args"]], "timeout": TOOL_SECONDS * 1_000}
        return server | {"codemode": False} if is_version_2() else server  # offer the tools directly
    if needs_variable:
        server["env"] = {KEY_VARIABLE: f"${{{KEY_VARIABLE}:-}}"}
    return server


def text_with(client: str, path: Path, name: str, entry: Entry | None, project: Path | None = None) -> str:
    """Return the text of the configuration file `path` with the MCP server `name` set to `entry`.

    The file itself is not written. If `entry` is None, the server is removed. Everything else is preserved.
    `project` selects a section of Claude Code's own settings. Raise `InvalidRequest` if the file cannot be
    edited safely.
    """
    if not _NAME.fullmatch(name):
        raise InvalidRequest("the server name must be 1 to 64 letters, digits, _ or -")
    if client == "codex":
        return _with_startup_wait(_codex(path, name, entry), path)
    if client == "opencode":
        return _opencode(path, name, entry)
    typed = None if entry is None else {"type": "stdio", **entry}
    return _claude(path, name, typed) if project is None else _claude_project(path, str(project), name, typed)


def _claude_project(path: Path, project: str, name: str, entry: Entry | None) -> str:
    settings = json_object(path)
    projects = dict(table(settings, "projects"))
    if entry is None and name not in table(projects, project, "mcpServers"):
        return text_of(path)
    projects[project] = _with(dict(table(projects, project)), "mcpServers", name, entry, path)
    if not projects[project]:
        del projects[project]
    after = {**settings, "projects": projects}
    if not projects:
        del after["projects"]
    return with_json(path, after)


def _claude(path: Path, name: str, entry: Entry | None) -> str:
    settings = json_object(path)
    after = _with(settings, "mcpServers", name, entry, path)
    if entry is None and "mcpServers" not in after and _WAS_EMPTY.search(text_of(path)):
        after["mcpServers"] = {}
    return with_json(path, after)


def _opencode(path: Path, name: str, entry: Entry | None) -> str:
    settings = json_object(path)
    after = _with(settings, "mcp", name, entry, path)
    if entry and _joins(after) and is_version_2():
        after["experimental"] = _STAYS_LOADED | table(after, "experimental")
    elif _joins(settings) and not _joins(after) and after.get("experimental") == _STAYS_LOADED:
        del after["experimental"]
    is_emptied = after != settings and after.keys() == {"$schema"}  # which opencode adds by itself
    return "{}\n" if is_emptied else with_json(path, after)


def _joins(settings: dict[str, Any]) -> bool:
    """Return True if opencode's settings have a server that joins a queue."""
    return any("--queue" in table(server).get("command", ()) for server in table(settings, "mcp").values())


def _with_startup_wait(text: str, path: Path) -> str:
    """Make Codex wait for MCP servers while it has one of Tessera's, unless the user has set a time."""
    settings = _toml(text, path)
    arguments = [table(server).get("args") for server in table(settings, _TABLE).values()]
    if not any(isinstance(args, list) and args[:2] == ["mcp", "stdio"] for args in arguments):
        return re.sub(rf"(?m)^{_WAIT_LINE}\r?\n?", "", text)
    return text if _WAIT_KEY in settings else _WAIT_LINE + ("\r\n" if "\r\n" in text else "\n") + text


def _codex(path: Path, name: str, entry: Entry | None) -> str:
    """Return the text of Codex's TOML configuration with the MCP server `name` set to `entry`.

    The table is placed as text, and then the file is parsed to verify the edit. See
    docs/decisions/libraries.md for why tomlkit only formats it.
    """
    import tomlkit  # imported lazily: most commands only read these files

    text = text_of(path)
    after = _with(_toml(text, path), _TABLE, name, entry, path)
    if after == _toml(text, path):
        return text
    written = _without_table(text, name)
    if entry is not None:
        line = "\r\n" if "\r\n" in text else "\n"
        written += (line if written else "") + tomlkit.dumps({_TABLE: {name: entry}}).replace("\n", line)
    try:
        is_right = tomllib.loads(written) == after
    except tomllib.TOMLDecodeError:
        is_right = False
    if not is_right:
        raise InvalidRequest(
            f"{path} defines {_TABLE} in an unsupported format: rewrite each server as its own "
            f"[{_TABLE}.NAME] table, then try again"
        )
    return written


def _with(settings: dict[str, Any], key: str, name: str, entry: Entry | None, path: Path) -> dict[str, Any]:
    """Return a copy of `settings` with the MCP server `name` set to `entry`, or removed if None.

    The servers are listed in `settings[key]`. Removing the last server also removes `key`.
    """
    after = copy.deepcopy(settings)
    servers = after.setdefault(key, {})
    if not isinstance(servers, dict):
        raise InvalidRequest(f"{path}: {key} must map server names to their settings; fix the file by hand")
    if entry is not None:
        servers[name] = entry
    else:
        servers.pop(name, None)
    if not servers and (settings.get(key) or key not in settings):
        del after[key]
    return after


def _toml(text: str, path: Path) -> dict[str, Any]:
    try:
        return tomllib.loads(text)
    except (tomllib.TOMLDecodeError, RecursionError) as error:
        raise InvalidRequest(f"{path} is not valid TOML ({error}); fix it first") from error


def _without_table(text: str, name: str) -> str:
    """Remove the table of the server `name`, including its subtables, from TOML text.

    If the table was the last in the file, also remove the blank line that Tessera inserted before it.
    """
    ours = re.compile(rf'\s*\[\s*{_TABLE}\s*\.\s*"?{re.escape(name)}"?\s*[.\]]')
    kept = []
    cutting = False
    for line in text.splitlines(keepends=True):
        if line.lstrip().startswith("["):
            cutting = bool(ours.match(line))
        if not cutting or line.lstrip().startswith("#"):  # a comment may belong to the next table
            kept.append(line)
    text = "".join(kept)
    return re.sub(r"\r?\n\Z", "", text) if cutting else text


def project_files(client: str, repository: Repository, environ: Mapping[str, str]) -> list[Path]:
    """Return the files that configure a client for a repository."""
    if client == "claude":
        return [Path(environ.get("CLAUDE_CONFIG_DIR") or Path.home(), ".claude.json")]
    return [checkout / CHECKOUT_FILES[client] for checkout in checkouts(repository)]


def project_text_with(client: str, path: Path, repository: Repository, name: str, entry: Entry | None) -> str:
    """Return the text of a client's file with the repository's server `name` set, or removed if None."""
    return text_with(client, path, name, entry, _section(path, repository))


def has_server(client: str, path: Path, repository: Repository, name: str) -> bool:
    """Return False if a client's file is known to lack the repository's server `name`."""
    with suppress(InvalidRequest, OSError):
        return name in servers_in(client, path, _section(path, repository))
    return True


def has_all_tools(installed: Installed, repository: Repository) -> bool:
    """Return True if a server was set up with `--tools all`."""
    for path in map(Path, installed.files):
        with suppress(InvalidRequest, OSError):
            servers = servers_in(installed.client, path, _section(path, repository))
            if entry := table(servers, installed.name):
                return "--tools" in (entry.get("args") or entry.get("command") or ())
    return False


def _section(path: Path, repository: Repository) -> Path | None:
    return repository.main if path.name == ".claude.json" else None


def exclude_file(repository: Repository) -> Path:
    """Return the file with the repository's private ignore rules."""
    return repository.state.parent / "info" / "exclude"


def exclude_text(client: str, repository: Repository, *, excludes: bool) -> str:
    """Return the private ignore rules, with or without the rule for a client's file."""
    text = text_of(exclude_file(repository))
    rule = f"# Written by `tessera mcp install {client}`\n/{EXCLUDED_FILES[client]}\n"
    if not excludes:
        return text.replace(rule, "")
    if rule in text:
        return text
    return text + ("\n" if text and not text.endswith("\n") else "") + rule
