"""Wait for a store that is down."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeVar

from tessera.core.runtime import Runtime
from tessera.worker.batches import TRANSIENT_ERRORS
from tessera.worker.reports import log

T = TypeVar("T")
RETRY_SECONDS: Final = 1.0


class Outage:
    """A reusable context manager that suppresses the errors of a store that may come back.

    Attributes:
        error: The error of the last `with` block, or None. It is logged whenever its message changes.
    """

    error: BaseException | None = None

    def __enter__(self) -> None:
        """Start a try."""

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> bool:
        is_outage = isinstance(error, TRANSIENT_ERRORS) and not getattr(error, "permanent", False)
        if is_outage and str(error) != str(self.error):
            log.warning("waiting for the store: %s", error)
        self.error = error
        return is_outage


def when_available(runtime: Runtime, request: Callable[[], T]) -> T:
    """Call `request` until the store is available, and return its result."""
    outage = Outage()
    while True:
        with outage:
            return request()
        runtime.sleep(RETRY_SECONDS)
