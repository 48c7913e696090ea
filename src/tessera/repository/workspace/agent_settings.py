"""Carry the user's settings for agent programs over from their checkout to agents' worktrees.

This covers personal settings and the user's answer to the "trust this directory?" dialog. Both are tied to
the checkout's path or git repository, and a worktree shares neither. The user's own files are never modified.
"""

from __future__ import annotations

import json
import os
import tomllib
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Any, Final

from tessera.agent_programs import claude
from tessera.agent_programs.claude import CLAUDE
from tessera.agent_programs.codex import CODEX
from tessera.agent_programs.record import Settings, table
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.repository import config, untrusted_files
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.clone import content_of
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.processes import program_settings
from tessera.repository.sandbox.settings_filter import Omission, SettingsFilter, named_paths
from tessera.repository.workspace import included_files

_SHARED_SETTINGS: Final = ".claude/settings.json"
_LOCAL_SETTINGS: Final = ".claude/settings.local.json"
_EXTENSIONS: Final = (".claude/agents", ".claude/commands", ".claude/skills")
_INSTRUCTIONS: Final = ("CLAUDE.md", ".claude/CLAUDE.md", "CLAUDE.local.md")
# Further instructions for agent programs, most of which look no higher than the worktree.
_OTHER_INSTRUCTIONS: Final = (
    "AGENTS.md",
    "AGENTS.override.md",
    "CONTEXT.md",
    "GEMINI.md",
    "QWEN.md",
    ".qwen/QWEN.local.md",
    ".claude/rules",
)
_PERSONAL_PATTERNS: Final = ("--exclude=*.override.md", "--exclude=*.local.md")
_MCP_SERVERS: Final = ".mcp.json"
_INSTALLED_SERVER: Final = "tessera"  # from `tessera mcp install`; it would duplicate the task's own tools
_NEED_TRUST: Final = ("allow", "additionalDirectories")  # ignored in the shared settings without trust


def trust_arguments(program: str, checkout: Checkout, worktree: Path) -> list[str]:
    """Return the arguments that make an agent program trust `worktree` as much as the user's checkout.

    Only Codex has such arguments, so the list is empty for other programs. The checkout's trust level is read
    from the user's Codex settings.
    """
    level = _codex_trust_level(checkout) if program == CODEX.name else None
    if level is None:
        return []
    path, level = (json.dumps(text, ensure_ascii=False) for text in (str(worktree), level))
    return ["--config", f"projects={{{path} = {{trust_level = {level}}}}}"]


def copy(repository: Repository, worktree: Worktree, sandbox: config.Sandbox | None = None) -> None:
    """Make the user's personal instructions and untracked Claude Code settings apply in `worktree`.

    Most files are copied into the worktree, where git ignores them. `CLAUDE.md` and `.mcp.json` are copied to
    a parent directory of all worktrees, where Claude Code also looks for them. In a `sandbox`, the settings
    and the MCP servers are filtered, unless the user has named the whole file.
    """
    checkout = repository.checkout
    area = worktree.area
    names = (*_INSTRUCTIONS, _MCP_SERVERS, _LOCAL_SETTINGS, *_EXTENSIONS)
    tracked = set(worktree.git.fields("ls-files", "-z", "--", *names))
    servers = _personal_servers(checkout, is_tracked=_MCP_SERVERS in tracked)
    if sandbox:
        servers, _ = _filtered_servers(servers, checkout, sandbox, worktree.copied_files())
    with locked(area / "agent-settings.lock"):
        _replace(area / _MCP_SERVERS, _json({"mcpServers": servers}) if servers else b"")
        _replace(area / "CLAUDE.md", b"\n\n".join(_instructions(checkout.root, area, tracked)))

    copies = {
        name: content_of(checkout.root / name)
        for name in (*_untracked_extensions(checkout), *_personal_instructions(checkout, worktree))
        if not os.path.lexists(worktree.path / name)
    }
    if _LOCAL_SETTINGS not in tracked and (settings := _local_settings(checkout)):
        if sandbox:
            settings, _ = _filtered_settings(settings, checkout, sandbox, worktree.copied_files())
        copies[_LOCAL_SETTINGS] = _json(settings)
    copies = {
        name: content for name, content in copies.items() if untrusted_files.make_parents(worktree.path, name)
    }
    worktree.ignore(list(copies))
    for name, content in copies.items():
        mode = 0o700 if os.access(checkout.root / name, os.X_OK) else 0o600
        untrusted_files.write(worktree.path, name, content, mode=mode)


def omitted(
    checkout: Checkout, workspace: config.Workspace, sandbox: config.Sandbox
) -> dict[Path, list[Omission]]:
    """Return what `copy` leaves out of the project's MCP servers and local settings, by file."""
    tracked = checkout.git.fields("ls-files", "-z", "--", _MCP_SERVERS, _LOCAL_SETTINGS)
    copied = included_files.select(checkout, workspace)
    servers = _personal_servers(checkout, is_tracked=_MCP_SERVERS in tracked)
    settings = {} if _LOCAL_SETTINGS in tracked else _local_settings(checkout)
    return {
        checkout.root / _MCP_SERVERS: _filtered_servers(servers, checkout, sandbox, copied)[1],
        checkout.root / _LOCAL_SETTINGS: _filtered_settings(settings, checkout, sandbox, copied)[1],
    }


def _personal_servers(checkout: Checkout, *, is_tracked: bool) -> Settings:
    """Return the user's own MCP servers for the project, and those in `.mcp.json` unless it `is_tracked`."""
    in_file = {} if is_tracked else _read_json(checkout.root / _MCP_SERVERS)
    servers = table(in_file, "mcpServers") | table(_claude_project(checkout), "mcpServers")
    servers.pop(_INSTALLED_SERVER, None)
    return servers


def _filtered_servers(
    servers: Settings, checkout: Checkout, sandbox: config.Sandbox, copied: Collection[str]
) -> tuple[Settings, list[Omission]]:
    """Return the MCP servers that may enter a sandbox, and the omissions."""
    is_named = _is_named(_MCP_SERVERS, checkout, sandbox, copied)
    in_file = table(_read_json(checkout.root / _MCP_SERVERS), "mcpServers") if is_named else {}
    others = {name: server for name, server in servers.items() if in_file.get(name) != server}
    settings_filter = SettingsFilter(sandbox, ())
    kept = settings_filter.document({"mcpServers": others}, claude.ALLOWED_SERVERS)["mcpServers"]
    passed = {name: server for name, server in servers.items() if name in kept or name not in others}
    return passed, settings_filter.omitted


def _filtered_settings(
    settings: Settings, checkout: Checkout, sandbox: config.Sandbox, copied: Collection[str]
) -> tuple[Settings, list[Omission]]:
    """Return the local settings that may enter a sandbox, and the omissions."""
    if _is_named(_LOCAL_SETTINGS, checkout, sandbox, copied):
        return settings, []
    in_effect = program_settings.merged(program_settings.read(CLAUDE, os.environ), settings)
    settings_filter = SettingsFilter(sandbox, program_settings.own_variables(CLAUDE, in_effect, os.environ))
    return settings_filter.document(settings, CLAUDE.allowed), settings_filter.omitted


def _is_named(name: str, checkout: Checkout, sandbox: config.Sandbox, copied: Collection[str]) -> bool:
    """Return True if the user shares a whole file: it is among those `copied`, or `[sandbox]` lists it."""
    return name in copied or checkout.root / name in named_paths(sandbox, checkout.root)


def _untracked_extensions(checkout: Checkout) -> Iterator[str]:
    """Yield the checkout's untracked files for Claude Code subagents, commands and skills."""
    if not any(os.path.lexists(checkout.root / name) for name in _EXTENSIONS):
        return
    for entry in checkout.git.fields("ls-files", "--others", "-z", "--", *_EXTENSIONS):
        if (checkout.root / entry).is_file():
            yield entry
        for parent, directories, files in os.walk(checkout.root / entry):  # a cloned or linked skill
            directories[:] = [name for name in directories if name != ".git"]
            yield from (
                str(Path(parent, name).relative_to(checkout.root)) for name in files if name != ".git"
            )


def _personal_instructions(checkout: Checkout, worktree: Worktree) -> list[str]:
    """Return the checkout's ignored or personal instruction files that belong in a directory of `worktree`.

    Other untracked files are left out, because a copy is never committed, and a task may be to write one.
    """
    directories = worktree.git.fields("ls-tree", "-r", "-d", "-z", "--name-only", "HEAD")
    nested = (
        f"{directory}/{name}" for directory in directories for name in (*_INSTRUCTIONS, *_OTHER_INSTRUCTIONS)
    )
    names = (name for name in (*_OTHER_INSTRUCTIONS, *nested) if name not in _INSTRUCTIONS)
    pathspecs = [f":(literal){name}" for name in names if os.path.exists(f"{checkout.root}/{name}")]
    listing = ("ls-files", "--others", "--ignored", "--exclude-standard", *_PERSONAL_PATTERNS, "-z", "--")
    files = checkout.git.fields(*listing, *pathspecs) if pathspecs else []
    return [name for name in files if os.path.isfile(checkout.root / name)]


def _local_settings(checkout: Checkout) -> dict[str, Any]:
    """Return the content for a worktree's `.claude/settings.local.json`.

    It starts as a copy of the user's own `settings.local.json`, plus the MCP server approvals in
    `~/.claude.json`. If the user has accepted Claude Code's trust dialog for the checkout, the permissions
    from `.claude/settings.json` are added too.
    """
    settings = _read_json(_main_checkout(checkout) / _LOCAL_SETTINGS)
    project = _claude_project(checkout)
    _extend(settings, "enabledMcpjsonServers", list(table(project, "mcpServers")))
    for key in ("enabledMcpjsonServers", "disabledMcpjsonServers"):
        _extend(settings, key, project.get(key))
    if _claude_trusts(checkout):
        permissions = table(settings, "permissions")
        shared = table(_read_json(checkout.root / _SHARED_SETTINGS), "permissions")
        for key in _NEED_TRUST:
            _extend(permissions, key, shared.get(key))
        if permissions:
            settings["permissions"] = permissions
    return settings


def _instructions(root: Path, state: Path, tracked: set[str]) -> Iterator[bytes]:
    """Yield the text of each `CLAUDE.md` that applies in the user's checkout but not in a worktree.

    `root` is the checkout. The files in its parent directories come first, outermost first. The checkout's
    own `CLAUDE.md` is included only if it is untracked.
    """
    for directory in (*reversed(root.parents), root):
        if state.is_relative_to(directory) or directory == Path.home():
            continue
        for name in _INSTRUCTIONS:
            if not (directory == root and name in tracked) and (content := content_of(directory / name)):
                yield content


def _claude_trusts(checkout: Checkout) -> bool:
    """Return True if the user has accepted Claude Code's trust dialog for the checkout."""
    return _claude_project(checkout).get("hasTrustDialogAccepted") is True


def _codex_trust_level(checkout: Checkout) -> str | None:
    """Return the user's answer to Codex's trust dialog for the checkout, or None if there is none."""
    try:
        config = tomllib.loads((CODEX.config_directory(os.environ) / "config.toml").read_text())
    except (OSError, ValueError):
        return None
    level = _project_entry(config, checkout).get("trust_level")
    return level if isinstance(level, str) else None


def _claude_project(checkout: Checkout) -> dict[str, Any]:
    directory = Path(os.environ.get(CLAUDE.config_variable) or Path.home())
    return _project_entry(_read_json(directory / ".claude.json"), checkout)


def _project_entry(config: dict[str, Any], checkout: Checkout) -> dict[str, Any]:
    projects = table(config, "projects")
    return table(projects, str(checkout.root)) or table(projects, str(_main_checkout(checkout)))


def _main_checkout(checkout: Checkout) -> Path:
    """Return the repository's main working tree, even if `checkout` is a linked git worktree.

    Agent programs store a repository's settings under that path.
    """
    return checkout.common_dir.parent if checkout.common_dir.name == ".git" else checkout.root


def _extend(document: dict[str, Any], key: str, items: object) -> None:
    if isinstance(items, list) and items and isinstance(present := document.get(key, []), list):
        document[key] = present + [item for item in items if item not in present]


def _read_json(file: Path) -> dict[str, Any]:
    """Return the JSON object in a file, or an empty one if the file is missing or invalid."""
    try:
        document = json.loads(content_of(file))
    except ValueError:
        return {}
    return document if isinstance(document, dict) else {}


def _json(document: dict[str, Any]) -> bytes:
    return json.dumps(document, indent=2).encode()


def _replace(file: Path, content: bytes) -> None:
    """Write `content` to `file`, or delete the file if `content` is empty.

    Only the user can read the file, because it may hold API keys.
    """
    if not content:
        file.unlink(missing_ok=True)
    elif content != content_of(file):  # running sandboxes lose access to a file that is replaced
        write_atomically(file, content, sync=False)
