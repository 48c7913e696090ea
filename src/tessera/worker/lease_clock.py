"""Estimate a lease's deadline on the local clock, for use while the store is unavailable.

The store's clock and the local clock need not agree; they only have to run at the same rate.

A response's timestamp shows how much time the lease has left. This module counts that time from when the
request was sent, not from when the response arrived. Network delay can make the estimate early, but not late.
"""

from __future__ import annotations

from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.times.timestamps import instant_us
from tessera.queue.models import Lease

# The safety margin on a deadline is `MARGIN_PART` of the heartbeat interval, up to this maximum.
MARGIN_SECONDS_MAX: Final = 1.0
MARGIN_PART: Final = 0.2


class StoreClock:
    """The offset between the store's clock and the local clock, estimated from responses."""

    def __init__(self) -> None:
        self._offset_min_us: int | None = None  # best lower bound on local time minus store time
        self._offset_max_us: int | None = None  # best upper bound on local time minus store time

    @property
    def is_unknown(self) -> bool:
        """True if no response has provided the store's time yet."""
        return self._offset_min_us is None

    @property
    def uncertainty_seconds(self) -> float:
        """The maximum error, in seconds, when a store timestamp is converted to this process's clock."""
        if self._offset_max_us is None or self._offset_min_us is None:
            return 0.0
        return max(0, self._offset_max_us - self._offset_min_us) / SECOND_US

    def observe(self, sent_us: int, stamp: str, received_us: int | None = None) -> None:
        """Refine the estimated clock offset with a timestamp from one of the store's responses.

        `sent_us` is the local time at which the request was sent. `received_us` is the local time at which
        the response arrived.
        """
        bound = sent_us - instant_us(stamp)
        self._offset_min_us = bound if self._offset_min_us is None else max(self._offset_min_us, bound)
        if received_us is not None:
            other = received_us - instant_us(stamp)
            if other < self._offset_min_us:  # the local clock has fallen behind, as when a laptop sleeps
                self._offset_min_us = max(bound, other - int(self.uncertainty_seconds * SECOND_US))
            self._offset_max_us = other if self._offset_max_us is None else min(self._offset_max_us, other)

    def local_us(self, stamp: str) -> int:
        """Convert a timestamp from the store's clock to this process's monotonic clock.

        The result errs on the early side, so that a lease never seems to last longer than it does.
        """
        assert self._offset_min_us is not None, "no response has provided the store's time"
        return instant_us(stamp) + self._offset_min_us


def deadline_us(clock: StoreClock, lease: Lease) -> int:
    """Return the lease's deadline on the local clock: its earliest possible expiry, minus a safety margin."""
    return clock.local_us(lease.expires_at) - int(margin_seconds(lease) * SECOND_US)


def margin_seconds(lease: Lease) -> float:
    """Return the safety margin on a lease's deadline."""
    return min(MARGIN_SECONDS_MAX, lease.heartbeat_seconds * MARGIN_PART)
