"""Find workers that are much slower, or fail much more often, than the others."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from statistics import median
from typing import Final

from msgspec import Struct

from tessera.monitoring.statistics.models import Series

_FACTOR: Final = 2
_ATTEMPTS_MIN: Final = 5  # fewer attempts say more about the tasks than about the worker
_DIFFERENCE_SECONDS_MIN: Final = 0.1
_FAILURE_RATE_MARGIN: Final = 0.4
_HIGH_RATE_MIN = 0.1
_HIGH_RATE_MAX = 0.5


class SlowWorker(Struct, frozen=True):
    """A worker that is unusually slow on one queue.

    `seconds` is its median run time. `usual_seconds` is the typical run time of the other workers.
    """

    worker: str
    queue: str
    seconds: float
    usual_seconds: float

    @property
    def factor(self) -> float:
        """The ratio of this worker's median run time to that of the other workers."""
        return self.seconds / self.usual_seconds


def slow_workers(queue: str, workers: Sequence[Series]) -> Iterator[SlowWorker]:
    """Yield each of a queue's workers whose median run time is at least twice that of the others.

    Failed attempts are often quick, which would make a reliable worker look slow. Each worker is therefore
    compared only with workers whose failure rate is similar or lower.
    """
    medians = {
        series.name: series.totals.run_p50
        for series in workers
        if series.totals.run_p50 and series.totals.done + series.totals.failed >= _ATTEMPTS_MIN
    }
    rates = {series.name: series.totals.failure_rate or 0 for series in workers}
    fastest = min(medians.values(), default=0)
    for name, seconds in medians.items():
        if seconds < _FACTOR * fastest:
            continue
        rate_max = rates[name] + _FAILURE_RATE_MARGIN
        if others := [value for other, value in medians.items() if other != name and rates[other] < rate_max]:
            usual = median(others)
            if seconds >= max(_FACTOR * usual, usual + _DIFFERENCE_SECONDS_MIN):
                yield SlowWorker(name, queue, seconds, usual)


def high_failure_rate(workers: Sequence[Series]) -> float:
    """Return the threshold at which a worker's failure rate is highlighted as high.

    The threshold is twice the workers' median failure rate, clamped to between 10% and 50%.
    """
    rates = [series.totals.failure_rate for series in workers if series.totals.failure_rate is not None]
    return min(max(_FACTOR * median(rates or [0]), _HIGH_RATE_MIN), _HIGH_RATE_MAX)
