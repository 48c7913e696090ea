"""Shared resource limits, and the logic that pauses a resource after a rate limit error."""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from typing import Any, Final

from msgspec import Struct

from tessera.core.limits import DELAY_SECONDS_MAX, WORKER_PAUSE_SECONDS_MAX
from tessera.worker.outcomes import Release

PAUSE_SECONDS_MIN: Final = 0.1  # a provider that asks for no pause must not cause a busy loop

ExceptionClasses = type[BaseException] | tuple[type[BaseException], ...]


class Limit(Struct, frozen=True):
    """A limit on a resource, across all queues. Create one with `App.limit`, and pass it as `uses`.

    Attributes:
        resource: The resource's name.
        at_once: The maximum number of running tasks that use the resource.
        per_minute: The maximum number of such tasks that start in any minute.
        pause_on: Rate limit exceptions. When a task raises one, the resource is paused.
        pause_seconds: The length of a pause if the exception carries no Retry-After value.
    """

    resource: str
    at_once: int | None
    per_minute: int | None
    pause_on: tuple[type[BaseException], ...]
    pause_seconds: float


def exception_classes(given: Any, option: str) -> tuple[type[BaseException], ...]:
    """Return one or several exception classes as a tuple, or raise `TypeError`."""
    classes = tuple(given) if isinstance(given, list | tuple) else (given,)
    if not all(isinstance(kind, type) and issubclass(kind, Exception) for kind in classes):
        raise TypeError(f"{option} takes an exception class or a tuple of them, not {given!r}")
    return classes


def leaves(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception, or each exception inside a group."""
    if isinstance(error, BaseExceptionGroup):
        for inner in error.exceptions:
            yield from leaves(inner)
    else:
        yield error


def release_for(
    error: BaseException, limits: Iterable[Limit], uses: Collection[str], now_seconds: float
) -> Release | None:
    """If `error` is a rate limit error, return a `Release` that retries the task after a pause.

    A rate limit error is an exception listed in the `pause_on` of one of `limits`. For any other error,
    return None.

    The `Release` also pauses the matching limit's resource. If several limits match, the task's own resources
    (`uses`) decide which to pause. If the task uses none of the candidates, only the task is delayed.
    """
    errors = list(leaves(error))
    matching = [limit for limit in limits if any(isinstance(each, limit.pause_on) for each in errors)]
    if not matching:
        return None
    used = [limit for limit in matching if limit.resource in uses]
    limit = (used or matching)[0]
    causes = [each for each in errors if isinstance(each, limit.pause_on)]
    asked = [_retry_after(each, now_seconds) for each in causes]
    seconds = max(PAUSE_SECONDS_MIN, *(limit.pause_seconds if each is None else each for each in asked))
    delay, pause = min(seconds, DELAY_SECONDS_MAX), min(seconds, WORKER_PAUSE_SECONDS_MAX)
    reason = f"rate limit ({type(causes[0]).__name__})"
    if not used and len(matching) > 1:
        return Release(delay, reason=reason)
    pauses_all = len(used) > 1 and len(used) == len(uses)
    return Release(delay, pause, None if pauses_all else limit.resource, reason)


def _retry_after(error: BaseException, now_seconds: float) -> float | None:
    """Return the retry delay in seconds from an error's `retry_after` or Retry-After header, or None."""
    headers = getattr(getattr(error, "response", None), "headers", None) or getattr(error, "headers", None)
    items = getattr(headers, "items", dict[str, str]().items)()
    named = {str(name).lower(): value for name, value in items}
    sources = [
        (getattr(error, "retry_after", None), 1),
        (named.get("retry-after-ms"), 1_000),
        (named.get("retry-after"), 1),
    ]
    for value, per_second in sources:
        if (number := _number(value, now_seconds)) is not None and math.isfinite(number):
            return number / per_second
    return None


def _number(value: Any, now_seconds: float) -> float | None:
    """Convert a Retry-After value (a number, `timedelta` or HTTP date) to a delay, or return None."""
    with suppress(TypeError, ValueError):
        return float(value.total_seconds() if hasattr(value, "total_seconds") else value)
    if not isinstance(value, str):
        return None
    from email.utils import mktime_tz, parsedate_tz  # imported lazily: rarely needed

    with suppress(ValueError, OverflowError):
        if date := parsedate_tz(value):
            return mktime_tz(date) - now_seconds
    return None
