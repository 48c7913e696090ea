"""Show the user's own tasks and queues in place of those that a team adds. JSON keeps the stored names."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import structs

from tessera.changes.names import LIMITS_QUEUE, helper_queues
from tessera.cli.monitoring.rows import Row
from tessera.monitoring.attention import Problem


class OwnNames:
    """Translates internal names.

    Attributes:
        ids: The user's task for each round or landing.
        queues: The user's queue for each internal one, or "" if it serves all of them.
    """

    def __init__(self, teams: Iterable[str], ids: Mapping[str, str]) -> None:
        self.ids = ids
        self.queues = {helper: name for name in teams for helper in helper_queues([name])}
        self.queues[LIMITS_QUEUE] = ""

    def task(self, task_id: str) -> str:
        """Return the id by which the user knows a task."""
        return self.ids.get(task_id, task_id)

    def row(self, row: Row) -> Row:
        """Translate a row whose last cell is its queue. Keys still act on the stored task."""
        *cells, queue = row.cells
        shown_id = row.shown_id or self.task(row.task_id)
        return structs.replace(row, cells=(*cells, self.queues.get(queue, queue)), shown_id=shown_id)

    def problem(self, problem: Problem) -> Problem:
        """Translate a problem's queue and command."""
        queue = problem.queue or ""
        command = " ".join(map(self.task, problem.command.split(" ")))
        if problem.type == "stalled" and queue in self.queues:
            command = "tessera up"
        return structs.replace(problem, command=command, queue=self.queues.get(queue, queue))
