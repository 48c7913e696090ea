"""Row types for the SQL statements of verification, restore, export and import.

A `serial` is a task's row number. Retention is the removal of old tasks and their data.
"""

from __future__ import annotations

from tessera.core.rows import Row
from tessera.data.files.rows import ObjectRow
from tessera.data.records.rows import RecordHeadRow, RecordRow
from tessera.monitoring.triage.rows import EditColumns
from tessera.queue.limits.rows import BudgetRow
from tessera.queue.rows import InputRow, NoteColumns, QuestionColumns, StoredResultRow
from tessera.queue.steps.rows import StepBlobRow, StepRow
from tessera.queue.transcripts.rows import TranscriptRow
from tessera.queue.waits.rows import ListedMessage


class ProblemRow(Row, frozen=True):
    """A problem found by an integrity query. `thing` is the affected item and `says` is the description."""

    thing: str
    says: str


class BriefToCheck(Row, frozen=True):
    """A task's input (`brief`) and its stored hash, for verification. `brief` is None if missing."""

    serial: int
    task_id: str
    sha256: str | None
    brief: bytes | None


class ResultToCheck(Row, frozen=True):
    """A result's stored receipt, and the values from which the receipt was computed."""

    result: int
    serial: int
    task_id: str | None
    fencing_token: int
    ok: int
    output: bytes
    error: bytes | None
    sha256: str


class EventToCheck(Row, frozen=True):
    """An event to verify. `serial` is the row id of the event's task, or None if there is no such task."""

    seq: int
    at: int
    type: int
    task_id: str | None
    serial: int | None
    fencing_token: int | None


class TaskToCheck(Row, frozen=True):
    """The fields of a task that can be checked against the event log."""

    serial: int
    task_id: str
    state: int
    attempts: int
    failures: int
    parks: int
    fencing_token: int
    has_waits: int = 0  # 1 if the task uses `update_waits`, so that `parks` counts questions, not events


class Sizes(Row, frozen=True):
    """Row counts of the tables that `verify` checks."""

    tasks: int
    results: int
    leases: int
    records: int
    queues: int
    events: int
    events_removed: int  # by retention
    removed: int  # leaves of the signed tree
    budgets: int


class RestoredAt(Row, frozen=True):
    """The sequence numbers of a restore event and of the event before it."""

    seq: int
    last_seq: int


class Late(Row, frozen=True):
    """A queue's number of expired leases, and of tasks that are still waiting past their due time.

    `since` is the earliest missed deadline.
    """

    queue: str
    expired_leases: int
    overdue_tasks: int
    since: int


class RestoreSizes(Row, frozen=True):
    """Counts of the rows that a restore will change."""

    unfinished: int
    keys: int
    approvals: int
    feeds: int


class BlobSizes(Row, frozen=True):
    """How many blobs, objects and other items a store has, for showing the progress of a verification."""

    blobs: int
    objects: int
    buckets: int
    feeds: int
    topics: int
    steps: int


class ExportedResult(StoredResultRow, frozen=True):
    """A result of a task."""

    serial: int
    state: int


class ExportedInput(InputRow, frozen=True):
    """The human input that resumed a parked (waiting) task."""

    serial: int
    key_id: str | None


class ExportedQuestion(QuestionColumns, frozen=True):
    """A question about a task, with its answer."""

    answered_by: str | None
    answer_key: str | None


class ExportedMember(Row, frozen=True):
    """A grouped child of the task `serial`. A task without any has one row in which `origin` is 0."""

    serial: int
    task_id: str
    origin: int
    name: str | None
    original_id: str | None
    child_id: str | None


class ExportedNote(NoteColumns, frozen=True):
    """A note about a task, or about a queue."""

    serial: int | None
    queue: int


class ExportedRecord(RecordRow, frozen=True):
    """A version of a record."""

    is_oldest: int  # 1 if the previous version does not exist


class TaskDetails(Row, frozen=True):
    """Extra data about a task, collected from other tables.

    This includes the ids of related tasks and the unique key. If the task waits for input, `input_schema`
    describes that input.
    """

    serial: int
    parent_id: str | None
    requeued_from: str | None
    input_schema: str | None
    unique_key: str | None
    after_end: int | None
    holds_key: int
    missing_inputs: int


class ExportedLink(Row, frozen=True):
    """A link between two tasks, identified by their row numbers `serial` and `other`.

    `role` says what `other` is to the task `serial`:

    - 0: a dependency.
    - 1: a child, inherited through a requeue.
    - 2: a child or replacement that is in a queue outside the export.
    """

    serial: int
    role: int
    other: int
    task_id: str
    queue: int
    created_at: int


class ExportedEdit(EditColumns, frozen=True):
    """One edit of a task, with the task's previous queue, priority, input and other settings."""

    change_id: str
    key_id: str | None
    edited_at: int


class ExportedLeaf(Row, frozen=True):
    """A receipt (result hash) of a deleted task, stored as a leaf of a signed Merkle tree.

    A task can have one receipt per attempt. `is_last` is 1 for the final one.
    """

    leaf: int
    task: bytes
    queue: int
    kind: str
    effect: int
    is_last: int


class LeafKey(Row, frozen=True):
    """The hashed idempotency key of a deleted task's result, kept to recognize a repeated request.

    `leaf` is that result's row number in the `removed_tasks` table.
    """

    leaf: int
    key: bytes


class ExportedTombstone(Row, frozen=True):
    """The tombstone (failure record) of a removed task."""

    task_id: str
    value: str
    created_at: int


class StoredPart(Row, frozen=True):
    """A result, note or other piece of task data that already exists in an import's destination.

    `detail` is used to compare the stored copy with the exported one. For a result, `detail` is a hash. For a
    question or LLM call, it is a timestamp.
    """

    type: str
    name: str
    task_id: str | None
    detail: str


class StoredVersion(RecordHeadRow, frozen=True):
    """The metadata of a stored record version, without its value."""

    created_at: int
    size: int


class PendingLink(Row, frozen=True):
    """A link between two tasks that the import cannot create yet.

    The other task, a dependency or a child, comes later in the export. The import creates the link when it
    finishes.
    """

    serial: int
    task_id: str
    other_id: str
    other_created_at: int
    is_child: int
    is_counted: int


class ExportedItem(Row, frozen=True):
    """An item of a feed. `name` is the feed's name, and `head` is the feed's latest cursor."""

    feed: int
    name: str
    head: int
    cursor: int
    payload: str | None
    published_at: int
    is_last: int


class ExportedObject(ObjectRow, frozen=True):
    """A version of an object, with the name of its bucket."""

    bucket: int
    name: str


class StoredItem(Row, frozen=True):
    """The metadata of a stored feed item, without its payload."""

    cursor: int
    published_at: int
    size: int


class ExportedTranscriptEntry(TranscriptRow, frozen=True):
    """An entry of a transcript, with its task's id."""

    task_id: str


class StoredTranscriptEnd(Row, frozen=True):
    """The last transcript entry that the store has for a task."""

    task_id: str
    position: int
    attempt: int


class StepOfTask(StepRow, frozen=True):
    """A durable step (a recorded call), with the row number and id of its task."""

    serial: int
    task_id: str


class StepBlobOfTask(StepBlobRow, frozen=True):
    """The metadata of a blob that a task's durable steps use, with the task's id."""

    task_id: str


class StoredStep(Row, frozen=True):
    """The key and hash of a task's recorded step, read from the store that is being imported into."""

    task_id: str
    key: str
    sha256: str


class ExportedMessage(ListedMessage, frozen=True):
    """A message of the task `serial`."""

    serial: int
    task_id: str
    key: str


class ExportedBudget(BudgetRow, frozen=True):
    """The budget that the task `serial` counts against. `number` is always 1."""

    serial: int
    task_id: str
    number: int


class ExportedStepInput(Row, frozen=True):
    """The input of a step of the task `serial`."""

    serial: int
    task_id: str
    number: int
    key: str
    input: str


class CostHistory(Row, frozen=True):
    """Whether a store has lost track of which budgets some costs were charged to."""

    has_removals: int
    has_moves: int


class RemovedSpending(Row, frozen=True):
    """The dollars that removed tasks with the same labels spent on one day."""

    labels: str
    day: int
    usd: float


class BudgetCharges(Row, frozen=True):
    """Similar LLM calls under one budget. Each has used the tokens in `usage`, which `tokens` leaves out."""

    budget: str
    first_day: int  # when they were created
    last_day: int  # when they were last updated
    commit_day: int  # by when that update had committed
    is_doubtful: int  # 1 if it is not certain that they were charged to the budget
    usage: str
    jobs: int
    usd: float
    tokens: float
