"""Print lists of tasks for people, with one row for each of the user's tasks.

A retry is stored as a new task, and is listed in place of the one that it replaces. Coding tasks get a table
of their own, and a team's internal tasks are left out.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from tessera.changes.lookups import coding_queues
from tessera.changes.names import helper_queues
from tessera.cli.common import render
from tessera.cli.tasks import retries
from tessera.cli.tasks.views import TitledTasks
from tessera.models import Overview, TaskLine, TaskView

if TYPE_CHECKING:
    from tessera.library import Tessera


def show(store: Tessera, limit: int, after: str | None, **filters: Any) -> None:
    """Print a page of the tasks that match `filters`."""
    is_filtered = filters["state"] or filters["kind"] or filters["labels"]
    team_queues = [] if is_filtered else coding_queues(store, filters["queue"])
    folded_queues = {*team_queues, *helper_queues(team_queues)}
    listing = retries.Listing()
    lines: dict[str, TaskLine] = {}

    def is_shown(task: TaskView) -> bool:
        if task.queue in folded_queues:  # the team's table finds its rows by their first ids
            return True
        retried_as = lines[task.task_id].requeued_as if task.task_id in lines else None
        return listing.shows(task.task_id, task.state, retried_as=retried_as, retry_of=task.requeued_from)

    def read(limit: int, after: str | None) -> tuple[list[TaskView], str | None]:
        page = store.tasks(limit=limit, after=after, **filters)
        overview = store.overview(limit=limit, after=after, **filters)
        lines.update((line.task_id, line) for line in overview.tasks)
        return list(filter(is_shown, page.tasks)), page.next

    tasks, cursor = retries.filled_page(read, limit, after)
    plain = [task for task in tasks if task.queue not in folded_queues]
    team_table = None
    if len(plain) < len(tasks):
        from tessera.cli.tasks import change_tables

        team_table = change_tables.table(
            store, [task.task_id for task in tasks if task.queue in folded_queues]
        )
    titles = {task_id: line.title for task_id, line in lines.items()}
    render.show(TitledTasks(plain, cursor, titles=titles, team_table=team_table))
    listing.explain()


def show_overview(store: Tessera, limit: int, after: str | None, **filters: Any) -> None:
    """Print a page of the matching tasks with their workers and progress."""
    listing = retries.Listing()

    def is_shown(line: TaskLine, retry_of: str | None) -> bool:
        return listing.shows(line.task_id, line.state, retried_as=line.requeued_as, retry_of=retry_of)

    def read(limit: int, after: str | None) -> tuple[list[TaskLine], str | None]:
        page = store.overview(limit=limit, after=after, **filters)
        predecessors = {}
        if any(line.state == "cancelled" for line in page.tasks):
            tasks = store.tasks(limit=limit, after=after, **filters).tasks
            predecessors = {task.task_id: task.requeued_from for task in tasks}
        return [line for line in page.tasks if is_shown(line, predecessors.get(line.task_id))], page.next

    render.show(Overview(*retries.filled_page(read, limit, after)))
