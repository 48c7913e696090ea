"""Find the agent program that started this MCP server, and keep its sessions joined while the server runs.

A *joined* session takes tasks from a queue, and is *woken* (sent a prompt) when there are some. A `thread`
argument is not a Python thread, but the id with which a program tells its conversations apart.

`OwnSessions` finds the program. `Joining` then runs a loop in a thread. Each pass searches for new
sessions if that is due, and wakes the sessions that have work.

Why: docs/decisions/messages.md#an-idle-session-watches-files
"""

from __future__ import annotations

import os
import threading
from contextlib import suppress
from pathlib import Path
from typing import Final

import psutil

from tessera import opening
from tessera.core.limits import SECOND_US
from tessera.core.locations.default_catalog import default_catalog
from tessera.core.locations.store_paths import is_file, path_of
from tessera.core.locations.store_urls import is_service
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.core.system.identity import host_name
from tessera.core.system.processes import PROCESS_ERRORS
from tessera.library import Tessera
from tessera.messages import Mail
from tessera.team.joined import membership
from tessera.team.joined.conversation import Conversation, Holder, Host
from tessera.team.joined.joined_session import JoinedSession, Team
from tessera.team.joined.launch import Launch
from tessera.team.joined.programs.agent import SINGLE_RUN, Agent
from tessera.team.joined.programs.claude import Claude
from tessera.team.joined.programs.codex import Codex
from tessera.team.joined.programs.opencode import Opencode
from tessera.wake import gita, paths, presence
from tessera.wake.client import Client
from tessera.wake.on_demand import ServiceStarter
from tessera.wake.processes import program_name
from tessera.wake.sessions import claude, running_programs
from tessera.wake.sessions.session import Session

SEARCHES_MAX: Final = 15  # one per second; Claude Code may register itself after it has started its servers
log = get_logger("tessera.wake")
POLL_SECONDS: Final = 1.0
QUIET_SECONDS: Final = 5  # between passes while nothing happens; a delayed task becomes due without a write
CHECK_SECONDS: Final = 0.125  # between checks of the files whose change starts a pass early
BURST_PASSES_MAX: Final = 100  # early passes allowed in a burst; bounds the cost of a busy store
SEARCH_SECONDS: Final = 15  # between searches for sessions, which also keep the wake service running
EAGER_PASSES: Final = 30  # while the wake service knows none of the sessions, this many passes all search
PASSES_AFTER_CHANGE: Final = 3  # these search too, because a program changes in several steps
UNLISTED_PASSES_MAX: Final = 10  # after which a server without any session lists itself, with the reason
# Programs that may stand between an agent and its MCP server. Any other parent is itself the client.
_LAUNCHERS: Final = frozenset({"sh", "bash", "dash", "zsh", "uv", "uvx"})


class OwnSessions:
    """The sessions of this MCP server's client. The methods may block."""

    def __init__(self, launch: Launch, runtime: Runtime) -> None:
        self._launch = launch
        self._runtime = runtime
        self._finding = threading.Lock()
        self._host: Host | None = None
        self._joining: Joining | None = None

    def threads(self) -> list[str]:
        """Return the threads that have joined, even if they have not called a tool yet."""
        return [] if self._joining is None else self._joining.threads()

    def keep_joined(self) -> None:
        """Join the agent's sessions, and wake them until the process exits. Run this in a thread."""
        for _ in range(SEARCHES_MAX):
            if self._find_host(or_unknown=False) is not None:
                break
            self._runtime.sleep(1)
        self._find_host(or_unknown=True)
        assert self._joining is not None
        self._joining.run()

    def identify(self, thread: str) -> tuple[Host, Holder, str | None]:
        """Return the surroundings, the conversation and the API key of a tool call."""
        host = self._find_host(or_unknown=True)
        assert host is not None
        holder = Conversation(host, thread) if self._joining is None else self._joining.session(thread)
        return host, holder, self._key(host.agent, thread)

    def _find_host(self, *, or_unknown: bool) -> Host | None:
        with self._finding:
            if self._host is not None:
                return self._host
            agent = find_agent(self._launch.name, self._launch.instance, joins=bool(self._launch.queues))
            if agent is None and not or_unknown:
                return None
            host = self._host_of(agent or Agent())
            if self._launch.queues:
                self._joining = Joining(host, self._team(host.agent))
            self._host = host
            return host

    def _host_of(self, agent: Agent) -> Host:
        environ = agent.environ
        return Host(
            agent=agent,
            process=presence.this_process(),
            store_id=presence.store_id(self._launch.url),
            wakes=Client(environ.get("TESSERA_WAKE_SOCKET") or paths.socket_path(environ)),
            presence=presence.Presence(paths.state_directory(environ)),
            runtime=self._runtime,
        )

    def _team(self, agent: Agent) -> Team:
        url = self._launch.url
        here = Path.cwd()
        registry = gita.Registry(gita.registry_path(agent.environ), self._runtime)

        def open_store(thread: str) -> Tessera:
            if not is_service(url):
                opening.existing(url)
            return opening.open(url, key=self._key(agent, thread))

        return Team(
            queues=self._launch.queues,
            source=url if "://" in url else os.path.realpath(url),
            open_store=open_store,
            mail=Mail(default_catalog(agent.environ), runtime=self._runtime),
            name_prefix=membership.name_prefix(
                host_name(agent.environ), registry.name_of(here) or here.name, agent.program
            ),
            directory=str(here),
            start_wakes=ServiceStarter(agent.environ, self._runtime),
            store_log=f"{path_of(url)}-wal" if is_file(url) else "",
        )

    def _key(self, agent: Agent, thread: str) -> str | None:
        """Return a conversation's API key: that of the key file, or else that of its own terminal."""
        if self._launch.key or not is_service(self._launch.url):
            return self._launch.key
        return agent.terminal_variable(thread, "TESSERA_KEY") or None  # None uses this process's variable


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
        return [session.member.thread for session in self._joined() if session.is_present]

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
            self._passes_since_change >= PASSES_AFTER_CHANGE
            and not self._unattached_passes
            and all(session.is_quiet for session in self._joined() if session.is_present)
        )

    def _is_search_due(self, passes: float) -> bool:
        signature = self._host.agent.signature()
        self._passes_since_change = self._passes_since_change + passes if signature == self._signature else 0
        self._signature = signature
        present = [session for session in self._joined() if session.is_present]
        self._unattached_passes = (
            0 if any(session.is_attached for session in present) else self._unattached_passes + passes
        )
        seconds = 2 * SEARCH_SECONDS if self._is_quiet() else SEARCH_SECONDS
        return (
            self._passes_since_change < PASSES_AFTER_CHANGE
            or 0 < self._unattached_passes <= EAGER_PASSES
            or not all(session.has_name for session in present)
            or self._host.runtime.elapsed_us() - self._searched_us >= seconds * SECOND_US
        )

    def _search(self) -> None:
        self._searched_us = self._host.runtime.elapsed_us()
        with self._lock:
            running = self._host.agent.sessions()
            for thread in sorted(running.keys() - self._sessions.keys()):
                self._join(thread, running[thread])
            is_unlisted = not self._sessions and self._unattached_passes > UNLISTED_PASSES_MAX
            if is_unlisted and self._host.agent.problem("") not in (None, SINGLE_RUN):
                self._join("", None)
            sessions = dict(self._sessions)
        for thread, session in sessions.items():
            session.attach(running.get(thread))

    def _join(self, thread: str, session: Session | None) -> None:
        placeholder = self._sessions.get("")
        if placeholder is not None and placeholder.member.terminal is None:
            placeholder.leave()  # it only stood for the threads that were not known yet
            del self._sessions[""]
        self._sessions[thread] = JoinedSession(self._host, self._team, thread, session)


def find_agent(server: str, instance: str, *, joins: bool = False) -> Agent | None:
    """Return the known agent program that started this process, or None.

    Args:
        server: This MCP server's name in the agent's configuration.
        instance: The description that this MCP server gives of itself, which no other gives.
        joins: The server joins a queue. Only then is opencode observed, which takes polling.
    """
    with suppress(*PROCESS_ERRORS):
        parents = psutil.Process().parents()
        clients = (
            process
            for process in parents
            if program_name(running_programs.name_of(process)) not in _LAUNCHERS
        )
        parent = next(clients, None)
        if parent is None:
            return None
        if running_programs.runs(parent, Codex.program):
            return Codex(parent, server, instance)
        if running_programs.runs(parent, Opencode.program) and joins:
            return Opencode(parent)
        has_record = claude.record(claude.home_of(os.environ), parent.pid) is not None
        if has_record or running_programs.runs(parent, Claude.program):
            return Claude(parent)
    return None
