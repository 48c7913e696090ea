"""The files in which joined agents and bridges report that they are running, and what they serve.

A joined agent (`Member`) is an interactive agent session that works on a queue's tasks. A bridge (`tessera
wake bridge`) is a process that prompts idle agents while a queue has tasks for them.

`status`, `logs` and the `doctor` commands read these files to explain why a task waits. The wake service
reads them to find joined agents. An entry counts only while the process that wrote it runs, so nothing has to
be cleaned up after a crash or a reboot. A bridge also lists in a text file why it cannot wake an agent.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, suppress
from enum import IntEnum
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from tessera.core.documents import lenient
from tessera.core.locations.store_paths import is_file, path_of
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.wake import processes
from tessera.wake.paths import make_private

PROBLEMS_SECONDS_MAX: Final = 120  # a running bridge keeps rewriting its file, so an older one is stale


class Process(msgspec.Struct, frozen=True):
    """A process, distinguished from later ones with the same id by its start time."""

    pid: int
    started: str

    def is_running(self) -> bool:
        """Return True unless the process has exited."""
        return processes.is_running(self.pid, self.started)


class Problem(msgspec.Struct, frozen=True):
    """Why an agent is not working, and any command that helps. `reason` follows the agent's name."""

    reason: str
    command: str = ""
    needs_user: bool = True  # False if it is as intended, as for `claude -p`


class Stake(IntEnum):
    """How much a conversation would lose if its name were given to another session."""

    NONE = 0
    KNOWN = 1  # it has used the tools, or has been cleared or resumed
    SENDER = 2  # results or replies come back to the name


class Registration(msgspec.Struct, frozen=True):
    """Which session the wake service is to look up in a member's `terminal` process."""

    home: str
    session_id: str
    has_siblings: bool = False  # the process can have other sessions at the same time


class Member(msgspec.Struct, frozen=True):
    """A session that has joined queues. `name` is its worker name, wake endpoint and mail address."""

    name: str
    store: str  # from `store_id`
    queues: list[str]
    program: str
    directory: str
    terminal: Process | None  # the process that shows it; None for a run such as `claude -p`
    process: Process  # its MCP server
    endpoint_id: str | None = None
    activity: str = "unknown"  # busy, idle, blocked, or detached by the user
    problem: Problem | None = None
    thread: str = ""  # tells the sessions of one MCP server apart
    conversation: str = ""  # empty if it is unknown
    registration: Registration | None = None
    stake: Stake = Stake.SENDER
    is_wakeable: bool = True
    is_mail_only: bool = False
    goes_last: bool = False  # it delegates or plans, so other agents are woken first
    holds_task: bool = False

    @property
    def processes(self) -> list[Process]:
        """The processes that the session needs. Codex's MCP server outlives its terminal by a minute."""
        return [self.process] if self.terminal is None else [self.process, self.terminal]

    def serves(self, queue: str) -> bool:
        """Return True if the session is meant to be woken for a queue."""
        is_reachable = self.terminal is not None and self.is_wakeable
        return queue in self.queues and is_reachable and not self.is_mail_only and self.activity != "detached"


class Route(msgspec.Struct, frozen=True):
    """Whom one of a bridge's rules wakes, and for which claimable tasks. None stands for all."""

    queue: str | None
    kind: str | None
    repo: str
    endpoint: str | None


class RunningBridge(msgspec.Struct, frozen=True):
    """A bridge that the user has started."""

    name: str
    store: str  # from `store_id`
    routes: list[Route]
    process: Process
    problems: list[str] = []

    @property
    def processes(self) -> list[Process]:
        """The processes that the bridge needs."""
        return [self.process]


Entry = TypeVar("Entry", Member, RunningBridge)


def this_process() -> Process:
    """Return the current process."""
    return Process(os.getpid(), processes.started(os.getpid()) or "")


def store_id(url: str) -> str:
    """Return a name for a store that is the same for all paths to its file, and reveals no password."""
    location = path_of(url) if is_file(url) else url.rstrip("/")
    return hashlib.sha256(os.fsencode(location)).hexdigest()[:16]


class Presence:
    """The entries in the wake service's state directory. `is_running` can be replaced in a simulation."""

    def __init__(self, directory: Path, is_running: Callable[[Process], bool] = Process.is_running) -> None:
        self.directory = directory
        self.is_running = is_running

    def all(self, kind: type[Entry]) -> Iterator[Entry]:
        """Yield the entries of one kind by name, including those whose process has exited."""
        for path in sorted(self._directory_of(kind).glob("*.json")):
            with suppress(OSError, msgspec.MsgspecError):
                yield msgspec.json.decode(path.read_bytes(), type=kind)

    def member(self, name: str) -> Member | None:
        """Return the entry of the last session that had a name, or None."""
        return lenient.read(self._directory_of(Member) / f"{name}.json", Member)

    def running(self, kind: type[Entry], store: str | None = None) -> list[Entry]:
        """Return the entries whose processes are running, for one store or for all."""
        entries = (entry for entry in self.all(kind) if store in (None, entry.store))
        return [entry for entry in entries if all(map(self.is_running, entry.processes))]

    def save(self, entry: Member | RunningBridge) -> None:
        """Write an entry, replacing the one with its name."""
        make_private(self.directory)
        self._directory_of(type(entry)).mkdir(exist_ok=True)
        write_atomically(self.path_of(entry), msgspec.json.encode(entry), sync=False)

    def remove(self, entry: Member | RunningBridge) -> None:
        """Delete an entry."""
        self.path_of(entry).unlink(missing_ok=True)

    def lock(self) -> AbstractContextManager[int]:
        """Keep other processes from choosing or changing a member's name."""
        make_private(self.directory)
        return locked(self.directory / "members.lock", mode=0o600)

    def path_of(self, entry: Member | RunningBridge) -> Path:
        """Return an entry's file."""
        return self._directory_of(type(entry)) / f"{entry.name}.json"

    def _directory_of(self, kind: type[Member | RunningBridge]) -> Path:
        return self.directory / ("members" if kind is Member else "bridges")


def problems_path(directory: Path, bridge: str) -> Path:
    """Return the file of the bridge that `bridge` identifies."""
    return directory / f"problems-{hashlib.sha256(bridge.encode()).hexdigest()[:16]}.txt"


def save_problems(file: Path, problems: list[str]) -> None:
    """Replace a bridge's problems. They are also in its log, so a full disk is ignored."""
    with suppress(OSError):
        if problems:
            write_atomically(file, "\n".join(problems).encode(), sync=False)
        else:
            file.unlink()


def current_problems(directory: Path, now_seconds: float) -> Iterator[str]:
    """Yield the problems of all bridges."""
    for file in sorted(directory.glob("problems-*.txt")):
        with suppress(FileNotFoundError):
            if now_seconds - file.stat().st_mtime < PROBLEMS_SECONDS_MAX:
                yield from file.read_text(encoding="utf-8").splitlines()
