"""A session that has joined queues. Its MCP server wakes it for tasks and mail, and reports its state.

Why: docs/decisions/messages.md#each-joined-session-has-its-own-bridge
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tessera.bridge.recipients import Endpoint
from tessera.core.errors import TesseraError
from tessera.library import Tessera
from tessera.messages import Mail
from tessera.team.mailbox import Mailbox
from tessera.team.roster import Roster
from tessera.team.sessions import names
from tessera.team.sessions.conversation import Conversation, Host
from tessera.team.task_wakes import TaskWakes
from tessera.wake import delay_reasons
from tessera.wake.errors import NoService, WakeError
from tessera.wake.reporting.presence import Member, Problem, Process
from tessera.wake.sessions import claude
from tessera.wake.sessions.session import Session

_SHOWN: Final = {"background": "idle", "ended": "idle"}  # a turn can start


@dataclass(frozen=True, slots=True)
class Team:
    """What the sessions of one MCP server join.

    Attributes:
        source: Identifies the store, for example by its URL.
        open_store: Returns the store for a thread, with the key of its terminal.
        stem: The start of the sessions' names.
        start_wakes: Starts the wake service.
    """

    queues: list[str]
    source: str
    open_store: Callable[[str], Tessera]
    mail: Mail
    stem: str
    directory: str
    start_wakes: Callable[[], None]


class JoinedSession(Conversation):
    """One conversation's membership. `attach` and `step` run in one thread, and the tools in others."""

    has_joined = True

    def __init__(self, host: Host, team: Team, thread: str, session: Session | None) -> None:
        """Take a name. `session` is None for a run that has no terminal, and so cannot be woken."""
        super().__init__(host, thread)
        self._team = team
        self._session = session
        self._endpoint: Endpoint | None = None
        self._wake_problem: Problem | None = None
        self._is_detached = False  # the user has turned off its wakes
        self.store = cache(partial(team.open_store, thread))
        self.roster = Roster(host, self.store)
        self._task_wakes = TaskWakes(host, self.store, team.source)
        self._take_name("")

    @property
    def name(self) -> str:
        """The session's worker name, wake endpoint and mail address."""
        return self._member.name

    @property
    def member(self) -> Member:
        """What the session last reported about itself."""
        return self._member

    @property
    def is_attached(self) -> bool:
        """True if the wake service knew the session when it was last asked."""
        return self._endpoint is not None

    def is_woken_for(self, queues: Collection[str]) -> bool:
        is_reachable = self._session is not None and not self._is_detached
        return (is_reachable and set(queues) <= set(self._team.queues)) or super().is_woken_for(queues)

    def attach(self, session: Session | None) -> None:
        """Follow the session into or out of its terminal. Start the wake service if necessary."""
        before, self._session = self._session, session
        self._endpoint = self._wake_problem = None
        self._is_detached = False
        if session is None:
            if before is not None:  # it is no longer listed, but its terminal keeps the name
                self._report(replace(self._member, process=Process(0, "")))
            return
        if before is None:
            self._take_name(self.name)
        try:
            self._name_endpoint(session)
        except NoService:
            self._wake_problem = Problem("is waiting for the wake service to start", "tessera wake doctor")
            self._team.start_wakes()
        except WakeError as error:
            self._wake_problem = Problem(f"cannot be woken: {error.detail}", "tessera wake doctor")

    def step(self) -> None:
        """Wake the session if it is idle and has mail or claimable tasks, and report its state."""
        activity = self.activity(self.conversation())
        shown = _SHOWN.get(activity, activity)
        try:
            problem = self._wake_problem or self._wake_if_needed(shown)
        except WakeError as error:
            self._endpoint = None
            problem = Problem(f"cannot be woken: {error.detail}", "tessera wake doctor")
        except TesseraError as error:
            problem = Problem(f"cannot get tasks or mail ({error.detail}). If that lasts, restart it")
        endpoint_id = self._endpoint and self._endpoint["endpoint_id"]
        state = "detached" if self._is_detached else shown
        self._report(replace(self._member, endpoint_id=endpoint_id, activity=state, problem=problem))
        self.roster.publish(self._member)

    def _take_name(self, name: str) -> None:
        host = self._host
        team = self._team
        terminal = None if self._session is None else Process(self._session.pid, self._session.started)
        member = Member(
            name, host.store_id, team.queues, host.agent.program, team.directory, terminal, host.process
        )
        self._member = names.take(host.presence, member, team.stem)
        self.mailbox = Mailbox(team.mail, self.name, self.roster)

    def _name_endpoint(self, session: Session) -> None:
        endpoint = self._own(self._live())
        if endpoint is None:
            self._explain_missing_endpoint(session)
            return
        if self.name not in endpoint["aliases"]:
            self._host.wakes.call("alias", name=self.name, endpoint_id=endpoint["endpoint_id"])
        self._endpoint = endpoint

    def _explain_missing_endpoint(self, session: Session) -> None:
        found = self._host.wakes.call("sessions")["sessions"]
        own = next((each for each in found if each["session_id"] == session.session_id), None)
        if session.trouble:
            reason = delay_reasons.explained(session.trouble)
        elif own is None:
            reason = "the wake service does not find it"
        elif own["repo"] is None:
            reason = "its repository is not in gita's list, so run `tessera mcp install` with --queue again"
        else:
            self._is_detached = own["endpoint_id"] is None
            return
        self._wake_problem = Problem(f"cannot be woken: {reason}", "tessera wake doctor")

    def _wake_if_needed(self, activity: str) -> Problem | None:
        if self._endpoint is None:
            return None
        is_free = activity in ("idle", "unknown") and not self.unfinished
        endpoint_id = self._endpoint["endpoint_id"]
        self._task_wakes.step(self._member, self._endpoint, is_free=is_free)
        return self._problem(activity, endpoint_id)

    def _problem(self, activity: str, endpoint_id: str) -> Problem | None:
        troubles = self._task_wakes.troubles(endpoint_id)
        if activity == "busy" or not (troubles or activity == "blocked"):
            return None
        if self._session is not None and claude.holds_wake(Path(self._session.home), self.conversation()):
            return Problem(claude.HOLDS_WAKE)
        if activity == "blocked":
            return Problem("is waiting for your answer to a dialog in its terminal")
        return Problem(f"{troubles[0]}. Look for an error or a usage limit in its terminal, then prompt it")

    def _report(self, member: Member) -> None:
        with suppress(OSError):  # a full disk must not stop the wakes
            if member != self._member and names.update(self._host.presence, self._member, member):
                self._member = member
