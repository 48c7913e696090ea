"""Extra details for a task's page in the web UI."""

from __future__ import annotations

from msgspec import Struct

from tessera.access.grants import Caller
from tessera.core.runtime import Runtime
from tessera.core.states import FAILED
from tessera.monitoring.triage.search import titles
from tessera.queue.leasing import handover
from tessera.queue.lineage.links import has_dead_waiter
from tessera.queue.models import Progress, TaskRef
from tessera.queue.state import tasks
from tessera.queue.state.lineages import successors
from tessera.storage.port import Transaction


class About(Struct, frozen=True):
    """Extra details of a task, such as its title and progress.

    `successor_id` is the task's most recent requeued copy.
    """

    title: str
    successor_id: str | None
    progress: Progress | None
    died_downstream: bool  # whether a parent or dependent died without its result and was not requeued


def about(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskRef) -> About:
    """Return the extra details for a task's page in the web UI.

    The caller must be able to read the task's queue.
    """
    task = tasks.readable_task(tx, caller, request.task_id)
    return About(
        title=titles(tx, caller, [task]).get(task.serial, ""),
        successor_id=successors(tx, [task]).get(task.serial),
        progress=handover.progress(tx.one("progress_of", serial=task.serial)),
        died_downstream=task.state in FAILED and has_dead_waiter(tx, task),
    )
