"""Look up a team's tasks, their titles and their questions.

A task's `brief` is its input. A *call* is the task of an agent that works for a workflow.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from tessera.changes.problems import agrees_to_replace
from tessera.core.errors import Forbidden, ScopeDenied, TesseraError
from tessera.core.limits import PAGE_MAX
from tessera.core.names import CALL_KIND, LANDING_KIND, LANDING_QUEUE_SUFFIX, LAPSED
from tessera.core.paging import all_items
from tessera.core.text.safe_text import shortened
from tessera.landing.lifecycle.work import title_of
from tessera.library import Tessera
from tessera.models import FoundTask
from tessera.queue.models import Lease, Question, TaskView

if TYPE_CHECKING:
    from tessera.repository.git.command import Git
    from tessera.worker import Context

TITLE_PREFIX: Final = "Land: "  # of a workflow's landing
TITLE_CHARS: Final = 100
ID_CHARS: Final = 10


def queue_for(queue: str) -> str:
    """Return the name of the queue for the checks and landings that the workflows of `queue` ask for."""
    return f"{queue}{LANDING_QUEUE_SUFFIX}"


def define_queue_for(store: Tessera, queue: str) -> str:
    """Create the queue that `queue_for` names, if the API key may do so. Return its name."""
    with suppress(Forbidden, ScopeDenied):
        store.define_queue(queue_for(queue))
    return queue_for(queue)


def is_held(context: Context) -> bool:
    """Ask the store whether this worker still holds its lease. Reclaim one that lapsed in a pause."""
    task = context.store.task(context.lease.task_id)
    if task.state == "leased" and task.attempts == context.lease.attempts:
        return True
    return task.last_error == LAPSED and context.held_lease.reclaim(context.store)


def tasks_in(store: Tessera, queue: str, state: str) -> Iterator[TaskView]:
    """Yield all tasks in `queue` that have the given `state`, oldest first."""
    return all_items(store.tasks, queue, state, limit=PAGE_MAX)


def find_all(store: Tessera, queue: str, **filters: Any) -> Iterator[FoundTask]:
    """Yield all tasks of a queue that match the filters of `find_tasks`, oldest first."""
    return all_items(store.find_tasks, queue=queue, sort="oldest", limit=PAGE_MAX, **filters)


def with_id(title: str, task: TaskView | Lease) -> str:
    """Add the start of the task's id to the title of a workflow's call, since many calls share a title."""
    return f"{title} [{task.task_id[:ID_CHARS]}]" if task.kind == CALL_KIND else title


def read_title(store: Tessera, task_id: str) -> str:
    """Return a task's short title, or its id if it has none.

    For a workflow's landing, return the title of the call whose branch it merges.
    """
    with suppress(TesseraError):
        for task in store.find_tasks(id_prefix=task_id, limit=1).tasks:
            title = task.title.removeprefix(TITLE_PREFIX if task.kind == LANDING_KIND else "")
            return shortened(title_of(title, store.task(task_id).brief) or task_id, TITLE_CHARS)
    return task_id


def leased_title(context: Context) -> str:
    """Return the title of the task that is running, or its id if it has none."""
    return title_of(context.handover.title, context.lease.brief) or context.lease.task_id


def replaceable_files(context: Context, git: Git, before: str, after: str) -> list[str]:
    """Return the files between two commits if the user lets them lose content that git does not see."""
    is_agreed = any(map(agrees_to_replace, own_questions(context)))
    return git.changed_files(before, after) if is_agreed else []


def own_questions(context: Context, purpose: str | None = None) -> list[Question]:
    """Return the questions that the running task has asked in this phase, optionally for one `purpose`.

    Its handover also has those of the task from which it was requeued.
    """
    return [
        question
        for question in context.handover.questions
        if question.task_id == context.lease.task_id and purpose in (None, question.purpose)
    ]
