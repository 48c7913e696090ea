"""The private directories in which sandboxed agent programs keep their settings and conversations.

There is one directory for each worktree and agent program. The directory outlives the worktree, so that
`tessera open` can find the conversation.

Never run an agent program on such a directory outside a sandbox. The agent may have planted settings there
that run code.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.agent_programs.claude import CLAUDE, STATE_FILE
from tessera.agent_programs.record import AgentProgram, Directory
from tessera.core.limits import SECOND_US
from tessera.repository import untrusted_files
from tessera.repository.git.repository import Repository
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.git.worktrees import name_of
from tessera.repository.processes import program_settings
from tessera.team.agents.launching import logins

RETENTION_SECONDS: Final = 30 * 24 * 3600  # after the program's last start
_CONVERSATIONS: Final = "conversations"
_ABOUT_OTHER_PROJECTS: Final = ("projects", "githubRepoPaths")


def private_directory(repository: Repository, worktree_name: str, program: str) -> Path:
    """Return the private directory that holds an agent program's state for one worktree.

    The directory exists only if the program has run in a sandbox.
    """
    return repository.clone.state / _CONVERSATIONS / name_of(worktree_name) / name_of(program)


def seed(root: Path, program: AgentProgram, environ: Mapping[str, str], worktree: Path) -> list[Path]:
    """Copy and link the user's settings for an agent program into its private directory `root`.

    Return the paths that the links point to. The caller must give the sandbox read access to them.

    If `root` cannot be written, for example because an agent damaged it, it is deleted and recreated. Any
    conversations saved there are lost.
    """
    try:
        return _seed(root, program, environ, worktree)
    except OSError:
        remove_tree(root)
        return _seed(root, program, environ, worktree)


def remove_expired(repository: Repository, now_us: int) -> None:
    """Delete the agent settings and conversations of removed worktrees, after 30 days without use."""
    in_use = {name_of(worktree.name) for worktree in repository.worktrees.all()}
    for path in repository.clone.state.glob(f"{_CONVERSATIONS}/*"):
        with suppress(OSError):  # another worker has deleted it
            if path.name not in in_use and now_us / SECOND_US - path.stat().st_mtime > RETENTION_SECONDS:
                remove_tree(path)


def _seed(root: Path, program: AgentProgram, environ: Mapping[str, str], worktree: Path) -> list[Path]:
    root.mkdir(mode=0o700, parents=True, exist_ok=True)
    os.utime(root.parent)
    readable = [path for part in program.directories for path in _seed_directory(root, part, environ)]
    if program is CLAUDE:
        _seed_claude(root, environ, worktree)
    return readable


def _seed_directory(root: Path, part: Directory, environ: Mapping[str, str]) -> Iterator[Path]:
    source = part.path(environ).absolute()
    with untrusted_files.parent_of(root, f"{part.default}/any", create=True):
        pass
    for name in part.copied:
        if (source / name).is_file():
            untrusted_files.write(root, Path(part.default, name), (source / name).read_bytes())
    linked = [
        path for pattern in part.linked for path in source.glob(pattern) if path.name not in part.hidden
    ]
    for name, text in part.placeholders.items():
        if not any((source / name).is_relative_to(path) for path in linked):
            untrusted_files.write(root, Path(part.default, name), text.encode())
    for path in linked:
        with suppress(IsADirectoryError):  # the program has made its own
            untrusted_files.link(root, part.default / path.relative_to(source), path)
        yield path
        if path.is_dir():  # single skills and commands are often links to a repository
            yield from (entry for entry in path.iterdir() if entry.is_symlink())


def _seed_claude(root: Path, environ: Mapping[str, str], worktree: Path) -> None:
    """Set up Claude Code's private directory in `root` with the user's account and MCP servers.

    This also turns off Claude Code's start-up dialogs and its built-in sandbox.
    """
    private = Path(CLAUDE.config.default)
    state = logins.claude_state(environ)
    state = {key: value for key, value in state.items() if key not in _ABOUT_OTHER_PROJECTS}
    state["projects"] = {str(worktree): {"hasTrustDialogAccepted": True}}
    settings = program_settings.read(CLAUDE, environ)
    settings |= {"skipDangerousModePermissionPrompt": True, **CLAUDE.sandbox_settings}
    for name, document in ((STATE_FILE, state), (CLAUDE.settings_files[0], settings)):
        untrusted_files.write(root, private / name, json.dumps(document).encode())
