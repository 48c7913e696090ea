"""Find the running agent sessions that can receive wake-up prompts.

Sessions are found through the agent programs' configuration directories, and matched to a repository by their
working directory. Each session is then registered, unless the user has already registered its terminal.
A session that has joined a queue announces itself, so it needs no terminal.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.wake import states
from tessera.wake.delay_reasons import explained
from tessera.wake.gita.gita_registry import Registry
from tessera.wake.presence import Member, Presence
from tessera.wake.sessions import binding, running_programs
from tessera.wake.sessions.programs import PROGRAMS
from tessera.wake.sessions.session import Found, Program, Session

log = get_logger("tessera.wake")
SCAN_SECONDS_MAX: Final = 1.0  # Maximum time that `scan_briefly` waits for a scan.
Run = Callable[..., Awaitable[Any]]


def homes_of(name: str, program: Program, environ: Mapping[str, str]) -> set[Path]:
    """Return the configuration directories of an agent program.

    By default, they are taken from `environ` and from the environments of the program's running processes. To
    use only `environ`, set the variable `TESSERA_WAKE_FIND` to `own`. To get no directories, set it to
    `none`.
    """
    mode = environ.get("TESSERA_WAKE_FIND", "all")
    if mode == "none":
        return set()
    processes = running_programs.processes(name) if mode != "own" else []
    environments = [environ, *(running_programs.environment(process) for process in processes)]
    return {program.home_of(entry) for entry in environments if entry}


class LiveSessions:
    """Finds and tracks the running agent sessions of the current user.

    Args:
        run: A callback that runs a function in a database transaction.
        run_blocking: A callback that runs a blocking function on the database's thread.
    """

    def __init__(
        self,
        run: Run,
        run_blocking: Run,
        registry: Registry,
        runtime: Runtime,
        presence: Presence,
        programs: Mapping[str, Program] = PROGRAMS,
    ) -> None:
        self.programs = programs
        self._run = run
        self._run_blocking = run_blocking
        self._registry = registry
        self._runtime = runtime
        self._presence = presence
        self._reported_homes: dict[str, set[Path]] = {name: set() for name in programs}
        self._scanned_us: int | None = None
        self._scan_lock = asyncio.Lock()
        self._background_scan: asyncio.Task[None] | None = None  # The scan started by `scan_briefly`.
        self._found: dict[str, Found] = {}  # By session name.
        self._endpoints: dict[str, str] = {}  # Session name -> endpoint id.

    def add_home(self, program: str, home: Path) -> None:
        """Also search the agent configuration directory `home` for sessions from now on.

        Call this when an agent reports that it uses a non-default directory.
        """
        homes = self._reported_homes.get(program)
        if homes is not None and home not in homes:
            homes.add(home)
            self._scanned_us = None

    async def scan(self, age_us: int) -> None:
        """Discover the running agent sessions, unless the last scan is less than `age_us` old."""
        async with self._scan_lock:
            now = self._runtime.elapsed_us()
            if self._scanned_us is not None and now - self._scanned_us < age_us:
                return
            self._scanned_us = now
            found = await asyncio.to_thread(self._find)
            named = await self._run_blocking(self._with_repositories, found)
            self._found = {entry.session.name: entry for entry in named}
            self._endpoints = await self._run(binding.bind, named)

    async def scan_briefly(self, age_us: int) -> None:
        """Start a scan for sessions and wait for it briefly. A slow scan finishes in the background.

        An unresponsive agent, such as a suspended process, therefore cannot block the caller. Until the scan
        finishes, the caller sees the results of the previous scan.
        """
        if self._background_scan is not None and not self._background_scan.done():
            return
        self._background_scan = asyncio.create_task(self.scan(age_us))
        await asyncio.wait({self._background_scan}, timeout=SCAN_SECONDS_MAX)
        if self._background_scan.done():
            self._background_scan.result()

    async def close(self) -> None:
        """Wait for any background scan to finish."""
        if self._background_scan is not None:
            await asyncio.wait({self._background_scan})

    def of_endpoint(self, endpoint_id: str) -> Session | None:
        """Return the running agent session that is registered under `endpoint_id`, or None."""
        name = next((name for name, bound in self._endpoints.items() if bound == endpoint_id), None)
        return None if name is None or name not in self._found else self._found[name].session

    def endpoint_of(self, program: str, session_id: str) -> str | None:
        """Return the id under which an agent session is registered for wake-up prompts, or None."""
        return self._endpoints.get(f"{program} {session_id}")

    async def refreshed(self, session: Session) -> Session | None:
        """Return a session's current state, or None if it has ended."""
        program = self.programs[session.program]
        found = await asyncio.to_thread(program.in_process, Path(session.home), session.pid)
        current = next((entry for entry in found if entry.name == session.name), None)
        return current and replace(current, conversation=session.conversation)

    def troubles(self, repo: str) -> str:
        """Describe why agent sessions in `repo` cannot receive wake-up prompts, or return ""."""
        return " ".join(
            f"{entry.session.program} in {entry.session.folder}: {explained(entry.session.trouble)}"
            for entry in self._found.values()
            if entry.repo == repo and entry.session.trouble
        )

    def to_json(self) -> list[dict[str, Any]]:
        """Return all discovered sessions as JSON objects."""
        return [
            {
                "program": entry.session.program,
                "session_id": entry.session.session_id,
                "pid": entry.session.pid,
                "folder": entry.session.folder,
                "home": entry.session.home,
                "version": entry.session.version,
                "status": entry.session.status,
                "trouble": entry.session.trouble or None,
                "repo": entry.repo,
                "endpoint_id": self._endpoints.get(name),
            }
            for name, entry in self._found.items()
        ]

    def _find(self) -> list[tuple[Session, tuple[int, ...]]]:
        running_programs.shared_listing.set(running_programs.listing())  # `to_thread` copies the context
        sessions: dict[str, Session] = {}
        for name, program in self.programs.items():
            try:
                homes = homes_of(name, program, os.environ) | self._reported_homes[name]
                found = program.find(sorted(homes)) if homes else []
                joined = list(self._joined(name, found)) if homes else []
                moved = {(session.moved_from, states.IN_BACKGROUND) for session in joined}
                found = [session for session in found if (session.session_id, session.trouble) not in moved]
                sessions |= {session.name: session for session in found + joined}
            except Exception:  # Keep discovering the other programs' sessions.
                log.exception("failed to discover %s sessions", name)
        return [
            (session, running_programs.ancestry(session.pid) if session.place == "terminal" else ())
            for session in sessions.values()
        ]

    def _joined(self, program: str, found: list[Session]) -> Iterator[Session]:
        """Yield the sessions that have announced themselves. How to reach one is read from its process."""
        known = list(found)
        for member in self._presence.running(Member):
            if member.program != program or member.registration is None or member.terminal is None:
                continue
            pid = member.terminal.pid
            if all(session.pid != pid for session in known):
                known += self.programs[program].in_process(Path(member.registration.home), pid)
            for session in known:
                if (session.pid, session.session_id) == (pid, member.registration.session_id):
                    yield replace(session, conversation=member.conversation, is_mail_only=member.is_mail_only)

    def _with_repositories(self, found: Iterable[tuple[Session, tuple[int, ...]]]) -> list[Found]:
        return [Found(session, self._repository(session.folder), ancestry) for session, ancestry in found]

    def _repository(self, folder: str) -> str | None:
        try:
            return self._registry.name_of(Path(folder))
        except (OSError, RuntimeError, ValueError):  # The directory is inaccessible.
            return None
