"""What statements about queues, tasks, leases, results, jobs and the log answer with."""

from __future__ import annotations

from tessera.core.rows import Row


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
    limited: int = 0  # 1: tasks of it use something; 2: it or some of its kinds are limited or paused


class CountsRow(Row, frozen=True):
    """How many tasks of a queue are in each state."""

    name: str
    ready: int
    leased: int
    waiting: int
    done: int
    dead: int
    cancelled: int


class BacklogRow(Row, frozen=True):
    """How many tasks of a queue have not ended; of those that wait, how many are parked."""

    ready: int
    leased: int
    waiting: int
    parked: int


class HealthRow(Row, frozen=True):
    """A queue's counts, its oldest claimable task and the leases that nobody has settled."""

    name: str
    ready: int
    leased: int
    waiting: int
    done: int
    dead: int
    cancelled: int
    oldest_ready_at: int | None
    expired_leases: int


class TaskRow(Row, frozen=True):
    """A task, with its kind and effect class, and its lease while it has one."""

    serial: int
    revision: int
    task_id: str
    queue: int
    lane: int
    state: int
    priority: int
    created_at: int
    updated_at: int
    due: int | None
    not_before: int | None
    fencing_token: int
    attempts: int
    failures: int
    parks: int
    parent: int | None
    depth: int
    children: int
    pending_children: int
    dependents: int
    dependencies: int
    pending_deps: int
    wait_reason: int | None
    park_reason: str | None
    parked_by: str | None
    last_error: str | None
    cancel_reason: str | None
    requeued_from: int | None
    requirement: int | None
    cancel_at: int | None
    uses: str | None  # see `resources`
    kind: str
    effect: int
    worker: str | None
    key_id: str | None
    claim_key: str | None
    claimed_at: int | None
    expires_at: int | None
    hard_expires_at: int | None


class ReadyRow(TaskRow, frozen=True):
    """A task that may be leased, with its brief as `BriefRow` has it; without, if that is not there."""

    sha256: str | None
    brief: bytes | None
    traceparent: str | None


class KeyHolder(Row, frozen=True):
    """The task that was last made for a unique key; `after_end` as `unique_keys` has it."""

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
    """A unique key, as `unique_keys` has it."""

    serial: int
    queue: int
    unique_key: str
    after_end: int | None


class NamedTask(Row, frozen=True):
    """A task as others refer to it."""

    serial: int
    task_id: str
    queue: int
    state: int
    queue_name: str
    workspace_id: str | None


class Descendant(Row, frozen=True):
    """A task under another one that has not ended, and whoever works on it."""

    serial: int
    task_id: str
    queue: int
    state: int
    fencing_token: int
    uses: str | None
    dependents: int
    worker: str | None


class HeldBack(Row, frozen=True):
    """A waiting task, and how much of its wait some ending tasks resolve."""

    serial: int
    children: int
    dependencies: int


class ListedTask(Row, frozen=True):
    """A task in a list of children or dependencies."""

    serial: int
    task_id: str
    requeued_from: int | None


class BriefRow(Row, frozen=True):
    """A brief's bytes, the hash they had when they were stored, and the trace of the task."""

    serial: int
    sha256: str
    brief: bytes
    traceparent: str | None


class BriefHash(Row, frozen=True):
    """The hash that a brief had when it was stored."""

    serial: int
    sha256: str


class OutcomeRow(Row, frozen=True):
    """A child or dependency, with its latest successful output."""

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


class InputRow(Row, frozen=True):
    """What answered a park."""

    park: int
    input: str
    resumed_at: int


class ResultRow(Row, frozen=True):
    """What one submit handed in."""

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
    """The same as it is stored, to be checked before it is shown."""

    result: int
    idempotency_key: str
    fencing_token: int
    worker: str
    ok: int
    output: bytes
    error: bytes | None
    sha256: str
    submitted_at: int


class JobRow(Row, frozen=True):
    """A model job, with the public name of its task."""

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
    """How many jobs of a task have not ended."""

    serial: int
    jobs: int


class EventRow(Row, frozen=True):
    """One line of the log."""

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
    """A parked task on the list of those that somebody may answer."""

    task_id: str
    queue: str
    kind: str
    effect: int
    parks: int
    reason: str | None
    parked_at: int
    due: int | None


class Relative(Row, frozen=True):
    """A task of somebody's family; `place` is -2 for a parent, -1 for a dependency, 1 to 4 for descendants by
    generation, 9 for a dependent.
    """

    serial: int
    task_id: str
    queue: str
    kind: str
    state: int
    parent: int | None
    place: int


class EdgeRow(Row, frozen=True):
    """One task depends on another."""

    dependency: int
    dependent: int


class EventMark(Row, frozen=True):
    """A place in the log, and its instant."""

    seq: int
    at: int


class RequirementRow(Row, frozen=True):
    """What a task of a queue asks of whoever claims it."""

    requirement: int
    queue: int
    role_id: str
    capabilities: str


class RemovedTask(Row, frozen=True):
    """What stays of a removed task: one of its results, or its end if that was none. `found_by` is the key
    that it was looked for by, in hex as it is kept.
    """

    leaf: int
    task: bytes
    fencing_token: int
    state: int
    at: int
    sha256: bytes | None
    removed_on: int
    has_own_key: int
    queue: int
    queue_name: str
    workspace_id: str | None
    kind: str
    found_by: str | None


class NoteRow(Row, frozen=True):
    """A note, with the names of its queue and its task."""

    note: int
    note_id: str
    queue: str
    task_id: str | None
    worker: str | None
    key_id: str | None
    text: str
    created_at: int


class QuestionRow(Row, frozen=True):
    """A question with its answer. `park_input` is the input that ended the park it was asked with: an answer,
    or the word that the park's time was up.
    """

    question: int
    question_id: str
    serial: int
    task_id: str
    queue: str
    kind: str
    park: int | None
    fencing_token: int
    worker: str | None
    key_id: str | None
    text: str
    answer_schema: str | None
    asked_at: int
    answer: str | None
    answered_by: str | None
    answered_at: int | None
    park_input: str | None
    park_answered_by: str | None
    park_ended_at: int | None


class ProgressRow(Row, frozen=True):
    """How far an attempt has told that it is, and the last checkpoint."""

    serial: int
    fencing_token: int
    line: str | None
    fraction: float | None
    told_at: int | None
    checkpoint: str | None
    saved_at: int | None


class InstructionsRow(Row, frozen=True):
    """One version of the instructions of a queue, or of one kind of its tasks; `kind` is empty for all."""

    kind: str
    version: int
    text: str
    key_id: str | None
    created_at: int


class ShownRow(Row, frozen=True):
    """Which version of some instructions a worker was shown last, and when."""

    queue: int
    worker: str
    kind: str
    version: int
    shown_at: int


class TitleRow(Row, frozen=True):
    """A task's title, or the beginning of its brief if no title was stored."""

    serial: int
    title: str | None
    beginning: bytes | None
