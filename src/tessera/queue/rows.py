"""Row types for queues, tasks, results and events, returned by the statements in `statements.sql`.

`serial` is a task's row number, and an integer `queue` is a queue's number. Times are microseconds since the
Unix epoch. A task's *brief* is its input. A *lane* holds a queue's tasks of one kind and effect class. A
*parked* task waits for a person's input: `parks` counts those waits, and `park` is the number of one.
"""

from __future__ import annotations

from tessera.core.names import REMOVED_QUEUE_PREFIX
from tessera.core.rows import Row

TIMED_OUT = '{"timed_out":true}'  # the stored input of a park that has expired


class QueueRow(Row, frozen=True):
    """A queue's settings."""

    queue: int
    name: str
    heartbeat_seconds: int
    miss_limit: int
    lease_seconds: int
    max_attempts: int
    backoff_base_seconds: int
    backoff_cap_seconds: int
    weight: int
    paused: int
    workspace_id: str | None = None
    limited: int = 0  # which limit checks its claims make, or 0 for none; see `queue/limits/reservations.py`
    max_crashes: int = 0
    has_budgets: int = 0  # see `queue/limits/named_budgets.py`
    pinned_settings: str | None = None  # see `queue/state/queue_settings.py`

    @property
    def is_removed(self) -> bool:
        """True if this row only stands in for a removed queue, in receipts, costs and events."""
        return self.name.startswith(REMOVED_QUEUE_PREFIX)


class CountsRow(Row, frozen=True):
    """The number of a queue's tasks in each state."""

    name: str
    ready: int
    leased: int
    waiting: int
    done: int
    dead: int
    cancelled: int


class OutlookRow(Row, frozen=True):
    """Counts of one lane's tasks. `blocked` tasks are parked, or wait for a parked task."""

    kind: str
    effect: int
    blocked: int
    upcoming: int


class BacklogRow(Row, frozen=True):
    """Counts of a queue's unfinished tasks.

    `waiting` counts the tasks that wait for other tasks or for input. `parked` counts only those that wait
    for input.
    """

    ready: int
    leased: int
    waiting: int
    parked: int
    suspended: int


class HealthRow(CountsRow, frozen=True):
    """A queue's task counts and its number of expired leases.

    `oldest_ready_at` is when the longest-waiting ready task became available to workers.
    """

    oldest_ready_at: int | None
    expired_leases: int
    suspended: int

    @property
    def queued(self) -> int:
        """The number of ready tasks that are not suspended."""
        return self.ready - self.suspended


class TaskFacts(Row, frozen=True):
    """The columns of `tasks` that store a field of `TaskSpec` as it is, under the same name.

    `TaskView` and `TaskEntry` have that field too, and nothing else has to name it: children, retries,
    reruns, exports and imports copy every fact. A fact is an `int`, `float` or `str`, without a default here.
    """

    priority: int


class PortableColumns(TaskFacts, frozen=True):
    """The columns of `tasks` that an import inserts. Most others link a task to other rows."""

    task_id: str
    queue: int
    lane: int
    state: int
    created_at: int
    updated_at: int
    due: int | None
    not_before: int | None
    fencing_token: int
    attempts: int
    failures: int
    parks: int
    depth: int
    wait_reason: int | None
    park_reason: str | None
    parked_by: str | None
    last_error: str | None
    cancel_reason: str | None
    cancel_at: int | None
    uses: str | None  # in the format of `queue/limits/resources.py`
    own_uses: str | None  # set while it is routed; see `queue/state/routes.py`
    labels: str | None  # in the format of `core/text/label_text.py`


class TaskRow(PortableColumns, frozen=True):
    """A task's database row, including its lease if it has one."""

    serial: int
    revision: int
    parent: int | None
    children: int
    pending_children: int
    dependents: int
    dependencies: int
    pending_deps: int
    requeued_from: int | None
    requirement: int | None  # the number of its `RequirementRow`, for a task in a workspace
    lapse: str | None  # its last expired lease, in the format of `queue/state/lapses.py`
    app_attempts: int | None  # set if a Python app made its latest claim; see `queue/state/lease_terms.py`
    budget: str | None  # see `queue/limits/budgets.py`
    kind: str
    effect: int
    worker: str | None
    key_id: str | None
    claim_key: str | None
    claimed_at: int | None
    expires_at: int | None
    hard_expires_at: int | None


class ReadyRow(TaskRow, frozen=True):
    """A claimable task with its input.

    `brief` is the input and `sha256` is its hash. `brief` is None if the query did not return the input.
    """

    sha256: str | None
    brief: bytes | None
    traceparent: str | None
    layout: str | None


class HeldSuspect(Row, frozen=True):
    """A leased task that has lost an earlier lease."""

    serial: int
    task_id: str
    queue: int
    failures: int
    lapse: str
    app_attempts: int | None
    claimed_at: int


class KeyHolder(Row, frozen=True):
    """The latest task that was enqueued with a given `unique_key`, which prevents duplicate tasks.

    `after_end` determines how long the task blocks duplicates:

    - A number: until the task ends, plus that many microseconds if it succeeded.
    - None: only until a worker claims the task (`unique_until="claimed"`).
    """

    unique_key: str
    serial: int
    task_id: str
    state: int
    attempts: int
    updated_at: int
    after_end: int | None


class TaskKey(Row, frozen=True):
    """The unique key that a task was enqueued with."""

    serial: int
    unique_key: str
    after_end: int | None


class UniqueKey(Row, frozen=True):
    """The deduplication key (`unique_key`) that a task holds in its queue."""

    serial: int
    queue: int
    unique_key: str
    after_end: int | None


class NamedTask(Row, frozen=True):
    """The identity, queue and state of a task."""

    serial: int
    task_id: str
    queue: int
    state: int
    queue_name: str
    workspace_id: str | None


class Descendant(Row, frozen=True):
    """An unfinished descendant of a task. `worker` is set if the descendant is leased."""

    serial: int
    task_id: str
    queue: int
    state: int
    fencing_token: int
    uses: str | None
    dependents: int
    worker: str | None
    labels: str | None


class Part(Descendant, frozen=True):
    """An unfinished task that was delegated from `origin`, or an unfinished descendant of such a task."""

    origin: str


class Inherited(Row, frozen=True):
    """The serials of a scheduled task, and of a dependency that it takes over from a cancelled task."""

    heir: int
    dependency: int


class HeldBack(Row, frozen=True):
    """A waiting task, with counts of its children and dependencies among the queried tasks.

    The task may also be waiting for other tasks.
    """

    serial: int
    children: int
    dependencies: int
    is_suspended: int


class ListedTask(Row, frozen=True):
    """A task in a list of children or dependencies."""

    serial: int
    task_id: str
    requeued_from: int | None


class RelativeRow(ListedTask, frozen=True):
    """A child or a dependency of the task whose serial is `owner`."""

    owner: int
    is_child: int


class BriefRow(Row, frozen=True):
    """A task's brief (its input) as bytes, with the stored hash, its trace context and its layout."""

    serial: int
    sha256: str
    brief: bytes
    traceparent: str | None
    layout: str | None


class BriefHash(Row, frozen=True):
    """The stored hash of a task's input."""

    serial: int
    sha256: str


class OutcomeRow(Row, frozen=True):
    """The outcome of a child or dependency: its state and, if it succeeded, its output."""

    task_id: str
    kind: str
    state: int
    output: bytes | None
    error: bytes | None
    sha256: str | None
    result: int | None
    fencing_token: int | None
    serial: int
    requeued_from: int | None


class ChildRow(Row, frozen=True):
    """A child task. `size` is the length in bytes of its output, or of its error if it failed."""

    serial: int
    task_id: str
    queue: int
    kind: str
    state: int
    size: int


class ChildText(Row, frozen=True):
    """A child task's output as raw bytes, or the reason why the task is dead or cancelled."""

    serial: int
    output: bytes | None
    error: bytes | None
    sha256: str | None
    fencing_token: int | None
    reason: str | None


class InputRow(Row, frozen=True):
    """The input that was supplied to resume a parked (waiting) task."""

    park: int
    input: str
    resumed_at: int


class ResultRow(Row, frozen=True):
    """A submitted result."""

    result: int
    idempotency_key: str
    serial: int
    fencing_token: int
    worker: str
    ok: int
    output: str
    error: str | None
    sha256: str
    submitted_at: int
    state: int


class StoredResultRow(Row, frozen=True):
    """A submitted result as raw bytes.

    Verify the bytes against `sha256` before returning the result to a caller.
    """

    result: int
    idempotency_key: str
    fencing_token: int
    worker: str
    ok: int
    output: bytes
    error: bytes | None
    sha256: str
    submitted_at: int


class LastResultRow(StoredResultRow, frozen=True):
    """The last result of the task with this serial."""

    serial: int


class JobRow(Row, frozen=True):
    """The record of an LLM call made under a lease, with the id and queue of its task."""

    job: int
    job_id: str
    serial: int
    fencing_token: int
    key_id: str | None
    model: str
    status: str
    usage: str
    cost_usd: float | None
    created_at: int
    updated_at: int
    worker: str | None
    task_id: str
    queue: int


class RunningJobs(Row, frozen=True):
    """The number of a task's unfinished LLM calls (model jobs)."""

    serial: int
    jobs: int


class EventRow(Row, frozen=True):
    """An entry in the event log."""

    seq: int
    at: int
    type: int
    queue: str | None
    task_id: str | None
    worker: str | None
    fencing_token: int | None
    key_id: str | None
    data: str | None


class ParkedRow(Row, frozen=True):
    """An entry in the list of tasks that are parked (waiting for input)."""

    task_id: str
    queue: str
    kind: str
    effect: int
    parks: int
    reason: str | None
    parked_at: int
    due: int | None


class EventMark(Row, frozen=True):
    """The sequence number and time of an event."""

    seq: int
    at: int


class RequirementRow(Row, frozen=True):
    """The role and capabilities that an agent needs to claim a task. Many tasks can share one row."""

    requirement: int
    queue: int
    role_id: str
    capabilities: str


class LeafRow(Row, frozen=True):
    """The summary of a task's result that is kept after the task is deleted.

    These fields are hashed into one leaf of a Merkle tree, so that Tessera can still prove that the result
    was submitted.
    """

    leaf: int
    task: bytes
    fencing_token: int
    state: int
    at: int
    sha256: bytes | None


class RemovedTask(LeafRow, frozen=True):
    """What remains of a task after the retention policy has deleted it.

    There is one row for each result that a worker submitted. A task with no results has one row, with its
    final state.

    If the row was looked up by idempotency key, `found_by` holds that key's hash.
    """

    removed_on: int
    has_own_key: int
    queue: int
    queue_name: str
    workspace_id: str | None
    kind: str
    found_by: str | None


class NoteColumns(Row, frozen=True):
    """The columns of `notes` that both a response and an export show as they are stored."""

    note: int
    note_id: str
    worker: str | None
    key_id: str | None
    text: str
    created_at: int
    kind: str | None
    subject: str | None


class NoteRow(NoteColumns, frozen=True):
    """A note, with its queue name and task id."""

    queue: str
    task_id: str | None


class QuestionColumns(Row, frozen=True):
    """The columns of `questions` that most queries return as they are stored."""

    question_id: str
    serial: int
    park: int | None
    fencing_token: int
    worker: str | None
    key_id: str | None
    text: str
    answer_schema: str | None
    asked_at: int
    answer: str | None
    answered_at: int | None
    wait_key: str | None
    expires_at: int | None
    is_withdrawn: int
    purpose: str | None
    subject: str | None
    closed_as: str | None


class QuestionRow(QuestionColumns, frozen=True):
    """A question and its answer.

    If the task was suspended to wait for the answer, `park_input` is the value that it later resumed with:
    the answer, or a timeout marker.
    """

    question: int
    task_id: str
    queue: str
    kind: str
    answered_by: str | None
    park_input: str | None
    park_answered_by: str | None
    park_ended_at: int | None


class ParkQuestion(Row, frozen=True):
    """The question that a task was parked with."""

    question_id: str
    purpose: str | None
    subject: str | None


class ProgressRow(Row, frozen=True):
    """A task's latest progress report and checkpoint."""

    serial: int
    fencing_token: int
    line: str | None
    fraction: float | None
    told_at: int | None  # when `line` or `fraction` was reported
    checkpoint: str | None
    saved_at: int | None


class InstructionsRow(Row, frozen=True):
    """One version of the instructions for a queue or kind. An empty `kind` means all kinds."""

    kind: str
    version: int
    text: str
    key_id: str | None
    created_at: int


class ShownRow(Row, frozen=True):
    """A record of which version of a queue's instructions a worker last received, and when."""

    queue: int
    worker: str
    kind: str
    version: int
    shown_at: int


class TitleRow(Row, frozen=True):
    """A task's title, or the beginning of its input if no title was stored."""

    serial: int
    title: str | None
    beginning: bytes | None


class Member(Row, frozen=True):
    """One task in a lineage (chain of requeues).

    `origin` is the serial (row number) of the lineage's first task. `holds_change` is 1 if it has the state
    of a change that it has either delivered or not yet finished.
    """

    origin: int
    serial: int
    task_id: str
    queue: int
    state: int
    updated_at: int
    dependencies: int
    holds_change: int


class SentRow(Row, frozen=True):
    """A task whose ending `sender` has not read yet."""

    serial: int
    sender: str


class FailedLink(Row, frozen=True):
    """The serials of a task and of its failing dependency, with the dependency's id."""

    dependent: int
    dependency: int
    task_id: str


class DependencyQuestion(Row, frozen=True):
    """A question about a failed dependency, and the input that has ended its park, if any."""

    question_id: str
    serial: int
    park: int
    subject: str | None
    input: str | None
    resumed_at: int | None


class DroppedAttempt(Row, frozen=True):
    """A coding task that has lost against another, and the id of the winner's task if that is stored."""

    serial: int
    winner_id: str | None


class RoundAuthor(Row, frozen=True):
    """The API key and the worker that ran an agent in one round of a coding task."""

    serial: int
    key_id: str | None
    worker: str | None


class KindCount(Row, frozen=True):
    """The number of a queue's claimable tasks of one kind."""

    kind: str
    tasks: int
