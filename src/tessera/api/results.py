"""Convert the responses of operations to what `Tessera`'s methods return.

A task's `brief` is its input. `dead` means failed permanently, and to requeue is to retry as a new task.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from inspect import get_annotations
from typing import Any, Final

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import replace

from tessera import models
from tessera.core.canonical_json import call_on_fresh_stack
from tessera.core.errors import TesseraError
from tessera.models import Listing, Result, TaskLine, Tasks, TaskView
from tessera.queue.models import Lease, Receipt

# The field types that cannot contain a JSON document.
_FLAT: Final = frozenset(("str", "int", "float", "bool", "None", "UnsetType", "list[str]"))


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


class ReceiptsAndLeases(Struct, frozen=True):
    """The result of `submit_and_claim`: a receipt or error for each submit, and the new leases.

    If `leases` is empty, wait `retry_after_seconds` and call `claim_batch`. If claiming failed, no error is
    raised: `leases` is empty and `retry_after_seconds` is 0. If the problem persists, `claim_batch` raises
    the error.
    """

    results: list[Receipt | TesseraError]
    leases: list[Lease]
    retry_after_seconds: int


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


def with_values(response: Any) -> Any:
    """Return a response with all of its raw JSON documents decoded."""
    response_type: type = type(response)
    if response_type is Raw:
        try:
            return msgspec.json.decode(response)
        except RecursionError:
            return call_on_fresh_stack(msgspec.json.decode, response)
    if response_type is list:
        return list(map(with_values, response))
    decoded = {}
    for name in _nested(response_type):
        if value := getattr(response, name):
            decoded[name] = with_values(value)
    return replace(response, **decoded) if decoded else response


@cache
def _nested(model: type) -> tuple[str, ...]:
    """Return the names of a response struct's fields that may contain JSON documents.

    Type annotations are compared as strings, because evaluating them would noticeably slow down CLI commands.
    """
    if not issubclass(model, models.Model):
        return ()
    hints = {
        name: str(hint) for base in reversed(model.__mro__) for name, hint in get_annotations(base).items()
    }
    return tuple(name for name in model.__struct_fields__ if not _FLAT.issuperset(hints[name].split(" | ")))
