"""Record what an agent reports over the Agent Client Protocol (ACP).

`AcpTranscript` writes the transcript and progress messages. `TurnUsage` counts the tokens and cost of a turn.
Malformed usage reports from the agent program are ignored.
"""

from __future__ import annotations

import asyncio
import difflib
import json
import re
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path, PurePath
from typing import Annotated, Any, Final

from msgspec import Meta, Struct, structs

from tessera.core.account_errors import NO_SIGNAL, ProgramError, Signal, diagnose
from tessera.core.documents import lenient
from tessera.queue.transcripts.models import EntryKind
from tessera.repository import transcript
from tessera.repository.permissions.rules import Request
from tessera.repository.permissions.tool_calls import ToolCall
from tessera.repository.transcript import Recorder, Stream
from tessera.team.agents.launching.programs import Program
from tessera.worker.agent_runs import AgentRun

# Makes the adapters of Claude Code and Codex report each command's output and exit code.
CAPABILITIES: Final = {"terminal_output_delta": True}
DIFF_CHARS_MAX: Final = 50_000  # comparing larger files would take too long
_TEXT_KINDS: Final[dict[str, EntryKind]] = {
    "agent_message_chunk": "message",
    "agent_thought_chunk": "thought",
}
_FENCED: Final = re.compile(r"(`{3,})\w*\n(.*)\n\1\s*", re.DOTALL)
_VERBS: Final = {"read": "reading", "edit": "editing", "delete": "deleting", "move": "moving"}
# A program and its subcommands, after any `cd` and variables.
_PROGRAM: Final = re.compile(
    r"\s*(?:cd \S+ *(?:&&|;)\s*|\w+=\S* +)*(?:\S*/)?([\w.+-]+(?: [a-z][\w:-]*(?!\S)){0,2})"
)
_MODEL_WINDOWS: Final = ("seven_day_opus", "seven_day_sonnet")  # a subscription's per-model limits
_Amount = Annotated[float, Meta(ge=0, le=1e12)]
_Count = Annotated[int, Meta(ge=0)]


@dataclass
class _Call:
    """The state of an agent's tool call while it is still running."""

    known: ToolCall = field(default_factory=ToolCall)
    is_recorded: bool = False
    label: str = ""
    diffs: list[Any] = field(default_factory=list)
    output: Stream | None = None
    exit_code: int | None = None


class AcpTranscript:
    """Converts an agent session's messages and tool calls into transcript entries."""

    def __init__(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self._calls: dict[str, _Call] = {}
        self._text: Stream | None = None
        self._text_key: tuple[str, str | None] | None = None
        self.directory = ""

    def prompt(self, text: str) -> None:
        """Record a prompt."""
        self.end_text()
        self._recorder.add("prompt", text)

    def update(self, update: Any) -> None:
        """Record a `session/update` notification."""
        kind = update.session_update
        if kind in _TEXT_KINDS:
            if self._text is None or self._text_key != (kind, update.message_id):
                self.end_text()
                self._text = self._recorder.stream(_TEXT_KINDS[kind])
                self._text_key = (kind, update.message_id)
            self._text.write(getattr(update.content, "text", None) or "")
        elif kind in ("tool_call", "tool_call_update"):
            self._update_call(update)

    def request(self, tool_call: Any) -> None:
        """Record the tool call for which the agent is asking permission."""
        self._record_call(self._merged(tool_call))

    def decision(self, tool_call: Any, decision: str) -> None:
        """Record the response to a permission request."""
        call = self._calls.get(tool_call.tool_call_id, _Call())
        self._recorder.add("permission", decision, call.label)

    def end_text(self) -> None:
        """End the agent's current message in the transcript, flushing any buffered text."""
        if self._text is not None:
            self._text.close()
            self._text = None

    def close(self) -> None:
        """Flush the agent's current message and any unfinished tool calls to the transcript."""
        self.end_text()
        for call in self._calls.values():
            self._record_call(call)
            if call.output is not None:
                call.output.close()
        self._calls.clear()

    def _merged(self, update: Any) -> _Call:
        """Add an update's details to the state of its tool call, and return that state."""
        call = self._calls.setdefault(update.tool_call_id, _Call())
        call.known.merge(update)
        call.diffs = [part for part in update.content or () if part.type == "diff"] or call.diffs
        return call

    def _update_call(self, update: Any) -> None:
        is_known = update.tool_call_id in self._calls
        has_ended = update.status in ("completed", "failed")
        if not (is_known or has_ended or update.session_update == "tool_call"):
            return  # some programs add details after a call has ended
        call = self._merged(update)
        meta = update.field_meta or {}
        is_running = update.status == "in_progress" and bool(call.known.raw_input)
        if has_ended or is_running or "command" in call.known.raw_input:
            self._record_call(call)
        match meta:
            case {"terminal_output_delta": {"data": str(data)}} | {"terminal_output": {"data": str(data)}}:
                self._record_call(call)
                call.output = call.output or self._recorder.stream("output", call.label)
                call.output.write(data)
        for source in (update.raw_output, meta.get("terminal_exit")):
            match source:
                case {"exit_code": int(code)} | {"metadata": {"exit": int(code)}}:
                    call.exit_code = code
        if has_ended:
            self._end_call(self._calls.pop(update.tool_call_id), update)

    def _record_call(self, call: _Call) -> None:
        """Add a tool call to the transcript, unless it was already added.

        Agent programs send a call's arguments in pieces, so call this only once they are complete.
        """
        if call.is_recorded:
            return
        self.end_text()
        known = call.known
        call.is_recorded = True
        try:
            request = known.request(self.directory)
        except (OSError, ValueError, RuntimeError):  # a path that cannot be resolved
            request = Request("other", known.title)
        if request.kind == "execute":
            call.label = request.what
            self._recorder.add("command", request.what)
            return
        call.label = request.what if request.what.startswith("mcp__") else known.title or request.what
        if call.diffs:
            text = "\n".join([call.label, *map(self._diff, call.diffs)])
        else:
            text = transcript.describe_tool_call(
                call.label, known.raw_input.get("arguments", known.raw_input)
            )
        self._recorder.add("tool", text)

    def _end_call(self, call: _Call, update: Any) -> None:
        if call.output is not None:
            call.output.close()
        elif text := _result(update):
            self._recorder.add("output", text, call.label)
        if call.exit_code is not None:
            self._recorder.add_exit(call.exit_code, call.label)
        elif update.status == "failed":
            self._recorder.add_exit(None, call.label, "failed")

    def _diff(self, part: Any) -> str:
        old = part.old_text or ""
        new = part.new_text
        path = part.path.removeprefix(f"{self.directory}/")
        if len(old) + len(new) > DIFF_CHARS_MAX:
            return f"+++ {path}\n{new}"
        old, new = map(self._recorder.redact, (old, new))  # a diff can show a part of a private key
        lines = difflib.unified_diff(old.splitlines(), new.splitlines(), path, path, n=2, lineterm="")
        return "\n".join(list(lines)[1:])


def _result(update: Any) -> str:
    """Return the result text from a tool call's final `update`, without a surrounding Markdown fence."""
    texts = [getattr(part.content, "text", "") for part in update.content or () if part.type == "content"]
    text = "\n".join(fenced[2] if (fenced := _FENCED.fullmatch(text)) else text for text in texts)
    match update.raw_output:
        case {"exit_code": _}:
            return text
    return text or transcript.text_of(update.raw_output)


def activity_of(call: ToolCall) -> str:
    """Return a phrase such as "running npm test". The transcript has the whole command."""
    if call.name.startswith("mcp__"):
        return f"using the tool {call.name.rpartition('__')[2]}"
    if call.kind == "execute":
        description = call.raw_input.get("description")
        if isinstance(description, str) and description.strip():
            return " ".join(description.split())
        program = _PROGRAM.match(call.command or call.title)
        return f"running {program[1] if program else 'a command'}"
    if call.kind in _VERBS and (paths := [*call.locations, *(path for path, _ in call.diffs)]):
        return f"{_VERBS[call.kind]} {PurePath(paths[0]).name}"
    return "searching" if call.kind == "search" else call.title


class _PromptUsage(Struct, rename="camel"):
    """The tokens of one prompt, in the agent's response to it."""

    total_tokens: _Count
    input_tokens: _Count
    output_tokens: _Count
    thought_tokens: _Count | None = None
    cached_read_tokens: _Count | None = None
    cached_write_tokens: _Count | None = None


class _ModelRequest(Struct):
    """The usage of one LLM request, as reported by Tessera's opencode plugin (`opencode_usage.js`)."""

    usd: _Amount
    tokens: Annotated[dict[Annotated[str, Meta(max_length=40)], _Amount], Meta(max_length=10)]


class _OpencodeLimit(Struct, rename="camel"):
    """A report from Tessera's opencode plugin that it stopped the agent at a usage limit."""

    message: str
    resets_at: _Amount


class _ClaudeLimit(Struct, rename="camel"):
    """The state of a Claude subscription's usage limit."""

    status: str
    resets_at: _Amount | None = None
    rate_limit_type: str | None = None
    is_using_overage: bool = False  # paid usage continues beyond the limit


class TurnUsage:
    """Counts the tokens and cost of an agent's turn, from its Agent Client Protocol messages.

    Attributes:
        run: The model, and the usage of the turn so far.
        updated: An `asyncio.Event` that is set when `run` may have changed.
        stopped_with: The provider's message, if Tessera's plugin has cut the turn short at a limit.
        plugin_log: The program's stderr, if Tessera's plugin may report there.
    """

    def __init__(self, program: Program, over_budget: Callable[[AgentRun], Request | None]) -> None:
        """Start counting usage for `program`.

        `over_budget` is called whenever the usage changes. If the task's budget is spent, it returns a
        request for a person to approve more spending. Otherwise it returns None.
        """
        self._over_budget = over_budget
        self._session_usd = 0.0  # the session's total cost, as last reported
        self._step_tokens = 0  # of the latest model request, until they are counted
        self._reports_requests = False  # exact figures arrive for each request, so others are ignored
        self.run = AgentRun("", program.model or program.name)
        self._ended = self.run.usage  # of earlier prompts; a refused permission can cause several
        self._reported: _PromptUsage | None = None  # in the response to the latest prompt
        self.updated = asyncio.Event()
        self.stopped_with: str | None = None
        self._signal = NO_SIGNAL  # the latest report of a limit or an error
        self.plugin_log: Path | None = None
        self._log_bytes_read = 0

    async def begin(self, session_id: str, session_usd: float) -> None:
        """Start tracking the usage of an agent session. `session_usd` is what it has already cost."""
        self.run.session = session_id
        self._session_usd = session_usd

    async def observe(self, update: Any) -> Request | None:
        """Add the tokens and cost from one Agent Client Protocol `session/update` notification.

        If the task's budget is now spent, return a request for a person to approve more spending.
        """
        before = self.run.usage, self.run.cost_usd
        self._read_log()
        if update.session_update == "usage_update":
            self._read_update(update)
        elif update.session_update == "tool_call" and self._step_tokens:
            self._count_step()
        if (self.run.usage, self.run.cost_usd) == before:
            return None
        self.updated.set()
        return self._over_budget(self.run)

    def read_response(self, message: Any) -> None:
        """Remember the usage in a JSON-RPC message, if it is the response to a prompt.

        Agent programs send this field, but the SDK's model of the response omits it since version 1.2.
        """
        if lenient.convert(message, str, key="method") is None:  # for notifications, `observe` does this
            self._read_log()
        result = lenient.convert(message, dict, key="result") or {}
        if "stopReason" in result:
            self._reported = lenient.convert(result, _PromptUsage, key="usage")

    async def end(self) -> None:
        """Record the final usage of a prompt, if the agent's response reported it."""
        if self._reported is not None and not self._reports_requests:
            reported = structs.asdict(self._reported).items()
            total = {name: count + self._ended.get(name, 0) for name, count in reported if count is not None}
            if total["total_tokens"] >= self.run.usage.get("total_tokens", 0):
                self.run.usage = total
        self._ended = self.run.usage

    def failure(self, message: str, code: str = "") -> ProgramError:
        """Return the exception for a program's error, given what it has reported during the turn."""
        signal = self._signal
        return ProgramError(message, diagnose(message, signal._replace(code=signal.code or code)))

    def _read_update(self, update: Any) -> None:
        meta = update.field_meta or {}
        self.run.model = lenient.convert(meta.get("_claude/model"), str) or self.run.model
        if self._read_report(meta):
            return
        if state := lenient.convert(meta.get("_claude/rateLimit"), _ClaudeLimit):
            is_reached = state.status == "rejected" and not state.is_using_overage
            is_for_model = state.rate_limit_type in _MODEL_WINDOWS
            self._signal = Signal("rate_limit", state.resets_at, is_for_model) if is_reached else NO_SIGNAL
        elif not self._reports_requests:
            self._step_tokens = update.used
            if update.cost is not None and update.cost.currency == "USD":
                self._count_cost(lenient.convert(update.cost.amount, _Amount))

    def _read_log(self) -> None:
        """Apply the reports that the opencode plugin has written to stderr since the last call."""
        if self.plugin_log is None:
            return
        with self.plugin_log.open("rb") as log:
            log.seek(self._log_bytes_read)
            lines, end, _ = log.read().rpartition(b"\n")
        self._log_bytes_read += len(lines + end)
        for report in re.findall(rb'\{"_tessera/.*', lines):
            with suppress(ValueError):
                self._read_report(json.loads(report))

    def _read_report(self, meta: dict[str, Any]) -> bool:
        """Apply a report of Tessera's opencode plugin. Return False if `meta` is not one."""
        if request := lenient.convert(meta.get("_tessera/request"), _ModelRequest):
            self._count_request(request)
        elif stop := lenient.convert(meta.get("_tessera/limit"), _OpencodeLimit):
            self._signal = Signal("rate_limit", stop.resets_at)
            self.stopped_with = stop.message
        elif code := lenient.convert(meta.get("_tessera/error"), str):
            self._signal = self._signal if self.stopped_with else Signal(code)
        else:
            return False
        return True

    def _count_request(self, request: _ModelRequest) -> None:
        self._reports_requests = True
        tokens = Counter({name: round(count) for name, count in request.tokens.items()})
        tokens["total_tokens"] = tokens.total()
        self.run.usage = dict(Counter(self.run.usage) + tokens)
        if request.usd:  # 0 means that opencode does not know the model's price
            self.run.cost_usd = (self.run.cost_usd or 0) + request.usd

    def _count_step(self) -> None:
        """Add the estimated tokens of the latest LLM request to the running total.

        The exact total is not known until the agent's whole turn has ended.
        """
        self.run.usage = {"total_tokens": self.run.usage.get("total_tokens", 0) + self._step_tokens}
        self._step_tokens = 0

    def _count_cost(self, session_usd: float | None) -> None:
        """Add the increase in the session's total cost, `session_usd`, to this turn's cost.

        If the total has decreased, the agent program has reset its counter, so the whole new total is added.
        """
        if session_usd is not None:
            increase = round(session_usd - self._session_usd, 9)
            self.run.cost_usd = (self.run.cost_usd or 0) + (increase if increase >= 0 else session_usd)
            self._session_usd = session_usd
