"""The files in which joined agents and bridges say that they are running, and what they serve.

`status`, `logs` and the doctors read them to explain why a task waits. An entry counts only while the process
that wrote it runs, so nothing has to be cleaned up after a crash or a reboot.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import TypeVar

import msgspec
from msgspec import Struct

from tessera.core.locations.store_paths import is_file, path_of
from tessera.core.system.atomic_write import atomic_write
from tessera.core.system.file_lock import locked
from tessera.wake.paths import make_private
from tessera.wake.system import processes


class Process(Struct, frozen=True):
    """A process, distinguished from later ones with the same id by its start time."""

    pid: int
    started: str

    def is_running(self) -> bool:
        """Return True unless the process has exited."""
        return processes.is_running(self.pid, self.started)


class Problem(Struct, frozen=True):
    """Why an agent is not working, as the rest of a sentence about it, and any command that helps."""

    reason: str
    command: str = ""


class Member(Struct, frozen=True):
    """A session that has joined queues. `name` is its worker name, wake endpoint and mail address."""

    name: str
    store: str  # from `store_id`
    queues: list[str]
    program: str
    directory: str
    terminal: Process | None  # None for a run that cannot be woken, such as `claude -p`
    process: Process  # its MCP server
    endpoint_id: str | None = None
    activity: str = "unknown"  # busy, idle, blocked, or detached by the user
    problem: Problem | None = None

    @property
    def processes(self) -> list[Process]:
        """The processes that the session needs. Codex's MCP server outlives its terminal by a minute."""
        return [self.process] if self.terminal is None else [self.process, self.terminal]

    def serves(self, queue: str) -> bool:
        """Return True if the session is meant to be woken for a queue."""
        return queue in self.queues and self.terminal is not None and self.activity != "detached"


class Route(Struct, frozen=True):
    """Whom one of a bridge's rules wakes, and for which claimable tasks. None stands for all."""

    queue: str | None
    kind: str | None
    repo: str
    endpoint: str | None


class RunningBridge(Struct, frozen=True):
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
        self._directory = directory
        self.is_running = is_running

    @property
    def directory(self) -> Path:
        """The state directory."""
        return self._directory

    def all(self, kind: type[Entry]) -> Iterator[Entry]:
        """Yield the entries of one kind by name, including those whose process has exited."""
        for path in sorted(self._directory_of(kind).glob("*.json")):
            with suppress(OSError, msgspec.MsgspecError):
                yield msgspec.json.decode(path.read_bytes(), type=kind)

    def running(self, kind: type[Entry], store: str | None = None) -> list[Entry]:
        """Return the entries whose processes are running, for one store or for all."""
        found = (each for each in self.all(kind) if store in (None, each.store))
        return [each for each in found if all(map(self.is_running, each.processes))]

    def save(self, entry: Member | RunningBridge) -> None:
        """Write an entry, replacing the one with its name."""
        make_private(self._directory)
        self._directory_of(type(entry)).mkdir(exist_ok=True)
        with atomic_write(self._path(entry), sync=False) as file:
            file.write(msgspec.json.encode(entry))

    def remove(self, entry: Member | RunningBridge) -> None:
        """Delete an entry."""
        self._path(entry).unlink(missing_ok=True)

    def lock(self) -> AbstractContextManager[int]:
        """Keep other processes from choosing or changing a member's name."""
        make_private(self._directory)
        return locked(self._directory / "members.lock", mode=0o600)

    def _directory_of(self, kind: type[Member | RunningBridge]) -> Path:
        return self._directory / ("members" if kind is Member else "bridges")

    def _path(self, entry: Member | RunningBridge) -> Path:
        return self._directory_of(type(entry)) / f"{entry.name}.json"
