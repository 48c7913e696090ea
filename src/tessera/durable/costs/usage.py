"""Track the step that is currently running: its idempotency key, its LLM usage and the calls inside it.

Usage arrives in two ways: the step reports it with `record_cost`, as numbers or as a model's response, or it
returns a response. `Usage` merges the two, so that each model call is charged once.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Mapping
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cache, cached_property
from typing import Any, Final, SupportsFloat

from msgspec.structs import replace

from tessera.core.limits import MODEL_CHARS_MAX
from tessera.durable.costs import model_calls
from tessera.durable.costs.model_calls import ModelCall, calls_in
from tessera.durable.costs.responses import (
    ChargedResponses,
    KnownCalls,
    Response,
    possible_responses,
    responses_in,
)
from tessera.durable.history.calls import Branch
from tessera.durable.history.entries import Row
from tessera.durable.history.log import History
from tessera.durable.history.replay import Replay
from tessera.durable.inputs.snapshot import Snapshot
from tessera.worker import reports

_AMOUNTS: Final = ("cost_usd", "input_tokens", "output_tokens")


class Usage:
    """The model calls of one try of a step. Each is priced alone, because prices depend on a call's size.

    Attributes:
        on_late_call: Set once the try has ended. It gets the amounts that a thread reports after that.
        inputs: What the step has received or captured. A response in there costs nothing to return.
        responses: What the try is charged for, as in `Outcome.responses`.
    """

    on_late_call: Callable[[list[Row]], None] | None = None
    inputs: Mapping[str, Snapshot] = {}
    _reported = ModelCall()  # the last call that was reported as numbers
    _reported_index: int | None = None  # its index in `_calls`, until it is charged
    _provider: str | None = None  # the provider that came with it
    _inner_was_interrupted = False  # True if the last step inside this one was interrupted

    def __init__(self, charged: ChargedResponses | None = None) -> None:
        """`charged` has the responses that the task's other steps have paid for. Default: none."""
        self.responses: dict[str, bool] = {}
        self._charged = charged or ChargedResponses()
        self._lock = threading.RLock()
        self._calls: list[ModelCall] = []  # not charged yet
        self._counted: list[Response] = []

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
            model = model[:MODEL_CHARS_MAX] if model else self._reported.model
            sent, received = (
                None if count is None else int(count) for count in (input_tokens, output_tokens)
            )
            self._add_numbers(ModelCall(model, sent, received, usd), provider)
        elif responses := responses_in(cost, model, provider, is_paid=True):
            self._add_responses(responses)
        elif calls := calls_in({"usage": cost}):
            self._add_responses([Response(cost, calls)])
        else:
            raise TypeError(
                f"a cost must be dollars or a model's response with its usage, not {type(cost).__name__}"
            )

    def _add_numbers(self, call: ModelCall, provider: str | None) -> None:
        """Count a call, or complete the last one if these are amounts that it lacks."""
        with self._lock:
            known = _amounts(self._reported)
            is_same_model = self._reported.model in (None, call.model)
            if self._reported_index is not None and is_same_model and known.keys().isdisjoint(_amounts(call)):
                del self._calls[self._reported_index]
                call = replace(call, **known)
                provider = provider or self._provider
            self._reported = call
            self._reported_index = len(self._calls)
            self._provider = provider
            self._append([_priced(call, provider)])

    def add_outcome(self, outcome: object) -> None:
        """Count the calls in the step's result or exception, except those that were paid for already."""
        names_only_a_model = self._reported.model is not None and not _amounts(self._reported)
        responses = responses_in(outcome, self._reported.model, self._provider, is_paid=names_only_a_model)
        self._add_returned([candidate for candidate in responses if not candidate.is_doubtful], outcome)
        doubtful = [candidate for candidate in responses if candidate.is_doubtful]
        if doubtful and not _amounts(self._reported):
            calls = [call for response in self._uncounted(doubtful) for call in response.calls]
            # These may be loaded data, so they get no price. A budget's token ceiling counts them.
            self._append([ModelCall(call.model, *call.tokens) for call in calls if any(call.tokens)])
            self._counted += doubtful

    def _add_returned(self, returned: list[Response], outcome: object) -> None:
        """Count the responses that the step has returned, unless its reported numbers stand for them."""
        if not (returned and (responses := self._uncounted(returned))):
            return
        is_other_call = self._reported.output_tokens not in (None, responses[0].calls[0].output_tokens)
        with self._lock:
            if not _amounts(self._reported) or (is_other_call and isinstance(outcome, BaseException)):
                self._add_responses(responses, is_returned=True)
                return
            for response in responses:  # the reported numbers stand for them
                self._claim(response)
            if len(responses) == 1:
                self._complete_numbers(responses[0].calls[0])
            if self._reported.cost_usd is None:
                self._append([call for response in responses for call in response.calls if call.tool])

    def _complete_numbers(self, returned: ModelCall) -> None:
        """Take from a returned response what the reported numbers lack."""
        if self._reported_index is None:
            return
        call = replace(returned, **_amounts(self._reported))
        if call.tokens != returned.tokens:
            call = _priced(replace(call, cost_usd=self._reported.cost_usd), self._provider)
        self._calls[self._reported_index] = call

    def _uncounted(self, responses: list[Response]) -> list[Response]:
        """Return the responses with the calls that the step has neither received as input nor counted."""
        inputs = possible_responses(self.inputs.values())
        returned_ids = {id(response.value) for response in responses}
        known = KnownCalls()
        for response in self._counted:
            known.add(response)
        for value in (inputs[input_id] for input_id in inputs.keys() - returned_ids):
            if responses[0].is_nested or responses[0].is_copy_of(value):
                known.add(Response(value, calls_in(value, self._reported.model)))
        new = [response for response in responses if id(response.value) not in inputs]
        for response in new:
            response.calls = [call for call in response.calls if not known.take(response, call)]
        return [response for response in new if response.calls]

    def exclude(self, outcome: object) -> None:
        """Do not count the outcome of a step inside this one again, if this step passes it on."""
        self._inner_was_interrupted = isinstance(outcome, BaseException) and not isinstance(
            outcome, Exception
        )
        self._counted += responses_in(outcome)

    def add_unknown(self) -> bool:
        """Count a call of unknown cost and return True, unless the step has reported some call."""
        if is_silent := not (_amounts(self._reported) or self._counted or self._inner_was_interrupted):
            self._add_responses([Response(None, [ModelCall()])])
        return is_silent

    def take_rows(self) -> list[Row]:
        """Remove the calls, and return their sums for each model, with the unpriced calls apart."""
        with self._lock:
            calls, self._calls = self._calls, []
            self._reported_index = None
        calls.sort(key=lambda call: call.tool is None)  # fees first, because the step shows the last row
        rows: dict[tuple[object, bool], Row] = {}
        for call in [*filter(_amounts, calls)] or calls:  # a model's name needs no row beside the amounts
            key = call.model, call.cost_usd is None
            # Reinsert the row, so that the model of the last call comes last.
            row = rows[key] = rows.pop(key, {"model": call.model} if call.model else {})
            row |= {name: row.get(name, 0) + amount for name, amount in _amounts(call).items()}
        return [*rows.values()]

    def _add_responses(self, responses: list[Response], *, is_returned: bool = False) -> None:
        for response in responses:
            if is_returned and response.in_conversation:
                self._add_message(response)
            elif self._claim(response):
                self._add_calls(response.calls)
        self._counted += responses

    def _add_message(self, response: Response) -> None:
        """Count a reply that the step may have requested, or only loaded, against the token ceiling."""
        if not self._counted and response.key not in self._charged:
            self._append([ModelCall(call.model, *call.tokens) for call in response.calls])

    def _claim(self, response: Response) -> bool:
        """Return False if another step of the task has paid for a response. Otherwise, remember it."""
        if response.key is None:
            return True
        may_recur = response.is_nested or response.is_retrievable
        if response.key in self.responses:
            return not response.is_retrievable
        if is_new := self._charged.claim(response.key, may_recur=may_recur):
            self.responses[response.key] = may_recur
        return is_new

    def _add_calls(self, calls: list[ModelCall]) -> None:
        if any(call.model and call.input_tokens is None for call in calls):
            warn_once(
                "A model's response has no usage that Tessera can read, so costs, budgets and token limits "
                'do not count it. For a streamed call, pass stream_options={"include_usage": True}. '
                "Otherwise, pass its tokens or cost to tessera.durable.record_cost"
            )
        for call in calls:
            if call.tool and call.cost_usd is None:
                warn_once(f"The fee for {call.model} is unknown, so costs and budgets do not count it")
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
    sent, received = call.tokens
    return replace(
        call,
        cost_usd=model_calls.list_price(
            call.model, provider=provider, input_tokens=sent, output_tokens=received
        ),
    )


def _amounts(call: ModelCall) -> Row:
    return {name: amount for name in _AMOUNTS if (amount := getattr(call, name)) is not None}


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
    step = running_step.get()
    if step is None:
        raise RuntimeError(
            "no step is running, and only a step has an idempotency key; read it inside the function "
            "that you pass to context.step"
        )
    return step.idempotency_key()
