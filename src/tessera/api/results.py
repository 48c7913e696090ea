"""The final outcome of each task in a queue, as returned by `Tessera.queue_results`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from tessera.models import Listing, Result, TaskLine, Tasks, TaskView


class TaskResult(Struct, frozen=True):
    """A task with its latest output or error.

    Unless `state` is "done", both `error` and `output` may be set, such as when a failed attempt submitted
    partial output. If a dead or cancelled task was requeued, `requeued_as` is the id of the new task.
    """

    task_id: str
    title: str
    kind: str
    state: str
    requeued_as: str | None
    worker: str | None
    output: Any
    error: str | None
    brief: Any


class QueueResults(Listing, frozen=True):
    """One page of task results. `next` is the cursor of the following page, or None on the last page."""

    results: list[TaskResult]
    next: str | None


def results_of(page: Tasks, lines: Sequence[TaskLine] = ()) -> list[TaskResult]:
    """Build a `TaskResult` for each task of a page that has `results`. `lines` are the tasks' summaries."""
    summaries = {line.task_id: line for line in lines}
    last = {result.task_id: [result] for result in page.results or ()}
    return [result_of(task, summaries.get(task.task_id), last.get(task.task_id, ())) for task in page.tasks]


def result_of(task: TaskView, line: TaskLine | None, submits: Sequence[Result]) -> TaskResult:
    """Build a `TaskResult` from a task, its summary (`line`) and what workers submitted for it.

    `output` comes from the last submission. For a task that failed or was cancelled, `error` is the last
    error or the cancellation reason.
    """
    last = submits[-1] if submits else None
    error = task.last_error if task.state == "dead" else task.cancel_reason or task.last_error
    if last is not None and last.ok:
        error = last.error  # set if the stored output is corrupt
    return TaskResult(
        task_id=task.task_id,
        title=task.kind if line is None else line.title,
        kind=task.kind,
        state=task.state,
        requeued_as=None if line is None else line.requeued_as,
        worker=task.worker or (None if last is None else last.worker),
        output=None if last is None else last.output,
        error=None if error is None else error.rstrip(),
        brief=task.brief,
    )
