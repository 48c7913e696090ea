"""Row types of the statements in `statements.sql`."""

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

    `seq` is the last event counted, and `next_at` is the time of the next event. `has_jobs` is nonzero if LLM
    calls are waiting to be counted. `has_changes` is nonzero if corrections are waiting, such as from an
    import.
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
    """An event that affects the statistics.

    `marked` is when the task started waiting or running, as saved by an earlier batch, or None. `created_at`
    is the task's creation time, and is set only for `claimed` events.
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
    """A version check for an LLM call record, used to detect concurrent updates.

    `job` is the record's id. `uncounted` is how often the record has changed since it was last counted in the
    statistics.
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
