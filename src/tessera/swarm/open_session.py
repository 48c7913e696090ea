"""How a person sits down with an agent: at a live session's terminal, or in a copy of a task's
conversation.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tessera.core.errors import InvalidRequest, NotFound
from tessera.swarm.git import worktrees
from tessera.swarm.git.repository import FOLDER, Repository, Worktree
from tessera.swarm.runners import checkpoint
from tessera.swarm.runners.live import listing
from tessera.swarm.runners.live.terminal import outside_of_tmux

if TYPE_CHECKING:
    from tessera.library import Tessera

# A copy, for the agent may be at work in the conversation itself, or go on with it at any moment.
_COPIES: Final = {
    "claude": ("claude", "--fork-session", "--resume"),
    "codex": ("codex", "fork", "--cd", "."),
    "opencode": ("opencode", "--fork", "--session"),
}
_SESSION_ID: Final = re.compile(r"\w[\w-]*")  # it comes from the store, where others write too


def root_of(folder: Path) -> Path | None:
    """The repository around a folder, if agents have worked on it."""
    return next((one for one in (folder, *folder.parents) if (one / FOLDER / ".gitignore").exists()), None)


def sit_down(store: Tessera, root: Path | None, name: str) -> None:
    """Give this terminal to a live session or a task's agent, until the person leaves. Refuses with
    `not_found` where there is none.
    """
    if root is None:
        raise NotFound("no agents have worked here: run this in their repository")
    if (live := _live_session(store, root, name)) is not None:
        code = _run(["tmux", "-u", "-N", "-S", live.socket, "attach-session"], root)
        if code and not sys.stdin.isatty():  # else the session has ended under the person
            raise InvalidRequest("a session can be opened only from a terminal")
        return
    saved = checkpoint.read(store.handover(name).checkpoint)
    if saved is None or saved.program not in _COPIES or not _SESSION_ID.fullmatch(saved.session):
        raise NotFound(
            f"{name} has no conversation to open: no agent has begun it, or a live session or a command did"
        )
    if not Path(saved.worktree.path).resolve().is_relative_to(root / FOLDER):
        raise NotFound(f"the conversation of {name} is in another repository, or on another machine")
    with _files_of(saved.worktree, Repository(root)) as folder:
        if code := _run([*_COPIES[saved.program], saved.session], folder):
            raise InvalidRequest(f"{saved.program} has ended with exit code {code}")


def _run(command: list[str], folder: Path) -> int:
    if shutil.which(command[0]) is None:
        raise InvalidRequest(f"{command[0]} is not installed, or not in the PATH")
    with suppress(KeyboardInterrupt):
        return subprocess.call(command, cwd=folder, env=outside_of_tmux(os.environ))  # noqa: S603
    return 0


@contextmanager
def _files_of(worktree: Worktree, repository: Repository) -> Iterator[Path]:
    """The attempt's worktree. If it is gone, a new one with its branch: never the user's own folder."""
    if Path(worktree.path).exists():
        yield Path(worktree.path)
        return
    own = worktrees.Worktrees(repository, lambda line: sys.stderr.write(f"{line}\n"))
    folder = repository.folder(worktrees.FOLDER, f"opened.{os.getpid()}")
    own.add(folder, worktree.branch if worktree.branch in repository.branches() else "HEAD", "--detach")
    try:
        yield folder
    finally:
        own.put_away(folder, "Work in an opened conversation")


def _live_session(store: Tessera, root: Path, name: str) -> listing.Entry | None:
    """The one of that name, or the one that holds that task."""
    entries = listing.entries(root)
    live = next((entry for entry in entries if entry.name == name), None)
    if live is None:
        try:
            holder = store.task(name).worker
        except NotFound:
            names = ", ".join(entry.name for entry in entries) or "none"
            raise NotFound(f"{name!r} is no task and no live session (running here: {names})") from None
        live = next((entry for entry in entries if entry.worker == holder), None)
    return live
