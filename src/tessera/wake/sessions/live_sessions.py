"""Which agent sessions are live, and which endpoint stands for each.

Nobody has to register a session. It is found in the configuration folders of the agent programs, and its
repository is found from the folder that it works in. A session that lives inside a terminal that was attached
by hand belongs to that terminal's endpoint.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable, Iterable, Mapping
from pathlib import Path
from typing import Any, Final

from tessera.core.clock_and_chance import Runtime
from tessera.wake.delay_reasons import explained
from tessera.wake.gita_registry import Registry
from tessera.wake.sessions import binding, running_programs
from tessera.wake.sessions.programs import PROGRAMS
from tessera.wake.sessions.session import Found, Program, Session

log = logging.getLogger("tessera.wake")
LOOK_SECONDS_MAX: Final = 1.0  # that somebody waits for the look at all sessions
Run = Callable[..., Awaitable[Any]]


def homes_of(name: str, program: Program, environ: Mapping[str, str]) -> set[Path]:
    """The configuration folders of an agent program: the one that this environment names, and those of its
    running processes. With `TESSERA_WAKE_FIND=own` the processes are not asked, with `none` there are no
    folders.
    """
    how = environ.get("TESSERA_WAKE_FIND", "all")
    if how == "none":
        return set()
    processes = running_programs.processes(name) if how != "own" else []
    environments = [environ, *(running_programs.environment(process) for process in processes)]
    return {program.home_of(one) for one in environments if one}


class LiveSessions:
    """The live sessions of this user. `run` runs a verb of the store, `aside` anything on the store's
    thread.
    """

    def __init__(
        self,
        run: Run,
        aside: Run,
        registry: Registry,
        runtime: Runtime,
        programs: Mapping[str, Program] = PROGRAMS,
    ) -> None:
        self.programs = programs
        self._run, self._aside, self._registry, self._runtime = run, aside, registry, runtime
        self._told: dict[str, set[Path]] = {name: set() for name in programs}
        self._looked_us: int | None = None
        self._looking = asyncio.Lock()
        self._beside: asyncio.Task[None] | None = None  # the look that `look_briefly` has begun
        self._found: dict[str, Found] = {}  # by the session's name
        self._endpoints: dict[str, str] = {}  # session's name -> endpoint

    def tell(self, program: str, home: Path) -> None:
        """A hook says which configuration folder its session has."""
        homes = self._told.get(program)
        if homes is not None and home not in homes:
            homes.add(home)
            self._looked_us = None

    async def look(self, age_us: int) -> None:
        """Find the live sessions, unless that was done less than `age_us` ago."""
        async with self._looking:
            now = self._runtime.elapsed_us()
            if self._looked_us is not None and now - self._looked_us < age_us:
                return
            self._looked_us = now
            found = await asyncio.to_thread(self._find)
            named = await self._aside(self._with_repositories, found)
            self._found = {one.session.name: one for one in named}
            self._endpoints = await self._run(binding.bind, named)

    async def look_briefly(self, age_us: int) -> None:
        """The same, but an agent that answers late, such as one that was suspended, holds nobody up: the look
        goes on beside, and what is known counts.
        """
        if self._beside is not None and not self._beside.done():
            return
        self._beside = asyncio.create_task(self.look(age_us))
        await asyncio.wait({self._beside}, timeout=LOOK_SECONDS_MAX)
        if self._beside.done():
            self._beside.result()

    async def close(self) -> None:
        """Wait for the look that goes on."""
        if self._beside is not None:
            await asyncio.wait({self._beside})

    def of_endpoint(self, endpoint_id: str) -> Session | None:
        """The session that takes the wakes of an endpoint, as it was at the last look."""
        name = next((name for name, bound in self._endpoints.items() if bound == endpoint_id), None)
        return None if name is None or name not in self._found else self._found[name].session

    def endpoint_of(self, program: str, session_id: str) -> str | None:
        """The endpoint that stands for a session."""
        return self._endpoints.get(f"{program} {session_id}")

    async def as_it_is(self, session: Session) -> Session | None:
        """Look at one session anew; None if it is no longer there."""
        found = await asyncio.to_thread(self.programs[session.program].find, [Path(session.home)])
        return next((one for one in found if (one.name, one.pid) == (session.name, session.pid)), None)

    def troubles(self, repo: str) -> str:
        """Why the sessions of a repository take no wakes; empty if none of them has a trouble."""
        return " ".join(
            f"{one.session.program} in {one.session.folder}: {explained(one.session.trouble)}"
            for one in self._found.values()
            if one.repo == repo and one.session.trouble
        )

    def shown(self) -> list[dict[str, Any]]:
        """Every session that was found, for people."""
        return [
            {
                "program": one.session.program,
                "session_id": one.session.session_id,
                "pid": one.session.pid,
                "folder": one.session.folder,
                "home": one.session.home,
                "version": one.session.version,
                "status": one.session.status,
                "trouble": one.session.trouble or None,
                "repo": one.repo,
                "endpoint_id": self._endpoints.get(name),
            }
            for name, one in self._found.items()
        ]

    def _find(self) -> list[tuple[Session, tuple[int, ...]]]:
        sessions: dict[str, Session] = {}
        for name, program in self.programs.items():
            try:
                homes = homes_of(name, program, os.environ) | self._told[name]
                found = program.find(sorted(homes)) if homes else []
                sessions |= {session.name: session for session in found}
            except Exception:  # another program's sessions must still be found
                log.exception("the sessions of %s cannot be found", name)
        return [(session, running_programs.line(session.pid)) for session in sessions.values()]

    def _with_repositories(self, found: Iterable[tuple[Session, tuple[int, ...]]]) -> list[Found]:
        return [Found(session, self._repository(session.folder), line) for session, line in found]

    def _repository(self, folder: str) -> str | None:
        try:
            return self._registry.name_of(Path(folder))
        except (OSError, RuntimeError, ValueError):  # a folder that cannot be looked at
            return None
