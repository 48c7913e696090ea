"""Row types for the SQL statements of task search, bulk changes, workers and costs.

A task's `serial` is its row id. A *dead* task has failed permanently, and a *job* is the record of an LLM
call.
"""

from __future__ import annotations

from tessera.core.rows import Row


class TextOfTask(Row, frozen=True):
    """A task's input, output or note. `text` is bytes, because damaged data may not be valid UTF-8."""

    serial: int
    text: bytes | None


class WorkerOfTask(Row, frozen=True):
    """The worker that submitted a task's last result."""

    serial: int
    worker: str


class DoneInMinute(Row, frozen=True):
    """The number of tasks that a queue completed in one minute. Minutes are numbered since 1970."""

    queue: str
    minute: int
    number: int


class DeadTask(Row, frozen=True):
    """A dead task.

    If this task was created by a requeue, `related` is the row number of the task that it replaced. Otherwise
    `related` is the row number of this task's own replacement, or None.
    """

    serial: int
    task_id: str
    queue: int
    updated_at: int
    last_error: str | None
    cancel_reason: str | None
    related: int | None


class HandledTasks(Row, frozen=True):
    """A number of dead or cancelled tasks that were dismissed, were requeued, or replace a requeued task.

    Attributes:
        name: The name of their queue.
        undecided: The serial of a single task, if only its whole lineage shows whether it was replaced.
    """

    name: str
    state: int
    is_replaced: int
    is_dismissed: int
    undecided: int | None
    number: int


class EditColumns(Row, frozen=True):
    """The columns of `task_edits` that hold a task's earlier values."""

    serial: int
    queue: int
    priority: int
    not_before: int | None
    cancel_at: int | None
    sha256: str
    brief: str | None
    title: str | None
    attempts: int | None


class EditRow(EditColumns, frozen=True):
    """A task's values before an edit, saved so that the edit can be undone.

    `brief` and `title` are set only if the edit changed them. `edited_since` is nonzero if the task has a
    later edit that was not undone.
    """

    edited_since: int


class HasHandover(Row, frozen=True):
    """Two flags: whether a task has any notes, and whether it has any questions."""

    notes: int
    questions: int


class JobCost(Row, frozen=True):
    """An LLM call's cost, with its queue and, if known, its worker."""

    job: int
    model: str
    usage: str
    cost_usd: float | None
    created_at: int
    queue: str
    worker: str | None
    labels: str | None


class DailyCost(Row, frozen=True):
    """One day's total LLM cost of deleted tasks, for one queue, worker and model.

    These totals are written when old tasks are deleted. `day` counts days since 1970. `worker` is empty if
    the worker is unknown.
    """

    day: int
    queue: str
    worker: str
    model: str
    jobs: int
    unpriced: int
    cost_usd: float
    labels: str | None


class QueueMark(Row, frozen=True):
    """A per-queue change marker. The web UI compares successive values to decide when to refresh."""

    name: str | None
    mark: int


class TaskExtras(Row, frozen=True):
    """Extra columns for a task list in the web UI, such as the task's number of children."""

    serial: int
    task_id: str
    children: int
    parent_id: str | None
    last_error: str | None
    park_reason: str | None
    cancel_reason: str | None


class RunCost(Row, frozen=True):
    """The cost of the task `origin` with its retries and children, and its number of unpriced calls."""

    origin: int
    cost_usd: float
    unpriced: int


class FailedInput(Row, frozen=True):
    """A dead task, with a child or dependency that may have caused its failure.

    Attributes:
        failed_input: The serial of one dead child or dependency, or None if there is none.
        links: Nonzero if the task has a parent, children, dependencies or dependents.
    """

    serial: int
    task_id: str
    kind: str
    links: int
    failed_input: int | None


class Announcement(Row, frozen=True):
    """When a worker last announced that it serves a queue."""

    worker: str
    queue: str
    seen_at: int


class RunningAnnouncement(Announcement, frozen=True):
    """A recent announcement, with the JSON array of the `versions` that an app's worker runs."""

    versions: str | None
    only_addressed: int


class AnnouncedAddress(Row, frozen=True):
    """When a worker last announced an address. See `workers.py` for the format of `name`."""

    name: str
    seen_at: int


class AgentReport(Row, frozen=True):
    """What a joined agent last reported for one of its queues."""

    queue: str
    name: str
    machine: str
    pid: int
    program: str
    state: str
    directory: str
    takes_tasks: int
    problem: str | None
    seen_at: int


class ModelUsage(Row, frozen=True):
    """A workflow's calls of one model in one queue. `usages` is a JSON array with the usage of each call."""

    model: str
    queue: int
    cost_usd: float
    usages: str
    unpriced: int


class WorkflowMember(Row, frozen=True):
    """An unfinished task, and the resource for which it is in line."""

    serial: int
    resource: str | None


class UiChangeRow(Row, frozen=True):
    """The stored progress of a bulk change that was started in the web UI."""

    progress_json: str
    is_undone: int
    saved_at: int
