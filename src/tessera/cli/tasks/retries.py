"""Show a retried task as one task.

A retry is stored as a new task that replaces the failed one. JSON and CSV have both, but people see only the
retry. A cancelled retry replaces nothing: `tessera status` then counts the failure again.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final, TypeVar

from tessera.cli.common import options
from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_DEFAULT

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.models import FoundTask, TaskLine, TaskView

RETRYABLE: Final = ("dead", "cancelled")
Listed = TypeVar("Listed", "TaskView", "TaskLine", "FoundTask")


def current(store: Tessera, task: TaskView) -> TaskView:
    """Return the retry that has replaced a task, or else the task itself."""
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
            return store.task(task_id, follow=True).task_id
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
