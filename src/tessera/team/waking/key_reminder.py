"""Warn that the API key of a process that wakes agents expires soon."""

from __future__ import annotations

from contextlib import suppress

from tessera.core.errors import TesseraError
from tessera.core.limits import KEY_REMINDER_SECONDS, SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.library import Tessera

log = get_logger("tessera.wake")


class KeyReminder:
    """Logs a warning once an hour while the key with which `store` was opened is about to expire."""

    def __init__(self, store: Tessera, runtime: Runtime) -> None:
        self._store = store
        self._runtime = runtime
        self._next_us = 0

    def check(self) -> None:
        """Query the store, if that is due."""
        now_us = self._runtime.elapsed_us()
        if now_us < self._next_us:
            return
        self._next_us = now_us + KEY_REMINDER_SECONDS * SECOND_US
        with suppress(TesseraError):  # other requests will report it
            for key in self._store.expiring_keys(own=True).keys:
                log.warning("%s", key.warning)
