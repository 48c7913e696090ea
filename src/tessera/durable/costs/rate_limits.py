"""Shared resource limits, and the pause of a resource after a provider's rate limit error.

A *resource* is a name, such as "provider:openai", that tasks and steps list in `uses`. A `Release` tells the
worker to put a task back in its queue without counting a failure, and can pause a resource too.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from typing import Any, Final

from msgspec import Struct

from tessera.core.limits import DELAY_SECONDS_MAX, WORKER_PAUSE_SECONDS_MAX
from tessera.durable.costs.model_calls import field_at
from tessera.durable.stored.exceptions import text_of
from tessera.worker.outcomes import Release

PAUSE_SECONDS_MIN: Final = 0.1  # a provider that asks for no pause must not cause a busy loop
PAUSES_PER_TASK_MAX: Final = 3  # how often in a row one task may pause a resource
BACKOFF_SECONDS_MAX: Final = 600
# These search an error's text, because LiteLLM passes on the provider's response only there.
_PERMANENT: Final = re.compile(
    r"insufficient_quota|Request too large"  # OpenAI
    r"|enforced_spend_limit_reached"  # Anthropic
    r"|Quota exceeded for metric: \S+ limit: 0\b"  # Gemini
)
# Some AWS services, and errors in a stream, have no status 429.
_AWS_THROTTLING: Final = ("throttling", "throttlingexception", "toomanyrequestsexception")
_RETRY_DELAY: Final = re.compile(r"""retryDelay['"]: ?['"]([\d.]+)s""")

ExceptionClasses = type[BaseException] | tuple[type[BaseException], ...]


class Limit(Struct, frozen=True):
    """A limit on a resource, across all queues. Create one with `App.limit`, and pass it as `uses`.

    Attributes:
        resource: The resource's name.
        at_once: The maximum number of running tasks, and of running steps, that use the resource.
        per_minute: The maximum number of such tasks, and of such steps, that start in any minute.
        pause_on: Rate limit exceptions. When a task raises one, the resource is paused.
        pause_seconds: The length of a pause if the exception carries no Retry-After value.
        pause_if: A function that recognises rate limit exceptions, if one was passed as `pause_on`.
        tokens_per_minute: The maximum number of tokens that steps use in any minute.
    """

    resource: str
    at_once: int | None
    per_minute: int | None
    pause_on: tuple[type[BaseException], ...]
    pause_seconds: float
    pause_if: Callable[[Any], bool] | None = None
    tokens_per_minute: int | None = None


def is_rate_limit(error: BaseException) -> bool:
    """Recognise a rate limit error of an LLM SDK or HTTP client. Pass this to `App.limit` as `pause_on`.

    Args:
        error: The exception.

    Returns:
        True for HTTP status 429 and for throttling by AWS, unless waiting cannot help: the account has no
        quota left, or the request alone exceeds the limit.
    """
    is_throttled = str(field_at(error, "response.Error.Code")).lower() in _AWS_THROTTLING
    return (is_throttled or _status(error) == 429) and not _is_permanent(error)


def _status(error: BaseException) -> int:
    names = ("status_code", "status", "code", "ResponseMetadata.HTTPStatusCode")
    return field_at(error, *names, *(f"response.{name}" for name in names), kind=int) or 0


def _is_permanent(error: BaseException) -> bool:
    """Return True for an error that shares its class with rate limits, but does not end by waiting."""
    if type(error).__module__.startswith("google.genai") and 400 <= _status(error) < 429:
        return True
    body = field_at(error, "body") or field_at(error, "response.text")
    return bool(_PERMANENT.search(f"{text_of(error)} {body}"))


def _pauses(limit: Limit, error: BaseException) -> bool:
    if limit.pause_if is None:
        return isinstance(error, limit.pause_on) and not _is_permanent(error)
    with suppress(AttributeError):  # as from `lambda error: error.code == 429`, for an unrelated error
        return limit.pause_if(error)
    return False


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

    A rate limit error is an exception that matches the `pause_on` of one of `limits`. For any other error,
    return None.

    The `Release` also pauses the matching limit's resource. If several limits match, the task's own resources
    (`uses`) decide which to pause. If the task uses none of the candidates, only the task is delayed.
    """
    errors = list(leaves(error))
    matching = [limit for limit in limits if any(_pauses(limit, leaf) for leaf in errors)]
    if not matching:
        return None
    used = [limit for limit in matching if limit.resource in uses]
    limit = (used or matching)[0]
    causes = [leaf for leaf in errors if _pauses(limit, leaf)]
    requested = [retry_after(cause, now_seconds) for cause in causes]
    seconds = max(PAUSE_SECONDS_MIN, *(limit.pause_seconds if wait is None else wait for wait in requested))
    delay = min(seconds, DELAY_SECONDS_MAX)
    pause = min(seconds, WORKER_PAUSE_SECONDS_MAX)
    reason = f"rate limit ({type(causes[0]).__name__})"
    if not used and len(matching) > 1:
        return Release(delay, reason=reason)
    pauses_all = len(used) > 1 and len(used) == len(uses)
    return Release(delay, pause, None if pauses_all else limit.resource, reason)


def after_repeats(release: Release, attempts: int) -> Release:
    """Adapt a rate limit's `release` to a task that has made `attempts` in a row without progress.

    The provider may be rejecting only this task, so it stops pausing the others, and backs off alone. It does
    not fail, because a long rate limit looks the same.
    """
    excess = attempts - PAUSES_PER_TASK_MAX
    if excess <= 0:
        return release
    delay = max(release.delay_seconds, min(release.delay_seconds * excess, BACKOFF_SECONDS_MAX))
    return Release(delay, reason=f"{release.reason}, no progress in {attempts} attempts")


def retry_after(error: BaseException, now_seconds: float) -> float | None:
    """Return the delay in seconds that an error's `retry_after`, headers or body ask for, or None."""
    places = (
        "litellm_response_headers",
        "headers",
        "response.headers",
        "response.ResponseMetadata.HTTPHeaders",
    )
    headers = {
        str(name).lower(): value
        for place in places
        for name, value in getattr(field_at(error, place), "items", tuple)()
    }
    sources = [
        (field_at(error, "retry_after"), 1),
        (headers.get("retry-after-ms"), 1_000),
        (headers.get("retry-after"), 1),
        *((seconds, 1) for seconds in _RETRY_DELAY.findall(text_of(error))),
    ]
    for value, per_second in sources:
        number = _number(value, now_seconds)
        if number is not None and math.isfinite(number):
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
