"""Add a task's job, or its delegated parts, to the text of `show`, `logs` and `tasks waits`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import structs

from tessera.cli.common import options, text_layout
from tessera.cli.monitoring import job_rows
from tessera.cli.tasks import retries
from tessera.features.workflows.jobs import UNFINISHED

if TYPE_CHECKING:
    from tessera.library import Tessera

TASKS_MAX: Final = 30  # more than a task may delegate


def show_job(store: Tessera, task_id: str) -> None:
    """Print the tree that a task belongs to, unless the command was given `--json`."""
    for job in () if options.wants_json() else job_rows.read(store, TASKS_MAX, task_id):
        text_layout.write(job_rows.section(job).table())


def show_parts(store: Tessera, task_id: str) -> bool:
    """Print a task's parts, unless the command was given `--json`. Return True if any is unfinished."""
    for job in () if options.wants_json() else job_rows.read(store, TASKS_MAX, task_id):
        current = retries.current(store, store.task(task_id)).task_id
        if parts := [structs.replace(task, depth=0) for task in job.tasks if task.parent_id == current]:
            tree = job_rows.section(structs.replace(job, tasks=parts))
            text_layout.write(structs.replace(tree, title="Parts of this task").table())
            return any(task.stage in UNFINISHED for task in parts)
    return False
