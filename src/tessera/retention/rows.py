"""Row types for the retention SQL statements.

A task's `serial` is its row id. A receipt is the hash of a task's result, which is kept after the task is
removed.
"""

from __future__ import annotations

from tessera.core.rows import Row


class TermRow(Row, frozen=True):
    """A stored retention period."""

    what: str
    name: str
    keep_seconds: int
    set_at: int


class SweepRow(Row, frozen=True):
    """The progress of a recurring scan for expired data, which reads one page at a time.

    `place` is the scan's cursor, and `look_at` is when its next page is due. `begun_at` is when the scan last
    started from the oldest data. `removed` counts the items removed so far.
    """

    what: str
    name: str
    place: str
    look_at: int
    begun_at: int
    removed: int


class EndedTask(Row, frozen=True):
    """A finished task that retention may delete.

    Attributes:
        generation: 0 for a task selected for deletion, 1 for its children, and so on.
    """

    serial: int
    revision: int
    task_id: str
    queue: int
    lane: int
    state: int
    fencing_token: int
    created_at: int
    updated_at: int
    parent: int | None
    children: int
    dependencies: int
    dependents: int
    generation: int


class WaiterRow(Row, frozen=True):
    """A group of tasks that may still need the output of the task with row id `serial`.

    A task's output is used by its parent and its dependents. Those tasks are grouped by `queue`, `state` and
    `is_dismissed`. `updated_at` is the time of the latest change in the group.
    """

    serial: int
    queue: int
    state: int
    is_dismissed: int  # 1 if a user marked the dead tasks as needing no retry
    updated_at: int


class KeptResult(Row, frozen=True):
    """A task's submitted result, with its hash but without its output."""

    result: int
    serial: int
    idempotency_key: str
    fencing_token: int
    state: int
    sha256: str
    submitted_at: int
    is_empty: int  # 1 if its output was already removed, so its receipt is in the tree


class StepCount(Row, frozen=True):
    """The number of steps that a task has recorded."""

    serial: int
    steps: int


class Neighbour(Row, frozen=True):
    """A surviving task that is linked to tasks that retention is deleting.

    `children`, `dependencies` and `dependents` count how many of each this task loses. `is_orphaned` is 1 if
    this task was created by requeuing one of the deleted tasks.
    """

    serial: int
    children: int
    dependencies: int
    dependents: int
    is_orphaned: int
    may_rerun: int  # 1 if a requeue could continue it


class CostRow(Row, frozen=True):
    """The cost of one day's LLM calls for one queue, worker and model."""

    day: int
    queue: int
    worker: str
    model: str
    jobs: int
    unpriced: int
    cost_usd: float
    labels: str

    @property
    def statement(self) -> str:
        """The statement that adds this cost to the daily totals."""
        return "keep_removed_label_cost" if self.labels else "keep_removed_cost"


class ReceiptLog(Row, frozen=True):
    """The stored state of the Merkle tree that holds the hashes of deleted tasks' results.

    `size` is the number of leaves, `peaks` holds the roots of the complete subtrees, and `secret` is the
    signing key.
    """

    size: int
    peaks: bytes
    secret: bytes


class NodeRow(Row, frozen=True):
    """A node of the Merkle tree of receipts, with the hash of the subtree below it."""

    level: int
    place: int
    hash: bytes


class OldEvent(Row, frozen=True):
    """The fields of an event that determine whether it is removed."""

    seq: int
    at: int
    type: int
    queue: int | None


class OldFeed(Row, frozen=True):
    """A feed (an append-only stream of JSON documents), with the time of its oldest item."""

    feed: int
    name: str
    head: int
    oldest_at: int | None


class VersionRange(Row, frozen=True):
    """The expired versions of one record or object.

    `oldest` is the first version to remove, and `latest` is the first version to keep.
    """

    key: str
    oldest: int
    latest: int | None


class ExpiredCount(Row, frozen=True):
    """The number of items that a retention period would remove, and the time of the oldest item."""

    number: int
    oldest_at: int | None


class UnreferencedBlob(Row, frozen=True):
    """A blob that no remaining object version refers to."""

    sha256: str
    upload: str | None


class Owner(Row, frozen=True):
    """A label or relative of a removed task. `task_deletion.py` describes the format."""

    task_id: str
    owner: str
