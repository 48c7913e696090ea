"""Run requests as a batch, where each request succeeds or fails on its own."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from tessera.core.errors import TesseraError


def result_or_error(function: Callable[..., Any], *args: Any) -> Any:
    """Call a function and return its result, or the `TesseraError` that it raises."""
    try:
        return function(*args)
    except TesseraError as error:
        return error


def with_problems(outcomes: Sequence[Any]) -> list[Any]:
    """Return `outcomes` with each `TesseraError` replaced by its JSON form (an RFC 9457 problem)."""
    return [item.problem() if isinstance(item, TesseraError) else item for item in outcomes]


def only(outcomes: Sequence[Any]) -> Any:
    """Unwrap a batch of one: return its result, or raise it if it is a `TesseraError`."""
    (outcome,) = outcomes
    if isinstance(outcome, TesseraError):
        raise outcome
    return outcome
