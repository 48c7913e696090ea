"""Read and dismiss any number of doubts, page by page, for the command line and the web UI.

A doubt is a stored warning that a durable task might behave differently after it has resumed. Doubts of the
same origin share a `cause` id.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from tessera import models
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items

if TYPE_CHECKING:
    from tessera.library import Tessera


def all_doubted(store: Tessera, cause: str | None) -> Iterator[models.DoubtedTask]:
    """Yield the tasks with open doubts, newest first."""
    return all_items(store.doubted_tasks, cause, limit=PAGE_MAX)


def dismiss_all(
    store: Tessera, tasks: Iterable[models.DoubtedTask], cause: str | None, until: str
) -> set[str]:
    """Dismiss the doubts that some tasks had at a time, and return the ids of the tasks that changed."""
    task_ids = [task.task_id for task in tasks]
    dismissed: set[str] = set()
    for start in range(0, len(task_ids), PAGE_MAX):
        dismissed.update(store.dismiss_doubts(task_ids[start : start + PAGE_MAX], cause=cause, until=until))
    return dismissed
