"""The settings of `context.options`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.durable.costs.pauses import retry_after
from tessera.worker.outcomes import Failed

BACKOFF_SECONDS_MAX: Final = 60.0
RETRY_AFTER_SECONDS_MAX: Final = 600.0  # the worker keeps its lease meanwhile


@dataclass(frozen=True)
class StepOptions:
    """A call's explicit key, and a step's retries, timeout and resources. Durations are in seconds."""

    key: str | None = None
    retries: int | None = None
    timeout: float | None = None
    backoff: float = 1.0
    no_retry: tuple[type[BaseException], ...] = ()
    uses: tuple[str, ...] = ()
    record_inputs: bool | None = None
    stoppable: bool = False
    ignore_budget: bool = False

    def is_retryable(self, error: Exception) -> bool:
        """Return True unless `error` rules out another try."""
        return not isinstance(error, self.no_retry) and (not isinstance(error, Failed) or error.retry)

    def pause(self, failures: int, error: Exception, runtime: Runtime) -> float:
        """Return the seconds until the next try: exponential backoff, or longer if the error asks for it."""
        backoff = min(self.backoff * 2 ** min(failures - 1, 32), max(self.backoff, BACKOFF_SECONDS_MAX))
        asked = retry_after(error, runtime.now_us() / SECOND_US) or 0
        return max(backoff * runtime.uniform(0.5, 1.0), min(asked, RETRY_AFTER_SECONDS_MAX))
