"""A conversation with an agent program over the Agent Client Protocol, and the process behind it."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, cast

import acp
from acp.schema import (
    AllowedOutcome,
    ClientCapabilities,
    DeniedOutcome,
    EnvVariable,
    Implementation,
    McpServerStdio,
    RequestPermissionResponse,
    TextContentBlock,
)
from msgspec import Struct

from tessera.core.names import VERSION
from tessera.core.process_group import Watchdog
from tessera.swarm.runners.permissions import ALLOW, REFUSE, TOOL_SERVER, Request, request_of
from tessera.swarm.runners.programs import Program
from tessera.swarm.workspace import strays
from tessera.worker.agent_runs import AgentRun

START_SECONDS: Final = 120.0  # to answer for the first time; some load for long on a busy machine
CANCEL_SECONDS: Final = 10.0  # to end a turn that was cancelled, and to write the conversation down
GRACE_SECONDS: Final = 3.0  # between asking the process to end and killing it
LINE_BYTES_MAX: Final = 50 * 1024 * 1024  # of a message; an agent may send whole files
NOT_LOGGED_IN: Final = -32000  # the protocol's own code
_WORK: Final = ("agent_message_chunk", "agent_thought_chunk", "tool_call", "tool_call_update")

Decide = Callable[[Request], str | None]  # allow, refuse, or None: a person has to be asked
Tell = Callable[[str | None, float | None], None]


class CannotStart(Exception):
    """The program does not start, does not speak the protocol, or has no account to work with."""


class Ended(Exception):
    """The program has ended, or failed, in the middle of a turn. The text is why, as far as it says."""


class Turn(Struct):
    """What a turn came to."""

    answer: str
    stop_reason: str
    unanswered: Request | None = None  # what a person has to allow before the agent can go on


class Conversation:
    """An agent program and one session with it. To be closed, which ends every process of the agent.

    It offers a program only what it needs to ask and tell: no files and no terminals of an editor.
    """

    def __init__(
        self,
        program: Program,
        folder: Path,
        log: Path,
        decide: Decide,
        tell: Tell,
        over_budget: Callable[[AgentRun], Request | None],
    ) -> None:
        """`folder` is where the agent works, `log` takes what it prints on standard error. `over_budget` gets
        what the turn has used so far, and may stop it with a question.
        """
        self._program = program
        self._folder = folder
        self._log = log
        self._decide = decide
        self._tell = tell
        self._over_budget = over_budget
        self._process: asyncio.subprocess.Process | None = None
        self._leash: Watchdog | None = None
        self._turn_running: asyncio.Future[Any] | None = None
        self._unanswered: Request | None = None
        self._said: list[str] = []
        self._message: str | None = None
        self._session_usd = 0.0  # what the program last said that the whole session has cost
        self._step_tokens = 0  # of the last request to the model, until they are counted
        self._can_resume = self._can_load = False
        self.session_id = ""
        self.run = AgentRun("", program.name)  # what the turn has used so far
        self.news = asyncio.Event()  # is set when that may have changed
        self.has_worked = False  # whether the agent has said or done anything in the turn

    async def start(self, env: Mapping[str, str]) -> None:
        """Start the program. Raises `CannotStart`."""
        logging.getLogger("acp").setLevel(logging.CRITICAL)  # it logs each message that it does not know
        self._leash = Watchdog()
        with self._log.open("ab") as log:
            try:
                self._process = await asyncio.create_subprocess_exec(
                    *self._program.command,
                    stdin=asyncio.subprocess.PIPE,
                    stdout=asyncio.subprocess.PIPE,
                    stderr=log,
                    cwd=self._folder,
                    start_new_session=True,
                    limit=LINE_BYTES_MAX,
                    env={**env, **self._program.env, **strays.marks(self._folder)},
                )
            except OSError as error:
                raise CannotStart(f"cannot run {self._program.command[0]}: {error.strerror}") from error
        self._leash.hold(self._process.pid)
        self._connection = acp.connect_to_agent(
            cast(acp.Client, self), self._process.stdin, self._process.stdout
        )
        able = await self._first(
            self._connection.initialize(
                protocol_version=acp.PROTOCOL_VERSION,
                client_capabilities=ClientCapabilities(),
                client_info=Implementation(name="tessera", title="Tessera", version=VERSION),
            )
        )
        capabilities = able.agent_capabilities
        if capabilities is not None:
            self._can_load = bool(capabilities.load_session)
            sessions = capabilities.session_capabilities
            self._can_resume = sessions is not None and sessions.resume is not None

    async def open(
        self,
        tools: Sequence[str],
        tools_env: Mapping[str, str],
        session_id: str | None,
        session_usd: float,
        *,
        usd_max: float | None,
    ) -> bool:
        """Begin a session, or go on with that one, with the tools of an MCP server that this command starts.
        Whether the old session goes on; if the program does not know it any more, a new one begins.

        `session_usd` is what the old one has cost. Claude Code tells its cost only at a turn's end, so it is
        told to end the turn itself when that has cost `usd_max`.
        """
        meta: dict[str, Any] = (
            {} if usd_max is None else {"claudeCode": {"options": {"maxBudgetUsd": usd_max}}}
        )
        server = McpServerStdio(
            name=TOOL_SERVER,
            command=tools[0],
            args=list(tools[1:]),
            env=[EnvVariable(name=name, value=value) for name, value in tools_env.items()],
        )
        if session_id and (self._can_resume or self._can_load):
            again = self._connection.resume_session if self._can_resume else self._connection.load_session
            with suppress(acp.RequestError, ConnectionError, EOFError, TimeoutError):
                old = await asyncio.wait_for(
                    again(session_id=session_id, cwd=str(self._folder), mcp_servers=[server], **meta),
                    START_SECONDS,
                )
                self._opened(session_id, old)
                self._session_usd = session_usd
                return True
        new = await self._first(
            self._connection.new_session(cwd=str(self._folder), mcp_servers=[server], **meta)
        )
        self._opened(new.session_id, new)
        return False

    def _opened(self, session_id: str, answer: Any) -> None:
        self.session_id = self.run.session = session_id
        for option in getattr(answer, "config_options", None) or ():
            if option.category == "model":
                self.run.model = str(option.current_value)

    async def set_mode(self, mode: str) -> None:
        """Put the session into one of the program's own modes. Raises `CannotStart` if there is none of that
        name.
        """
        await self._first(self._connection.set_session_mode(session_id=self.session_id, mode_id=mode))

    async def ask(self, prompt: str) -> Turn:
        """One turn. Raises `Ended` if the program fails or ends in it, and `CannotStart` if it notices only
        now that nobody is logged in.
        """
        self._said, self._unanswered = [], None
        blocks: list[Any] = [TextContentBlock(type="text", text=prompt)]
        self._turn_running = asyncio.ensure_future(
            self._connection.prompt(session_id=self.session_id, prompt=blocks)
        )
        try:
            end = await asyncio.shield(self._turn_running)
        except acp.RequestError as error:
            if error.code == NOT_LOGGED_IN:
                raise self._not_logged_in() from error
            if self._unanswered is not None:  # some end a turn that was stopped with an error
                return Turn("", "cancelled", self._unanswered)
            raise Ended(_text_of(error)) from error
        except (ConnectionError, EOFError) as error:
            raise Ended(await self._last_words()) from error
        answer = "".join(self._said).strip()
        if answer and self._message is None and self._program.labels_messages and self._unanswered is None:
            raise Ended(answer)  # the program's own words about what went wrong
        if end.usage is not None and end.usage.total_tokens >= self.run.usage.get("total_tokens", 0):
            self.run.usage = end.usage.model_dump(exclude_none=True, exclude={"field_meta"})
        if (
            end.stop_reason == "end_turn"
            and self._unanswered is not None
            and self._unanswered.kind == "spend"
        ):
            self._unanswered = None  # it is done, and will spend nothing more
        return Turn(answer, end.stop_reason, self._unanswered)

    async def close(self) -> None:
        """End the turn, then the process and all that it has started."""
        if self._process is None:
            if self._leash is not None:
                self._leash.stop_watching()
            return
        if self._turn_running is not None and not self._turn_running.done():
            with suppress(Exception):
                await self._connection.cancel(session_id=self.session_id)
            await asyncio.wait({self._turn_running}, timeout=CANCEL_SECONDS)
            self._turn_running.cancel()
        if self._turn_running is not None:
            await asyncio.wait({self._turn_running})
            self._turn_running.cancelled() or self._turn_running.exception()  # looked at, so not warned of
        with suppress(Exception):
            await self._connection.close()
        self._signal(signal.SIGTERM)
        with suppress(TimeoutError):
            await asyncio.wait_for(self._process.wait(), GRACE_SECONDS)
        self._signal(signal.SIGKILL)
        if self._leash is not None:
            self._leash.stop_watching()
        await self._process.wait()
        await asyncio.to_thread(strays.end_of_worktree, str(self._folder))

    # What the program asks and tells: the names are the protocol's

    def on_connect(self, connection: Any) -> None:
        """Nothing is to be done."""

    async def request_permission(
        self, session_id: str, tool_call: Any, options: Sequence[Any], **_: Any
    ) -> RequestPermissionResponse:
        """Allow or refuse by the rules. If a person has to be asked, the turn is cancelled: the conversation
        goes on once there is an answer.
        """
        request = request_of(tool_call)
        decision = self._decide(request)
        for wanted in {ALLOW: ("allow_once", "allow_always"), REFUSE: ("reject_once", "reject_always")}.get(
            decision or "", ()
        ):
            for option in options:
                if option.kind == wanted:
                    chosen = AllowedOutcome(outcome="selected", option_id=option.option_id)
                    return RequestPermissionResponse(outcome=chosen)
        if decision != REFUSE and self._unanswered is None:
            self._unanswered = request
        await self._connection.cancel(session_id=session_id)
        return RequestPermissionResponse(outcome=DeniedOutcome(outcome="cancelled"))

    async def session_update(self, session_id: str, update: Any, **_: Any) -> None:
        """Note what the agent says, does and costs."""
        if self._turn_running is None:
            return  # a session that is loaded tells its past again
        if update.session_update in _WORK:
            self.has_worked = True
            self.news.set()
        match update.session_update:
            case "agent_message_chunk":
                text = getattr(update.content, "text", None)
                if update.message_id != self._message:
                    self._said, self._message = [], update.message_id
                if text:
                    self._said.append(text)
            case "tool_call" | "tool_call_update":
                if update.session_update == "tool_call":
                    self._said = []  # the answer is what comes after the last tool
                    await self._count_step()
                if update.title:
                    self._tell(update.title, None)
            case "plan":
                done = sum(entry.status == "completed" for entry in update.entries)
                self._tell(None, done / len(update.entries) if update.entries else None)
            case "usage_update":
                self._step_tokens = update.used
                self.run.model = (update.field_meta or {}).get("_claude/model") or self.run.model
                if update.cost is not None and update.cost.currency == "USD":
                    await self._count_cost(update.cost.amount)

    async def _count_step(self) -> None:
        """Programs tell a turn's tokens at its end. Until then each request counts with its
        context's size.
        """
        if self._step_tokens:
            self.run.usage = {"total_tokens": self.run.usage.get("total_tokens", 0) + self._step_tokens}
            self._step_tokens = 0
            await self._keep_to_budget()

    async def _count_cost(self, session_usd: float) -> None:
        """The protocol tells the sum of a session. A program that has lost it counts from nothing again."""
        more = round(session_usd - self._session_usd, 9)
        self.run.cost_usd = (self.run.cost_usd or 0) + (more if more >= 0 else session_usd)
        self._session_usd = session_usd
        await self._keep_to_budget()

    async def _keep_to_budget(self) -> None:
        self.news.set()
        if self._unanswered is None and (over := self._over_budget(self.run)):
            self._unanswered = over
            await self._connection.cancel(session_id=self.session_id)

    async def ext_method(self, method: str, params: dict[str, Any]) -> dict[str, Any]:
        """Refuse what only some programs ask for."""
        raise acp.RequestError.method_not_found(method)

    async def ext_notification(self, method: str, params: dict[str, Any]) -> None:
        """Pass over what only some programs tell."""

    # The process

    async def _first(self, answer: Any) -> Any:
        """The answer to one of the first requests, or why the program cannot work."""
        name = self._program.name
        try:
            return await asyncio.wait_for(answer, START_SECONDS)
        except TimeoutError:
            raise CannotStart(f"{name} has not answered within {START_SECONDS:.0f} s") from None
        except acp.RequestError as error:
            if error.code == NOT_LOGGED_IN:
                raise self._not_logged_in() from error
            raise CannotStart(f"{name} refused: {_text_of(error)}") from error
        except (ConnectionError, EOFError):
            words = await self._last_words()
            raise CannotStart(f"{name} ended before it had answered: {words}") from None

    def _not_logged_in(self) -> CannotStart:
        return CannotStart(f"{self._program.name} is not logged in: start it once by hand")

    async def _last_words(self) -> str:
        """How the process ended, and the end of what it printed."""
        assert self._process is not None
        with suppress(TimeoutError):
            await asyncio.wait_for(self._process.wait(), GRACE_SECONDS)
        code = self._process.returncode
        how = "it closed the connection" if code is None else f"exit code {code}"
        if code is not None and code < 0:
            how = f"it was killed by {signal.Signals(-code).name}"
        printed = self._log.read_text(errors="replace")[-2_000:].strip()
        return f"{how}: {printed}" if printed else how

    def _signal(self, number: signal.Signals) -> None:
        """Send a signal to every process of the group that is left."""
        assert self._process is not None
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, number)


def _text_of(error: acp.RequestError) -> str:
    """What an error says, with the details that programs put beside it."""
    data = error.data
    details = data.get("message") or data.get("details") if isinstance(data, dict) else data
    return f"{error}: {details}" if isinstance(details, str) and details not in str(error) else str(error)
