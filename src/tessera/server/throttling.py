"""An adaptive concurrency limit for claims.

The limit should keep the storage engine busy without delaying other operations, such as heartbeats. It is
adjusted by comparing claim latency with disk sync (fsync) time. A claim normally takes two syncs: the sync
already in progress, and the sync of its own commit.

- If claims take about two syncs, they are only waiting for the disk. The limit rises, so that more claims
  share each sync.
- If claims take longer, they are delaying each other and other operations. The limit falls.

The longer a sync takes, the more claims can be processed during it, so a slow disk gets a higher limit. The
limit never falls while claims take less than 20 ms. Without this floor, a very fast disk would get a limit
too low for commits to be batched.

This module does no I/O: callers pass in times and latencies.

Why: docs/decisions/service.md#adaptive-admission-control
"""

from __future__ import annotations

from math import ceil
from typing import Final

from tessera.core.limits import RETRY_AFTER_SECONDS_MAX, SECOND_US

CONCURRENT_CLAIMS: Final = 24  # initial limit on concurrent claims in the engine; further claims queue up
CONCURRENT_CLAIMS_MIN: Final = 4  # lower bound of that adaptive limit
CONCURRENT_CLAIMS_MAX: Final = 512  # upper bound of that adaptive limit
SYNCS: Final = 2.8  # target latency in syncs: the one in progress, the claim's own, and some CPU time
SLACK_US: Final = 1_500  # added to the target latency
TARGET_MIN_US: Final = 20_000  # minimum target latency
GROW_FIRST: Final = 2.0  # maximum growth factor per adjustment, until the first decrease
GROW_MAX: Final = 1.125  # maximum growth factor after the first decrease
SHRINK_MAX: Final = 0.5  # smallest factor per adjustment
SAMPLES_MIN: Final = 8  # minimum number of claims per adjustment
ROUNDS_MIN: Final = 3  # minimum length of a sampling window, in average claim latencies
RESET_US: Final = SECOND_US  # the limit resets after this long without a successful claim


class AdmissionLimit:
    """A limit on concurrent claim requests that adapts to their measured latency."""

    def __init__(self) -> None:
        self._last_us = 0  # time of the latest sample
        self._limit = float(CONCURRENT_CLAIMS)
        self._crowded = False
        self._reset()

    def limit(self, now_us: int) -> int:
        """Return the current limit on concurrent claims. A request for five tasks counts as five claims."""
        if self._has_samples and now_us - self._last_us > RESET_US:
            self._reset()
        return int(self._limit)

    def record(self, now_us: int, took_us: int, sync_us: float, crowded: bool) -> None:
        """Record a successful claim's latency, which is used to tune how many claims may run at a time.

        `sync_us` is the recent duration of a disk sync, or 0 if unknown. `crowded` is True if other claims
        were waiting for their turn.
        """
        self.limit(now_us)
        self._last_us = now_us
        self._has_samples = True
        if now_us - took_us < self._since_us:
            return  # admitted before this window, possibly under another limit
        self._count += 1
        self._sum_us += took_us
        self._crowded = self._crowded or crowded
        took = self._sum_us / self._count
        if self._count >= max(SAMPLES_MIN, int(self._limit)) and now_us - self._since_us >= ROUNDS_MIN * took:
            self.took_us = took
            if sync_us and self._crowded:  # without waiting claims, the samples say nothing about the limit
                self._adjust(max(TARGET_MIN_US, SYNCS * sync_us + SLACK_US) / took)
            self._begin_window(now_us)

    def wait_seconds(self, claims: int) -> int:
        """Estimate how many seconds (1 to 30) the backlog takes to clear. `claims` is its length."""
        rate = self._limit / self.took_us if self.took_us else 0.0  # by Little's law
        seconds = claims / rate / SECOND_US if rate else 1.0
        return min(RETRY_AFTER_SECONDS_MAX, max(1, ceil(seconds)))

    def _adjust(self, headroom: float) -> None:
        """Multiply the limit by `headroom`, which is the target latency divided by the measured latency.

        Both the size of the change and the resulting limit are bounded.
        """
        if headroom < 1:
            self._grow = GROW_MAX
            wanted = self._limit * max(SHRINK_MAX, headroom)
        else:
            wanted = max(self._limit + 1, self._limit * min(self._grow, headroom))
        self._limit = min(float(CONCURRENT_CLAIMS_MAX), max(float(CONCURRENT_CLAIMS_MIN), wanted))

    def _begin_window(self, now_us: int) -> None:
        self._since_us = now_us
        self._count = 0
        self._sum_us = 0.0
        self._crowded = False

    def _reset(self) -> None:
        self._limit = float(CONCURRENT_CLAIMS)
        self._grow = GROW_FIRST
        self.took_us = 0.0  # the recent average claim latency, or 0 if unknown
        self._has_samples = False
        self._begin_window(0)
