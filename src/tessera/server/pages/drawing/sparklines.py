"""Per-minute counts of completed tasks for the last hour, accumulated from the event log."""

from __future__ import annotations

from tessera.core.limits import SAMPLES_MAX, SECOND_US
from tessera.monitoring.triage.activity import RecentThroughput

MINUTE_US = 60 * SECOND_US


class Activity:
    """The number of tasks that each queue completed in each of the last 60 minutes."""

    def __init__(self) -> None:
        self.place: int | None = None  # how far the event log has been read
        self.since: int | None = None  # start of the data, if it covers less than an hour
        self._now = 0
        self._done: dict[str, dict[int, int]] = {}

    def add(self, found: RecentThroughput) -> None:
        """Add newly completed tasks to the per-minute counts, and drop counts older than an hour."""
        if self.place is None:
            self.since = found.since
        self.place = found.place
        self._now = found.now // MINUTE_US
        if self.since is not None and self.since < found.now - SAMPLES_MAX * MINUTE_US:
            self.since = None
        for row in found.minutes:
            minutes = self._done.setdefault(row.queue, {})
            minutes[row.minute] = minutes.get(row.minute, 0) + row.number
        cutoff = self._now - SAMPLES_MAX
        for name, minutes in list(self._done.items()):
            self._done[name] = {minute: done for minute, done in minutes.items() if minute > cutoff}
            if not self._done[name]:
                del self._done[name]

    def minutes(self, name: str) -> list[int]:
        """Return how many tasks a queue completed in each minute of the last hour, oldest first.

        The last entry is the current minute.
        """
        done = self._done.get(name, {})
        return [done.get(minute, 0) for minute in range(self._now - SAMPLES_MAX + 1, self._now + 1)]

    def busiest(self, number: int) -> list[str]:
        """Return up to `number` queues, ordered by tasks completed. Idle queues are omitted."""
        sums = {name: sum(minutes.values()) for name, minutes in self._done.items()}
        return sorted(sums, key=lambda name: (-sums[name], name))[:number]
