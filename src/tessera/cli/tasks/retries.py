"""How commands present retries: which try stands for a task, and what a new retry would replay.

A retry is stored as a new task that replaces the failed one. JSON and CSV have both, but people see only the
retry. A cancelled retry replaces nothing: `tessera status` then counts the failure again.

A retry of a durable task replays its recorded steps instead of running them again. The API calls a retry
`requeue`, and a failed task `dead`.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, TypeVar

import click

from tessera.cli.common import options
from tessera.cli.common.command_lines import command
from tessera.core.errors import Forbidden, InvalidRequest, ScopeDenied, TesseraError
from tessera.core.limits import PAGE_DEFAULT
from tessera.core.names import SUSPECT_PREFIX
from tessera.core.states import ENDED_STATES
from tessera.core.text.safe_text import visible

if TYPE_CHECKING:
    from tessera.changes.models import StoredChange
    from tessera.library import Tessera
    from tessera.models import FoundTask, TaskLine, TaskView

RETRYABLE: Final = ("dead", "cancelled")
Listed = TypeVar("Listed", "TaskView", "TaskLine", "FoundTask")
TASKS_CHECKED_MAX: Final = 5  # each costs a few requests
_CHOICE: Final = (
    "--from-failure discards these steps, without undoing their effects. If one has reversed earlier work, "
    "as a refund does, use --from-scratch."
)


def ended_change(store: Tessera, task: TaskView) -> StoredChange | None:
    """Return the change of a task that has ended, if it has one. It may continue in another task."""
    from tessera.changes.lookups import find_change

    with suppress(TesseraError):  # the command can do with the task itself
        return find_change(store, task.task_id) if task.state in ENDED_STATES else None
    return None


def current(store: Tessera, task: TaskView) -> TaskView:
    """Return the retry that has replaced a task, or else the task itself. A change has its newest task."""
    if found := ended_change(store, task):
        return found.task
    if task.state in RETRYABLE:
        with suppress(TesseraError):  # the retry may be in a queue that this key cannot read
            latest = store.task(task.task_id, follow=True)
            while latest.state == "cancelled" and latest.requeued_from and latest.task_id != task.task_id:
                latest = store.task(latest.requeued_from)
            if latest.state != "cancelled":
                return latest
    return task


def latest_id(store: Tessera, task_id: str, *, or_cancelled: bool = True) -> str:
    """Return the id of the retry that has replaced a task, or else `task_id`, which may be unknown."""
    with suppress(TesseraError):
        if or_cancelled:
            task = store.task(task_id, follow=True)
            found = ended_change(store, task)
            return (found.task if found else task).task_id
        return current(store, store.task(task_id)).task_id
    return task_id


class Listing:
    """Decides which tasks of a list to show. It must see a failed task before that task's cancelled retry."""

    def __init__(self) -> None:
        self._unsuccessful: set[str] = set()
        self.has_omitted = False

    def shows(self, task_id: str, state: str, *, retried_as: str | None, retry_of: str | None) -> bool:
        """Return False if another task stands for this one."""
        if state in RETRYABLE:
            self._unsuccessful.add(task_id)
        is_omitted = bool(retried_as) or (state == "cancelled" and retry_of in self._unsuccessful)
        self.has_omitted |= is_omitted
        return not is_omitted

    def explain(self) -> None:
        """Say how to see the omitted tasks, if there are any."""
        if self.has_omitted:
            options.hint("A retried task is listed once, in its current state. --json lists every try.")


def filled_page(
    read: Callable[[int, str | None], tuple[list[Listed], str | None]], limit: int, after: str | None
) -> tuple[list[Listed], str | None]:
    """Return up to `limit` tasks and the next cursor, from a `read(limit, after)` that omits some tasks."""
    tasks, after = read(limit, after)
    while after is not None and len(tasks) < limit:
        more, after = read(max(limit, PAGE_DEFAULT), after)
        tasks += more
    if len(tasks) > limit:
        return tasks[:limit], tasks[limit - 1].task_id
    return tasks, after


def announce_handled_failures(
    store: Tessera, task_ids: Sequence[str], *, downstream: bool, from_failure: bool, asks: bool
) -> None:
    """List the steps that a retry discards or replays. With `asks`, a terminal must confirm discarding."""
    from tessera.monitoring.triage.bulk_requeue import summarize_handled

    for task_id in task_ids[:TASKS_CHECKED_MAX]:
        with suppress(TesseraError):  # the retry reports it
            _warn_of_replay(store, task_id)
    try:
        handled_failures = store.preview_requeue(task_ids, downstream=downstream, from_failure=from_failure)
    except (Forbidden, InvalidRequest, ScopeDenied):  # a dry run needs no admin key, and no recent service
        if from_failure:
            raise
        return
    for first, others, steps in summarize_handled(handled_failures):
        more = f" and {others:,} more" if others else ""
        _notify(f"{first.task_id}  {first.title}{more}")
        if not from_failure:
            _notify(f"  {first.warning}")
        _notify(f"  Steps after the failure: {steps}")
    if not handled_failures:
        return
    _notify(_CHOICE)
    if from_failure and asks and sys.stdin.isatty():
        click.confirm("Continue from the failure?", abort=True, err=True)


def _warn_of_replay(store: Tessera, task_id: str) -> None:
    """Warn if the task has failed on recorded results, which the retry would get again."""
    if step := _blamed_step(store, task_id):
        _notify(f"{task_id} failed outside its steps, and a retry only replays their recorded results.")
        _notify("  If one of those is the cause, such as a model's invalid answer, it will fail again.")
        _notify(f"  To get a new result: {command('retry', task_id, '--from-step', step)}")


def _blamed_step(store: Tessera, task_id: str) -> str | None:
    """Return the step that a failed task's last attempt has named as the likely cause."""
    # The worker records its suspicion as an internal step, whose output names the suspected step.
    rows = store.steps(task_id, limit=1, from_last=SUSPECT_PREFIX).steps
    if not rows or not rows[0].key.startswith(SUSPECT_PREFIX) or rows[0].inherited:
        return None
    task = store.task(task_id)
    return str(rows[0].output) if task.state == "dead" and task.attempts == rows[0].attempt else None


def _notify(line: str) -> None:
    click.echo(visible(line), err=True)
