"""Exponential backoff for a failing mirror node, shared by all threads and processes of a store."""

from __future__ import annotations

import hashlib
import math
import threading
from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec import Struct

from tessera.claims import mirror_state
from tessera.claims.hedera_mirror import MirrorError
from tessera.core.limits import SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.network.retry_after import delay_seconds
from tessera.core.runtime import Runtime
from tessera.storage.operations import Answer, Operation, Work

logger = get_logger("tessera.lite")
BACKOFF_SECONDS_MAX: Final = 30
RETRY_AFTER_SECONDS_MAX: Final = 3_600


class Pause(Struct, frozen=True, order=True):
    """A period without requests to the mirror. A pause of 0 seconds records that the mirror has recovered."""

    start_us: int = 0
    seconds: int = 0
    failure: str = ""

    def seconds_left(self, now_us: int) -> int:
        """Return the rest of the pause, rounded up. Setting the clock back does not prolong it."""
        elapsed = (now_us - self.start_us) / SECOND_US
        return math.ceil(self.seconds - elapsed) if 0 <= elapsed < self.seconds else 0


class MirrorBackoff:
    """Runs requests to one mirror node. After a failure, it repeats the error for a while instead."""

    def __init__(self, url: str, runtime: Runtime) -> None:
        self._name = f"pause {hashlib.sha256(url.encode()).hexdigest()}"  # a URL may contain an API key
        self._now_us = runtime.now_us
        self._lock = threading.Lock()
        self._pause = Pause()

    def call(self, request: Callable[[], Answer]) -> Answer:
        """Return the result of `request()`, or raise `MirrorError` with the time to wait."""
        before = self._pause
        if before.seconds_left(self._now_us()):
            raise self._error(before)
        try:
            result = request()
        except MirrorError as error:
            raise self._error(self._pause_after(error)) from error
        with self._lock:
            if before.seconds and self._pause is before:
                self._pause = Pause(self._now_us())
        return result

    def shared(self, request: Callable[[], Answer]) -> Operation[Answer]:
        """Run `request` as `call` does, and exchange the pause with the store's other processes."""
        stored = (yield from mirror_state.load_state(self._name, Pause)) or Pause()
        with self._lock:
            self._pause = max(self._pause, stored)
        try:
            result: Answer = yield Work(partial(self.call, request), outside=True)
        except MirrorError:
            yield from self._publish(stored)
            raise
        yield from self._publish(stored)
        return result

    def _publish(self, stored: Pause) -> Operation[None]:
        if self._pause != stored:
            yield from mirror_state.save_state(self._name, self._pause)

    def _pause_after(self, error: MirrorError) -> Pause:
        with self._lock:
            now_us = self._now_us()
            asked = delay_seconds(error.retry_header, now_us // SECOND_US) or 0
            # Requests that fail together count as one failure.
            backoff = self._pause.seconds_left(now_us) or min(2 * self._pause.seconds, BACKOFF_SECONDS_MAX)
            self._pause = Pause(now_us, max(1, backoff, min(asked, RETRY_AFTER_SECONDS_MAX)), error.failure)
            logger.warning("the Hedera mirror node %s; pausing for %d s", error.failure, self._pause.seconds)
            return self._pause

    def _error(self, pause: Pause) -> MirrorError:
        error = MirrorError(pause.failure)
        error.extra["retry_after_seconds"] = pause.seconds_left(self._now_us())
        return error
