"""The tasks that landing adds to the store, and how they relate to the user's task.

Each landing is a task, `land:ID`, that depends on the task whose branch it lands. An interrupted landing is
therefore retried like any other task. Work that cannot land goes back to its queue as `againN:ID`. These ids
are derived, so repeating either step after a crash creates no duplicate.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import msgspec

from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import TITLE_CHARS_MAX
from tessera.library import Tessera
from tessera.queue.models import TaskView
from tessera.swarm.runners.work import RETURNED, Returned, split_brief
from tessera.worker import Context

KIND: Final = "land"
TITLE_PREFIX: Final = "Land: "
QUEUE_SUFFIX: Final = ".landing"
TASK_ID_CHARS_MAX: Final = 128
_PREFIXES: Final = re.compile(r"^(land:)?(again\d+:)?")


def queue_for(queue: str) -> str:
    """Return the name of the landing queue for a queue of tasks."""
    return f"{queue}{QUEUE_SUFFIX}"


def define_queue_for(store: Tessera, queue: str) -> str:
    """Create the landing queue for a queue of tasks, if the key may do so, and return its name."""
    with suppress(Forbidden, ScopeDenied):
        store.define_queue(queue_for(queue))
    return queue_for(queue)


def enqueue_landing(store: Tessera, queue: str, task_id: str, title: str, locks: Sequence[str]) -> None:
    """Enqueue the landing of a task's branch. Call this before the task is submitted.

    `locks` are the task's exclusive locks, which it needs again if it is sent back.
    """
    store.enqueue(
        queue=queue_for(queue),
        kind=KIND,
        brief={"task": task_id, "alone": list(locks)},
        task_id=landing_id(task_id),
        depends_on=[task_id],
        title=f"{TITLE_PREFIX}{title}"[:TITLE_CHARS_MAX],
    )


def send_back(store: Tessera, task: TaskView, returned: Returned, title: str, locks: Sequence[str]) -> str:
    """Enqueue the task that fixes work which could not land, and return its id."""
    brief = split_brief(task.brief)[0]
    task_id = _derived_id(f"again{returned.times}", returned.task)
    with suppress(NotFound):  # sent back before a crash, perhaps for a differently worded reason
        return store.task(task_id).task_id
    return store.enqueue(
        queue=task.queue,
        kind=task.kind,
        effect_class=task.effect_class,
        priority=task.priority,
        brief={**brief, RETURNED: msgspec.json.decode(msgspec.json.encode(returned))},
        task_id=task_id,
        title=title,
        alone=list(locks),
    )


def landing_id(task_id: str) -> str:
    """Return the id of the task that lands a task's branch."""
    return _derived_id("land", task_id)


def original_id(task_id: str) -> str:
    """Return the id of the user's task to which a landing or a sent-back task belongs.

    If that id has more than about 120 characters, the result is its hash.
    """
    return _PREFIXES.sub("", task_id)


def attempts_of(task: TaskView) -> list[str]:
    """Return the ids of the user's original task and of each task sent back since, up to `task`."""
    returned = split_brief(task.brief)[1]
    if returned is None or not returned.task:
        return [task.task_id]
    earlier = [_derived_id(f"again{number}", returned.task) for number in range(1, returned.times)]
    return [returned.task, *earlier, task.task_id]


def is_held(context: Context) -> bool:
    """Ask the store whether this worker still holds its lease."""
    task = context.store.task(context.lease.task_id)
    return task.state == "leased" and task.attempts == context.lease.attempts


def _derived_id(prefix: str, task_id: str) -> str:
    derived = f"{prefix}:{task_id}"
    if len(derived) <= TASK_ID_CHARS_MAX:
        return derived
    return f"{prefix}:{hashlib.sha256(task_id.encode()).hexdigest()}"
