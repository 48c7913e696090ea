"""Track the step that is currently running: its idempotency key, its LLM usage and the calls inside it."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cache, cached_property
from typing import Final, SupportsFloat

from msgspec.structs import asdict, replace

from tessera.core.limits import MODEL_CHARS_MAX
from tessera.durable import prices
from tessera.durable.history.branches import Branch
from tessera.durable.history.entries import Row
from tessera.durable.history.log import History
from tessera.durable.history.replay import Replay
from tessera.durable.model_calls import ModelCall, calls_in
from tessera.durable.usage_formats import find
from tessera.worker import reports

_AMOUNTS: Final = ("cost_usd", "input_tokens", "output_tokens")


class Usage:
    """The model calls of one try of a step. Each is priced alone, because prices depend on a call's size.

    Attributes:
        on_late_call: Set once the try has ended. It gets the amounts that a thread reports after that.
        arguments: The step's arguments. A response among them costs nothing to return.
    """

    on_late_call: Callable[[list[Row]], None] | None = None

    def __init__(self) -> None:
        self.arguments: tuple[object, ...] = ()
        self._calls: deque[ModelCall] = deque()  # not charged yet
        self._counted: list[tuple[object, tuple[int, int]]] = []  # the id and tokens of each response
        self._given: ModelCall | None = None  # the last amounts that were reported as numbers
        self._provider: str | None = None  # the provider that came with them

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
            model = model[:MODEL_CHARS_MAX] if model else self._given.model if self._given else None
            tokens = (None if each is None else int(each) for each in (input_tokens, output_tokens))
            self._given, self._provider = ModelCall(model, next(tokens), next(tokens), usd), provider
            self._append([_priced(self._given, provider)])
        elif calls := calls_in(cost, model, provider) or calls_in({"usage": cost}):
            self._add_response(cost, calls)
        else:
            raise TypeError(
                f"a cost must be dollars or a model's response with its usage, not {type(cost).__name__}"
            )

    def add_outcome(self, outcome: object) -> None:
        """Count the calls in the step's result or exception, except those that were counted already."""
        if any(outcome is each for each in self.arguments):
            return
        given, is_error = self._given, isinstance(outcome, BaseException)
        found = calls_in(outcome, given.model if given else None, self._provider)
        if not (calls := [call for call in found if not self._was_counted(outcome, call)]):
            return
        if given is None or (is_error and given.output_tokens not in (None, calls[0].output_tokens)):
            self._add_response(outcome, calls)
        elif self._calls:  # the numbers describe this response, which supplies only what they lack
            known = {name: value for name, value in asdict(given).items() if value is not None}
            is_same = _tokens(replace(calls[0], **known)) == _tokens(calls[0])
            if is_same or self._calls[-1].cost_usd is None:
                self._calls[-1] = _priced(
                    replace(calls[0], **({} if is_same else {"cost_usd": None}) | known), self._provider
                )
            if given == ModelCall(
                given.model
            ):  # only a name, so the response's other calls are not counted yet
                self._add_response(outcome, calls[1:])

    def exclude(self, outcome: object) -> None:
        """Do not count the outcome of a step inside this one again, if this step passes it on."""
        self._counted += [(find(outcome, "id"), _tokens(call)) for call in calls_in(outcome)]

    def _was_counted(self, response: object, call: ModelCall) -> bool:
        ids = [each for each, tokens in self._counted if tokens == _tokens(call)]
        return bool(ids) and (None in ids or find(response, "id") in (None, *ids))

    def add_unknown(self) -> bool:
        """Count a call of unknown cost and return True, unless the step has reported some call."""
        if is_silent := not (self._given or self._counted):
            self._add_response(None, [ModelCall()])
        return is_silent

    def take_rows(self) -> list[Row]:
        """Remove the calls, and return their sums for each model, with the unpriced calls apart."""
        rows: dict[tuple[object, bool], Row] = {}
        with suppress(IndexError):  # another thread may take some, too
            while self._calls:
                call = self._calls.popleft()
                key = call.model, call.cost_usd is None
                row = rows[key] = rows.pop(key, {"model": call.model} if call.model else {})
                amounts = ((name, getattr(call, name)) for name in _AMOUNTS)
                row |= {name: row.get(name, 0) + amount for name, amount in amounts if amount is not None}
        return [*rows.values()]

    def _add_response(self, response: object, calls: list[ModelCall]) -> None:
        self._counted += [(find(response, "id"), _tokens(call)) for call in calls]
        if any(call.model and call.input_tokens is None for call in calls):
            _warn_of_missing_usage()
        # The store ignores a row without any amount.
        self._append([replace(call, input_tokens=call.input_tokens or 0) for call in calls])

    def _append(self, calls: list[ModelCall]) -> None:
        self._calls.extend(calls)
        if self.on_late_call is not None:
            self.on_late_call(self.take_rows())


@cache
def _warn_of_missing_usage() -> None:
    reports.log.warning(
        "A model's response has no usage that Tessera can read, so costs, budgets and token limits do not "
        'count it. For a streamed call, pass stream_options={"include_usage": True}. Otherwise, pass its '
        "tokens or cost to tessera.durable.record_cost"
    )


def _priced(call: ModelCall, provider: str | None = None) -> ModelCall:
    if call.cost_usd is not None or not (call.model and (call.input_tokens or call.output_tokens)):
        return call
    sent, received = _tokens(call)
    return replace(
        call, cost_usd=prices.usd(call.model, provider=provider, input_tokens=sent, output_tokens=received)
    )


def _tokens(call: ModelCall) -> tuple[int, int]:
    return call.input_tokens or 0, call.output_tokens or 0


@dataclass
class RunningStep:
    """A step whose function is running. `emit` takes a chunk as JSON."""

    key: str
    name: str
    idempotency_key: Callable[[], str]
    usage: Usage
    emit: Callable[[bytes], None]
    history: History

    @cached_property
    def replay(self) -> Replay:
        """The calls that earlier tries recorded inside the step."""
        return Replay(self.history, self.key)

    @cached_property
    def branch(self) -> Branch:
        """The branch that numbers the calls inside the step."""
        return Branch()


running_step: ContextVar[RunningStep | None] = ContextVar("tessera_running_step", default=None)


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
