"""Row types for the statistics SQL statements. A *job* is the record of one LLM call."""

from __future__ import annotations

from tessera.core.rows import Row


class BucketTotals(Row, frozen=True):
    """The statistics of one time bucket, or of several that a query has added up."""

    span: int
    detail: int
    start: int
    queue: int
    worker: str
    model: str
    done: int
    failed: int
    expired: int
    dead: int
    opened: int
    jobs: int
    unpriced: int
    names: int
    cost_usd: float
    tokens: float
    seen_at: int
    waits: str
    runs: str


class RollupCursor(Row, frozen=True):
    """The position in the event log up to which the statistics have been computed.

    Attributes:
        seq: The sequence number of the last event counted.
        next_at: The time of the next event.
        has_jobs: Nonzero if some LLM calls have not been counted yet.
        has_changes: Nonzero if the totals still need adjusting, for example to include imported tasks.
    """

    revision: int
    seq: int
    first_at: int | None
    next_at: int | None
    has_jobs: int
    has_changes: int


class EventPage(Row, frozen=True):
    """The size and the last sequence number of a page of events."""

    events: int
    seq: int | None


class CountedEvent(Row, frozen=True):
    """An event in a task's life, such as a claim, with the details needed for the statistics.

    Attributes:
        marked: When the task last started waiting or running, according to the events counted so far.
        created_at: When the task was created. Set only for `claimed` events.
    """

    at: int
    type: int
    queue: int
    task_id: str
    worker: str | None
    data: str | None
    marked: int | None
    created_at: int | None


class UncountedJob(Row, frozen=True):
    """An LLM call record that is new or has changed since the statistics were last updated.

    If the call was counted before, the `counted_*` fields hold the queue, cost and tokens that were counted
    then.
    """

    job: int
    uncounted: int
    created_at: int
    queue: int
    worker: str
    model: str
    usage: str
    cost_usd: float | None
    counted_queue: int | None
    counted_usd: float | None
    counted_tokens: int | None


class JobVersion(Row, frozen=True):
    """The id of an LLM call record, and how often it has changed since the statistics counted it.

    If `uncounted` differs between two reads, the record was updated in between.
    """

    job: int
    uncounted: int


class UncountedChange(Row, frozen=True):
    """A pending correction to the statistics, such as after importing a task or moving it between queues."""

    at: int
    queue: int
    worker: str = ""
    model: str = ""
    done: int = 0
    failed: int = 0
    dead: int = 0
    opened: int = 0
    jobs: int = 0
    unpriced: int = 0
    cost_usd: float = 0.0
    change: int = 0  # assigned by the database


class UnfinishedTasks(Row, frozen=True):
    """The number of unfinished tasks in a queue."""

    queue: int
    name: str
    tasks: int
