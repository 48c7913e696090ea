"""One session with an agent program over the Agent Client Protocol (ACP).

A *turn* is everything that the agent does in response to one prompt. `Conversation` sends the prompts,
answers the agent's permission requests, and cancels the turn when a budget is spent.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, cast

from msgspec import Struct

from tessera.agent_programs.opencode import OPENCODE
from tessera.core import awake_time
from tessera.core.account_errors import ProgramError
from tessera.core.names import VERSION
from tessera.repository import transcript
from tessera.repository.permissions.rules import ALLOW, REFUSE, TOOL_SERVER, Request
from tessera.repository.permissions.tool_calls import ToolCall
from tessera.team.agents import agent_limits
from tessera.team.agents.acp_client import acp_updates
from tessera.team.agents.acp_client.acp_process import (
    START_SECONDS,
    AcpProcess,
    CannotStart,
    error_code,
    error_text,
)
from tessera.team.agents.acp_client.acp_sdk import (
    AllowedOutcome,
    ClientCapabilities,
    DeniedOutcome,
    Implementation,
    McpServerStdio,
    RequestPermissionResponse,
    TextContentBlock,
    acp,
)
from tessera.team.agents.acp_client.acp_updates import TurnUsage, activity_of
from tessera.team.agents.launching.programs import Program

CANCEL_SECONDS: Final = 10.0  # for the program to end a cancelled turn and save the conversation
MODELS_SHOWN: Final = 50
REFUSALS_MAX: Final = 3  # how often the agent is prompted again after the same request is refused
# Claude Code shows its spending limit to the model, and has no setting that hides it.
SHARE_NOTE: Final = (
    "Ignore the `USD budget` in system reminders. It is not the budget for your task, but only an instalment"
    " of a larger one. If it runs out, Tessera runs you again with the next instalment. Never hurry, skip"
    " work or stop early because of it."
)
_WORK: Final = ("agent_message_chunk", "agent_thought_chunk", "tool_call", "tool_call_update")
_OPTION_KINDS: Final[Mapping[str | None, tuple[str, ...]]] = {  # in order of preference
    ALLOW: ("allow_once", "allow_always"),
    REFUSE: ("reject_once", "reject_always"),
}
_DECISIONS: Final = {ALLOW: "allowed", REFUSE: "refused", None: "not decided, so the turn was cancelled"}

# It returns ALLOW, REFUSE, or None if there is no answer yet.
Decide = Callable[[Request], Awaitable[str | None]]
Progress = Callable[[str | None, float | None], None]


class Turn(Struct):
    """The agent's response to one prompt: its final message and why it stopped."""

    answer: str
    stop_reason: str
    over_budget: Request | None = None  # needs a person's approval before the agent can continue
    is_interrupted: bool = False  # by `Conversation.interrupt`


class Conversation:
    """An Agent Client Protocol session with an agent program. Tessera is the protocol's client.

    The optional file and terminal methods of the protocol are not offered to the agent.

    Attributes:
        session_id: The program's id for the session, once it is open.
        run: The model, tokens and cost of the current turn (the agent's response to a prompt).
        updated: Set whenever `run` may have changed.
        has_worked: True once the agent has written or done anything in the turn.
        reached_model: Set at the agent's first thought or tool call. A message may be the program's error.
    """

    def __init__(
        self,
        program: Program,
        process: AcpProcess,
        decide: Decide,
        progress: Progress,
        usage: TurnUsage,
    ) -> None:
        """Create a session with the agent program that runs in `process`.

        `decide` answers the agent's permission requests. A running turn is cancelled when `usage` exceeds the
        task's budget.
        """
        self._program = program
        self._process = process
        self._decide = decide
        self._progress = progress
        self._usage = usage
        self._turn_running: asyncio.Future[Any] | None = None
        self._over_budget: Request | None = None
        self._is_cancelled = False  # by this client
        self._is_interrupted = False
        self._unconfirmed = ""  # cleared once the agent reacts to it
        self._directory = ""
        self._calls: defaultdict[str, ToolCall] = defaultdict(ToolCall)  # the unfinished ones, by id
        self._permission_lock = asyncio.Lock()
        self._deciding: asyncio.Future[str | None] | None = None
        self._refused: Request | None = None  # the last refused request, until the agent continues
        self._failure: BaseException | None = None  # of `decide`; the library would send it to the program
        self._chunks: list[str] = []  # of the agent's latest message
        self._message_id: str | None = None
        self._can_resume = self._can_load = False
        self._model_option: Any = None
        self._effort_option: Any = None  # of the current model
        self._transcript = acp_updates.AcpTranscript(transcript.current())
        self.session_id = ""
        self.run = usage.run
        self.updated = usage.updated
        self.has_worked = False
        self.reached_model = asyncio.Event()

    async def start(self) -> None:
        """Connect to the agent program. Raise `CannotStart` if the protocol handshake fails."""
        if self._program.name == OPENCODE.name:
            self._usage.plugin_log = self._process.log
        await self._process.connect(cast(acp.Client, self), self._usage.read_response)
        self._connection = self._process.connection
        request = self._connection.initialize(
            protocol_version=acp.PROTOCOL_VERSION,
            client_capabilities=ClientCapabilities(field_meta=acp_updates.CAPABILITIES),
            client_info=Implementation(name="tessera", title="Tessera", version=VERSION),
        )
        response = await self._process.set_up(request, "connect")
        if response.protocol_version != acp.PROTOCOL_VERSION:
            raise CannotStart(
                f"{self._program.name} uses version {response.protocol_version} of the Agent Client Protocol,"
                f" but Tessera supports only version {acp.PROTOCOL_VERSION}: upgrade the older of the two"
            )
        capabilities = response.agent_capabilities
        if capabilities is not None:
            self._can_load = bool(capabilities.load_session)
            sessions = capabilities.session_capabilities
            self._can_resume = sessions is not None and sessions.resume is not None

    async def open(
        self,
        directory: Path,
        tools: Sequence[str],
        session_id: str | None,
        session_usd: float,
        *,
        usd_max: float | None,
        is_share: bool = False,
    ) -> bool:
        """Resume the agent's session if possible, or else start a new one. Return True if it was resumed.

        Args:
            directory: The agent's working directory.
            tools: The command of the MCP server that provides Tessera's tools. Empty for no tools.
            session_id: The session to resume, or None.
            session_usd: The cost of that session so far.
            usd_max: A spending limit in dollars, which is passed to Claude Code to enforce.
            is_share: That limit is only this run's share of the daily budget.
        """
        self._directory = self._transcript.directory = str(directory)
        # Claude Code reports its cost only when a turn ends, which is too late for Tessera to stop it.
        candidates = {"maxBudgetUsd": usd_max, "settings": self._program.settings or None}
        options = {name: value for name, value in candidates.items() if value is not None}
        # A suggestion for the next prompt would send the whole conversation to the model once more.
        meta: dict[str, Any] = {"claudeCode": {"options": {**options, "promptSuggestions": False}}}
        meta["claudeCode"]["emitRawSDKMessages"] = [{"type": "system", "subtype": "api_retry"}]
        if is_share and usd_max is not None:
            meta["systemPrompt"] = {"append": SHARE_NOTE}
        servers: list[Any] = []
        if tools:
            servers.append(McpServerStdio(name=TOOL_SERVER, command=tools[0], args=list(tools[1:]), env=[]))
        if session_id and (self._can_resume or self._can_load):
            resume = self._connection.resume_session if self._can_resume else self._connection.load_session
            with suppress(acp.RequestError, ConnectionError, EOFError, TimeoutError):
                resumed = await awake_time.wait_for(
                    resume(session_id=session_id, cwd=str(directory), mcp_servers=servers, **meta),
                    START_SECONDS,
                )
                await self._opened(session_id, resumed, session_usd)
                return True
        request = self._connection.new_session(cwd=str(directory), mcp_servers=servers, **meta)
        new = await self._process.set_up(request, "start a session")
        await self._opened(new.session_id, new, session_usd=0)
        return False

    async def _opened(self, session_id: str, response: Any, session_usd: float) -> None:
        self.session_id = session_id
        await self._usage.begin(session_id, session_usd)
        self._read_model(response)

    def _read_model(self, response: Any) -> None:
        options = getattr(response, "config_options", None) or ()
        self._effort_option = next((option for option in options if option.category == "thought_level"), None)
        for option in options:
            if option.category == "model":
                self._model_option = option
                self.run.model = str(option.current_value)

    @property
    def model(self) -> str | None:
        """The model in use, or None if neither the settings nor the agent program specify it."""
        return None if self.run.model == self._program.name else self.run.model

    @property
    def models(self) -> dict[str, tuple[str, str]]:
        """The display name and the description of each model that the open session offers, by id."""
        return {item.value: (item.name, item.description or "") for item in _items_of(self._model_option)}

    @property
    def efforts(self) -> tuple[str, ...]:
        """The reasoning efforts that the open session offers for its current model."""
        return tuple(item.value for item in _items_of(self._effort_option))

    @property
    def message(self) -> str:
        """The text of the agent's latest message, which may still be incomplete."""
        return "".join(self._chunks).strip()

    async def configure(self) -> None:
        """Select the model, its effort and the permission mode. Raise `CannotStart` if one is rejected."""
        program = self._program
        session_id = self.session_id
        if program.model and not program.model_is_in_command:
            await self._set_model(program.model)
        if program.effort:
            await self._set_effort(program.effort)
        if program.mode:
            request = self._connection.set_session_mode(session_id=session_id, mode_id=program.mode)
            await self._process.set_up(request, f"use the mode {program.mode!r}")

    async def _set_model(self, model: str) -> None:
        """Switch the session to `model`. Raise `CannotStart` if the agent program rejects it.

        The name is not validated here, because the program may accept aliases that it does not list.
        """
        option = self._model_option
        if option is None:
            raise CannotStart(
                f"{self._program.name} offers no choice of models, so it cannot use {model!r}:"
                " remove `model`, and select the model in the program's own arguments or settings"
            )
        names = list(self.models)
        more = f" and {len(names) - MODELS_SHOWN} more" if len(names) > MODELS_SHOWN else ""
        advice = f". Set `model` to one of: {', '.join(names[:MODELS_SHOWN])}{more}"
        request = self._connection.set_config_option(option.id, self.session_id, model)
        response = await self._process.set_up(request, f"use the model {model!r}", advice)
        self.run.model = model
        self._read_model(response)

    async def _set_effort(self, effort: str) -> None:
        if effort not in self.efforts:
            offered = ", ".join(self.efforts)
            advice = (
                f"Set `effort` to one of: {offered}" if offered else "Remove `effort`, because it has none"
            )
            raise CannotStart(
                f"{self._program.name} does not offer the effort {effort!r} for the model"
                f" {self.model or 'in use'}. {advice}"
            )
        request = self._connection.set_config_option(self._effort_option.id, self.session_id, effort)
        await self._process.set_up(request, f"use the effort {effort!r}")

    async def ask(self, prompt: str) -> Turn:
        """Send a prompt and wait for the turn to end.

        Raise `ProgramError` if the program exits or reports an error.
        """
        turn = await self._prompt(prompt)
        refusals = Counter[Request]()
        while (refused := self._refused) and not self._is_cancelled:  # some programs stop at a refusal
            refusals[refused] += 1
            if refusals[refused] > REFUSALS_MAX:
                return Turn(f"it keeps asking for what a person has refused: {refused.what}", "refusal")
            turn = await self._prompt(
                f"A person has refused what you asked for: {refused.what}\n\nContinue the task without it."
            )
        if self._failure is not None:
            raise ProgramError(
                f"Tessera could not process the agent's permission request: {self._failure!r}"
            ) from self._failure
        if self._usage.stopped_with is not None and not self._is_cancelled:
            raise self._usage.failure(self._usage.stopped_with)
        return turn

    async def _prompt(self, prompt: str) -> Turn:
        if self._is_interrupted and self._unconfirmed:  # the program may have dropped it
            prompt = f"{self._unconfirmed}\n\n{prompt}"
        self._chunks = []
        self._refused = None
        self._is_interrupted = False
        self._unconfirmed = prompt
        self._transcript.prompt(prompt)
        blocks: list[Any] = [TextContentBlock(type="text", text=prompt)]
        self._turn_running = asyncio.ensure_future(
            self._connection.prompt(session_id=self.session_id, prompt=blocks)
        )
        try:
            response = await asyncio.shield(self._turn_running)
        except acp.RequestError as error:
            failure = self._usage.failure(error_text(error), error_code(error))
            if failure.account_error or not (self._is_cancelled or self._is_interrupted):
                raise failure from error
            # Some programs end a cancelled turn with an error.
            return Turn("", "cancelled", self._over_budget, is_interrupted=not self._is_cancelled)
        except (ConnectionError, EOFError) as error:
            raise ProgramError(await self._process.exit_report()) from error
        self._transcript.end_text()
        if self._is_interrupted and not self._is_cancelled:
            await self._usage.end()
            return Turn("", "cancelled", is_interrupted=True)
        answer = self.message
        if answer and self._message_id is None and self._program.labels_messages and not self._is_cancelled:
            # A message without an id is the program's error, which may follow its warnings.
            raise self._usage.failure(self._chunks[-1].strip() or answer)
        await self._usage.end()
        if response.stop_reason != "cancelled" and (answer or response.stop_reason != "end_turn"):
            self._refused = None
        has_finished = (
            response.stop_reason == "end_turn" and self._refused is None
        )  # it will spend nothing more
        return Turn(answer, response.stop_reason, None if has_finished else self._over_budget)

    async def interrupt(self) -> None:
        """End the running turn so that another prompt can follow, unless it waits for a permission."""
        if self._turn_running and not self._turn_running.done() and not self._permission_lock.locked():
            self._is_interrupted = True
            with suppress(ConnectionError):  # the turn reports it
                await self._connection.cancel(session_id=self.session_id)

    async def _cancel(self) -> None:
        """Cancel the turn, and stop waiting for a person's answer."""
        self._is_cancelled = True
        try:
            await self._connection.cancel(session_id=self.session_id)
        finally:
            if self._deciding is not None:
                self._deciding.cancel()

    async def close(self) -> None:
        """Cancel any running prompt, then terminate the agent program and all of its child processes."""
        if self._turn_running is not None and not self._turn_running.done():
            with suppress(Exception):
                await self._cancel()
            await asyncio.wait({self._turn_running}, timeout=CANCEL_SECONDS)
            self._turn_running.cancel()
        if self._turn_running is not None:
            await asyncio.wait({self._turn_running})
            self._turn_running.cancelled() or self._turn_running.exception()  # avoids asyncio's warning
        self._transcript.close()
        await self._process.close()

    # The methods that the ACP library calls

    def on_connect(self, connection: Any) -> None:
        """Do nothing. The ACP library calls this, but `start` already stores the connection."""

    async def request_permission(
        self, session_id: str, tool_call: Any, options: Sequence[Any], **_: Any
    ) -> RequestPermissionResponse:
        """Respond to the agent's request for permission to run a tool call.

        If a person must decide and does not answer in time, the agent is interrupted. The conversation
        resumes after they answer.
        """
        call = self._calls[tool_call.tool_call_id]
        call.merge(tool_call)
        request = call.request(self._directory)
        self._transcript.request(tool_call)
        async with self._permission_lock:
            decision = None
            if not self._is_cancelled:
                decision = ALLOW if call.is_allowed(request) else await self._decision(request)
            if decision is None and not self._is_cancelled:
                await self._cancel()
        self._transcript.decision(tool_call, _DECISIONS[decision])
        if decision == ALLOW:
            call.allow(request)
        elif decision == REFUSE:
            self._chunks = []
            self._refused = request
        for wanted in _OPTION_KINDS.get(decision, ()):
            for option in options:
                if option.kind == wanted:
                    chosen = AllowedOutcome(outcome="selected", option_id=option.option_id)
                    return RequestPermissionResponse(outcome=chosen)
        return RequestPermissionResponse(outcome=DeniedOutcome(outcome="cancelled"))

    async def _decision(self, request: Request) -> str | None:
        """Wait for an agent's permission request to be decided, and return `ALLOW` or `REFUSE`.

        Return None if the wait times out, fails or is cancelled.
        """
        deciding = self._deciding = asyncio.ensure_future(self._decide(request))
        try:
            await asyncio.wait({deciding})
        finally:
            deciding.cancel()
        if not deciding.cancelled():
            self._failure = deciding.exception()
        return None if self._is_cancelled or self._failure else deciding.result()

    async def session_update(self, session_id: str, update: Any, **_: Any) -> None:
        """Handle an update from the agent program, recording its messages, progress and usage."""
        if self._turn_running is None:
            return  # loading a session replays its history
        self._transcript.update(update)
        if update.session_update in _WORK:
            self.has_worked = True
            self._unconfirmed = ""
            self.updated.set()
        if update.session_update in ("agent_thought_chunk", "tool_call"):
            self.reached_model.set()
        match update.session_update:
            case "agent_message_chunk":
                text = getattr(update.content, "text", None)
                if update.message_id != self._message_id:
                    self._chunks = []
                    self._message_id = update.message_id
                if text:
                    self._chunks.append(text)
            case "tool_call" | "tool_call_update":
                call = self._calls[update.tool_call_id]
                call.merge(update)
                if update.status in ("completed", "failed"):
                    del self._calls[update.tool_call_id]
                if update.session_update == "tool_call":
                    self._chunks = []  # the final message follows the last tool call
                if update.title:
                    self._progress(activity_of(call), None)
            case "session_info_update" if "error" in (update.field_meta or {}).get("codex", ()):
                self._progress(agent_limits.RETRYING, None)
            case "plan":
                done = sum(entry.status == "completed" for entry in update.entries)
                self._progress(None, done / len(update.entries) if update.entries else None)
        if over_budget := await self._usage.observe(update):
            await self.stop_spending(over_budget)

    async def stop_spending(self, request: Request) -> None:
        """Cancel the turn because a budget is spent. The turn then ends with `request`."""
        if not self._is_cancelled:
            self._over_budget = request
            await self._cancel()

    async def ext_method(self, method: str, params: dict[str, Any]) -> dict[str, Any]:
        """Reject an ACP extension request, because Tessera supports none."""
        raise acp.RequestError.method_not_found(method)

    async def ext_notification(self, method: str, params: dict[str, Any]) -> None:
        """Show that Claude Code is retrying a request. Other extension notifications are ignored."""
        if method == "claude/sdkMessage":
            self._progress(agent_limits.RETRYING, None)


def _items_of(option: Any) -> list[Any]:
    """Return the values that a session's configuration option offers. They may be in groups."""
    groups = getattr(option, "options", ())
    return [item for group in groups for item in getattr(group, "options", [group])]
