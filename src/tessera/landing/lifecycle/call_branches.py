"""Delete the branches of calls that are never merged, once their workflow has been over for a week.

A *call* is a task in which an agent works for a workflow, and the workflow decides whether its branch is
merged. Each call has a file `NAME.id` in the state directory, so its branches are found even after its task
has been removed from the store. The symbolic link `NAME.next` names the one task that may continue its
conversation.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tessera.changes.assignments import UNLANDED_DAYS
from tessera.core.errors import NotFound
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.states import ENDED_STATES
from tessera.core.system.disk_writes import write_atomically
from tessera.core.timestamps import instant_us
from tessera.library import Tessera
from tessera.queue.state.removed_tasks import was_removed
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktrees import name_of

_CALLS: Final = "calls"


def record(repository: Repository, task_id: str) -> None:
    """Note that a call is about to get a branch."""
    (repository.clone.state / _CALLS).mkdir(exist_ok=True)
    write_atomically(repository.clone.state / _CALLS / f"{name_of(task_id)}.id", task_id.encode())


def may_continue(repository: Repository, call_id: str, task_id: str) -> bool:
    """Return True for the first task that asks to continue a call's conversation. It cannot branch."""
    path = repository.clone.state / _CALLS / f"{name_of(call_id)}.next"
    path.parent.mkdir(exist_ok=True)
    with suppress(FileExistsError):
        path.symlink_to(task_id)
    return str(path.readlink()) == task_id


def is_abandoned(store: Tessera, task_id: str) -> bool:
    """Return True if a call's outermost workflow has ended long enough ago, or retention has removed it."""
    try:
        task = store.task(task_id)
        while task.parent_id is not None:
            task = store.task(task.parent_id, follow=True)
    except NotFound as error:  # otherwise the call is another store's
        return was_removed(error)
    age_us = instant_us(store.counts().as_of) - instant_us(task.updated_at)
    return task.state in ENDED_STATES and age_us > UNLANDED_DAYS * DAY_SECONDS * SECOND_US


def delete_abandoned(store: Tessera, repository: Repository) -> None:
    """Delete the branches of abandoned calls. A branch that is checked out stays."""
    for path in (repository.clone.state / _CALLS).glob("*.id"):
        if is_abandoned(store, path.read_text()):
            tips = repository.branches.of_task(path.stem)
            kept = [
                name for name, tip in tips.items() if not repository.branches.delete(name, if_part_of=tip)
            ]
            if not kept:
                path.with_suffix(".next").unlink(missing_ok=True)
                path.unlink(missing_ok=True)
