"""The counters for one time bucket of statistics (`Tally`), and the key they are stored under."""

from __future__ import annotations

from typing import Final, NamedTuple

from msgspec import Struct

from tessera.monitoring.statistics import histograms
from tessera.monitoring.statistics.rows import BucketTotals

# Flags for what a bucket is broken down by, besides its queue.
BY_WORKER: Final = 1
BY_MODEL: Final = 2
OTHER_WORKERS: Final = "(other workers)"  # shared by the workers beyond a bucket's limit

Source = tuple[int, int, str, str]  # the start of a minute in seconds, a queue, a worker and a model


class Key(NamedTuple):
    """The primary key of a `statistics` row. Queue-wide totals have an empty `worker` and `model`."""

    span: int
    detail: int
    start: int
    queue: int
    worker: str
    model: str


class Tally(Struct, gc=False):
    """Mutable counters and histograms for one time bucket.

    The `statistics` table explains the fields.
    """

    done: int = 0
    failed: int = 0
    expired: int = 0
    dead: int = 0
    opened: int = 0
    jobs: int = 0
    unpriced: int = 0
    names: int = 0
    cost_usd: float = 0.0
    tokens: float = 0.0
    seen_at: int = 0
    waits: str = ""
    runs: str = ""

    def add(self, other: Tally | BucketTotals) -> None:
        """Add the counters and histograms of `other` to this tally, in place."""
        self.done += other.done
        self.failed += other.failed
        self.expired += other.expired
        self.dead += other.dead
        self.opened += other.opened
        self.jobs += other.jobs
        self.unpriced += other.unpriced
        self.names += other.names
        self.cost_usd += other.cost_usd
        self.tokens += other.tokens
        self.seen_at = max(self.seen_at, other.seen_at)
        self.waits += other.waits
        self.runs += other.runs

    def compact(self) -> None:
        """Shrink the duration histograms by merging their duplicate bins."""
        self.waits = histograms.compact_histogram(self.waits)
        self.runs = histograms.compact_histogram(self.runs)

    def without(self, part: Tally) -> Tally:
        """Return these totals minus `part`.

        Some counters are left at 0 in the result: `expired`, `jobs`, `names` and `seen_at`.
        """
        return Tally(
            done=max(0, self.done - part.done),
            failed=max(0, self.failed - part.failed),
            dead=max(0, self.dead - part.dead),
            opened=self.opened - part.opened,
            unpriced=max(0, self.unpriced - part.unpriced),
            cost_usd=self.cost_usd - part.cost_usd,
            tokens=self.tokens - part.tokens,
            waits=histograms.subtract_histogram(self.waits, part.waits),
            runs=histograms.subtract_histogram(self.runs, part.runs),
        )


def details_of(worker: str, model: str) -> tuple[int, ...]:
    """Return the groupings under which to count an event, as bit masks of `BY_WORKER` and `BY_MODEL`.

    For example, an event with a `worker` but no `model` gives `(0, BY_WORKER)`: it is counted once for the
    whole queue (0) and once for that worker.
    """
    by_worker = (0, BY_WORKER) if worker else (0,)
    return (*by_worker, *(detail | BY_MODEL for detail in by_worker)) if model else by_worker
