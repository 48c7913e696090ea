"""Models for task search, failure groups, bulk changes, workers and costs."""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, UnsetType

from tessera.core import limits, names
from tessera.core.models import (
    NULL,
    AfterId,
    Answer,
    Delay,
    Document,
    EffectClass,
    Expiry,
    KnownId,
    LabelKey,
    Labels,
    Limit,
    Listing,
    Model,
    Name,
    Priority,
    Reason,
    State,
    Worker,
)
from tessera.queue.limits.models import Budget
from tessera.queue.models import Question, QueueNames, Title

AGENT_TEXT_CHARS_MAX: Final = 1_000  # an agent's directory or problem
FILTER_CHARS_MAX: Final = 1_000  # the search text in a task filter

Words = Annotated[str, Meta(max_length=FILTER_CHARS_MAX)]
Instant = Annotated[str, Meta(max_length=40)]
ChangeId = Annotated[str, Meta(pattern=names.CHANGE_PATTERN)]
Sort = Literal["newest", "oldest", "changed", "priority"]
TaskIds = Annotated[list[KnownId], Meta(min_length=1, max_length=limits.TASKS_PER_CHANGE_MAX)]


class _IdFilter(Model, frozen=True, kw_only=True):
    """Filters that are keyword-only, so that they do not shift the positional fields of subclasses."""

    id_prefix: KnownId | None = None
    """Only tasks whose id starts with this text. They are listed in id order."""
    labels: Labels | None = None
    """Only tasks with all these labels. In a URL, write `tenant=acme,user=7` or a JSON object."""
    runs: bool = False
    """List each workflow once: omit children, clean-up tasks, and tasks that a requeue has replaced."""
    as_shown: bool = False
    """Let `state` match as in the web UI, where a `ready` task with a `wait_reason` is `waiting`."""


class TaskFilter(_IdFilter, frozen=True):
    """Conditions that select tasks. An omitted field matches every task."""

    queue: Name | None = None
    """Only tasks in this queue."""
    kind: Name | None = None
    """Only tasks of this kind."""
    state: State | None = None
    """Only tasks in this state."""
    effect_class: EffectClass | None = None
    """Only tasks of this effect class (allowed side effects)."""
    worker: Words | None = None
    """The worker that holds the task or submitted its last result."""
    error: Words | None = None
    """Text to find in the last error. Case-insensitive."""
    text: Words | None = None
    cause: Words | None = None
    since: Instant | None = None
    """Only tasks last changed at or after this time (RFC 3339)."""
    until: Instant | None = None
    """Only tasks last changed at or before this time (RFC 3339)."""
    unresolved: bool = False
    """Exclude dead tasks that were requeued or dismissed."""
    min_priority: Priority | None = None
    """Only tasks with at least this priority."""
    max_priority: Priority | None = None
    """Only tasks with at most this priority."""

    @property
    def _read_lane(self) -> str | None:
        """The lane in which a search with this filter waits. Plain listings have none."""
        ranges = {self.since, self.until, self.min_priority, self.max_priority} - {None}
        return "long" if self.text else "short" if self.error or self.cause or self.worker or ranges else None


class FindTasks(TaskFilter, frozen=True):
    """A request for a page of matching tasks. Pass the previous page's `next` as `after`.

    `sort` orders by creation time (`newest`, `oldest`), by last change (`changed`, latest first) or by
    `priority` (highest first). The last two orders consider only the newest tasks, up to the scan limit of
    10,000.
    """

    sort: Sort = "newest"
    """The sort order: newest, oldest, most recently changed or highest priority first."""
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None
    outputs: bool = False
    """Include the outputs of done tasks, except those larger than 16 KiB."""


class CountTasks(TaskFilter, frozen=True):
    """A request to count matching tasks.

    One call scans a limited number of tasks. To continue counting, set `beyond` to the `next` cursor of the
    previous response.
    """

    beyond: AfterId | None = None


class FoundTask(Answer, frozen=True):
    """A summary of a task in search results, with its title, state, progress and last error."""

    task_id: str
    title: str
    queue: str
    kind: str
    effect_class: str
    priority: int
    state: str
    wait_reason: str | None
    attempts: int
    failures: int
    worker: str | None
    expires_at: str | None
    created_at: str
    updated_at: str
    last_error: str | None
    cause: str | None
    requeued_as: str | None
    progress: str | None = None
    fraction: float | None = None
    output_json: str | UnsetType = UNSET
    """With `outputs`: a done task's output as JSON text. It is empty if retention has removed the output."""
    labels: dict[str, str] | UnsetType = UNSET
    """The task's labels, if it has any."""
    original_id: str | UnsetType = UNSET
    """If a requeue created the task, the id that its work was first enqueued with."""


class FoundTasks(Listing, frozen=True):
    """A page of search results.

    `looked` is the number of tasks scanned. `next` is the cursor of the next page, or null at the end. A page
    can be short or empty and still have a next page.
    """

    tasks: list[FoundTask]
    as_of: str
    looked: int
    next: str | None


class TaskCount(Answer, frozen=True):
    """The number of matching tasks that one call found. `looked` is the number of tasks scanned.

    `next` is the cursor to continue counting from, or null at the end.
    """

    count: int
    looked: int
    next: str | None


class AskFailures(Model, frozen=True):
    """A request to group dead tasks by their error, in one queue or in all queues.

    For the next page, set `beyond` to the `next` cursor of the previous response.
    """

    queue: Name | None = None
    beyond: AfterId | None = None


class FailureGroup(Answer, frozen=True):
    """A group of dead tasks with the same error.

    `cause` is the group's id. `error` summarizes the latest error.
    """

    cause: str
    error: str
    """The most informative line of the latest error."""
    count: int
    queues: dict[str, int]
    """The number of these tasks in each queue."""
    first_at: str
    """When the first of these tasks failed."""
    last_at: str
    """When the most recent of these tasks failed."""
    last_task_id: str


class FailureGroups(Answer, frozen=True):
    """The dead tasks that still need attention, grouped by error, largest group first.

    Tasks that were requeued, or marked as needing no attention, are left out.

    Each request examines a limited number of dead tasks, newest first. `looked` is how many it examined.
    `next` is the cursor to continue from, or null at the end.
    """

    failures: list[FailureGroup]
    as_of: str
    looked: int
    next: str | None


class RequeueTasks(Model, frozen=True):
    """A request to requeue dead or cancelled tasks.

    To make several requests undoable as one change, pass the `change_id` from the first response in the later
    requests.
    """

    task_ids: TaskIds
    change_id: ChangeId | None = None
    downstream: bool = False  # also requeue the tasks that died without their results
    from_scratch: bool = False  # drop the named tasks' children, resume inputs, steps and checkpoints
    preview: bool = False
    """Change nothing; only report which tasks should be requeued first, and what their handlers did."""
    from_failure: bool = False
    """Discard what the exception handlers of durable tasks recorded after the failure."""
    on_change: Literal["reuse", "rerun"] | None = None
    """Get a stopped replay past its stop: keep the recorded result, or run the step and its effects again."""


class CancelTasks(Model, frozen=True):
    """A request to cancel tasks.

    To make several requests undoable as one change, pass the `change_id` from the first response in the later
    requests.
    """

    task_ids: TaskIds
    reason: Reason
    change_id: ChangeId | None = None
    unstarted: bool = False
    """Skip tasks that have ever been claimed."""


class DismissTasks(Model, frozen=True):
    """A request to mark dead tasks as needing no attention.

    Set `dismissed` to false to remove the mark. To make several requests undoable as one change, pass the
    `change_id` from the first response in the later requests.
    """

    task_ids: TaskIds
    dismissed: bool = True
    """True marks dead tasks as needing no attention. False reverses that."""
    change_id: ChangeId | None = None


class EditTasks(Model, frozen=True):
    """A request to edit ready or waiting tasks.

    To revert an earlier edit, set `undo` to the change id from its response. To make several requests
    undoable as one change, pass the first response's id as `change_id` in the later requests.
    """

    task_ids: TaskIds
    brief: Document = NULL
    title: Title | None = None
    priority: Priority | None = None
    queue: Name | None = None
    delay_seconds: Delay | None = None  # from now; 0 removes the delay
    cancel_after_seconds: Expiry | None = None  # from now; 0 means never
    undo: ChangeId | None = None
    """The id of the change whose edits should be reverted."""
    change_id: ChangeId | None = None


class Edited(Answer, frozen=True):
    """The result of a bulk edit.

    `passed_over` gives the reason for each skipped task. `change_id` can be used to undo the edit.
    """

    change_id: str
    edited: list[str]
    passed_over: dict[str, str]


class HandledFailure(Answer, frozen=True):
    """A durable task whose `except`, `finally` or `with` blocks ran steps after it had failed."""

    task_id: str
    title: str
    steps: list[str] | None
    """The names of the steps and waits that `from_failure` discards, or null if they are unknown."""
    warning: str
    """What a requeue without `from_failure` would do."""


class Requeued(Answer, frozen=True):
    """The result of a bulk requeue.

    `requeued` maps each old task's id to the id of the task that replaces it.

    `passed_over` gives the reason for each skipped task. `change_id` can be used to undo the requeue.
    """

    change_id: str
    requeued: dict[str, str]
    passed_over: dict[str, str]
    warnings: dict[str, str] | UnsetType = UNSET
    """Warnings about tasks that still lack a result they need, by task id."""
    failed_prerequisites: dict[str, list[str]] | UnsetType = UNSET
    """In a preview: the tasks to requeue, each with its failed children and dependencies."""
    handled_failures: list[HandledFailure] | UnsetType = UNSET
    """In a preview: the tasks, including children, for which `from_failure` makes a difference."""


class CancelledTasks(Answer, frozen=True):
    """The result of a bulk cancel. `descendants` counts the unfinished descendants that were cancelled too.

    `passed_over` gives the reason for each skipped task. `change_id` can be used to undo the cancel.
    """

    change_id: str
    cancelled: list[str]
    descendants: int
    """The number of unfinished subtasks and delegated parts that were also cancelled."""
    passed_over: dict[str, str]


class Dismissed(Answer, frozen=True):
    """The result of marking dead tasks as needing no attention.

    `passed_over` gives the reason for each skipped task. `change_id` can be used to undo the dismissal.
    """

    change_id: str
    dismissed: list[str]
    """The tasks that were dismissed."""
    passed_over: dict[str, str]


class Undone(Answer, frozen=True):
    """The result of undoing a bulk change.

    - After undoing a requeue, `cancelled` lists the tasks that the requeue created, now cancelled.
    - After undoing a cancel, `requeued` maps each cancelled task's id to its replacement's id.
    - After undoing a dismissal, `recalled` lists the dead tasks that need attention again.
    - After undoing an edit, `restored` lists the tasks that have their earlier values again.

    `passed_over` gives the reason for each skipped task.
    """

    cancelled: list[str]
    requeued: dict[str, str]
    recalled: list[str]
    passed_over: dict[str, str]
    restored: list[str] = []
    """Edited tasks whose previous values were restored."""
    warnings: dict[str, str] | UnsetType = UNSET


class AskChange(Model, frozen=True):
    """A request for the tasks that a bulk requeue, cancel, dismissal or edit affected.

    `beyond` is the pagination cursor: pass the previous response's `next` value.
    """

    change_id: ChangeId
    beyond: Annotated[int, Meta(ge=0, le=limits.INTEGER_MAX)] = 0


class Change(Answer, frozen=True):
    """The tasks that a bulk change requeued, cancelled, dismissed or edited.

    The tasks are read from the event log, one page at a time. `next` is the cursor of the next page, or null
    at the end. `requeued` maps old task ids to new task ids.
    """

    change_id: str
    requeued: dict[str, str]
    cancelled: list[str]
    dismissed: list[str]
    """Dead tasks that were dismissed."""
    next: int | None
    edited: list[str] = []


class AskWorkers(Model, frozen=True):
    """A request for a page of workers.

    For the next page, set `beyond` to the `next` cursor of the previous response.
    """

    beyond: Words | None = None


class HeldTask(Answer, frozen=True):
    """A leased task, with the time of its last heartbeat (`heard_at`) and its reported progress."""

    task_id: str
    title: str
    queue: str
    kind: str
    attempts: int
    claimed_at: str
    heard_at: str
    """When the lease holder was last heard from."""
    expires_at: str
    hard_expires_at: str
    progress: str | None
    fraction: float | None
    alone: list[str] = []  # resources that the task locks exclusively


class WorkerView(Answer, frozen=True):
    """A worker and its leased tasks.

    `lapses` counts the worker's leases that expired in the last hour. `lapsed_at` is the time of the latest
    expiry.
    """

    worker: str
    tasks: list[HeldTask]
    lapsed_at: str | None
    """When a lease last expired, if within the last hour."""
    lapses: int
    """The number of leases that expired in the last hour."""
    has_recovered: bool | UnsetType = UNSET
    """True if the worker has reported that it is running since its last lease expired."""


class Workers(Listing, frozen=True):
    """A page of workers, sorted by name, with the tasks that each worker holds.

    `next` is the cursor of the next page, or null at the end. `whole` is false if there were too many leases
    to read, in which case some workers or some of their tasks are missing.
    """

    workers: list[WorkerView]
    whole: bool
    next: str | None
    alive: dict[str, bool] | UnsetType = UNSET
    """For each worker that announced itself in the last day, whether it did so in the last minute."""


class AnnounceAgent(Model, frozen=True):
    """A joined agent's report of its state."""

    name: Worker
    """The agent's worker name."""
    queues: QueueNames
    program: Name
    """The agent's program, such as `codex`."""
    state: Name
    """`busy`, `idle`, `blocked`, `detached`, `unknown`, or `gone` after it has exited."""
    machine: Name
    """An id that agents have in common if they can mail each other."""
    pid: Annotated[int, Meta(ge=0, lt=2**31)] = 0
    """The process id of the agent's MCP server, or 0."""
    directory: Annotated[str, Meta(max_length=AGENT_TEXT_CHARS_MAX)] = ""
    """The agent's working directory."""
    takes_tasks: bool = True
    """Whether the agent is meant to be woken for tasks."""
    problem: Annotated[str, Meta(max_length=AGENT_TEXT_CHARS_MAX)] | None = None
    """Why the agent is not working, as the rest of a sentence about it."""


class AgentView(Answer, frozen=True):
    """An agent that has joined queues."""

    name: str
    """The agent's worker name."""
    queues: list[str]
    program: str
    """The agent's program, such as `codex`."""
    state: str
    """`busy`, `idle`, `blocked`, `detached`, `unknown`, or `gone` after it has exited."""
    machine: str
    """An id that agents have in common if they can mail each other."""
    pid: int
    """The process id of the agent's MCP server, or 0."""
    directory: str
    """The agent's working directory."""
    takes_tasks: bool
    """Whether the agent is meant to be woken for tasks."""
    problem: str | None
    """Why the agent is not working, as the rest of a sentence about it."""


class RunningWorker(Answer, frozen=True):
    """A worker that has announced itself in the last minute."""

    name: str
    """The name that the worker uses in its claims."""
    queues: list[str]
    addresses: list[str]
    """The recipients whose tasks it takes, besides the tasks without a recipient."""
    versions: list[str] | UnsetType = UNSET
    """For a Python app: the versions of the limits, budgets and schedules that it declares."""
    only_addressed: list[str] | UnsetType = UNSET
    """The queues in which it takes no tasks without a recipient."""


class JoinedAgents(Answer, frozen=True):
    """The agents that have joined queues, on all machines."""

    agents: list[AgentView]
    """The agents, sorted by name."""
    workers: list[RunningWorker] | UnsetType = UNSET
    """The running workers, if there are any, sorted by name."""


class AskCosts(Model, frozen=True):
    """A request for the costs of model jobs (LLM calls), optionally limited to one queue or one period.

    `since` and `until` refer to the time when the worker first reported the call.
    """

    queue: Name | None = None
    since: Instant | None = None
    until: Instant | None = None  # exclusive
    labels: Labels | None = None
    """Only tasks with all these labels. In a URL, write `tenant=acme,user=7` or a JSON object."""
    by_label: LabelKey | None = None
    """A label's key, such as `tenant`, by whose values to group the costs."""


class Cost(Answer, frozen=True):
    """The total cost of a group of LLM calls. `unpriced` counts the calls with no reported cost."""

    name: str
    cost_usd: float
    jobs: int
    unpriced: int
    """The number of model jobs with no recorded cost."""


class Costs(Answer, frozen=True):
    """The costs of LLM calls, broken down by queue, worker, model and UTC day.

    `days` starts with the latest day. The other lists start with the highest cost.

    - `looked` is the number of calls included.
    - `whole` is false if more than 50,000 calls matched, in which case only the newest are included.
    - `tokens` is the total number of tokens used. It does not include deleted tasks.
    """

    total_usd: float
    """The total cost in US dollars."""
    queues: list[Cost]
    """The costs by queue."""
    workers: list[Cost]
    """The costs by worker."""
    models: list[Cost]
    """The costs by model."""
    days: list[Cost]
    """The costs by UTC day, newest first."""
    looked: int
    whole: bool
    tokens: int = 0
    """The number of model input and output tokens."""
    labels: list[Cost] | UnsetType = UNSET
    """With `by_label`: the costs by that label's value. The name is empty for tasks without the label."""

    @property
    def unpriced(self) -> int:
        """The number of calls of unknown cost, which `total_usd` leaves out."""
        return sum(each.unpriced for each in self.queues)


class WorkflowRef(Model, frozen=True):
    """Identifies a workflow by its outermost task."""

    task_id: KnownId


class WorkflowCost(Answer, frozen=True):
    """The total cost of a task, its retries and all their children."""

    usd: float
    """The cost of the calls that have a price."""
    tokens: int
    """The input and output tokens of all calls."""
    unpriced_models: list[str]
    """The models of calls without a price, which `usd` leaves out."""
    budget: Budget | None
    """The budget that the task counts against."""
    calls: int | None = None
    """The number of recorded costs, including those of 0."""


class ListWorkflowWaits(WorkflowRef, frozen=True):
    """A request for the waits of up to `limit` of a workflow's unfinished tasks."""

    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None


class WorkflowWait(Answer, frozen=True):
    """Something that one task of a workflow waits for."""

    task_id: str
    kind: str
    reason: str
    """One of `question`, `budget`, `limit`, `message`, `timer`, `retry`, `dependencies` and `queue`."""
    name: str | None = None
    """The limit's resource, the message's mailbox, the budget's label or the queue."""
    until: str | None = None
    """When a timer ends or a retry is due."""
    question: Question | None = None
    """The question to answer. That of a label's budget may belong to another workflow."""


class WorkflowWaits(Listing, frozen=True):
    """A page of waits. `next` is the cursor of the next page, or null on the last page."""

    waits: list[WorkflowWait]
    next: str | None
