"""A *joined* session: an agent in one of the user's terminals that takes tasks from queues.

Its MCP server *wakes* it for tasks, which means sending it a prompt through the wake service. That service
knows the session as an *endpoint*. The server also reports the session's state, as a `Member` entry. If the
agent cannot work, the entry has one `Problem`, which `tessera status` and the tasks' senders all show.

Why: docs/decisions/messages.md#each-joined-session-has-its-own-bridge
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Final

from tessera.core.errors import TesseraError
from tessera.core.system import identity
from tessera.core.timestamps import moment, rfc3339
from tessera.library import Tessera
from tessera.messages import Mail
from tessera.team.joined import membership
from tessera.team.joined.checkouts import Checkouts
from tessera.team.joined.conversation import Conversation, Host
from tessera.team.joined.mailbox import Mailbox
from tessera.team.joined.membership import Membership
from tessera.team.joined.programs.agent import Turn
from tessera.team.joined.roster import Roster
from tessera.team.joined.task_wakes import Situation, TaskWakes
from tessera.team.joined.terminal import Terminal, terminal_size
from tessera.team.started.starter import Starter
from tessera.team.waking.rules import Endpoint
from tessera.wake import delay_reasons
from tessera.wake.errors import NoService, WakeError
from tessera.wake.presence import Member, Problem, Process, Registration, Stake
from tessera.wake.protocol import INTERRUPT, INTERRUPT_METADATA
from tessera.wake.sessions import claude
from tessera.wake.sessions.claude import HOLDS_WAKE
from tessera.wake.sessions.session import Session

_SHOWN: Final = {"background": "idle", "ended": "idle"}  # reported as idle, because a new turn can start
_SENDING_TOOLS: Final = ("delegate", "send_mail")


@dataclass(frozen=True, slots=True)
class Team:
    """The team that the sessions of one MCP server join: its store, queues and mail.

    Attributes:
        source: Identifies the store, for example by its URL.
        open_store: Returns the store for a thread, with the key of its terminal.
        name_prefix: The start of the sessions' names.
        start_wakes: Starts the wake service.
        store_log: The write-ahead log of a SQLite store, which every commit changes.
    """

    queues: list[str]
    source: str
    open_store: Callable[[str], Tessera]
    mail: Mail
    name_prefix: str
    directory: str
    start_wakes: Callable[[], None]
    store_log: str = ""


class JoinedSession(Conversation):
    """One conversation's membership. `attach` and `step` run in one thread, and the tools in others."""

    has_joined = True

    def __init__(self, host: Host, team: Team, thread: str, session: Session | None) -> None:
        """Take a name. `session` is None for a conversation that cannot be woken."""
        super().__init__(host, thread)
        self._team = team
        self._session = session
        self._endpoint: Endpoint | None = None
        self._wake_problem = host.agent.problem(thread) if session is None else None
        self._is_unregistered = False  # a client of the wake service has detached its endpoint
        self._names_elsewhere: set[str] | None = None
        self.on_change: Callable[[], object] = lambda: None  # called when a watched file has changed
        self.has_open_work: Callable[[], bool] = lambda: False  # it holds tasks, or waits for delegated ones
        self.store = cache(partial(team.open_store, thread))
        self.roster = Roster(host, self.store)
        environ = partial(host.agent.terminal_environment, thread)
        self.starter = Starter(Path(team.directory), environ, host.store_id, host.runtime)
        self._task_wakes = TaskWakes(host, self.store, team.source, self.roster.agents)
        self._led = set[str]()  # the conversations that have delegated tasks of their own
        state = host.presence.directory
        machine = identity.machine_id(state)
        self.checkouts = Checkouts(team.directory, machine, state / "checkouts" / host.store_id, self.roster)
        unnamed = Member(
            name="",
            store=host.store_id,
            queues=team.queues,
            program=host.agent.program,
            directory=team.directory,
            terminal=None,
            process=host.process,
            thread=thread,
        )
        self._membership = Membership(host.presence, unnamed, team.name_prefix)
        self._take_name()

    @property
    def name(self) -> str:
        """The session's worker name, wake endpoint and mail address."""
        return self.member.name

    @property
    def member(self) -> Member:
        """What the session last reported about itself."""
        return self._membership.member

    @property
    def is_present(self) -> bool:
        """False while the conversation is closed, or has moved to another process."""
        return self.member.process != membership.NO_PROCESS

    @property
    def has_name(self) -> bool:
        """False if another session has taken over the name. `attach` then takes a new one."""
        return self._membership.has_name

    @property
    def is_attached(self) -> bool:
        """True if the wake service knew the session when it was last asked."""
        return self._endpoint is not None

    @property
    def records_messages(self) -> bool:
        """True if `last_turn` has the conversation's final messages."""
        return self._host.agent.records_messages and self._session is not None

    def last_turn(self, conversation: str) -> Turn:
        return self._host.agent.last_turn(conversation, self._host.runtime)

    def members(self) -> list[Member]:
        """Return this machine's running sessions that have joined the store."""
        return self._host.presence.running(Member, self._host.store_id)

    def note_work(self, *, holds_task: bool, leads: bool) -> None:
        """Report whether the agent holds a task, and whether it waits for tasks that are not part of one."""
        if leads:
            self._led.add(self.conversation())
        if holds_task != self.member.holds_task:
            self._membership.report(holds_task=holds_task)

    @property
    def is_quiet(self) -> bool:
        """True if the session is idle, waits for nothing, and has files that show when that changes."""
        return (
            self.member.activity in ("idle", "detached")
            and self.member.problem is None
            and all(self.watched_files())
            and not self.has_open_work()
        )

    def watched_files(self) -> list[str]:
        """Return the paths that change with the store, the program, the entry and the mail; "" if unknown."""
        return [
            self._team.store_log,
            self._host.agent.state_file,
            str(self._host.presence.path_of(self.member)),
            self.mailbox.inbox,
        ]

    def is_still_named(self, name: str) -> bool:
        """Return True if the session has this name right now. `has_name` may be a poll behind."""
        self._membership.report()
        return self.has_name and self.name == name

    def is_read_only(self) -> bool:
        """Return True if the program records a plan or read-only mode. Call it during a tool call."""
        return self._host.agent.is_read_only(self._thread, self._host.runtime)

    def terminal(self) -> Terminal | None:
        """Describe the terminal in which the user sees the conversation, if there is one."""
        session = self._session
        if session is None or session.place != "terminal":
            return None
        return Terminal(*terminal_size(session.pid), self._host.agent.form_lines_max)

    def is_woken_for(self, queues: Collection[str]) -> bool:
        return all(map(self.member.serves, queues or self._team.queues)) or super().is_woken_for(queues)

    def wake(self, key: str, text: str) -> bool:
        if not (self.is_present and self.has_name) or self._is_limited(self.last_turn(self.conversation())):
            return False
        # A wake that has other agents' results must not come "from operator".
        return self._send(key, text, sender_repo="coordination-engine") is not None

    def interrupt(self, key: str, text: str) -> bool:
        session = self._session
        if session is None or not session.address or not self.has_name:
            return False
        response = self._send(key, text, metadata=INTERRUPT_METADATA, require=[INTERRUPT])
        # The response has "differs" if an ordinary wake was already sent with this key.
        return response is not None and "differs" not in response

    def note_call(self, tool: str) -> None:
        """Prepare for a tool call, which must use the current name and strengthens the right to it."""
        agent = self._host.agent
        agent.note_call(self._thread)
        self._membership.report()
        if self._needs_name():
            with suppress(OSError):  # a full disk must not keep the agent from submitting
                self._follow(agent.sessions().get(self._thread))
        # The stake decides who keeps a name that two sessions want.
        stake = Stake.SENDER if tool in _SENDING_TOOLS else Stake.KNOWN
        if stake > self.member.stake:
            self._membership.report(stake=stake)

    def attach(self, session: Session | None) -> None:
        """Register the session as it is now. Start the wake service if necessary."""
        self._endpoint = None
        self._is_unregistered = False
        self._follow(session)
        if session is None:
            return
        try:
            self._name_endpoint(session)
        except NoService:
            self._wake_problem = Problem("is waiting for the wake service to start", "tessera wake doctor")
            self._team.start_wakes()
        except WakeError as error:
            self._wake_problem = _cannot_be_woken(error.detail)

    def leave(self) -> None:
        """Stop listing the session. Its terminal, if it has one, keeps the name."""
        if self.is_present:
            self._membership.report(process=membership.NO_PROCESS)

    def step(self) -> None:
        """Wake the session if it is idle and has claimable tasks, and report its state."""
        if self.is_present:
            self._avoid_duplicate_name()
            self._wake_and_report()
        self.roster.publish(self.member)

    def _wake_and_report(self) -> None:
        activity = self.activity(self.conversation())
        shown = _SHOWN.get(activity, activity)
        turn = self.last_turn(self.conversation())
        self._membership.report(goes_last=turn.is_planning or self.conversation() in self._led)
        try:
            problem = self._wake_problem or self._wake_if_needed(shown, turn)
        except WakeError as error:
            self._endpoint = None
            problem = _cannot_be_woken(error.detail)
        except TesseraError as error:
            problem = Problem(f"cannot get tasks or mail ({error.detail}). If that lasts, restart it")
        endpoint_id = self._endpoint and self._endpoint["endpoint_id"]
        state = "detached" if self._is_unregistered or self.member.is_mail_only else shown
        self._membership.report(endpoint_id=endpoint_id, activity=state, problem=problem)

    def _follow(self, session: Session | None) -> None:
        """Leave, or take the name that the session's conversation should now have."""
        self._session = session
        self._wake_problem = self._host.agent.problem(self._thread) if session is None else None
        if session is None and self._wake_problem is None:
            self.leave()
        elif self._needs_name():
            self._take_name()
        elif session is None:
            self._membership.report(is_wakeable=False)

    def _needs_name(self) -> bool:
        has_changed = any(getattr(self.member, field) != value for field, value in self._location().items())
        return has_changed or not self.has_name

    def _location(self) -> dict[str, object]:
        """Return the fields of `Member` that say where the conversation is now."""
        fields = {"process": self._host.process, "conversation": self.conversation()}
        if session := self._session:
            fields["terminal"] = Process(session.pid, session.started)
            fields["registration"] = Registration(session.home, session.session_id, session.place == "editor")
        return fields

    def _take_name(self) -> None:
        session = self._session
        old_name = self.name
        self._membership.take_name(
            self.earlier_conversations(),
            self._names_elsewhere or (),
            **self._location(),
            is_wakeable=session is not None and not session.trouble,
            problem=self._wake_problem,
        )
        if self.name != old_name:
            self.mailbox = Mailbox(self._team.mail, self.name, self.roster)

    def _avoid_duplicate_name(self) -> None:
        """Before the store first hears of the session, give up a name that another machine or home uses."""
        if self._names_elsewhere is not None:
            return
        agents = self.roster.agents()
        self._names_elsewhere = {agent.name for agent in agents.running if not agents.is_local(agent)}
        if self.name in self._names_elsewhere:
            self._take_name()
            self.attach(self._session)

    def _name_endpoint(self, session: Session) -> None:
        endpoint = self._own(self._live())
        if endpoint is None:
            self._explain_missing_endpoint(session)
        elif self.name not in endpoint["aliases"]:
            self._host.wakes.call("alias", name=self.name, endpoint_id=endpoint["endpoint_id"])
        self._endpoint = endpoint
        self._membership.report(is_wakeable=self._wake_problem is None and not self._is_unregistered)

    def _explain_missing_endpoint(self, session: Session) -> None:
        known = self._host.wakes.call("sessions")["sessions"]
        entry = next((other for other in known if other["session_id"] == session.session_id), None)
        if trouble := session.trouble or (entry and entry["trouble"]):
            version = f" It is version {session.version}." if session.version else ""
            reason = (delay_reasons.explained(trouble) + version).removesuffix(".")
        elif entry is None:
            reason = "the wake service does not find it"
        elif entry["repo"] is None:
            reason = "its repository is not in gita's list, so run `tessera team` or your set-up again"
        else:
            self._is_unregistered = entry["endpoint_id"] is None
            return
        self._wake_problem = _cannot_be_woken(reason)

    def _wake_if_needed(self, activity: str, turn: Turn) -> Problem | None:
        if self._endpoint is None or self.member.is_mail_only or not self.has_name:
            return None
        is_free = activity in ("idle", "unknown") and not self.unfinished and not self._is_limited(turn)
        situation = Situation(self.member, turn, self.members())
        self._task_wakes.step(situation, self._endpoint, is_free=is_free)
        if activity == "busy":
            return None
        troubles = self._task_wakes.troubles(self._endpoint["endpoint_id"])
        return (
            _usage_limit_problem(turn, self._host.runtime.now_us())
            or self._task_wakes.obstacle()
            or _unresponsive_problem(activity, troubles, self._holds_wake)
        )

    def _is_limited(self, turn: Turn) -> bool:
        return turn.resets_us > self._host.runtime.now_us()

    def _holds_wake(self) -> bool:
        return self._session is not None and claude.holds_wake(Path(self._session.home), self.conversation())


def _cannot_be_woken(reason: str) -> Problem:
    return Problem(f"cannot be woken: {reason}", "tessera wake doctor")


def _usage_limit_problem(turn: Turn, now_us: int) -> Problem | None:
    """Describe the usage limit that has ended an agent's last turn, unless it has reset."""
    if turn.resets_us > now_us:
        until = moment(rfc3339(turn.resets_us))
        return Problem(f"has reached its usage limit, until {until}. To continue sooner, prompt it")
    if turn.stop == "limited" and not turn.resets_us:
        return Problem("has reached a usage limit or a rate limit. To continue, prompt it")
    return None


def _unresponsive_problem(
    activity: str, troubles: list[str], holds_wake: Callable[[], bool]
) -> Problem | None:
    """Describe an agent that waits at a dialog, or that ignores its wakes as `troubles` describe."""
    if not (troubles or activity == "blocked"):
        return None
    if holds_wake():
        return Problem(HOLDS_WAKE)
    if activity == "blocked":
        return Problem("is waiting for your answer to a dialog in its terminal")
    return Problem(f"{troubles[0]}. Look for an error or a usage limit in its terminal, then prompt it")
