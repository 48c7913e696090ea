"""Keep the sessions of one MCP server joined, for as long as it runs.

Why: docs/decisions/messages.md#an-idle-session-watches-files
"""

from __future__ import annotations

import os
import threading
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.loggers import get_logger
from tessera.team.joined.joined_session import JoinedSession, Team
from tessera.team.joined.sessions.conversation import Host
from tessera.team.joined.sessions.programs.agent import SINGLE_RUN
from tessera.wake.sessions.session import Session

log = get_logger("tessera.wake")
POLL_SECONDS: Final = 1.0
QUIET_SECONDS: Final = 5  # between passes while nothing happens; a delayed task becomes due without a write
CHECK_SECONDS: Final = 0.125  # between checks of the files whose change starts a pass early
BURST_PASSES_MAX: Final = 100  # beyond one per `POLL_SECONDS`, which bounds the cost of a busy store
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
        self._unattached_passes = 0.0
        self._signature: object = None
        self._passes_since_change = 0.0
        self._stamps: list[object] = []
        self._spare_passes: float = BURST_PASSES_MAX

    def session(self, thread: str) -> JoinedSession:
        """Return the session that makes a tool call, joining it first if necessary."""
        with self._lock:
            if thread not in self._sessions:
                self._host.agent.note_call(thread)
                self._join(thread, self._host.agent.sessions().get(thread))
            return self._sessions[thread]

    def threads(self) -> list[str]:
        """Return the threads that have joined."""
        return [each.member.thread for each in self._joined() if each.is_present]

    def run(self) -> None:
        """Wake the sessions until the process exits."""
        passes = 1.0
        while True:
            try:
                self.step(passes)
                passes = self._wait()
            except Exception:  # nothing would restart this thread
                log.exception("cannot wake the agent; trying again")
                self._host.runtime.sleep(SEARCH_SECONDS)

    def step(self, passes: float = 1) -> None:
        """Search for sessions if that is due, and wake those that have work.

        `passes` is the time since the last step, in units of `POLL_SECONDS`.
        """
        if self._is_search_due(passes):
            self._search()
        for session in self._joined():
            session.step()

    def _joined(self) -> list[JoinedSession]:
        with self._lock:
            return list(self._sessions.values())

    def _wait(self) -> float:
        """Wait until a pass is due or a file has changed. Return the time in units of `POLL_SECONDS`."""
        # Changes must not cause further requests to a remote store.
        paths = [path for each in self._joined() for path in each.watched_files() if self._team.store_log]
        interval = CHECK_SECONDS if self._team.store_log else POLL_SECONDS
        for checks in range(1, 1 + round((QUIET_SECONDS if self._is_quiet() else POLL_SECONDS) / interval)):
            self._host.runtime.sleep(interval)
            passes = checks * interval / POLL_SECONDS
            stamps = list(map(self._stamp, paths))
            if stamps != self._stamps and self._spare_passes + passes >= 1:
                for session in self._joined():
                    session.on_change()
                break
        self._stamps = stamps
        self._spare_passes = min(self._spare_passes + passes - 1, BURST_PASSES_MAX)
        return passes

    def _stamp(self, path: str) -> object:
        """Return a value that changes with a file, and again a second later.

        SQLite writes its log before the commit is visible, and two writes may get the same time.
        """
        try:
            modified_us = os.stat(path).st_mtime_ns // 1_000
        except OSError:
            return None
        return modified_us, self._host.runtime.now_us() - modified_us < SECOND_US

    def _is_quiet(self) -> bool:
        return (
            self._passes_since_change >= SETTLING_PASSES
            and not self._unattached_passes
            and all(each.is_quiet for each in self._joined() if each.is_present)
        )

    def _is_search_due(self, passes: float) -> bool:
        signature = self._host.agent.signature()
        self._passes_since_change = self._passes_since_change + passes if signature == self._signature else 0
        self._signature = signature
        present = [each for each in self._joined() if each.is_present]
        self._unattached_passes = (
            0 if any(each.is_attached for each in present) else self._unattached_passes + passes
        )
        seconds = 2 * SEARCH_SECONDS if self._is_quiet() else SEARCH_SECONDS
        return (
            self._passes_since_change < SETTLING_PASSES
            or 0 < self._unattached_passes <= EAGER_PASSES
            or not all(each.has_name for each in present)
            or self._host.runtime.elapsed_us() - self._searched_us >= seconds * SECOND_US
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
