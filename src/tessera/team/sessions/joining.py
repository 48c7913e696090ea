"""Keep the sessions of one MCP server joined, for as long as it runs."""

from __future__ import annotations

import threading
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.loggers import get_logger
from tessera.team.sessions.conversation import Host
from tessera.team.sessions.joined_session import JoinedSession, Team

log = get_logger("tessera.wake")
POLL_SECONDS: Final = 1.0
SEARCH_SECONDS: Final = 15  # between searches for sessions, which also keep the wake service running
EAGER_PASSES: Final = 30  # in which an unattached server searches every time, as after its start


class Joining:
    """The joined sessions of one MCP server. Normally there is just one."""

    def __init__(self, host: Host, team: Team) -> None:
        self._host = host
        self._team = team
        self._sessions: dict[str, JoinedSession] = {}  # by thread
        self._lock = threading.Lock()
        self._searched_us: int | None = None
        self._unattached_passes = 0

    def session(self, thread: str) -> JoinedSession:
        """Return the session that makes a tool call, joining it first if necessary."""
        with self._lock:
            if thread not in self._sessions:
                found = self._host.agent.sessions().get(thread)
                self._sessions[thread] = JoinedSession(self._host, self._team, thread, found)
            return self._sessions[thread]

    def threads(self) -> list[str]:
        """Return the threads that have joined."""
        with self._lock:
            return list(self._sessions)

    def run(self) -> None:
        """Wake the sessions until the process exits."""
        while True:
            try:
                self.step()
            except Exception:  # nothing would restart this thread
                log.exception("cannot wake the agent; trying again")
                self._host.runtime.sleep(SEARCH_SECONDS)
            self._host.runtime.sleep(POLL_SECONDS)

    def step(self) -> None:
        """Search for sessions if that is due, and wake those that have work."""
        if self._is_search_due():
            self._search()
        with self._lock:
            sessions = list(self._sessions.values())
        for session in sessions:
            session.step()

    def _is_search_due(self) -> bool:
        now_us = self._host.runtime.elapsed_us()
        with self._lock:
            is_attached = any(each.is_attached for each in self._sessions.values())
        self._unattached_passes = 0 if is_attached else self._unattached_passes + 1
        is_recent = self._searched_us is not None and now_us - self._searched_us < SEARCH_SECONDS * SECOND_US
        if is_recent and not 0 < self._unattached_passes <= EAGER_PASSES:
            return False
        self._searched_us = now_us
        return True

    def _search(self) -> None:
        found = self._host.agent.sessions()
        with self._lock:
            for thread in found.keys() - self._sessions.keys():
                self._sessions[thread] = JoinedSession(self._host, self._team, thread, found[thread])
            sessions = dict(self._sessions)
        for thread, session in sessions.items():
            session.attach(found.get(thread))
