"""Decide who may read a task's steps."""

from __future__ import annotations

from tessera.access.grants import Caller
from tessera.core.errors import Forbidden
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks
from tessera.storage.port import Transaction


def task_with_readable_steps(tx: Transaction, caller: Caller, task_id: str) -> TaskRow:
    """Return a task whose steps the caller may read.

    Steps can reveal the task's input, so a caller who may not see the input gets `Forbidden`. Silently hiding
    the steps instead would make a worker think that none had run, and run them again.
    """
    task = tasks.readable_task(tx, caller, task_id)
    if not tasks.shows_brief(caller, task):
        raise Forbidden(
            "an API key that belongs to a workspace can read a task's steps only while it holds the task's "
            "lease"
        )
    return task
