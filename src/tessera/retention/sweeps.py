"""Schedule sweeps and track their progress. A sweep is a scan that removes expired data.

A sweep covers one queue, record store or bucket. It reads the oldest data first, one page per transaction,
and sleeps after the last page.

A sweep skips expired data that is still needed. From time to time it starts again from the oldest data, to
see whether the skipped data can now be removed.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.limits import DAY_SECONDS, PAGE_MAX, SECOND_US
from tessera.core.names import ALL, EVENT_NUMBER
from tessera.data.files.rows import BucketRow
from tessera.queue.rows import QueueRow
from tessera.retention.rows import SweepRow, TermRow
from tessera.storage.port import Transaction

REMOVAL_CHECK_SECONDS: Final = 600  # interval between checks for data past its retention period
# How often to rescan from the oldest item, for items that were still in use.
REMOVAL_RESTART_SECONDS: Final = DAY_SECONDS
TRANSCRIPT_RETENTION_DAYS_DEFAULT: Final = 30
QUEUE_DATA_TYPES: Final = ("outputs", "tasks", "transcripts", "events")
KEPT_EVENT: Final = EVENT_NUMBER["store_restored"]  # `verify` needs it to explain the gap in sequence numbers
START: Final = ""  # the cursor before the oldest item
_TRANSCRIPTS_DEFAULT: Final = TermRow("transcripts", ALL, TRANSCRIPT_RETENTION_DAYS_DEFAULT * DAY_SECONDS, 0)


class Sweep(Struct, frozen=True):
    """A scan that removes one type of expired data, such as the old tasks of one queue.

    Attributes:
        what: The type of data, such as `tasks`.
        name: The queue, record store or bucket to scan. Empty for events that belong to no queue, and `*` for
            feeds, which share one scan.
        number: The row id of the queue or bucket, or else 0.
    """

    what: str
    name: str
    number: int
    keep_us: int  # the retention period
    place: str = START  # the cursor, after which the next page starts
    begun_at: int = 0  # when the scan last started from the oldest data

    def cutoff(self, now: int) -> int:
        """Return `now` minus the retention period. Older data has expired."""
        return now - self.keep_us


class RetentionPeriods:
    """The configured retention periods, keyed by data type and name."""

    def __init__(self, rows: Sequence[TermRow]) -> None:
        self._periods = {(row.what, row.name): row.keep_seconds * SECOND_US for row in rows}
        self.data_types = {row.what for row in rows}

    def has(self, what: str, name: str) -> bool:
        """Return True if a retention period is set for exactly this data, ignoring defaults.

        For example, `has("tasks", "builds")` asks about the tasks in the queue `builds`.
        """
        return (what, name) in self._periods

    def period_us(self, what: str, name: str) -> int | None:
        """Return the retention period in microseconds, or None if the data is kept forever."""
        return self._periods.get((what, name), self._periods.get((what, ALL)))


def periods(tx: Transaction) -> RetentionPeriods:
    """Load all retention periods. Transcripts are kept for 30 days unless configured otherwise."""
    defaults = [_TRANSCRIPTS_DEFAULT] if tx.one("last_task_with_transcript").value else []
    return RetentionPeriods([*defaults, *tx.all("retention_terms")])


def all_sweeps(tx: Transaction, configured: RetentionPeriods) -> Iterator[Sweep]:
    """Yield a `Sweep` (a scan for expired data) for everything that has a retention period."""
    for what, name, number in _targets(tx, configured.data_types):
        keep_us = 0 if what == "items" else configured.period_us(what, name)  # each feed has its own period
        if keep_us is not None:
            yield Sweep(what, name, number, keep_us)


def next_sweep(tx: Transaction) -> Sweep | None:
    """Return the most overdue scan for expired data, or None if no scan is due.

    The returned scan resumes from its saved position.
    """
    sweeps = list(all_sweeps(tx, periods(tx)))
    if tx.one("removal_has_begun").value:  # even if the period that removed tasks is no longer set
        sweeps.append(Sweep("dead_ends", ALL, number=0, keep_us=0))
    if not sweeps:
        return None
    progress = {(row.what, row.name): row for row in tx.all("retention_progress")}

    def due_at(sweep: Sweep) -> int:
        row = progress.get((sweep.what, sweep.name))
        return 0 if row is None else row.look_at

    first = min(sweeps, key=due_at)
    return _resume(first, progress, tx.now) if due_at(first) <= tx.now else None


def save_progress(tx: Transaction, sweep: Sweep, place: str, removed: int, *, is_finished: bool) -> None:
    """Save the cursor of a recurring scan for expired data, and schedule its next page.

    Set `is_finished` if the scan has caught up. It then sleeps for a while before looking for newly expired
    data. Otherwise the next page is due immediately.
    """
    sleep_us = REMOVAL_CHECK_SECONDS * SECOND_US if is_finished else 0
    tx.write(
        "put_retention_progress",
        what=sweep.what,
        name=sweep.name,
        place=place,
        look_at=tx.now + sleep_us,
        begun_at=sweep.begun_at,
        removed=removed,
    )


def log_removal(tx: Transaction, sweep: Sweep, number: int, **details: object) -> None:
    """Append a `removed` event, which records that `sweep` has removed `number` items."""
    queue = sweep.number if sweep.what in QUEUE_DATA_TYPES and sweep.number else None
    tx.event("removed", queue, data=json_text({"what": sweep.what, "number": number, **details}))


def _resume(sweep: Sweep, progress: Mapping[tuple[str, str], SweepRow], now: int) -> Sweep:
    row = progress.get((sweep.what, sweep.name))
    if row is None or now - row.begun_at >= REMOVAL_RESTART_SECONDS * SECOND_US:
        return replace(sweep, place=START, begun_at=now)
    return replace(sweep, place=row.place, begun_at=row.begun_at)


def _targets(tx: Transaction, data_types: set[str]) -> Iterator[tuple[str, str, int]]:
    """Yield `(data type, name, number)` for everything that retention could scan.

    For example, `("tasks", "builds", 3)` means the tasks of the queue `builds`, whose number is 3. Only
    queues and buckets have numbers. Everything else gets 0.
    """
    if not data_types.isdisjoint(QUEUE_DATA_TYPES):
        # `paused` is above 1 during an import. Skip such a queue: the tasks to come may need existing ones.
        queues: list[QueueRow] = [queue for queue in tx.all("all_queues") if queue.paused <= 1]
        for what in QUEUE_DATA_TYPES:
            if what in data_types:
                yield from ((what, queue.name, queue.queue) for queue in queues)
    if "events" in data_types:
        yield "events", "", 0
    if "items" in data_types:
        yield "items", ALL, 0  # one sweep covers all feeds
    if "records" in data_types:
        after = ""
        while stores := [row.value for row in tx.all("stores_page", after=after, limit=PAGE_MAX)]:
            yield from (("records", store, 0) for store in stores)
            after = stores[-1]
    if "objects" in data_types:
        buckets: list[BucketRow] = tx.all("buckets_page", after="", limit=PAGE_MAX)
        yield from (("objects", bucket.name, bucket.bucket) for bucket in buckets)
