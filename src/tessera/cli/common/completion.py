"""Shell completion for queue names and task ids."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

import click
from click.shell_completion import CompletionItem

from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX, TASKS_SCANNED_MAX
from tessera.core.states import state_word

if TYPE_CHECKING:
    from tessera.library import Tessera


def queues(store: Tessera, _prefix: str) -> Iterable[tuple[str, str | None]]:
    """Return the queue names to suggest, each paired with None in place of a description."""
    return [(queue.name, None) for queue in store.queues_page(limit=PAGE_MAX).queues]


def tasks(store: Tessera, prefix: str) -> Iterable[tuple[str, str | None]]:
    """Return task ids to suggest, each with the task's state and title as its description.

    Searches the tasks one page at a time, newest first, and returns the first page that has an id starting
    with `prefix`. The result can include ids that do not match, so the caller must filter it.
    """
    page = store.find_tasks(limit=PAGE_MAX)
    for _ in range(TASKS_SCANNED_MAX // PAGE_MAX - 1):
        if page.next is None or any(task.task_id.startswith(prefix) for task in page.tasks):
            break
        page = store.find_tasks(limit=PAGE_MAX, after=page.next)
    return [
        (task.task_id, f"{'waiting' if task.wait_reason else state_word(task.state)}: {task.title}")
        for task in page.tasks
    ]


def suggestions(
    open_store: Callable[[], Tessera],
    prefix: str,
    names: Callable[[Tessera, str], Iterable[tuple[str, str | None]]],
) -> list[CompletionItem]:
    """Call `names` to get candidates for shell completion, and return those that start with `prefix`.

    On an error, return no completions, because an error message would interrupt the user's typing.
    """
    try:
        with open_store() as store:
            found = names(store, prefix)
        return [
            CompletionItem(name, help=description) for name, description in found if name.startswith(prefix)
        ]
    except (TesseraError, OSError, click.ClickException):
        return []
