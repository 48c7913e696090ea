"""Finding tasks, changing many at once, and who works on what at which cost."""

from __future__ import annotations

from typing import Annotated, Literal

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
    Limit,
    Model,
    Name,
    Priority,
    Reason,
    State,
)
from tessera.queue.models import Title

Words = Annotated[str, Meta(max_length=limits.FILTER_CHARS_MAX)]
Instant = Annotated[str, Meta(max_length=40)]
ChangeId = Annotated[str, Meta(pattern=names.CHANGE_PATTERN)]
Sort = Literal["newest", "oldest", "changed", "priority"]
Several = Annotated[list[KnownId], Meta(min_length=1, max_length=limits.TASKS_PER_CHANGE_MAX)]


class TaskFilter(Model, frozen=True):
    """Which tasks are meant. A field that is left out matches every task."""

    queue: Name | None = None
    kind: Name | None = None
    state: State | None = None
    effect_class: EffectClass | None = None
    worker: Words | None = None  # who holds the task, or handed in its last result
    error: Words | None = None  # a part of the last error, in any case
    text: Words | None = None  # words that brief, output, error, notes and ids hold between them, in any case
    cause: Words | None = None  # of a failure, as `failures` names it
    since: Instant | None = None  # when the task changed last; RFC 3339
    until: Instant | None = None
    unresolved: bool = False  # without dead tasks whose work goes on, and dismissed ones
    min_priority: Priority | None = None
    max_priority: Priority | None = None
    id_prefix: KnownId | None = None  # matching tasks are listed in id order instead of by age


class FindTasks(TaskFilter, frozen=True):
    """A page of the tasks that a filter means; `after` is the `next` of the page before. They are sorted by
    when they were made, by when they last changed (`changed`, the latest first) or by priority, the highest
    first. Sorted by change or priority they are those that one look finds.
    """

    sort: Sort = "newest"
    limit: Limit = limits.PAGE_DEFAULT
    after: AfterId | None = None


class CountTasks(TaskFilter, frozen=True):
    """How many tasks a filter means; `beyond` is the `next` of the count before."""

    beyond: AfterId | None = None


class FoundTask(Answer, frozen=True):
    """A task in a few words: enough to see what it is about, how far its holder is and what became of it."""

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


class FoundTasks(Answer, frozen=True):
    """A page of found tasks. `looked` says how many tasks were looked at for it. `next` is the cursor of the
    page that follows, null at the end; a page may hold fewer tasks than asked for, or none, and have a next.
    """

    tasks: list[FoundTask]
    as_of: str
    looked: int
    next: str | None


class TaskCount(Answer, frozen=True):
    """How many tasks were found among those that were looked at. `next` is the cursor from which to count on,
    null when none is left.
    """

    count: int
    looked: int
    next: str | None


class AskFailures(Model, frozen=True):
    """Whose failures to group: those of one queue or of all; `beyond` is the `next` of the groups before."""

    queue: Name | None = None
    beyond: AfterId | None = None


class FailureGroup(Answer, frozen=True):
    """Dead tasks that failed alike. `cause` names the group, `error` is the latest error's telling line."""

    cause: str
    error: str
    count: int
    queues: dict[str, int]
    first_at: str
    last_at: str
    last_task_id: str


class FailureGroups(Answer, frozen=True):
    """Dead tasks whose work nobody has requeued, by what went wrong, the largest group first. `looked` says
    how many dead tasks were looked at, newest first; `next` is where to go on, null at the end.
    """

    failures: list[FailureGroup]
    as_of: str
    looked: int
    next: str | None


class RequeueTasks(Model, frozen=True):
    """Dead or cancelled tasks whose work is to be done after all. `change_id` joins them to a change."""

    task_ids: Several
    change_id: ChangeId | None = None
    downstream: bool = False  # also requeue the tasks that died without their results
    from_scratch: bool = False  # drop the named tasks' children, resume inputs and checkpoints
    preview: bool = False  # change nothing, and return `failed_prerequisites`


class CancelTasks(Model, frozen=True):
    """Tasks that are to be done no more. `change_id` joins them to a change."""

    task_ids: Several
    reason: Reason
    change_id: ChangeId | None = None
    unstarted: bool = False  # pass over those that somebody has ever claimed


class DismissTasks(Model, frozen=True):
    """Dead tasks that need nobody, or with `dismissed` false need somebody again. `change_id` joins them to a
    change.
    """

    task_ids: Several
    dismissed: bool = True
    change_id: ChangeId | None = None


class EditTasks(Model, frozen=True):
    """Tasks that wait for their turn, and what to change of them. `undo` names a change whose edits are to be
    taken back instead. `change_id` joins them to a change.
    """

    task_ids: Several
    brief: Document = NULL
    title: Title | None = None
    priority: Priority | None = None
    queue: Name | None = None
    delay_seconds: Delay | None = None  # from now; 0: at once
    cancel_after_seconds: Expiry | None = None  # from now; 0: never
    undo: ChangeId | None = None
    change_id: ChangeId | None = None


class Edited(Answer, frozen=True):
    """The tasks that were edited, and why others were passed over. `change_id` undoes it."""

    change_id: str
    edited: list[str]
    passed_over: dict[str, str]


class Requeued(Answer, frozen=True):
    """The new tasks by the ids of the old ones, and why others were passed over. `change_id` undoes it."""

    change_id: str
    requeued: dict[str, str]
    passed_over: dict[str, str]
    warnings: dict[str, str] | UnsetType = UNSET
    failed_prerequisites: dict[str, list[str]] | UnsetType = UNSET


class CancelledTasks(Answer, frozen=True):
    """The tasks that were cancelled, how many unfinished descendants went with them, and why others were
    passed over. `change_id` undoes it.
    """

    change_id: str
    cancelled: list[str]
    descendants: int
    passed_over: dict[str, str]


class Dismissed(Answer, frozen=True):
    """The dead tasks that were dismissed, and why others were passed over. `change_id` undoes it."""

    change_id: str
    dismissed: list[str]
    passed_over: dict[str, str]


class Undone(Answer, frozen=True):
    """What came of undoing a change: new tasks that were cancelled, the work of cancelled ones as new tasks,
    dead tasks that need somebody again, edited ones as they were before, and why others were passed over.
    """

    cancelled: list[str]
    requeued: dict[str, str]
    recalled: list[str]
    passed_over: dict[str, str]
    restored: list[str] = []
    warnings: dict[str, str] | UnsetType = UNSET


class AskChange(Model, frozen=True):
    """Names a change; `beyond` is the `next` of the part before."""

    change_id: ChangeId
    beyond: Annotated[int, Meta(ge=0, le=limits.INTEGER_MAX)] = 0


class Change(Answer, frozen=True):
    """What a change has done, as far as a stretch of the log tells: new tasks by the ids of those that were
    requeued, cancelled tasks, dismissed and edited ones. `next` is where the next stretch begins, null at the
    end.
    """

    change_id: str
    requeued: dict[str, str]
    cancelled: list[str]
    dismissed: list[str]
    next: int | None
    edited: list[str] = []


class AskWorkers(Model, frozen=True):
    """From where on to list workers; `beyond` is the `next` of the page before."""

    beyond: Words | None = None


class HeldTask(Answer, frozen=True):
    """A task that a worker holds, when the lease gave its last sign of life, and how far the worker has told
    that it is.
    """

    task_id: str
    title: str
    queue: str
    kind: str
    attempts: int
    claimed_at: str
    heard_at: str
    expires_at: str
    hard_expires_at: str
    progress: str | None
    fraction: float | None
    alone: list[str] = []  # what no other task may use meanwhile


class WorkerView(Answer, frozen=True):
    """A worker with the tasks that it holds. `lapsed_at` says when a lease of the worker lapsed last, if that
    was within the last hour.
    """

    worker: str
    tasks: list[HeldTask]
    lapsed_at: str | None
    lapses: int


class Workers(Answer, frozen=True):
    """A page of the workers, by name; `next` is the cursor of the page that follows, null at the end. `whole`
    is false if there are more leases than were looked at.
    """

    workers: list[WorkerView]
    whole: bool
    next: str | None


class AskCosts(Model, frozen=True):
    """Of which model jobs to add up the costs: those of one queue or of all, registered since an instant."""

    queue: Name | None = None
    since: Instant | None = None
    until: Instant | None = None  # exclusive


class Cost(Answer, frozen=True):
    """What model jobs have cost. `unpriced` of them have not said yet."""

    name: str
    cost_usd: float
    jobs: int
    unpriced: int


class Costs(Answer, frozen=True):
    """The costs of model jobs by queue, worker, model and day (UTC): the highest first, of days the latest.
    `looked` says how many jobs were looked at, newest first; `whole` is false if there are more. `tokens` are
    those of the jobs that say them, without tasks that retention has removed.
    """

    total_usd: float
    queues: list[Cost]
    workers: list[Cost]
    models: list[Cost]
    days: list[Cost]
    looked: int
    whole: bool
    tokens: int = 0
