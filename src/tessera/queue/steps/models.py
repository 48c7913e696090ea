"""Request and response models for durable steps."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from tessera.core import limits, names
from tessera.core.models import (
    NULL,
    After,
    Answer,
    BudgetTokens,
    BudgetUsd,
    Document,
    KnownId,
    Limit,
    Listing,
    Model,
    Resources,
    TaskId,
    Token,
)
from tessera.data.files.models import Sha256
from tessera.queue.models import ChildResult
from tessera.queue.transcripts.models import StreamEnd
from tessera.queue.waits.models import WaitName

StepKind = Literal["step", "sleep", "internal"]
DoubtCause = Annotated[str, Meta(min_length=1, max_length=64)]
StepKey = Annotated[str, Meta(pattern=names.STEP_KEY_PATTERN)]
StepName = Annotated[str, Meta(min_length=1, max_length=limits.STEP_NAME_CHARS_MAX)]
StepBlobs = Annotated[list[Sha256], Meta(max_length=limits.BLOBS_PER_STEP_MAX)]
StepError = Annotated[str, Meta(max_length=limits.ERROR_BYTES_MAX)]
StepModel = Annotated[str, Meta(min_length=1, max_length=limits.MODEL_CHARS_MAX)]
StepInputText = Annotated[str, Meta(max_length=limits.STEP_INPUT_CHARS_MAX)]
Amount = Annotated[float, Meta(ge=0, le=limits.INTEGER_MAX)]
TokenCount = Annotated[int, Meta(ge=0, le=limits.INTEGER_MAX)]


class NewStep(Model, frozen=True):
    """A step to record.

    A small result goes in `output`. A large result is JSON text, split across the blobs listed in `blobs`.
    """

    key: StepKey
    """Identifies the step within its task."""
    name: StepName
    """The step's name, for people."""
    kind: StepKind = "step"
    """`step`, `sleep`, or `internal` for bookkeeping that is not shown to people."""
    output: Document = NULL
    """The step's result, as any JSON up to 256 KiB. It is stored verbatim."""
    blobs: StepBlobs = []
    detail: Document = NULL
    error: StepError | None = None
    duration_seconds: Amount | None = None
    model: StepModel | None = None
    """The model that the step called."""
    input_tokens: TokenCount | None = None
    output_tokens: TokenCount | None = None
    cost_usd: Amount | None = None
    input: StepInputText | None = None
    """The step's arguments, as text for people. Remove secrets first."""
    permit: StepKey | None = None
    """The name that `start_step` was given, which ends the step's use of its resources."""
    stream_end: StreamEnd | None = None
    """Adds a `step_end` event to the task's stream, if this step is new."""


class RecordSteps(Model, frozen=True):
    """A request to record steps. The caller must hold the task's lease."""

    task_id: KnownId
    fencing_token: Token
    steps: Annotated[list[NewStep], Meta(min_length=1, max_length=limits.STEPS_PER_RECORD_MAX)]


class StepCost(Model, frozen=True):
    """What a step has spent. The fields are those of a recorded step."""

    key: StepKey
    """Identifies the amounts within their task."""
    model: StepModel | None = None
    """The model that the step called."""
    input_tokens: TokenCount | None = None
    output_tokens: TokenCount | None = None
    cost_usd: Amount | None = None
    permit: StepKey | None = None
    """The name that `start_step` was given, which ends the step's use of its resources."""


class RecordCosts(Model, frozen=True):
    """A request to record what steps have spent under a lease, which may have ended."""

    task_id: KnownId
    fencing_token: Token
    costs: Annotated[list[StepCost], Meta(max_length=limits.STEPS_PER_RECORD_MAX)] = []
    """The amounts to charge."""
    hold: StepKey | None = None
    """A permit whose step is still running. It counts for another `heartbeat_seconds`."""


class StepsRecorded(Answer, frozen=True):
    """The result of recording steps.

    `existing` lists the step keys that were already recorded. Those steps were not overwritten.
    """

    existing: list[str]
    """The keys that were already recorded. Their earlier steps are kept."""


class ReadSteps(Model, frozen=True):
    """A request for one page of a task's recorded steps, starting after the cursor `after`."""

    task_id: KnownId
    after: After = 0
    limit: Limit = limits.PAGE_DEFAULT
    from_last: StepKey | None = None
    """Start at the step with the greatest key that has this prefix, if there is one."""
    inputs: bool = False
    """Include the recorded inputs. A page then has at most 100 steps."""


class Step(Answer, frozen=True):
    """A recorded step of a task.

    `attempt` is the number of the attempt that recorded the step. If `inherited` is true, a requeue copied
    the step from an earlier task, and `attempt` refers to that task.
    """

    key: str
    """Identifies the step within its task."""
    name: str
    """The step's name, for people."""
    kind: str
    """`step`, `sleep`, or `internal` for bookkeeping that is not shown to people."""
    output: Document
    """The step's result, as any JSON up to 256 KiB. It is stored verbatim."""
    blobs: list[str]
    detail: Document
    error: str | None
    duration_seconds: float | None
    model: str | None
    """The model that the step called."""
    input_tokens: int | None
    output_tokens: int | None
    cost_usd: float | None
    attempt: int
    recorded_at: str
    inherited: bool = False
    """True if a requeue copied the step from an earlier task."""
    input: str | None = None
    """The step's arguments as text, if they were recorded and requested."""


class Steps(Answer, frozen=True):
    """A page of a task's steps. Pass `cursor` as `after` to continue. `more` is true if steps remain."""

    steps: list[Step]
    cursor: int
    """The value of `after` for the next read."""
    more: bool


class ListDoubts(Model, frozen=True):
    """A request for the doubts about a task's steps."""

    task_id: KnownId


class Doubt(Answer, frozen=True):
    """A reason to check a task's result. It names a step and usually an input, but has no values."""

    step: str
    """The name of the step or wait."""
    text: str
    """What has happened, and what to do about it."""
    recorded_at: str


class Doubts(Answer, frozen=True):
    """A task's first 100 doubts, including those that it has inherited with its steps."""

    doubts: list[Doubt]
    """The doubts, oldest first."""
    more: bool
    """True if the task has further doubts, which `tessera steps` lists."""


class DoubtGroup(Answer, frozen=True):
    """The tasks of one kind that have the same doubt."""

    cause: str
    """The id with which to list or dismiss them."""
    kind: str
    text: str
    """One of the doubts. The others differ at most in the step's name."""
    count: int
    """The number of tasks."""
    queues: dict[str, int]
    """The number of tasks in each queue."""
    task_id: str
    """One of the tasks."""
    last_at: str
    """When the latest of the doubts was recorded."""


class DoubtGroups(Answer, frozen=True):
    """The open doubts of the newest 10,000 tasks that have any."""

    groups: list[DoubtGroup]
    """The 100 largest groups, largest first."""
    count: int
    """The number of tasks. One task may be in several groups."""
    more: bool
    """True if there are further tasks or groups."""


class ListDoubtedTasks(Model, frozen=True):
    """A request for a page of the tasks with open doubts."""

    cause: DoubtCause | None = None
    """Only the doubts of this group."""
    limit: Limit = limits.PAGE_DEFAULT
    after: After | None = None


class DoubtedTask(Answer, frozen=True):
    """A task with doubts that have not been dismissed."""

    task_id: str
    queue: str
    title: str
    state: str
    doubts: list[str]
    """Their texts, oldest first."""


class DoubtedTasks(Listing, frozen=True):
    """A page of the tasks with open doubts, newest first."""

    tasks: list[DoubtedTask]
    next: int | None


class DismissDoubts(Model, frozen=True):
    """A request to mark doubts as needing no attention."""

    task_ids: Annotated[list[KnownId], Meta(max_length=limits.PAGE_MAX)]
    """The tasks that have the doubts."""
    cause: DoubtCause | None = None
    """Only the doubts of this group."""
    until: Annotated[str, Meta(max_length=64)] | None = None
    """Only the doubts that were recorded up to this time."""


class DismissedDoubts(Answer, frozen=True):
    """The outcome of dismissing doubts."""

    task_ids: list[str]
    """The tasks that had such doubts."""


class PutStepBlob(Model, frozen=True):
    """A request by the lease holder to upload part of a step's output. The bytes are sent separately."""

    task_id: KnownId
    fencing_token: Token


class ReadStepBlob(Model, frozen=True):
    """A request to read part of a large step output. `range` has the format of an HTTP `Range` header."""

    task_id: KnownId
    sha256: Sha256
    range: str | None = None


class ListGroupResults(Model, frozen=True):
    """A request for a page of the children in some groups. `after` is the `cursor` of the previous page."""

    task_id: KnownId
    groups: Annotated[list[WaitName], Meta(max_length=limits.PAGE_MAX)]
    """The names of up to 1,000 groups."""
    after: After = 0
    limit: Limit = limits.PAGE_MAX


class GroupResult(ChildResult, frozen=True):
    """The outcome of a child. `exact` is a done child's last step, if its key starts with `result:`."""

    exact: Step | None
    """A done child's last step, if its key starts with `result:`."""


class GroupResults(Answer, frozen=True):
    """A page of the children in some groups, oldest first. If `more` is true, continue after `cursor`."""

    children: list[GroupResult]
    """The children, in order of creation."""
    cursor: int
    """The value of `after` for the next page."""
    more: bool
    """True if another page follows."""


class StartStep(Model, frozen=True):
    """A request by the lease holder to start a step."""

    task_id: KnownId
    fencing_token: Token
    uses: Resources = []
    """The resources, such as `provider:openai`, whose shared limits count the step."""
    permit: StepKey | None = None
    """A unique name for this try of the step, if it has `uses`. Give it to `record_steps` at the end."""
    budget_usd: BudgetUsd | None = None
    """Give the task a budget in dollars, if it has none or has inherited a larger one."""
    budget_tokens: BudgetTokens | None = None
    """Give the task a budget in tokens, if it has none or has inherited a larger one."""
    join_line: bool = False
    """Take turns with other tasks. If the step must wait, its task keeps its place while it is suspended."""
    hold: bool = False
    """Keep the permit for `heartbeat_seconds` even if the lease ends. `record_costs` extends that."""
    nested: bool = False
    """The step is part of a running step, which the budgets of labels let finish."""
    ignore_budget: bool = False
    """Start the step even if a budget is spent, and ask no question."""
    pass_late: bool = False
    """With `join_line`, take the turn of a task that was called over a second ago and has not asked."""


class StepAdmission(Answer, frozen=True):
    """Whether a step may start."""

    may_start: bool
    """True if the step may start now."""
    is_over_budget: bool
    """True if the workflow's budget is spent."""
    wait_seconds: float | None
    """The time until a limit lets the step start, if that is known."""
    suspend_after_seconds: float | None = None
    """With `join_line`, how long to keep asking before suspending the task. Null if the task has a lock."""
    place: list[int] | None = None
    """With `join_line`, a key by which the waiting tasks sort in the order of their turns."""


class Rerun(Model, frozen=True):
    """A request to run a task again as a new task."""

    task_id: KnownId
    from_step: StepKey | None = None
    """The key of the first step to run again. Default: reuse no results."""
    new_task_id: TaskId | None = None
    """An id for the new task, which makes the request safe to repeat."""
