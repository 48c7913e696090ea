"""Helpers for batched operations, which return a result or an error object for each caller."""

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
    """Return the single item in `outcomes`, or raise it if it is a `TesseraError`."""
    (outcome,) = outcomes
    if isinstance(outcome, TesseraError):
        raise outcome
    return outcome
