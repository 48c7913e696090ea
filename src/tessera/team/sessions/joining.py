"""Keep the sessions of one MCP server joined, for as long as it runs."""

from __future__ import annotations

import threading
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.loggers import get_logger
from tessera.team.sessions.conversation import Host
from tessera.team.sessions.joined_session import JoinedSession, Team
from tessera.team.sessions.programs.agent import SINGLE_RUN
from tessera.wake.sessions.session import Session

log = get_logger("tessera.wake")
POLL_SECONDS: Final = 1.0
SEARCH_SECONDS: Final = 15  # between searches for sessions, which also keep the wake service running
EAGER_PASSES: Final = 30  # in which an unattached server searches every time, as after its start
SETTLING_PASSES: Final = 3  # in which it searches after a change, which a program makes in several steps
UNLISTED_PASSES_MAX: Final = 10  # after which a server without any session lists itself, with the reason


class Joining:
    """The joined sessions of one MCP server. Normally there is just one."""

    def __init__(self, host: Host, team: Team) -> None:
        self._host = host
        self._team = team
        self._sessions: dict[str, JoinedSession] = {}  # by thread
        self._lock = threading.Lock()
        self._searched_us = 0
        self._unattached_passes = 0
        self._signature: object = None
        self._passes_since_change = 0

    def session(self, thread: str) -> JoinedSession:
        """Return the session that makes a tool call, joining it first if necessary."""
        with self._lock:
            if thread not in self._sessions:
                self._host.agent.note_call(thread)
                self._join(thread, self._host.agent.sessions().get(thread))
            return self._sessions[thread]

    def threads(self) -> list[str]:
        """Return the threads that have joined."""
        with self._lock:
            return [thread for thread, session in self._sessions.items() if session.is_present]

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
        signature = self._host.agent.signature()
        self._passes_since_change = self._passes_since_change + 1 if signature == self._signature else 0
        self._signature = signature
        with self._lock:
            present = [each for each in self._sessions.values() if each.is_present]
        is_attached = any(each.is_attached for each in present)
        self._unattached_passes = 0 if is_attached else self._unattached_passes + 1
        return (
            self._passes_since_change < SETTLING_PASSES
            or 0 < self._unattached_passes <= EAGER_PASSES
            or not all(each.has_name for each in present)
            or self._host.runtime.elapsed_us() - self._searched_us >= SEARCH_SECONDS * SECOND_US
        )

    def _search(self) -> None:
        self._searched_us = self._host.runtime.elapsed_us()
        with self._lock:
            found = self._host.agent.sessions()
            for thread in sorted(found.keys() - self._sessions.keys()):
                self._join(thread, found[thread])
            is_unlisted = not self._sessions and self._unattached_passes > UNLISTED_PASSES_MAX
            if is_unlisted and self._host.agent.problem("") not in (None, SINGLE_RUN):
                self._join("", None)
            sessions = dict(self._sessions)
        for thread, session in sessions.items():
            session.attach(found.get(thread))

    def _join(self, thread: str, session: Session | None) -> None:
        placeholder = self._sessions.get("")
        if placeholder is not None and placeholder.member.terminal is None:
            placeholder.leave()  # it only stood for the threads that were not known yet
            del self._sessions[""]
        self._sessions[thread] = JoinedSession(self._host, self._team, thread, session)
