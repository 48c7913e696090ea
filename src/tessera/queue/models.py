"""What travels of queues, tasks, leases, model jobs and the log: requests and answers."""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal

from msgspec import UNSET, Meta, UnsetType

from tessera.core import limits, names
from tessera.core.models import (
    NULL,
    After,
    AfterId,
    Answer,
    Delay,
    Dependencies,
    Document,
    EffectClass,
    Expiry,
    IdempotencyKey,
    KnownId,
    Limit,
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

# What verbs have taken and given since their MCP tools were released. These tools stay as they were, because
# clients hold answers against the schema that they were told. The short form has what is newer.
NEWER: Final[dict[str, frozenset[str]]] = {
    "claim": frozenset({"handover", "lease.handover"}),
    "heartbeat": frozenset({"progress", "fraction", "checkpoint", "renew", "handover"}),
    "enqueue": frozenset(
        {"title", "cancel_after_seconds", "unique_key", "unique_until", "unique_seconds", "uses", "alone"}
    ),
    "split": frozenset({"children.title", "children.uses", "children.alone"}),
    "task": frozenset({"cancel_at", "follow"}),
    **dict.fromkeys(("park", "resume", "cancel"), frozenset({"cancel_at"})),
    "release": frozenset({"cancel_at", "pause_seconds", "resource"}),
}
Line = Annotated[str, Meta(max_length=limits.PROGRESS_BYTES_MAX)]
Fraction = Annotated[float, Meta(ge=0, le=1)]
Title = Annotated[str, Meta(max_length=limits.TITLE_CHARS_MAX)]


class QueueConfig(Answer, frozen=True):
    """A queue's settings. (Specification §4.)"""

    name: str
    heartbeat_seconds: int
    miss_limit: int
    lease_seconds: int
    max_attempts: int
    backoff_base_seconds: int
    backoff_cap_seconds: int
    weight: int
    paused: bool


AfterResource = Annotated[str, Meta(max_length=200)]
Pause = Annotated[float, Meta(ge=0, le=limits.PAUSE_SECONDS_MAX)]
Backoff = Annotated[int, Meta(ge=0, le=limits.BACKOFF_SECONDS_MAX)]


class DefineQueue(Model, frozen=True):
    """Settings to give a queue. One left out keeps its value, or gets the default on a new queue."""

    name: Name
    heartbeat_seconds: Annotated[int, Meta(ge=1, le=600)] | UnsetType = UNSET
    miss_limit: Annotated[int, Meta(ge=1, le=10)] | UnsetType = UNSET
    lease_seconds: Annotated[int, Meta(ge=1, le=3_600)] | UnsetType = UNSET
    max_attempts: Annotated[int, Meta(ge=1, le=20)] | UnsetType = UNSET
    backoff_base_seconds: Backoff | UnsetType = UNSET
    backoff_cap_seconds: Backoff | UnsetType = UNSET
    weight: Annotated[int, Meta(ge=1, le=limits.WEIGHT_MAX)] | UnsetType = UNSET
    paused: bool | UnsetType = UNSET


class QueueRef(Model, frozen=True):
    """Names a queue."""

    name: Name


class Backlog(Answer, frozen=True):
    """What is left to do in a queue: tasks that are ready or will be by themselves, those that somebody works
    on, those that wait for other tasks, and those that wait for an answer.
    """

    queue: str
    ready: int
    leased: int
    waiting: int
    parked: int  # at most PARKED_COUNTED_MAX; more of them count as waiting
    held_back: int = 0  # of the ready ones, those that a limit or a pause keeps from starting; at most 1,000
    needs_effects: dict[str, int] | UnsetType = UNSET  # absent unless the caller's key lacks one


class DefineLimit(Model, frozen=True):
    """How many tasks of a queue may be leased at once, and how many may start in a minute; null: any
    number. With a `kind` this counts for its tasks together, with a `resource` for those that use it. A
    resource that ends in `*` stands for each one whose name begins so.
    """

    queue: Name
    kind: Name | None = None
    resource: ResourceOrAll | None = None
    at_once: Annotated[int, Meta(ge=1, le=limits.AT_ONCE_MAX)] | None = None
    per_minute: Annotated[int, Meta(ge=1, le=limits.PER_MINUTE_MAX)] | None = None


class QueueLimit(Answer, frozen=True):
    """A limit as it was defined."""

    queue: str
    kind: str | None
    resource: str | None
    at_once: int | None
    per_minute: int | None


class PauseStarts(Model, frozen=True):
    """For how many seconds nothing of a queue shall start, or nothing of one kind, or nothing that uses a
    resource. 0 ends a pause.
    """

    queue: Name
    seconds: Pause
    kind: Name | None = None
    resource: Resource | None = None
    reason: Reason | None = None


class PausedStarts(Answer, frozen=True):
    """Until when nothing of it starts; null: it may."""

    queue: str
    kind: str | None
    resource: str | None
    paused_until: str | None


class AskLimits(Model, frozen=True):
    """Whose limits to show, and which page of what is in use; `after` is the last resource of the page
    before.
    """

    queue: Name
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterResource | None = None


class InUse(Answer, frozen=True):
    """How far a queue (neither kind nor resource), a kind or a resource is used, and whether it is paused."""

    kind: str | None
    resource: str | None
    leased: int
    at_once: int | None
    per_minute: int | None
    paused_until: str | None
    reason: str | None


class Limits(Answer, frozen=True):
    """The limits of a queue, what is used or paused now, and how many ready tasks are held back by that,
    counted up to 1,000. `next` is the cursor of the page of resources that follows, null at the end.
    """

    queue: str
    limits: list[QueueLimit]
    used: list[InUse]
    held_back: int
    next: str | None


class Queues(Answer, frozen=True):
    """A page of the queues, by name; `next` is the cursor of the page that follows, null at the end."""

    queues: list[QueueConfig]
    next: str | None


class TaskSpec(Model, frozen=True):
    """A task to enqueue. (Specification §5.2.)"""

    queue: Name
    kind: Name
    brief: Document
    effect_class: EffectClass = "read"
    priority: Priority = 0
    task_id: TaskId | None = None
    depends_on: Dependencies = []
    delay_seconds: Delay = 0
    cancel_after_seconds: Expiry = 0  # 0: never
    traceparent: Annotated[str, Meta(pattern=names.TRACEPARENT_PATTERN)] | None = None
    title: Title | None = None  # left out, it is made from the brief
    unique_key: IdempotencyKey | None = None  # one task of the queue at a time has it
    unique_until: Literal["claimed", "ended"] | None = None  # left out: ended
    unique_seconds: Delay = 0  # for which it counts on after the task has succeeded
    uses: Resources = []  # what limits may be about: an account, a repository
    alone: Resources = []  # what no other task may use meanwhile: a folder with all that is in it, a port


class TaskBatch(Model, frozen=True):
    """Tasks to enqueue together, all or none. A later one may depend on an earlier one by its id."""

    tasks: Annotated[list[TaskSpec], Meta(min_length=1, max_length=limits.TASKS_PER_BATCH_MAX)]


class TaskRef(Model, frozen=True):
    """Names a task."""

    task_id: KnownId


class AskTask(TaskRef, frozen=True):
    """Names a task, and how long a service may wait for its end; a store at hand answers at once."""

    wait: Wait = 0
    follow: bool = False  # return the task that currently continues its work


class Requeue(TaskRef, frozen=True):
    """Names a dead task to run again."""

    downstream: bool = False  # also requeue the tasks that died without its result
    from_scratch: bool = False  # drop its children, resume inputs and checkpoint


class Enqueued(Answer, frozen=True):
    """The task that was put on a queue, or was there already."""

    task_id: str


class Successor(Enqueued, frozen=True):
    """The task that continues a requeued one."""

    warnings: dict[str, str] | UnsetType = UNSET


class EnqueuedBefore(Enqueued, frozen=True):
    """The task was there already, or another one stands for its `unique_key`; nothing has changed."""


class EnqueuedElsewise(EnqueuedBefore, frozen=True):
    """The task was there already with another brief, which it keeps."""


class EnqueuedBatch(Answer, frozen=True):
    """The tasks of a batch, in the order given."""

    task_ids: list[str]


class EnqueuedBatchElsewise(EnqueuedBatch, frozen=True):
    """The same, when some tasks were there already with other briefs, which they keep. Their places in the
    batch, counted from 0, are no part of the document: over HTTP a header has them.
    """

    other_briefs: list[int]


class ListTasks(Model, frozen=True):
    """Which tasks to list, oldest first; `after` is the last task of the page before."""

    queue: Name | None = None
    state: State | None = None
    kind: Name | None = None
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None


class TaskView(Answer, frozen=True):
    """A task, as whoever may read its queue sees it."""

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
    pending_deps: int
    depends_on: list[str]
    children: list[str]
    worker: str | None
    claimed_at: str | None
    expires_at: str | None
    created_at: str
    updated_at: str
    not_before: str | None
    park_reason: str | None
    parked_by: str | None
    resume_at: str | None
    last_error: str | None
    cancel_reason: str | None
    requeued_from: str | None
    cancel_at: str | UnsetType = UNSET  # when it ends by itself, if it does


class Tasks(Answer, frozen=True):
    """A page of tasks; `next` is the cursor of the page that follows, null at the end."""

    tasks: list[TaskView]
    next: str | None


class Claim(Model, frozen=True):
    """Who asks for work, from which queue (or queues, served in proportion to their weight), and which kinds
    and effect classes it would take.
    """

    worker: Worker
    queue: Name | None = None
    queues: Annotated[list[Name], Meta(min_length=1, max_length=limits.QUEUES_PER_CLAIM_MAX)] | None = None
    kinds: Annotated[list[Name], Meta(max_length=limits.KINDS_PER_CLAIM_MAX)] | None = None
    effect_classes: Annotated[list[EffectClass], Meta(max_length=len(names.EFFECT_CLASSES))] | None = None
    wait_seconds: Wait = 0  # how long a service may wait for work; a store at hand answers at once
    idempotency_key: IdempotencyKey | None = None
    handover: bool | None = None  # whether the lease brings what others pass on


class ClaimBatch(Claim, frozen=True):
    """The same for up to `limit` tasks at once."""

    limit: Annotated[int, Meta(ge=1, le=limits.CLAIMS_PER_BATCH_MAX)] = 1


class Empty(Answer, frozen=True):
    """No lease now; `retry_after_seconds` is when the queue may have one."""

    retry_after_seconds: int


class Outcome(Answer, frozen=True):
    """A child or dependency, as its parent's or dependent's lease shows it. `output` is its latest
    successful one, null when there is none or when it did not fit on the lease; the hash tells which.
    """

    task_id: str
    kind: str
    state: str
    output: Document
    output_sha256: str | None
    result_id: str | None


class Input(Answer, frozen=True):
    """The answer to a park."""

    park: int
    input: Document
    resumed_at: str


class Note(Answer, frozen=True):
    """A note that somebody has left on a task, or on a queue where `task_id` is null."""

    note_id: str
    queue: str
    task_id: str | None
    worker: str | None
    key_id: str | None
    text: str
    created_at: str


class Question(Answer, frozen=True):
    """A question about a task, who asked it, its answer and who gave it. `park` is the number of the park
    that it was asked with, null if the asker went on working. `timed_out` says that the park's time was up;
    the question can still be answered. Without an answer `answered_at` is null.
    """

    question_id: str
    task_id: str
    queue: str
    kind: str
    question: str
    answer_schema: Document
    park: int | None
    asked_by: str | None
    asked_key: str | None
    asked_at: str
    timed_out: bool
    answer: Document
    answered_by: str | None
    answered_at: str | None


class Instructions(Answer, frozen=True):
    """The instructions of a queue, or of one `kind` of its tasks. `text` is null on the lease of a worker
    that has been shown this version before.
    """

    queue: str
    kind: str | None
    version: int
    text: str | None
    created_at: str


class Progress(Answer, frozen=True):
    """How far an attempt was when it last told. `fencing_token` says which attempt."""

    line: str | None
    fraction: float | None
    told_at: str
    fencing_token: int


class Handover(Answer, frozen=True):
    """What others pass on to whoever works on a task: the queue's instructions, the newest notes about the
    task and its queue, the newest questions with their answers, how far the last attempt was, and its
    checkpoint. Of answers that are too long together the oldest are null, with `answered_at` set.
    """

    title: str
    instructions: list[Instructions]
    notes: list[Note]
    questions: list[Question]
    progress: Progress | None
    checkpoint: Document


class Lease(Answer, frozen=True):
    """The right to work on one task until it lapses, with all that the work needs."""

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
    traceparent: str | None = None  # the trace that the task was enqueued in, to be passed on
    children: list[Outcome] = []
    dependencies: list[Outcome] = []
    inputs: list[Input] = []
    handover: Handover | UnsetType = UNSET  # for a claim that asked for it


class Leases(Answer, frozen=True):
    """What a batch claimed; never empty."""

    leases: list[Lease]


class Heartbeat(Model, frozen=True):
    """A sign of life from a lease's holder, and how far it is. `checkpoint` is what the next attempt can go
    on from, should this one fail; null keeps the one before. `renew` asks for a new lease in place of this
    one.
    """

    task_id: KnownId
    fencing_token: Token
    progress: Line | None = None
    fraction: Fraction | None = None
    checkpoint: Document = NULL
    renew: bool = False


class ReadLease(Model, frozen=True):
    """Which part of a lease its holder wants to read, and which bytes of it: at most `length` of them from
    `first` on.
    """

    task_id: KnownId
    fencing_token: Token
    part: Literal[
        "brief", "children", "dependencies", "inputs", "instructions", "notes", "questions", "checkpoint"
    ]
    first: After = 0
    length: Slice = limits.SLICE_BYTES_DEFAULT


class LeaseText(Answer, frozen=True):
    """A piece of the JSON text of one part of a lease: `length` bytes from `first` on, out of `size`, never
    half a character. `next` is where to go on, null at the end.
    """

    part: str
    size: int
    first: int
    length: int
    text: str
    next: int | None


class Release(Model, frozen=True):
    """A lease to give back unharmed; the task may be claimed again after `delay_seconds`. For `pause_seconds`
    nothing starts that uses `resource`; left out, what the task uses together with others, or else its kind.
    """

    task_id: KnownId
    fencing_token: Token
    delay_seconds: Delay = 0
    pause_seconds: Pause = 0
    resource: Resource | None = None


class Submit(Model, frozen=True):
    """What came of a lease."""

    task_id: KnownId
    fencing_token: Token
    output: Document = NULL
    ok: bool = True
    error: str | None = None  # up to 8 KiB; the verb measures it, so that a long one refuses no whole batch
    idempotency_key: IdempotencyKey | None = None  # required; over HTTP it is a header


class Receipt(Answer, frozen=True):
    """The proof of a submit. (Specification §5.4.) `state` is the task's right after it."""

    task_id: str
    fencing_token: int
    ok: bool
    sha256: str
    idempotency_key: str
    submitted_at: str
    replayed: bool
    state: str


class SubmitBatch(Model, frozen=True):
    """Several submits, each standing alone."""

    submits: Annotated[list[Submit], Meta(min_length=1, max_length=limits.SUBMITS_PER_BATCH_MAX)]


class Submitted(Answer, frozen=True):
    """For each submit of a batch, in order: its receipt, or the problem document of its refusal."""

    results: list[Receipt | dict[str, Any]]


class Result(Answer, frozen=True):
    """One stored submit."""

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
    """Every submit of a task, oldest first."""

    results: list[Result]


class Child(Model, frozen=True):
    """A child to be; what it leaves out comes from its parent. `after` lists indexes of earlier children."""

    brief: Document
    kind: Name | None = None
    queue: Name | None = None
    effect_class: EffectClass | None = None
    priority: Priority | None = None
    task_id: TaskId | None = None
    after: Annotated[list[int], Meta(max_length=limits.CHILDREN_PER_SPLIT_MAX)] = []
    title: Title | None = None
    uses: Resources | None = None  # with `alone`: both left out, it uses what its parent does
    alone: Resources | None = None


class Split(Model, frozen=True):
    """A task to turn into children."""

    task_id: KnownId
    fencing_token: Token
    children: Annotated[list[Child], Meta(min_length=1, max_length=limits.CHILDREN_PER_SPLIT_MAX)]


class Children(Answer, frozen=True):
    """The children's ids, in the order given."""

    children: list[str]


class Park(Model, frozen=True):
    """A lease to give back until somebody supplies what the task needs."""

    task_id: KnownId
    fencing_token: Token
    reason: Reason
    resume_within: Annotated[float, Meta(gt=0, le=limits.PARK_SECONDS_MAX)] | None = None
    input_schema: Document = NULL  # a JSON Schema that `resume` is checked against


class Resume(Model, frozen=True):
    """What a parked task waits for. `park` may say which of its parks is meant."""

    task_id: KnownId
    input: Document
    park: Annotated[int, Meta(ge=1, le=limits.INTEGER_MAX)] | None = None


class Cancel(Model, frozen=True):
    """A task to end, with all its unfinished descendants."""

    task_id: KnownId
    reason: Reason


class Reaped(Answer, frozen=True):
    """How many lapses, retries and parks a reap has settled."""

    reaped: int


Cost = Annotated[float, Meta(ge=0)]
JobStatus = Literal["queued", "in_progress", "completed", "failed", "cancelled", "incomplete"]


class RegisterJob(Model, frozen=True):
    """A job that a lease's holder has started."""

    task_id: KnownId
    fencing_token: Token
    job_id: TaskId
    model: Annotated[str, Meta(min_length=1, max_length=limits.MODEL_CHARS_MAX)]


class UpdateJob(Model, frozen=True):
    """What the model lane says of a job; what is left out stays. `cancel_requested` is Tessera's own word."""

    job_id: KnownId
    status: JobStatus | None = None
    usage: Document = NULL  # an object
    cost_usd: Cost | None = None


class ListJobs(Model, frozen=True):
    """Which jobs to list, oldest first; `after` is the last job of the page before."""

    task_id: KnownId | None = None
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None


class Job(Answer, frozen=True):
    """A model job. Times are RFC 3339; `cost_usd` is US dollars, null until somebody says."""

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
    """The job was registered already; nothing has changed."""


class Jobs(Answer, frozen=True):
    """A page of jobs; `next` is the cursor of the page that follows, null at the end."""

    jobs: list[Job]
    next: str | None


class QueueCounts(Answer, frozen=True):
    """How many tasks of a queue are in each state."""

    ready: int = 0
    leased: int = 0
    waiting: int = 0
    done: int = 0
    dead: int = 0
    cancelled: int = 0


class AskCounts(Model, frozen=True):
    """Whether to count the tasks themselves beside reading the counts."""

    recount: bool = False


class Counts(Answer, frozen=True):
    """Every queue's counts; with a recount also that, and whether both agree."""

    as_of: str
    queues: dict[str, QueueCounts]
    recount: dict[str, QueueCounts] | UnsetType = UNSET
    agree: bool | UnsetType = UNSET


class QueueHealth(Answer, frozen=True):
    """A queue's counts, and what is late in it."""

    ready: int
    leased: int
    waiting: int
    done: int
    dead: int
    cancelled: int
    oldest_ready_age_seconds: float | None
    expired_leases: int
    stalled: bool = False


class Health(Answer, frozen=True):
    """Whether the store answers, and what waits in it."""

    db_ok: bool
    version: str
    time: str
    reaper_last_run: str | None
    queues: dict[str, QueueHealth]


class ListEvents(Model, frozen=True):
    """A page of the log after a given `seq`."""

    after: Annotated[int, Meta(ge=0, le=limits.INTEGER_MAX)] = 0
    limit: Annotated[int, Meta(ge=1, le=limits.EVENTS_PAGE_MAX)] = limits.PAGE_DEFAULT
    follow: bool = False  # a service goes on telling, as server-sent events; a store at hand does not


class Event(Answer, frozen=True):
    """One line of the log. `data` never holds a brief, an input, an output, an error or a reason."""

    seq: int
    at: str
    type: str
    queue: str | None
    task_id: str | None
    worker: str | None
    fencing_token: int | None
    key_id: str | None
    data: Document


class Events(Answer, frozen=True):
    """A page of the log."""

    events: list[Event]


class Details(Model, frozen=True):
    """What a workspace's task is about. Nobody is told before the claim is won and its proof stored."""

    title: Annotated[str, Meta(max_length=limits.TITLE_CHARS_MAX)]
    brief: str
    input: Document = NULL
