"""Which things have terms, which of them is looked at next, and how far that has come.

A sweep goes over the things of one queue, store or bucket, oldest first, a page in each transaction. Behind
its last page it rests; now and then it begins with the oldest again, for what was still needed the last time.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct

from tessera.core.limits import PAGE_MAX, REMOVAL_LOOK_SECONDS, REMOVAL_RESTART_SECONDS, SECOND_US
from tessera.core.names import ALL
from tessera.files.rows import BucketRow
from tessera.queue.rows import QueueRow
from tessera.retention.rows import SweepRow, TermRow
from tessera.storage.port import Transaction

OF_QUEUES: Final = ("outputs", "tasks", "events")
START: Final = ""  # the place before the oldest


class Sweep(Struct, frozen=True):
    """What one removal goes over. `number` is that of its queue or bucket; the lines of the log about no
    queue have no name and number 0.
    """

    what: str
    name: str
    number: int
    keep_us: int
    place: str = START
    begun_at: int = 0

    def cutoff(self, now: int) -> int:
        """What is no younger than this may go."""
        return now - self.keep_us


class Terms:
    """How long things are kept, by sort and name."""

    def __init__(self, rows: Sequence[TermRow]) -> None:
        self._kept = {(row.what, row.name): row.keep_seconds * SECOND_US for row in rows}
        self.sorts = {row.what for row in rows}

    def has(self, what: str, name: str) -> bool:
        """Whether things of a name have a term of their own."""
        return (what, name) in self._kept

    def of(self, what: str, name: str) -> int | None:
        """How many microseconds things are kept; None is for good."""
        return self._kept.get((what, name), self._kept.get((what, ALL)))


def terms(tx: Transaction) -> Terms:
    """Every term there is."""
    return Terms(tx.all("retention_terms"))


def all_sweeps(tx: Transaction, known: Terms) -> Iterator[Sweep]:
    """A sweep for each thing that has a term."""
    for what, name, number in _named(tx, known.sorts):
        keep_us = 0 if what == "items" else known.of(what, name)  # each feed has its own
        if keep_us is not None:
            yield Sweep(what, name, number, keep_us)


def next_sweep(tx: Transaction) -> Sweep | None:
    """The sweep whose turn it is, at its place; None if nothing is to be looked at now."""
    known = terms(tx)
    if not known.sorts:
        return None
    progress = {(row.what, row.name): row for row in tx.all("retention_progress")}
    waiting = [
        (row.look_at if (row := progress.get((one.what, one.name))) else 0, one)
        for one in all_sweeps(tx, known)
    ]
    look_at, found = min(waiting, key=lambda pair: pair[0], default=(tx.now + 1, None))
    if found is None or look_at > tx.now:
        return None
    return _at_its_place(found, progress, tx.now)


def move_on(tx: Transaction, sweep: Sweep, place: str, removed: int, *, is_over: bool) -> None:
    """Write how far a sweep has come. One that is over rests; another one has its next turn after those that
    wait.
    """
    rest_us = REMOVAL_LOOK_SECONDS * SECOND_US if is_over else 0
    tx.write(
        "put_retention_progress",
        what=sweep.what,
        name=sweep.name,
        place=place,
        look_at=tx.now + rest_us,
        begun_at=sweep.begun_at,
        removed=removed,
    )


def _at_its_place(sweep: Sweep, progress: Mapping[tuple[str, str], SweepRow], now: int) -> Sweep:
    row = progress.get((sweep.what, sweep.name))
    if row is None or now - row.begun_at >= REMOVAL_RESTART_SECONDS * SECOND_US:
        return Sweep(sweep.what, sweep.name, sweep.number, sweep.keep_us, START, now)
    return Sweep(sweep.what, sweep.name, sweep.number, sweep.keep_us, row.place, row.begun_at)


def _named(tx: Transaction, sorts: set[str]) -> Iterator[tuple[str, str, int]]:
    """What can have a term, of some sorts: its sort, its name, its number."""
    if not sorts.isdisjoint(OF_QUEUES):
        # Above 1, an import holds the queue. The tasks that it has yet to bring may need those that are here.
        queues: list[QueueRow] = [queue for queue in tx.all("all_queues") if queue.paused <= 1]
        for what in OF_QUEUES:
            if what in sorts:
                yield from ((what, queue.name, queue.queue) for queue in queues)
    if "events" in sorts:
        yield "events", "", 0
    if "items" in sorts:
        yield "items", ALL, 0  # one sweep over all feeds, each with its term
    if "records" in sorts:
        yield from (("records", store, 0) for store in _pages(tx, "stores_page", "value"))
    if "objects" in sorts:
        buckets: list[BucketRow] = tx.all("buckets_page", after="", limit=PAGE_MAX)
        yield from (("objects", bucket.name, bucket.bucket) for bucket in buckets)


def _pages(tx: Transaction, statement: str, column: str) -> Iterator[str]:
    after = ""
    while rows := tx.all(statement, after=after, limit=PAGE_MAX):
        yield from (getattr(row, column) for row in rows)
        after = getattr(rows[-1], column)
