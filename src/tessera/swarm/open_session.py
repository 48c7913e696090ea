"""How a person sits down with an agent: at a live session's terminal, or in a copy of a task's
conversation.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tessera.core.errors import InvalidRequest, NotFound
from tessera.swarm import checkpoint
from tessera.swarm.live import listing
from tessera.swarm.live.terminal import outside_of_tmux
from tessera.swarm.repository import FOLDER

if TYPE_CHECKING:
    from tessera.library import Tessera

# A copy, for the agent may be at work in the conversation itself, or go on with it at any moment.
_COPIES: Final = {
    "claude": ("claude", "--fork-session", "--resume"), "codex": ("codex", "fork"),
    "opencode": ("opencode", "--fork", "--session"),
}  # fmt: skip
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
    command, folder = _command(store, root, name)
    if shutil.which(command[0]) is None:
        raise InvalidRequest(f"{command[0]} is not installed, or not in the PATH")
    with suppress(KeyboardInterrupt):
        ran = subprocess.run(command, cwd=folder, env=outside_of_tmux(os.environ), check=False)  # noqa: S603
        if ran.returncode:
            raise InvalidRequest(f"{command[0]} has ended with exit code {ran.returncode}")


def _command(store: Tessera, root: Path, name: str) -> tuple[list[str], Path]:
    entries = listing.entries(root)
    live = next((entry for entry in entries if entry.name == name), None)
    if live is None:
        try:
            holder = store.task(name).worker
        except NotFound:
            names = ", ".join(entry.name for entry in entries) or "none"
            raise NotFound(f"{name!r} is no task and no live session (running here: {names})") from None
        live = next((entry for entry in entries if entry.worker == holder), None)
    if live is not None:
        return ["tmux", "-u", "-N", "-S", live.socket, "attach-session"], root
    saved = checkpoint.read(store.handover(name).checkpoint)
    if saved is None or saved.program not in _COPIES or not _SESSION_ID.fullmatch(saved.session):
        raise NotFound(f"{name} has no conversation of its own with one of {', '.join(_COPIES)}")
    folder = Path(saved.worktree.path).resolve()
    if not folder.is_relative_to(root / FOLDER):
        raise NotFound(f"the conversation of {name} is in another repository, or on another machine")
    return [*_COPIES[saved.program], saved.session], folder if folder.exists() else root
