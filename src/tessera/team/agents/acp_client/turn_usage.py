"""Count the tokens and cost of an agent's turn, and collect what the program reports about errors.

Malformed usage reports from the agent program are ignored.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any, Final

from msgspec import Meta, Struct, structs

from tessera.core.account_errors import NO_SIGNAL, ProgramError, Signal, diagnose
from tessera.core.documents import lenient
from tessera.repository.permissions.rules import Request
from tessera.team.agents.launching.programs import Program
from tessera.worker.agent_runs import AgentRun

_MODEL_WINDOWS: Final = ("seven_day_opus", "seven_day_sonnet")  # of a Claude subscription
_Amount = Annotated[float, Meta(ge=0, le=1e12)]
_Count = Annotated[int, Meta(ge=0)]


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
        self._ended = self.run.usage  # of the prompts that have ended; a refusal can lead to another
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
        if lenient.convert(message, str, key="method") is None:  # `observe` reads it for notifications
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
            more = round(session_usd - self._session_usd, 9)
            self.run.cost_usd = (self.run.cost_usd or 0) + (more if more >= 0 else session_usd)
            self._session_usd = session_usd
