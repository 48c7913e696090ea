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
    """How far the stored statistics have got through the event log.

    `seq` is the last event included, and `next_at` is the time of the next event. `has_jobs` is nonzero if
    there are uncounted LLM calls, and `has_changes` if there are `UncountedChange` rows.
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

    `marked` is when the task's current wait or run began, if an earlier statistics update recorded that.
    `created_at` is the task's creation time, and is set only for `claimed` events.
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

    The `counted_*` fields hold the values that the statistics currently include, if any.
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
    """The id of an LLM call record (`job`), and the number of updates to it that statistics lack."""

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
