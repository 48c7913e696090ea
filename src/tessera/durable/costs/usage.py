"""Track the step that is currently running: its idempotency key, its LLM usage and the calls inside it."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cache, cached_property
from typing import Any, Final, SupportsFloat

from msgspec.structs import replace

from tessera.core.limits import MODEL_CHARS_MAX
from tessera.durable.costs import prices
from tessera.durable.costs.model_calls import ModelCall, calls_in
from tessera.durable.costs.usage_formats import find
from tessera.durable.history.branches import Branch
from tessera.durable.history.entries import Row
from tessera.durable.history.log import History
from tessera.durable.history.replay import Replay
from tessera.worker import reports

_AMOUNTS: Final = ("cost_usd", "input_tokens", "output_tokens")


class Usage:
    """The model calls of one try of a step. Each is priced alone, because prices depend on a call's size.

    Attributes:
        on_late_call: Set once the try has ended. It gets the amounts that a thread reports after that.
        arguments: The step's arguments and their items. A response among them costs nothing to return.
    """

    on_late_call: Callable[[list[Row]], None] | None = None
    _given = ModelCall()  # the last call that was reported as numbers
    _given_at: int | None = None  # its index in `_calls`, until it is charged
    _provider: str | None = None  # the provider that came with it
    _ended_inside = False  # True if the last step inside this one was interrupted

    def __init__(self) -> None:
        self.arguments: list[object] = []
        self._lock = threading.RLock()
        self._calls: list[ModelCall] = []  # not charged yet
        self._counted: list[tuple[object, tuple[int, int]]] = []  # the id and tokens of each response

    def add(
        self,
        cost: object,
        model: str | None,
        input_tokens: int | None,
        output_tokens: int | None,
        provider: str | None,
    ) -> None:
        """Count a response, or one call's dollars and tokens. The model defaults to the last one."""
        if cost is None or isinstance(cost, SupportsFloat):
            usd = None if cost is None else float(cost)
            for name, amount in zip(_AMOUNTS, (usd, input_tokens, output_tokens), strict=True):
                if amount is not None and not 0 <= amount < math.inf:
                    raise ValueError(f"{name} must be a finite number of at least 0, not {amount}")
            model = model[:MODEL_CHARS_MAX] if model else self._given.model
            tokens = (None if each is None else int(each) for each in (input_tokens, output_tokens))
            self._add_numbers(ModelCall(model, next(tokens), next(tokens), usd), provider)
        elif calls := calls_in(cost, model, provider) or calls_in({"usage": cost}):
            self._add_response(cost, calls)
        else:
            raise TypeError(
                f"a cost must be dollars or a model's response with its usage, not {type(cost).__name__}"
            )

    def _add_numbers(self, call: ModelCall, provider: str | None) -> None:
        """Count a call, or complete the last one if these are amounts that it lacks."""
        with self._lock:
            known, is_same_model = _amounts(self._given), self._given.model in (None, call.model)
            if self._given_at is not None and is_same_model and known.keys().isdisjoint(_amounts(call)):
                del self._calls[self._given_at]
                call, provider = replace(call, **known), provider or self._provider
            self._given, self._given_at, self._provider = call, len(self._calls), provider
            self._append([_priced(call, provider)])

    def add_outcome(self, outcome: object) -> None:
        """Count the calls in the step's result or exception, except those that were counted already."""
        known, calls = _amounts(self._given), self._new_calls(outcome)
        if not calls:
            # A list may hold responses that were paid for elsewhere, such as a conversation.
            items = outcome[:2] if isinstance(outcome, list | tuple) else ()
            if not known and any(map(self._new_calls, items)):
                warn_once(
                    "A step returned a model's response in a list or tuple, where it is not counted. "
                    "If the step made the call, pass the response to tessera.durable.record_cost"
                )
            return
        is_other_call = self._given.output_tokens not in (None, calls[0].output_tokens)
        with self._lock:
            if not known or (is_other_call and isinstance(outcome, BaseException)):
                self._add_response(outcome, calls)
            elif (index := self._given_at) is not None:  # the response supplies only what the numbers lack
                call = replace(calls[0], **known)
                if _tokens(call) != _tokens(calls[0]):
                    call = replace(call, cost_usd=self._given.cost_usd)
                self._calls[index] = _priced(call, self._provider)

    def _new_calls(self, outcome: object) -> list[ModelCall]:
        found = calls_in(outcome, self._given.model, self._provider)
        if found and any(outcome is each for each in self.arguments):
            return []
        return [call for call in found if not self._was_counted(outcome, call)]

    def exclude(self, outcome: object) -> None:
        """Do not count the outcome of a step inside this one again, if this step passes it on."""
        self._ended_inside = isinstance(outcome, BaseException) and not isinstance(outcome, Exception)
        self._counted += [(find(outcome, "id"), _tokens(call)) for call in calls_in(outcome)]

    def _was_counted(self, response: object, call: ModelCall) -> bool:
        ids = [each for each, tokens in self._counted if tokens == _tokens(call)]
        return bool(ids) and (None in ids or find(response, "id") in (None, *ids))

    def add_unknown(self) -> bool:
        """Count a call of unknown cost and return True, unless the step has reported some call."""
        if is_silent := not (_amounts(self._given) or self._counted or self._ended_inside):
            self._add_response(None, [ModelCall()])
        return is_silent

    def take_rows(self) -> list[Row]:
        """Remove the calls, and return their sums for each model, with the unpriced calls apart."""
        with self._lock:
            calls, self._calls, self._given_at = self._calls, [], None
        rows: dict[tuple[object, bool], Row] = {}
        for call in [*filter(_amounts, calls)] or calls:  # a model's name needs no row beside the amounts
            key = call.model, call.cost_usd is None
            row = rows[key] = rows.pop(key, {"model": call.model} if call.model else {})
            row |= {name: row.get(name, 0) + amount for name, amount in _amounts(call).items()}
        return [*rows.values()]

    def _add_response(self, response: object, calls: list[ModelCall]) -> None:
        self._counted += [(find(response, "id"), _tokens(call)) for call in calls]
        if any(call.model and call.input_tokens is None for call in calls):
            warn_once(
                "A model's response has no usage that Tessera can read, so costs, budgets and token limits "
                'do not count it. For a streamed call, pass stream_options={"include_usage": True}. '
                "Otherwise, pass its tokens or cost to tessera.durable.record_cost"
            )
        # The store ignores a row without any amount.
        self._append([replace(call, input_tokens=call.input_tokens or 0) for call in calls])

    def _append(self, calls: list[ModelCall]) -> None:
        with self._lock:
            self._calls.extend(calls)
        if self.on_late_call is not None:
            self.on_late_call(self.take_rows())


@cache
def warn_once(message: str) -> None:
    """Log a warning, unless this process has logged it before."""
    reports.log.warning(message)


def _priced(call: ModelCall, provider: str | None = None) -> ModelCall:
    if call.cost_usd is not None or not (call.model and (call.input_tokens or call.output_tokens)):
        return call
    sent, received = _tokens(call)
    return replace(
        call, cost_usd=prices.usd(call.model, provider=provider, input_tokens=sent, output_tokens=received)
    )


def _amounts(call: ModelCall) -> Row:
    return {name: amount for name in _AMOUNTS if (amount := getattr(call, name)) is not None}


def _tokens(call: ModelCall) -> tuple[int, int]:
    return call.input_tokens or 0, call.output_tokens or 0


@dataclass
class Reply:
    """What a stoppable step and the steps inside it have emitted, as pairs of a step's key and a chunk."""

    chunks: list[tuple[str, bytes]]
    is_stopped: bool = False
    is_recorded: bool = False  # as stopped, so no chunk may follow


@dataclass
class RunningStep:
    """A step whose function is running. `emit` takes a chunk as JSON."""

    key: str
    name: str
    idempotency_key: Callable[[], str]
    usage: Usage
    emit: Callable[[bytes], None]
    history: History
    replies: list[Reply]  # of this step and those around it, if they are stoppable

    @cached_property
    def replay(self) -> Replay:
        """The calls that earlier tries recorded inside the step."""
        return Replay(self.history, self.key)

    @cached_property
    def branch(self) -> Branch:
        """The branch that numbers the calls inside the step."""
        return Branch()


running_step: ContextVar[RunningStep | None] = ContextVar("tessera_running_step", default=None)


def passed_on(outcome: Any) -> Any:
    """Return a step's result or exception, and keep a step around it from being charged for it again."""
    if outer := running_step.get():
        outer.usage.exclude(outcome)
    return outcome


def idempotency_key() -> str:
    """Return a key that identifies the running step, to pass to an API that deduplicates requests.

    Each step has its own key. The key stays the same if the step runs again after a crash, a retry or a
    requeue, unless the requeue uses `from_scratch`.

    Returns:
        32 hexadecimal digits.

    Raises:
        RuntimeError: No step is running.
    """
    if (step := running_step.get()) is None:
        raise RuntimeError(
            "no step is running, and only a step has an idempotency key; read it inside the function "
            "that you pass to context.step"
        )
    return step.idempotency_key()
