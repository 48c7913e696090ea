"""Request and response models for queues, tasks, leases, model jobs and the event log."""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

from msgspec import UNSET, Meta, UnsetType
from msgspec.structs import replace

from tessera.core import limits, names
from tessera.core.limits import DAY_SECONDS
from tessera.core.models import (
    NULL,
    After,
    AfterId,
    Answer,
    BudgetTokens,
    BudgetUsd,
    Delay,
    Dependencies,
    Document,
    EffectClass,
    Expiry,
    IdempotencyKey,
    Initial,
    KnownId,
    Labels,
    LabelValue,
    Limit,
    Listing,
    Model,
    Name,
    Priority,
    Reason,
    Resource,
    ResourceOrAll,
    Resources,
    Slice,
    State,
    TaskId,
    Token,
    Wait,
    Worker,
)
from tessera.core.purposes import Purpose, Subject

KINDS_PER_CLAIM_MAX: Final = 1_000
QUEUES_PER_CLAIM_MAX: Final = 100
ADDRESSES_PER_CLAIM_MAX: Final = 32
PER_MINUTE_MAX: Final = 1_000_000
PAUSE_SECONDS_MAX: Final = 30 * DAY_SECONDS
CHILDREN_PER_FAN_OUT_MAX: Final = 10_000
WEIGHT_MAX: Final = 1_000
PARK_SECONDS_MAX: Final = 30 * DAY_SECONDS
BACKOFF_SECONDS_MAX: Final = 30 * DAY_SECONDS

Line = Annotated[str, Meta(max_length=limits.PROGRESS_BYTES_MAX)]
Fraction = Annotated[float, Meta(ge=0, le=1)]
Layout = Annotated[str, Meta(max_length=limits.LAYOUT_CHARS_MAX, pattern=names.ASCII_PATTERN)]
Title = Annotated[str, Meta(max_length=limits.TITLE_CHARS_MAX)]


class QueueConfig(Answer, frozen=True):
    """A queue's settings. An absent setting has its default value."""

    name: str
    heartbeat_seconds: int
    miss_limit: int
    lease_seconds: int
    max_attempts: int
    backoff_base_seconds: int
    backoff_cap_seconds: int
    weight: int
    paused: bool
    max_crashes: int | UnsetType = UNSET
    turns_by: str | UnsetType = UNSET
    pinned: list[str] | UnsetType = UNSET
    """The settings that were explicitly set to their default value, so that an app does not replace it."""
    coding_agents: bool | UnsetType = UNSET


AfterResource = Annotated[str, Meta(max_length=200)]
Pause = Annotated[float, Meta(ge=0, le=PAUSE_SECONDS_MAX)]
Backoff = Annotated[int, Meta(ge=0, le=BACKOFF_SECONDS_MAX)]


class DefineQueue(Model, frozen=True):
    """Settings for a new or existing queue.

    An omitted setting keeps its current value, or gets the default if the queue is new.
    """

    name: Name
    heartbeat_seconds: Annotated[int, Meta(ge=1, le=600), Initial(60)] | UnsetType = UNSET
    """How often workers must send a heartbeat."""
    miss_limit: Annotated[int, Meta(ge=1, le=10), Initial(3)] | UnsetType = UNSET
    """The number of missed heartbeats after which a lease expires."""
    lease_seconds: Annotated[int, Meta(ge=1, le=3_600), Initial(600)] | UnsetType = UNSET
    """How long a lease can last, even with heartbeats. A change affects only new leases."""
    max_attempts: Annotated[int, Meta(ge=1, le=20), Initial(3)] | UnsetType = UNSET
    """The number of failed attempts before a task fails permanently."""
    backoff_base_seconds: Annotated[Backoff, Initial(30)] | UnsetType = UNSET
    """The longest delay before the first retry. It doubles after each further failure."""
    backoff_cap_seconds: Annotated[Backoff, Initial(900)] | UnsetType = UNSET
    """The longest delay before any retry."""
    weight: Annotated[int, Meta(ge=1, le=WEIGHT_MAX), Initial(1)] | UnsetType = UNSET
    """The queue's relative share of a worker that serves several queues."""
    paused: Annotated[bool, Initial(False)] | UnsetType = UNSET
    """Whether the queue is paused, so that no tasks can be claimed."""
    max_crashes: Annotated[int, Meta(ge=0, le=20), Initial(0)] | UnsetType = UNSET
    """The number of crashes without progress before a task fails permanently; 0 counts them as failures.

    A crash is a lease that is lost to missed heartbeats.
    """
    turns_by: Annotated[Name, Initial(None)] | UnsetType | None = UNSET
    """A label, such as `tenant`, whose values take turns. This applies to new tasks of equal priority. If it
    is null, they are claimed oldest first."""
    coding_agents: Annotated[bool, Initial(False)] | UnsetType = UNSET
    """Whether its tasks are changes for coding agents. A team sets this for its queue."""


class QueueRef(Model, frozen=True):
    """A request that identifies a queue."""

    name: Name


class AskBacklog(QueueRef, frozen=True):
    """A request to count a queue's unfinished tasks."""

    outlook: bool = False
    """Also count `needs_person` and `upcoming`, which show whether a worker should wait."""
    by_recipient: bool = False
    """Also report `recipients` and `only_addressed`."""
    obstacles: bool = False
    """Also count `blocked`, `python_tasks` and `python_kinds`."""
    by_handler: bool = False
    """Also report `unknown_kinds`."""
    all_recipients: bool = False
    """Also report `unfinished_for`."""


class Backlog(Answer, frozen=True):
    """Counts of a queue's unfinished tasks.

    `ready` includes delayed tasks, `leased` tasks are running, `waiting` tasks are blocked by other tasks,
    and `parked` tasks are waiting for input.
    """

    queue: str
    ready: int
    leased: int
    waiting: int
    parked: int
    """The number of tasks waiting for input, up to 1,000. Any others count as `waiting`."""
    held_back: int = 0  # ready tasks that are blocked by a limit or a pause, counted up to 1,000
    # absent unless the caller's API key lacks an effect class that ready tasks need
    needs_effects: dict[str, int] | UnsetType = UNSET
    """Counts of ready tasks by each effect class that the caller's key lacks."""
    needs_person: int | UnsetType = UNSET
    """The number of tasks that are parked, wait for a parked task in any queue, or are in a paused queue."""
    upcoming: dict[str, int] | UnsetType = UNSET
    """Counts by kind of the other ready or waiting tasks that the caller may claim, exact up to 1,000.
    Tasks with a recipient are left out."""
    suspended: int = 0
    """How many of the `ready` tasks sleep, or wait for a message, their budget or a step's limit."""
    recipients: dict[str, int] | UnsetType = UNSET
    """Counts by recipient of the `ready` tasks that have one and are not delayed."""
    only_addressed: bool | UnsetType = UNSET
    """True if every unfinished task has a recipient, so that other workers have nothing to wait for."""
    blocked: int | UnsetType = UNSET
    """How many unfinished tasks need a failed task, directly or through others."""
    python_tasks: int | UnsetType = UNSET
    """How many `ready` tasks are left to a Python app, because one of their kind has recorded steps."""
    unknown_kinds: dict[str, int] | UnsetType = UNSET
    """Counts by kind of the `ready` tasks that none of the running workers has a handler for, up to 1,000."""
    only_unknown: bool | UnsetType = UNSET
    """True if every `ready` task has one of the `unknown_kinds`."""
    python_kinds: dict[str, int] | UnsetType = UNSET
    """Counts by kind of an app's other `ready` tasks, which a command gets only if it names their kind."""
    unfinished_for: dict[str, int] | UnsetType = UNSET
    """Counts by recipient of all unfinished tasks that have one. A task's route counts as its recipient."""


class DefineLimit(Model, frozen=True):
    """A concurrency limit (`at_once`) and a rate limit (`per_minute`) for a queue. Null means unlimited.

    With `kind`, the limits apply only to the queue's tasks of that kind. With `resource`, they apply to the
    tasks that use the resource. If `resource` ends in `*`, each resource with that prefix is limited
    separately.
    """

    queue: Name
    kind: Name | None = None
    resource: ResourceOrAll | None = None
    at_once: Annotated[int, Meta(ge=1, le=limits.CONCURRENCY_MAX)] | None = None
    per_minute: Annotated[int, Meta(ge=1, le=PER_MINUTE_MAX)] | None = None


class QueueLimit(Answer, frozen=True):
    """A concurrency and rate limit on a queue, a task kind or a resource."""

    queue: str
    kind: str | None
    resource: str | None
    at_once: int | None
    per_minute: int | None


class DefineSharedLimit(Model, frozen=True):
    """A concurrency limit (`at_once`) and a rate limit (`per_minute`) for a resource, across all queues.

    Null means unlimited. If `resource` ends in `*`, each resource with that prefix is limited separately.

    Once a resource has such a limit, pausing the resource in one queue (with `pause_starts`) pauses it in
    every queue. To get only this effect, leave both limits null.
    """

    resource: ResourceOrAll
    at_once: Annotated[int, Meta(ge=1, le=limits.CONCURRENCY_MAX)] | None = None
    per_minute: Annotated[int, Meta(ge=1, le=PER_MINUTE_MAX)] | None = None
    tokens_per_minute: BudgetTokens | None = None
    """The tokens that durable steps may use in any minute."""


class SharedLimitRef(Model, frozen=True):
    """Identifies a limit across all queues by its resource name or pattern, such as `account:*`."""

    resource: ResourceOrAll


class SharedLimit(Answer, frozen=True):
    """A concurrency and rate limit on a resource that all queues share."""

    resource: str
    at_once: int | None
    per_minute: int | None
    tokens_per_minute: int | None = None
    """The tokens that durable steps may use in any minute."""


class RemovedSharedLimit(Answer, frozen=True):
    """The name or pattern of a shared limit that was removed."""

    resource: str


class PauseStarts(Model, frozen=True):
    """A request to stop tasks from starting for `seconds`. A value of 0 ends the pause.

    The pause applies to the whole queue, to one `kind`, or to the tasks that use one `resource`.
    """

    queue: Name
    seconds: Pause
    kind: Name | None = None
    resource: Resource | None = None
    reason: Reason | None = None


class PausedStarts(Answer, frozen=True):
    """The pause on a queue, a task kind or a resource. `paused_until` is null if there is none.

    `all_queues` is true if the pause applies to every queue, which happens when the resource has a
    cross-queue limit.
    """

    queue: str
    kind: str | None
    resource: str | None
    paused_until: str | None
    all_queues: bool = False


class AskLimits(Model, frozen=True):
    """A request for a queue's limits and current usage.

    Usage is listed per resource (such as `account:acme`), in pages. `after` is the `next` cursor of the
    previous page.
    """

    queue: Name
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterResource | None = None


class InUse(Answer, frozen=True):
    """The current usage of one concurrency or rate limit, and any pause that is in effect.

    The limit applies to a task `kind`, or to a `resource` that tasks use, such as `account:acme`. If both are
    null, it applies to the whole queue.
    """

    kind: str | None
    resource: str | None
    leased: int
    at_once: int | None
    per_minute: int | None
    paused_until: str | None
    reason: str | None


class StepUsage(Answer, frozen=True):
    """How the steps of durable tasks use a shared limit."""

    resource: str
    running: int
    """The number of running steps."""
    waiting: int
    """The number of tasks with a step that waits for the limit."""


class Limits(Answer, frozen=True):
    """A queue's limits, current usage and pauses.

    `held_back` is the number of ready tasks blocked by a limit or a pause, counted up to 1,000. `used` counts
    only the leases of this queue. `shared` lists the cross-queue limits on this queue's resources. `next` is
    the cursor of the next page of resources, or null on the last page.
    """

    queue: str
    limits: list[QueueLimit]
    used: list[InUse]
    held_back: int
    next: str | None
    shared: list[SharedLimit] = []
    steps: list[StepUsage] = []
    """The 100 resources that steps use and wait for most."""


class AskSharedLimits(Model, frozen=True):
    """A request for the limits that apply across all queues, and their usage.

    `after` is the `next` cursor of the previous page. Set `resource` to get only the limit that applies to
    that resource, without usage.
    """

    limit: Limit = limits.PAGE_DEFAULT
    after: AfterResource | None = None
    resource: ResourceOrAll | None = None


class SharedLimits(Answer, frozen=True):
    """The limits that apply across all queues, and how much of each is in use.

    `used` has one entry per limited resource, such as `account:acme`, and is paginated. `next` is the cursor
    of the next page, or null on the last page.
    """

    limits: list[SharedLimit]
    used: list[InUse]
    next: str | None
    steps: list[StepUsage] = []
    """The 100 resources that steps use and wait for most."""


class Queues(Listing, frozen=True):
    """A page of queues, sorted by name. `next` is the cursor of the next page, or null on the last page."""

    queues: list[QueueConfig]
    """The queues with their settings."""
    next: str | None


class TaskSpec(Model, frozen=True):
    """A task to enqueue."""

    queue: Name
    """The name of an existing queue."""
    kind: Name
    """The type of work. Workers choose tasks and handlers by kind."""
    brief: Document
    """The task's input: a JSON object of up to 1 MiB. In Python, it can be a dict, dataclass or model."""
    effect_class: EffectClass = "read"
    """The task's allowed side effects."""
    priority: Priority = 0
    task_id: TaskId | None = None
    """Your own id for the task; if the queue already has it, nothing changes."""
    depends_on: Dependencies = []
    """The specification's name for `after`."""
    delay_seconds: Delay = 0
    """How long to wait before the task can be claimed."""
    cancel_after_seconds: Expiry = 0
    """Cancel the task if it has not ended after this long; 0 means never."""
    traceparent: Annotated[str, Meta(pattern=names.TRACEPARENT_PATTERN)] | None = None
    """A W3C trace context to propagate to the worker."""
    title: Title | None = None
    """The task's title in lists, by default taken from the brief."""
    unique_key: IdempotencyKey | None = None
    """A deduplication key: no task is created while another in the queue holds it."""
    unique_until: Literal["claimed", "ended"] | None = None
    """When the unique key is released: once the task is `claimed`, or has `ended` (the default)."""
    unique_seconds: Delay = 0
    """Seconds for which the task keeps its unique key after it succeeds."""
    uses: Resources = []
    """Resources that concurrency and rate limits apply to, such as `account:acme`."""
    alone: Resources = []
    """Resources to lock exclusively while the task runs, such as `path:src`."""
    budget_usd: BudgetUsd | None = None
    """The dollars that a durable task, its children and their retries may spend before a person is asked."""
    budget_tokens: BudgetTokens | None = None
    """The tokens that a durable task, its children and their retries may use before a person is asked."""
    labels: Labels = {}
    """Up to 8 fixed pairs, such as `{"tenant": "acme"}`. Its retries and subtasks inherit them."""
    sender: LabelValue | UnsetType | None = UNSET
    """The agent that waits for the result and does not claim the task. Shown as the label `tessera:from`."""
    recipient: LabelValue | UnsetType | None = UNSET
    """The only agent or program that may claim the task. Shown as the read-only label `tessera:to`."""
    needs: Dependencies | UnsetType = UNSET
    """The ids of tasks that must succeed before this one starts."""
    after: Dependencies | UnsetType = UNSET
    """The ids of tasks that must end before this one starts, even if they fail."""
    layout: Layout | UnsetType = UNSET
    """Set by `Task.enqueue`: the key order and time zones of a Python task's arguments."""

    @property
    def dependency_ids(self) -> tuple[str, ...]:
        """The ids of all tasks that this one waits for."""
        return (*self.depends_on, *(self.after or ()), *(self.needs or ()))


class TaskBatch(Model, frozen=True):
    """Tasks to enqueue atomically. A task may depend on an earlier one by id."""

    tasks: Annotated[list[TaskSpec], Meta(min_length=1, max_length=limits.TASKS_PER_BATCH_MAX)]


class TaskRef(Model, frozen=True):
    """A request that identifies a task."""

    task_id: KnownId


class AskTask(TaskRef, frozen=True):
    """A request to look up one task.

    A service waits up to `wait` seconds for the task to finish. A local store responds immediately.
    """

    wait: Wait = 0
    follow: bool = False
    """If the task was requeued, return the task that continues its work."""
    original: bool = False
    """Return the brief as it was before any edit."""


class Requeue(TaskRef, frozen=True):
    """A request to run a dead task again."""

    downstream: bool = False  # also requeue the tasks that died for lack of its result
    from_scratch: bool = False  # discard its children, resume inputs and checkpoint
    from_failure: bool = False
    """Discard what the exception handlers of durable tasks recorded after the failure."""
    on_change: Literal["reuse", "rerun"] | None = None
    """Get a stopped replay past its stop: keep the recorded result, or run the step and its effects again."""


class Enqueued(Answer, frozen=True):
    """The id of the new task or, if the request was a duplicate, of the existing task."""

    task_id: str


class Successor(Enqueued, frozen=True):
    """The new task that replaces a requeued task."""

    warnings: dict[str, str] | UnsetType = UNSET
    """Warnings about tasks that still lack a result they need, by task id."""


class EnqueuedBefore(Enqueued, frozen=True):
    """The response when a task with the same id or `unique_key` already exists. Nothing was changed."""


class EnqueuedElsewise(EnqueuedBefore, frozen=True):
    """The response when the task already exists with a different input. The existing input is kept."""


class EnqueuedBatch(Answer, frozen=True):
    """The task ids of a batch, in request order."""

    task_ids: list[str]


class EnqueuedBatchElsewise(EnqueuedBatch, frozen=True):
    """The response when some tasks of a batch already exist with a different input.

    The existing tasks are left unchanged. `other_briefs` lists their zero-based positions in the batch. Over
    HTTP, that list is sent in a response header.
    """

    other_briefs: list[int]


class ListTasks(Model, frozen=True):
    """Filters for listing tasks, oldest first. `after` is the last task id of the previous page."""

    queue: Name | None = None
    state: State | None = None
    kind: Name | None = None
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None
    labels: Labels | None = None
    """Only tasks with all these labels. In a URL, write `tenant=acme,user=7` or a JSON object."""


class AskTasks(ListTasks, frozen=True):
    """A request for a page of tasks."""

    results: bool = False
    """Also return the last result that was submitted for each task."""


class TaskView(Answer, frozen=True):
    """A task and its current state."""

    task_id: str
    queue: str
    kind: str
    effect_class: str
    priority: int
    state: str
    wait_reason: str | None
    brief: Document
    parent_id: str | None
    depth: int
    attempts: int
    failures: int
    parks: int
    fencing_token: int
    pending_children: int
    """The number of unfinished subtasks."""
    pending_deps: int
    """The number of dependencies that are not done."""
    depends_on: list[str]
    children: list[str]
    worker: str | None
    claimed_at: str | None
    expires_at: str | None
    created_at: str
    updated_at: str
    not_before: str | None
    """The earliest time at which the task can be claimed."""
    park_reason: str | None
    """The question that the parked task is waiting on."""
    parked_by: str | None
    """The API key that parked the task. It cannot resume it."""
    resume_at: str | None
    """When the task will resume even without an answer."""
    last_error: str | None
    cancel_reason: str | None
    """Why the task was cancelled."""
    requeued_from: str | None
    """The task that this one replaces."""
    cancel_at: str | UnsetType = UNSET
    """When the task will be cancelled if it has not finished."""
    labels: dict[str, str] | UnsetType = UNSET
    """The task's labels, if it has any."""
    layout: str | UnsetType = UNSET
    """The key order and time zones of a Python task's arguments, if `brief` does not show them."""
    route: str | UnsetType = UNSET
    """If it was handed on, the address of the only workers that can claim it, such as a merge worker's."""


class Tasks(Listing, frozen=True):
    """A page of tasks. `next` is the cursor of the next page, or null on the last page."""

    tasks: list[TaskView]
    next: str | None
    results: list[Result] | UnsetType = UNSET
    """If requested, the last result of each task that has one."""


QueueNames = Annotated[list[Name], Meta(min_length=1, max_length=QUEUES_PER_CLAIM_MAX)]
Kinds = Annotated[list[Name], Meta(max_length=KINDS_PER_CLAIM_MAX)]
EffectClasses = Annotated[list[EffectClass], Meta(max_length=len(names.EFFECT_CLASSES))]
Attempts = Annotated[int, Meta(ge=1, le=20)]
ClaimLimit = Annotated[int, Meta(ge=1, le=limits.CLAIMS_PER_BATCH_MAX)]


class _Claimant(Model, frozen=True, kw_only=True):
    """Fields that are keyword-only, so that they do not shift the positional fields of subclasses."""

    addresses: Annotated[list[LabelValue], Meta(max_length=ADDRESSES_PER_CLAIM_MAX)] | UnsetType | None = (
        UNSET
    )
    """The worker's names. It also gets tasks with such a `recipient`, but none with such a `sender`."""
    runner: Literal["program", "swarm", "app"] | UnsetType | None = UNSET
    """Set by a worker that runs a command or an agent. It gets no Python task that has recorded steps.
    Without `kinds`, it gets no task of a Python app at all.
    A Python "app" instead gets an app's defaults for the queue settings that no person has chosen."""
    max_attempts: Annotated[dict[Name, Attempts], Meta(max_length=KINDS_PER_CLAIM_MAX)] | UnsetType = UNSET
    """For an "app": the attempts, including crashed ones, that these kinds get in place of the queue's."""
    only_addressed: QueueNames | UnsetType = UNSET
    """In these queues, the worker gets only the tasks that are for one of its `addresses`."""


class Claim(_Claimant, frozen=True):
    """A worker's request to lease a task.

    Set either `queue` or `queues`. Several queues are served in proportion to their weights. `kinds`
    restricts the types of task that the worker accepts, and `effect_classes` restricts their side effects
    (such as `read` or `write-repo`).
    """

    worker: Worker
    queue: Name | None = None
    queues: QueueNames | None = None
    kinds: Kinds | None = None
    effect_classes: EffectClasses | None = None
    wait_seconds: Wait = 0
    """The maximum number of seconds to wait for a task (long polling). A local store does not wait."""
    idempotency_key: IdempotencyKey | None = None
    handover: bool | None = None  # include the task's handover in the lease


class ClaimBatch(Claim, frozen=True):
    """A worker's request to lease up to `limit` tasks."""

    limit: ClaimLimit = 1


class ListClaimable(_Claimant, frozen=True):
    """A request for the tasks that a claim could lease now."""

    queue: Name | None = None
    """Default: every queue that the API key can access."""
    kinds: Kinds | None = None
    effect_classes: EffectClasses | None = None
    limit: ClaimLimit = 1
    """The maximum number of tasks for each queue, up to 100."""


class ClaimableTask(Answer, frozen=True):
    """A task that can be claimed now."""

    queue: str
    task_id: str
    attempts: int
    """How often the task has been claimed so far."""


class ClaimableTasks(Answer, frozen=True):
    """The tasks that can be claimed now."""

    tasks: list[ClaimableTask]
    """The tasks of each queue, highest priority first."""


class Empty(Answer, frozen=True):
    """The response when no task is available. Retry after `retry_after_seconds`."""

    retry_after_seconds: int


class Outcome(Answer, frozen=True):
    """The state and output of a child or dependency, as included in a lease.

    `output` is the latest successful output, or null if there is none. If the output is too large for the
    lease, `output` is null and `output_sha256` is set.
    """

    task_id: str
    kind: str
    state: str
    output: Document
    output_sha256: str | None
    """The SHA-256 of the output in canonical JSON."""
    result_id: str | None


class Input(Answer, frozen=True):
    """The input that was supplied to resume a parked (waiting) task."""

    park: int
    input: Document
    resumed_at: str
    """When the answer arrived."""


class Note(Answer, frozen=True):
    """A note on a task, or on a queue if `task_id` is null."""

    note_id: str
    """The note's id."""
    queue: str
    task_id: str | None
    worker: str | None
    key_id: str | None
    text: str
    created_at: str
    kind: str = "general"
    """What the note means to Tessera, such as a person's `message`. Ordinary notes are `general`."""
    subject: str | None = None
    """For a `revocation`: the id of the question whose answer is revoked."""


class Question(Answer, frozen=True):
    """A question about a task, with the answer if there is one.

    `park` is null if the worker kept working after it asked. If the task stopped to wait for the answer,
    `park` is 1 for the task's first stop, 2 for its second, and so on.

    `timed_out` is true if the wait timed out. The question can still be answered after that. `answered_at` is
    null until there is an answer.

    Only the questions of `update_waits` have `awaited`. They can be answered only while it is true.
    """

    question_id: str
    task_id: str
    queue: str
    kind: str
    question: str
    answer_schema: Document
    park: int | None
    asked_by: str | None
    """The worker that asked the question."""
    asked_key: str | None
    """The API key that asked the question. It cannot answer it."""
    asked_at: str
    """When the question was asked."""
    timed_out: bool
    """True if the task resumed without an answer because the wait timed out."""
    answer: Document
    answered_by: str | None
    """The name of the worker or API key that answered."""
    answered_at: str | None
    awaited: bool | UnsetType = UNSET
    """For a question of `update_waits`: true while it can be answered."""
    purpose: str = "general"
    """What the answer decides, such as a `permission`. An application's or agent's question is `general`."""
    subject: Subject = {}
    """What the question is about, such as a task or a command. The keys depend on `purpose`."""
    withdrawn_at: str | None = None
    """When the question was closed without a decision. `answered_at` is then set, and `answer` is null."""


class Instructions(Answer, frozen=True):
    """Instructions for the workers of a queue, optionally for one task `kind` only.

    `version` increases with each edit. Workers receive the instructions when they claim a task. A worker that
    already has this version gets null in `text`, to save space.
    """

    queue: str
    kind: str | None
    version: int
    text: str | None
    """The instructions. Null in a lease if the worker has already received them."""
    created_at: str


class Progress(Answer, frozen=True):
    """The latest progress report for a task. `fencing_token` identifies the attempt that sent the report."""

    line: str | None
    """A one-line description of the worker's progress."""
    fraction: float | None
    told_at: str
    fencing_token: int


class Handover(Answer, frozen=True):
    """The context that a worker inherits with a task.

    It contains the queue's instructions, the latest notes on the task and its queue, the latest questions and
    answers, and the last attempt's progress and checkpoint.

    If the answers are too large in total, the oldest are replaced by null. So a null answer does not mean
    that a question is unanswered: check `answered_at` instead.
    """

    title: str
    instructions: list[Instructions]
    notes: list[Note]
    """The newest notes about the task and its queue."""
    questions: list[Question]
    """The newest questions, with their answers."""
    progress: Progress | None
    """The progress of the previous attempt."""
    checkpoint: Document


class Lease(Answer, frozen=True):
    """The exclusive right to work on a task until `expires_at`, with the task's input."""

    task_id: str
    queue: str
    kind: str
    effect_class: str
    priority: int
    brief: Document
    worker: str
    fencing_token: int
    attempts: int
    failures: int
    parks: int
    claimed_at: str
    expires_at: str
    hard_expires_at: str
    heartbeat_seconds: int
    parent_id: str | None
    depth: int
    traceparent: str | None = None  # the trace context of the enqueue, for the worker to propagate
    children: list[Outcome] = []
    dependencies: list[Outcome] = []
    inputs: list[Input] = []
    handover: Handover | UnsetType = UNSET
    """Context for the worker, such as notes and answered questions."""
    has_budget: bool | UnsetType = UNSET
    """True if the task may count against a budget. Call `start_step` before spending."""
    labels: dict[str, str] | UnsetType = UNSET
    """The task's labels, if it has any, except those that start with `tessera:`."""
    layout: str | UnsetType = UNSET
    """The key order and time zones of a Python task's arguments, if `brief` does not show them."""
    is_requeued: bool | UnsetType = UNSET
    """True if the task replaces a failed one, whose recorded steps it may have."""
    max_attempts: int | UnsetType = UNSET
    """For an app's worker: the number of failed attempts after which the task fails permanently."""
    crashes: int | UnsetType = UNSET
    """If crashes use up the task's attempts: how many have done so, besides its `failures`."""


class Leases(Answer, frozen=True):
    """The leases from a batch claim. The list is never empty."""

    leases: list[Lease]


class Heartbeat(Model, frozen=True):
    """A request to extend a lease, optionally with a progress report.

    `checkpoint` is state from which the next attempt can resume if this one fails. Null keeps the previous
    checkpoint.

    Each lease has a final deadline, `hard_expires_at`. To work beyond it, set `renew`, which gives you a new
    lease with a new fencing token.
    """

    task_id: KnownId
    fencing_token: Token
    progress: Line | None = None
    fraction: Fraction | None = None
    checkpoint: Document = NULL
    renew: bool = False
    """Continue under a new lease with a new fencing token."""


class Reclaim(TaskRef, frozen=True):
    """A request to continue a task whose lease may have expired."""

    fencing_token: Token
    after_deadline: bool = False
    """Also continue if the lease reached its hard deadline, to save finished work."""
    after_pause: bool = False
    """The caller was paused, as by a laptop's sleep, so ignore the deadline, and excuse the expiry."""


class AnnounceWorker(Model, frozen=True):
    """A worker's report that it is running."""

    worker: Worker
    queues: QueueNames
    slots: Annotated[int, Meta(ge=1, le=limits.INTEGER_MAX)]
    """The number of tasks that the worker runs concurrently."""
    addresses: Annotated[list[LabelValue], Meta(max_length=ADDRESSES_PER_CLAIM_MAX)] | UnsetType = UNSET
    """The `addresses` that the worker uses in its claims."""
    kinds: list[Name] | UnsetType = UNSET
    """The kinds of task that the worker has handlers for. Default: all."""
    versions: Annotated[list[Name], Meta(max_length=KINDS_PER_CLAIM_MAX)] | UnsetType = UNSET
    """For a Python app: the versions of its modules' limits, budgets and schedules, which the store keeps
    while the worker runs."""
    only_addressed: QueueNames | UnsetType = UNSET
    """The queues in which it claims only the tasks for its addresses."""


class Announced(Answer, frozen=True):
    """The response to a worker's announcement."""

    interval_seconds: int
    """The number of seconds after which to repeat the announcement."""
    key_warning: str | None = None
    """A message to log, if the worker's API key expires soon."""


class HeartbeatBatch(Model, frozen=True):
    """Several leases to extend. Each heartbeat is accepted or rejected independently."""

    heartbeats: Annotated[list[Heartbeat], Meta(min_length=1, max_length=limits.HEARTBEATS_PER_BATCH_MAX)]


class Extended(Answer, frozen=True):
    """The results of a batch of heartbeats, in request order.

    Each result is either the extended lease or an error (a problem details object).
    """

    results: list[Lease | dict[str, Any]]


class ReadLease(Model, frozen=True):
    """A request for one chunk of a task field that was too large to return with the lease.

    `part` is the name of the field. The chunk starts at byte offset `first` and has up to `length` bytes.
    """

    task_id: KnownId
    fencing_token: Token
    part: Literal[
        "brief", "children", "dependencies", "inputs", "instructions", "notes", "questions", "checkpoint"
    ]
    first: After = 0
    length: Slice = limits.SLICE_BYTES_DEFAULT


class LeaseText(Answer, frozen=True):
    """A slice of JSON text from one field of a lease. `part` names the field, such as `notes`.

    The slice has `length` bytes, starts at offset `first`, and never splits a character. `size` is the total
    size. `next` is the offset of the next slice, or null at the end.
    """

    part: str
    size: int
    first: int
    length: int
    text: str
    next: int | None


class Release(Model, frozen=True):
    """A request to give up a lease without counting a failure.

    The task can be claimed again after `delay_seconds`.

    Set `pause_seconds` to also keep other tasks from starting, for example after a provider's rate limit. The
    pause applies to:

    - Tasks that use `resource`, if you specify one.
    - Otherwise, tasks that use any resource in this task's `uses` list.
    - Tasks of the same `kind`, if that list is empty.
    """

    task_id: KnownId
    fencing_token: Token
    delay_seconds: Delay = 0
    pause_seconds: Pause = 0
    resource: Resource | None = None


class Submit(Model, frozen=True):
    """A request to submit the result of a leased task."""

    task_id: KnownId
    fencing_token: Token
    output: Document = NULL
    ok: bool = True
    # up to 8 KiB; checked by the operation, so that one long error does not fail a whole batch
    error: str | None = None
    idempotency_key: IdempotencyKey | None = None  # required; sent as a header over HTTP
    retry: bool = True
    """If false, a failure dead-letters the task even if it has attempts left. Default: true."""


class Receipt(Answer, frozen=True):
    """Proof that a result was submitted. `state` is the task's state immediately afterwards."""

    task_id: str
    fencing_token: int
    ok: bool
    sha256: str
    idempotency_key: str
    submitted_at: str
    replayed: bool
    """True if this is the original receipt, returned for a repeated request."""
    state: str


class SubmitBatch(Model, frozen=True):
    """Several results to submit. Each is accepted or rejected independently."""

    submits: Annotated[list[Submit], Meta(min_length=1, max_length=limits.SUBMITS_PER_BATCH_MAX)]


class Submitted(Answer, frozen=True):
    """The results of a batch submit, in request order.

    Each result is either a receipt or an error (a problem details object).
    """

    results: list[Receipt | dict[str, Any]]


class SubmitAndClaim(_Claimant, frozen=True):
    """Several results to submit, and a request to lease up to `limit` tasks afterwards.

    Set either `queue` or `queues`. `idempotency_key` identifies the claim; each submit has its own key.
    """

    submits: Annotated[list[Submit], Meta(min_length=1, max_length=limits.SUBMITS_PER_BATCH_MAX)]
    worker: Worker
    queue: Name | None = None
    queues: QueueNames | None = None
    kinds: Kinds | None = None
    effect_classes: EffectClasses | None = None
    limit: ClaimLimit = 1
    idempotency_key: IdempotencyKey | None = None
    handover: bool | None = None  # include each task's handover in its lease


class SubmittedAndClaimed(Answer, frozen=True):
    """The result of each submit, in request order, and the new leases.

    Each result is either a receipt or an error (a problem details object).

    If `leases` is empty, wait `retry_after_seconds` and then ask for tasks with `claim_batch`. A delay of 0
    means that the claim was skipped or failed. This response does not include the claim's error.
    """

    results: list[Receipt | dict[str, Any]]
    leases: list[Lease]
    retry_after_seconds: int


class Result(Answer, frozen=True):
    """A stored result of one attempt at a task."""

    result_id: str
    task_id: str
    fencing_token: int
    worker: str
    ok: bool
    output: Document
    error: str | None
    sha256: str
    idempotency_key: str
    submitted_at: str


class Results(Answer, frozen=True):
    """All results submitted for a task, oldest first."""

    results: list[Result]


class Child(Model, frozen=True):
    """A child task to create. Omitted fields are inherited from the parent."""

    brief: Document
    kind: Name | None = None
    queue: Name | None = None
    effect_class: EffectClass | None = None
    priority: Priority | None = None
    task_id: TaskId | None = None
    after: Annotated[list[int], Meta(max_length=limits.CHILDREN_PER_SPLIT_MAX)] = []
    """The indexes of earlier children that this child depends on."""
    title: Title | None = None
    # if both `uses` and `alone` are omitted, the parent's resources are inherited
    uses: Resources | None = None
    alone: Resources | None = None
    labels: Labels = {}
    """Labels in addition to the parent's, which a child cannot change."""
    layout: Layout | UnsetType = UNSET
    """Set by `context.call`: the key order and time zones of a Python task's arguments."""


class Split(Model, frozen=True):
    """A request to split a leased task into child tasks."""

    task_id: KnownId
    fencing_token: Token
    children: Annotated[list[Child], Meta(min_length=1, max_length=limits.CHILDREN_PER_SPLIT_MAX)]


class FanOut(Model, frozen=True):
    """A request to split a leased task into many child tasks."""

    task_id: KnownId
    fencing_token: Token
    children: Annotated[list[Child], Meta(min_length=1, max_length=CHILDREN_PER_FAN_OUT_MAX)]


class Children(Answer, frozen=True):
    """The ids of the new child tasks, in request order."""

    children: list[str]


class ListChildResults(TaskRef, frozen=True):
    """A request for a page of a task's children. `after` is the `cursor` of the previous page."""

    after: After = 0
    limit: Limit = limits.PAGE_MAX


class ChildResult(Answer, frozen=True):
    """The state and output of a child task.

    `original_id` is the id that the child was created with. If the child was requeued, the other fields
    describe the task that replaced it. `error` says why a finished child has no output: the child failed or
    was cancelled, or its output is corrupt or has been deleted.
    """

    original_id: str
    """The id that the child was created with."""
    task_id: str
    """The id of the child, or of its latest successor if it was requeued."""
    kind: str
    state: str
    output: Document
    error: str | None
    """Why a finished child has no output."""


class ChildResults(Answer, frozen=True):
    """A page of a task's children, in order of creation. If `more` is true, continue after `cursor`."""

    children: list[ChildResult]
    """The children, in order of creation."""
    cursor: int
    """The value of `after` for the next page."""
    more: bool
    """True if another page follows."""
    suspended: dict[str, str] | UnsetType = UNSET
    """The `wait_reason` of each `ready` child that has one, by task id. Absent if there are none."""


class Park(Model, frozen=True):
    """A request to give up a lease and make the task wait for input."""

    task_id: KnownId
    fencing_token: Token
    reason: Reason
    resume_within: Annotated[float, Meta(gt=0, le=PARK_SECONDS_MAX)] | None = None
    """Seconds after which the task resumes even without an answer."""
    input_schema: Document = NULL
    """A JSON Schema that the answer must match."""
    purpose: Purpose | None = None
    """What the answer decides. Applications omit it or use `general`; the others are Tessera's own."""
    subject: Subject = {}
    """What a question with a `purpose` is about, such as a task or a command."""


class Resume(Model, frozen=True):
    """The input that resumes a task that is waiting for an answer.

    The optional `park` field guards against answering an outdated question. Set it to the task's `parks`
    value, the number of times that the task has stopped for input. The request is rejected if that number has
    changed.
    """

    task_id: KnownId
    input: Document
    park: Annotated[int, Meta(ge=1, le=limits.INTEGER_MAX)] | None = None


class Cancel(Model, frozen=True):
    """A request to cancel a task and its unfinished descendants."""

    task_id: KnownId
    reason: Reason


class Reaped(Answer, frozen=True):
    """How many overdue items, such as expired leases and due retries, were processed."""

    reaped: int
    """The number of expired leases, due retries and timed-out parks processed."""


Cost = Annotated[float, Meta(ge=0)]
JobStatus = Literal["queued", "in_progress", "completed", "failed", "cancelled", "incomplete"]


class RegisterJob(Model, frozen=True):
    """A request to record an LLM call for a leased task, so that its status and cost are tracked."""

    task_id: KnownId
    fencing_token: Token
    job_id: TaskId
    model: Annotated[str, Meta(min_length=1, max_length=limits.MODEL_CHARS_MAX)]


class UpdateJob(Model, frozen=True):
    """A request to update a model job (an LLM call). Omitted fields keep their values.

    You cannot set `status` to `cancel_requested`. Tessera sets that status automatically.
    """

    job_id: KnownId
    status: JobStatus | None = None
    usage: Document = NULL  # must be an object
    cost_usd: Cost | None = None


class ListJobs(Model, frozen=True):
    """Filters for listing model jobs (LLM calls), oldest first.

    `after` is the last job id of the previous page.
    """

    task_id: KnownId | None = None
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None


class Job(Answer, frozen=True):
    """A model job: the record of an LLM call that a worker made under a lease.

    Times are in RFC 3339 format. `cost_usd` is in US dollars, and null until reported.
    """

    job_id: str
    task_id: str
    fencing_token: int
    model: str
    status: str
    usage: Document
    cost_usd: float | None
    created_at: str
    updated_at: str


class KnownJob(Job, frozen=True):
    """The response when an LLM call with this `job_id` is already registered. Nothing was changed."""


class Jobs(Listing, frozen=True):
    """A page of model jobs (LLM calls). `next` is the next page's cursor, or null on the last page."""

    jobs: list[Job]
    next: str | None


class QueueCounts(Answer, frozen=True):
    """The number of a queue's tasks in each state."""

    ready: int = 0
    leased: int = 0
    waiting: int = 0
    done: int = 0
    dead: int = 0
    cancelled: int = 0


class AskCounts(Model, frozen=True):
    """A request for task counts. `recount` also counts the task rows to verify the stored counters."""

    recount: bool = False


class Counts(Answer, frozen=True):
    """The task counts of every queue.

    If a recount was requested, `recount` contains the recounted numbers, and `agree` is true if they match
    the stored counts.
    """

    as_of: str
    queues: dict[str, QueueCounts]
    """Task counts by state, for each queue."""
    recount: dict[str, QueueCounts] | UnsetType = UNSET
    agree: bool | UnsetType = UNSET
    """True if the two counts match."""


class QueueHealth(Answer, frozen=True):
    """A queue's task counts, and signs that its workers are not keeping up."""

    ready: int
    leased: int
    waiting: int
    done: int
    dead: int
    cancelled: int
    oldest_ready_age_seconds: float | None
    """Seconds that the oldest claimable task has been waiting."""
    expired_leases: int
    stalled: bool = False
    """True if a task is claimable but no worker has been active for five minutes."""
    suspended: int = 0
    """How many of the `ready` tasks sleep, or wait for a message, their budget or a step's limit."""

    def as_shown(self) -> QueueHealth:
        """Return the counts as Tessera shows them to people, with suspended tasks under `waiting`."""
        moved = self.suspended
        return replace(self, ready=self.ready - moved, waiting=self.waiting + moved, suspended=0)


class Health(Answer, frozen=True):
    """The health of the store and of each queue."""

    db_ok: bool
    """True if the store is responding."""
    version: str
    """The version of Tessera."""
    time: str
    """The current time on the store's clock."""
    reaper_last_run: str | None
    """When expired leases and other overdue work were last processed."""
    queues: dict[str, QueueHealth]
    """Task counts and overdue work, for each queue."""


class ListEvents(Model, frozen=True):
    """A request for the events whose `seq` is greater than `after`."""

    after: Annotated[int, Meta(ge=0, le=limits.INTEGER_MAX)] = 0
    limit: Annotated[int, Meta(ge=1, le=limits.EVENTS_PAGE_MAX)] = limits.PAGE_DEFAULT
    follow: bool = False
    """Stream new events as server-sent events. A local store ignores this."""


class Event(Answer, frozen=True):
    """An entry in the event log. `data` never contains a task's input, output, error or reason."""

    seq: int
    """The event's sequence number in the event log."""
    at: str
    type: str
    """The event type."""
    queue: str | None
    task_id: str | None
    worker: str | None
    fencing_token: int | None
    key_id: str | None
    data: Document
    """Additional data, which depends on the event type."""


class Events(Answer, frozen=True):
    """A page of the event log."""

    events: list[Event]


class Details(Model, frozen=True):
    """The title, description and data of a task in a tenant's private queue.

    `brief` is the description, and `input` is optional structured data. An agent can see these fields only
    after it has claimed the task.
    """

    title: Annotated[str, Meta(max_length=limits.TITLE_CHARS_MAX)]
    brief: str
    """The task's instructions, as text."""
    input: Document = NULL
    """Data that accompanies the brief, as any JSON."""
