"""List a team's stored tasks, and read their titles."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX
from tessera.core.names import CALL_KIND
from tessera.core.operations.paging import all_items
from tessera.core.text.safe_text import shortened
from tessera.landing.lifecycle import tasks as landing_tasks
from tessera.landing.lifecycle.work import title_of
from tessera.library import Tessera
from tessera.models import FoundTask
from tessera.queue.models import Lease, TaskView

TITLE_CHARS: Final = 100
ID_CHARS: Final = 10


def tasks_in(store: Tessera, queue: str, state: str) -> Iterator[TaskView]:
    """Yield all tasks in `queue` that have the given `state`, oldest first."""
    return all_items(store.tasks, queue, state, limit=PAGE_MAX)


def find_all(store: Tessera, queue: str, **filters: Any) -> Iterator[FoundTask]:
    """Yield all tasks of a queue that match the filters of `find_tasks`, oldest first."""
    return all_items(store.find_tasks, queue=queue, sort="oldest", limit=PAGE_MAX, **filters)


def with_id(title: str, task: TaskView | Lease) -> str:
    """Add the start of the task's id to the title of a workflow's call, since many calls share a title."""
    short_id = landing_tasks.original_id(task.task_id)[:ID_CHARS]
    return f"{title} [{short_id}]" if task.kind == CALL_KIND else title


def read_title(store: Tessera, task_id: str) -> str:
    """Return a task's short title, or its id if it has none.

    For a merge task, return the title of the task whose branch it merges.
    """
    with suppress(TesseraError):
        for task in store.find_tasks(id_prefix=task_id, limit=1).tasks:
            title = task.title.removeprefix(
                landing_tasks.TITLE_PREFIX if task.kind == landing_tasks.KIND else ""
            )
            return shortened(title_of(title, store.task(task_id).brief) or task_id, TITLE_CHARS)
    return task_id
