"""One live session: its worktree, its terminal, and the agent program in it."""

from __future__ import annotations

import hashlib
import os
import shutil
import threading
from collections.abc import Mapping, Sequence
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.temporary_directories import TemporaryDirectory
from tessera.swarm.git import worktrees
from tessera.swarm.runners import commit_check
from tessera.swarm.runners.handler import FOLDERS, Settings
from tessera.swarm.runners.live import listing
from tessera.swarm.runners.live.activity import Activity, LiveProgram, Setup
from tessera.swarm.runners.live.claude import Claude
from tessera.swarm.runners.live.codex import Codex
from tessera.swarm.runners.live.opencode import Opencode
from tessera.swarm.runners.live.terminal import Terminal
from tessera.swarm.runners.programs import tool_server
from tessera.swarm.workspace import editable_installs, strays
from tessera.wake import message_text, states
from tessera.wake.sessions import running_programs
from tessera.wake.sessions.programs import PROGRAMS as INBOXES
from tessera.wake.sessions.session import Session

PROGRAMS: Final[Mapping[str, type[LiveProgram]]] = {"claude": Claude, "codex": Codex, "opencode": Opencode}
FIND_SECONDS: Final = 10  # between two searches for its conversation: a person may begin another one
_OF_ANOTHER_AGENT: Final = ("CLAUDECODE", "CLAUDE_CODE_ENTRYPOINT", "TESSERA_TASK_ID")


def check(program: str) -> None:
    """Refuse with `invalid_request` a program that cannot be a live session here."""
    if program not in PROGRAMS:
        raise InvalidRequest(f"{program!r} cannot be a live session: take one of {', '.join(PROGRAMS)}")
    for needed in (program, "tmux"):
        if shutil.which(needed) is None:
            raise InvalidRequest(f"{needed} is not installed, or not in the PATH: a live session needs it")


class LiveSession:
    """To be closed. It is named after its worker, up to an `@`."""

    def __init__(self, settings: Settings, worker: str, allow: Sequence[str], mode: str | None) -> None:
        """Refuses with `invalid_request` a name that another session has."""
        check(settings.name)
        repository = settings.repository
        self.name = worktrees.name_of(worker.partition("@")[0])
        if any(entry.name == self.name for entry in listing.entries(repository.root)):
            raise InvalidRequest(f"a live session named {self.name} runs already: choose another --worker")
        self.folder = repository.folder(worktrees.FOLDER, listing.WORKTREE + self.name)
        self.activity = Activity()
        self._settings = settings
        self.worker = worker
        self._worktrees = worktrees.Worktrees(repository, settings.say)
        self._scratch = TemporaryDirectory(FOLDERS)
        self.scratch = self._scratch.path
        self.terminal = Terminal(self.scratch, settings.runtime)
        self._setup = Setup(
            self.scratch, self.folder, *tool_server(settings.store_env, self.scratch), allow, mode
        )
        self._program = PROGRAMS[settings.name](self._setup)
        self._found: Session | None = None
        self._find_at_us = 0
        self.waits_for: str | None = None
        self._looking = threading.Lock()
        self.tell("")

    @property
    def conversation(self) -> str:
        """The program's own id of it."""
        return self.name if self._found is None else self._found.session_id

    def start(self) -> None:
        """Start the program, in a new worktree."""
        settings = self._settings
        self.end()
        self._put_away()
        if not self.folder.exists():
            self._worktrees.add(self.folder, settings.base, "--detach")
        self._program, self.activity = PROGRAMS[settings.name](self._setup), Activity()
        command, own = self._program.command()
        env = {name: value for name, value in os.environ.items() if name not in _OF_ANOTHER_AGENT}
        env |= {**settings.store_env, **own, **strays.marks(self.folder), "TESSERA_WORKER": self.worker}
        shutil.rmtree(self.scratch / "hooks", ignore_errors=True)
        env |= editable_installs.environment(settings.repository.root, self.folder, env)
        env |= commit_check.environment(settings.repository, str(self.folder), self.scratch / "hooks", env)
        self.terminal.start(self.name, command, self.folder, env)

    def look(self, *, anew: bool = False) -> Activity:
        """What it has done up to now. The status is unknown until it stands at its prompt."""
        with self._looking:
            now_us = self._settings.runtime.elapsed_us()
            if anew or self._found is None or now_us >= self._find_at_us:
                self._found, self._find_at_us = self._find(), now_us + FIND_SECONDS * SECOND_US
            if self._found is None:
                self.activity.status = "unknown"
            else:
                self._program.read(self._found, self.terminal, self.activity)
            return self.activity

    async def wake(self, text: str) -> str | None:
        """Put a text into the program's own inbox. Returns the wake's id; None if it has not taken it."""
        if self._found is None:
            return None
        wake = f"m_{hashlib.sha256(self._settings.runtime.new_id('').encode()).hexdigest()[:16]}"
        framed = f"{message_text.head(wake)}]\n{text}"
        result = await INBOXES[self._settings.name].deliver(self._found, wake, framed)
        if result.outcome in (states.WRITTEN, states.STAGED):
            return wake
        self._settings.say(f"{self.name} could not be woken: {result.reason}")
        return None

    def tell(self, waits_for: str) -> None:
        """Say what a person has to do before the session takes a task; empty if nothing."""
        if waits_for != self.waits_for:
            self.waits_for = waits_for
            entry = listing.Entry(
                self.name, self.worker, strays.owner(), str(self.terminal.socket), waits_for
            )
            listing.write(self._settings.repository.root, entry)
            if waits_for:
                self._settings.say(f"{self.name} takes no task: {waits_for} (tessera open {self.name})")

    def end(self) -> None:
        """End the program and all that it has started."""
        self.terminal.close()
        strays.end_of_worktree(str(self.folder))
        self._found = None

    def close(self) -> None:
        """End it, and remove its worktree. What was written there stays on a branch."""
        self.end()
        self._put_away()
        self._scratch.remove()

    def _put_away(self) -> None:
        self._worktrees.put_away(self.folder, f"Unfinished work in the session {self.name}")

    def _find(self) -> Session | None:
        inbox = INBOXES[self._settings.name]
        known = self._found and self._found.pid  # tried first: each one's parents take a while to look up
        for session in sorted(inbox.find([inbox.home_of(os.environ)]), key=lambda one: one.pid != known):
            if not session.trouble and self.terminal.pid in running_programs.ancestry(session.pid):
                return session
        return None
