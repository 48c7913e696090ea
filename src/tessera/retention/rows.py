"""What the statements of retention answer with."""

from __future__ import annotations

from tessera.core.rows import Row


class TermRow(Row, frozen=True):
    """How long things are kept."""

    what: str
    name: str
    keep_seconds: int
    set_at: int


class SweepRow(Row, frozen=True):
    """How far the removal of some things has come."""

    what: str
    name: str
    place: str
    look_at: int
    begun_at: int
    removed: int


class EndedTask(Row, frozen=True):
    """A task that has ended. `generation` counts from the task whose family it was found in."""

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


class Waiting(Row, frozen=True):
    """Similar parents and dependents of the task `serial`, and when the last of them changed."""

    serial: int
    queue: int
    state: int
    is_dismissed: int
    updated_at: int


class KeptResult(Row, frozen=True):
    """A result, without its output."""

    result: int
    serial: int
    idempotency_key: str
    fencing_token: int
    state: int
    sha256: str
    submitted_at: int
    is_empty: int  # 1: its output was removed before, and its receipt is in the tree


class Belongings(Row, frozen=True):
    """How many rows of each table belong to some tasks."""

    briefs: int
    results: int
    task_inputs: int
    park_schemas: int
    jobs: int
    notes: int
    questions: int
    progress: int
    alert_tasks: int
    unique_keys: int
    task_edits: int
    task_keys: int
    missing_inputs: int
    dependents: int
    dependencies: int


class Neighbour(Row, frozen=True):
    """A task that stays, and how many of the tasks that go are its children, its dependencies and its
    dependents; `is_orphaned` is 1 if one of them is what it was requeued from.
    """

    serial: int
    children: int
    dependencies: int
    dependents: int
    is_orphaned: int
    may_rerun: int  # 1 if a requeue could continue it


class CostRow(Row, frozen=True):
    """What the model jobs of a day have cost, of one queue, worker and model."""

    day: int
    queue: int
    worker: str
    model: str
    jobs: int
    unpriced: int
    cost_usd: float


class ReceiptLog(Row, frozen=True):
    """The signed tree: its size, its peaks, and the secret that its roots are signed with."""

    size: int
    peaks: bytes
    secret: bytes


class NodeRow(Row, frozen=True):
    """A subtree that is full."""

    level: int
    place: int
    hash: bytes


class LeafRow(Row, frozen=True):
    """What a leaf of the tree is made of."""

    leaf: int
    task: bytes
    fencing_token: int
    state: int
    at: int
    sha256: bytes | None


class OldEvent(Row, frozen=True):
    """A line of the log, as far as removal asks."""

    seq: int
    at: int
    type: int
    queue: int | None


class OldFeed(Row, frozen=True):
    """A feed, and when its oldest item was published."""

    feed: int
    name: str
    head: int
    oldest_at: int | None


class Replaced(Row, frozen=True):
    """A record or an object: its oldest version, and the latest one that is older than an instant."""

    key: str
    oldest: int
    latest: int | None


class Expiring(Row, frozen=True):
    """How many things a term would remove, and since when the first is there."""

    number: int
    oldest_at: int | None


class BlobLeft(Row, frozen=True):
    """A blob that nothing names any more."""

    sha256: str
    upload: str | None
