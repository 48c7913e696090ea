"""Add a task's job, or its delegated parts, to the text of `show`, `logs` and `tasks waits`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import structs

from tessera.cli.common import options, text_layout
from tessera.cli.monitoring import job_rows

if TYPE_CHECKING:
    from tessera.library import Tessera

TASKS_MAX: Final = 30  # more than a task may delegate


def show_job(store: Tessera, task_id: str) -> None:
    """Print the tree that a task belongs to, unless the command was given `--json`."""
    for job in () if options.wants_json() else job_rows.read(store, TASKS_MAX, task_id):
        text_layout.write(job_rows.section(job).table())


def show_parts(store: Tessera, task_id: str) -> bool:
    """Print a task's delegated parts, unless the command was given `--json`. Return True if it has any."""
    for job in () if options.wants_json() else job_rows.read(store, TASKS_MAX, task_id):
        current = store.task(task_id, follow=True).task_id
        if parts := [task for task in job.tasks if task.parent_id == current]:
            tree = job_rows.section(
                structs.replace(job, tasks=[structs.replace(each, depth=0) for each in parts])
            )
            text_layout.write(structs.replace(tree, title="Delegated parts").table())
            return True
    return False
