"""Keep a client within a forge's rate limits. GitHub may ban a client that continues while it is limited."""

from __future__ import annotations

import math
import threading
from collections.abc import Mapping
from email.utils import mktime_tz, parsedate_tz
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.repository.forges.model import ForgeUnavailable

FIRST_WAIT_SECONDS: Final = 60.0  # if the forge names no time; doubles with each refusal in a row
WAIT_SECONDS_MAX: Final = 3_660.0  # the longest limit applies per hour
WRITE_BURST: Final = 15  # with one write per second after that, this stays below GitHub's 80 per minute
# At most 340 in any hour. GitHub allows 500, which include what the account does in a browser.
CONTENT_BURST: Final = 100
CONTENT_SECONDS: Final = 15


class RateLimits:
    """Tracks when the next request may be sent. Thread-safe."""

    def __init__(self, host: str, runtime: Runtime, write_seconds: float) -> None:
        self._host = host
        self._runtime = runtime
        self._write_seconds = write_seconds
        self._lock = threading.Lock()
        self._limited_until = -math.inf
        self._writes_until = -math.inf  # when the writes so far would end if they were evenly spaced
        self._content_until = -math.inf  # when the budget for creating content is full again
        self._refusals = {False: 0, True: 0}  # of reads and of writes, which have separate secondary limits

    def admit(self, method: str) -> None:
        """Wait until a request may be sent. Writes are paced, and reads never wait.

        Raise `ForgeUnavailable` while the forge is rate limiting this client, and for a request that creates
        or edits content if the hourly budget for those is used up.
        """
        self._raise_if_limited()
        if method == "GET" or not self._write_seconds:
            return
        with self._lock:
            now = self._now()
            if method in ("POST", "PATCH"):
                self._spend_content_budget(now)
            self._writes_until = max(self._writes_until, now) + self._write_seconds
            delay = self._writes_until - now - WRITE_BURST * self._write_seconds
        if delay > 0:
            self._runtime.sleep(delay)
            self._raise_if_limited()

    def observe(self, status: int, headers: Mapping[str, str], message: str, *, is_write: bool) -> None:
        """Update the rate limit state from a response's status, headers and error message.

        Raise `ForgeUnavailable` if the request was rate limited.
        """
        is_exhausted = headers.get("x-ratelimit-remaining") == "0"
        has_delay = "retry-after" in headers
        is_refused = (
            status == 429
            or (status == 503 and has_delay)
            or (status == 403 and (is_exhausted or has_delay or "rate limit" in message.lower()))
        )
        now = (
            _timestamp(headers.get("date", "")) or self._runtime.now_us() / SECOND_US
        )  # the clocks may differ
        waits = []
        if is_exhausted and (reset := _number(headers.get("x-ratelimit-reset", ""))):
            waits.append(reset - now + 1)
        if is_refused and has_delay:
            date = _timestamp(headers["retry-after"])
            waits.append(date - now if date else _number(headers["retry-after"]))
        with self._lock:
            refusals = self._refusals[is_write]
            self._refusals[is_write] = min(refusals + 1, 12) if is_refused else 0
            if is_refused:
                waits.append((1 if any(waits) else FIRST_WAIT_SECONDS) * 2**refusals)
            if waits:
                until = self._now() + min(max(waits), WAIT_SECONDS_MAX)
                self._limited_until = max(self._limited_until, until)
        if is_refused:
            raise self._error()

    def _spend_content_budget(self, now: float) -> None:
        until = max(self._content_until, now) + CONTENT_SECONDS
        seconds = math.ceil(until - now - CONTENT_BURST * CONTENT_SECONDS)
        if seconds > 0:
            raise ForgeUnavailable(
                f"the hourly budget for comments and pull requests on {self._host} is used up: waiting"
                f" {seconds} s, to stay below its rate limit",
                seconds,
            )
        self._content_until = until

    def _now(self) -> float:
        return self._runtime.elapsed_us() / SECOND_US

    def _raise_if_limited(self) -> None:
        if self._now() < self._limited_until:
            raise self._error()

    def _error(self) -> ForgeUnavailable:
        seconds = max(1, math.ceil(self._limited_until - self._now()))
        return ForgeUnavailable(f"{self._host} has applied a rate limit: waiting until it ends", seconds)


def _number(text: str) -> int:
    return int(text) if text.isdecimal() and len(text) < 20 else 0


def _timestamp(http_date: str) -> int | None:
    try:
        date = parsedate_tz(http_date)
        return mktime_tz(date) if date else None
    except (ValueError, OverflowError):
        return None
