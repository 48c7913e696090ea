"""The parts of which the dashboard consists: rows, sections, and what it shows about coding agents."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from msgspec import Struct, structs

from tessera.changes.names import LIMITS_QUEUE, helper_queues
from tessera.cli.common.text_layout import Group, Renderable, Table, Text
from tessera.monitoring.attention import Problem

if TYPE_CHECKING:
    from tessera.monitoring.attention import Finding
    from tessera.team.supervisor.report import Report

ROWS_MAX: Final = 50  # per section
PULL_REQUESTS: Final = "Pull requests"  # the title of their section
_MARKS: Final = {"what": "*", "progress": "*", "details": "*", "directory": "-"}  # see `text_layout`


class Row(Struct, frozen=True):
    """A dashboard row.

    Besides its text, a row holds the id of the queue, task, question or session that it describes, so that
    keyboard shortcuts can act on the selected row.
    """

    id: str  # stays the same across refreshes
    cells: tuple[str, ...]
    queue: str = ""
    task_id: str = ""
    question_id: str = ""
    is_review: bool = False
    dead: bool = False
    cause: str = ""  # set if the row stands for several dead tasks
    session: str = ""  # the name of a live session
    shown_id: str = ""  # printed in place of `task_id`


class Section(Struct, frozen=True):
    """A titled table."""

    title: str
    columns: tuple[str, ...]
    rows: Sequence[Row]
    empty: str  # shown if there are no rows
    is_tree: bool = False  # its rows are already limited, and must not be cut

    def table(self, limit: int | None = None) -> Renderable:
        """Return the section as a plain table that includes task ids."""
        rows = [(*row.cells, row.shown_id or row.task_id) for row in self.rows[:limit]]
        columns = [name + _MARKS.get(name, "") for name in self.columns]
        table = Table([*columns, "task" if any(row.task_id for row in self.rows) else ""], rows)
        return Group(Text(), Text(self.title, "bold"), table if rows else Text(self.empty))


class OwnNames:
    """Translates the names of internal tasks and queues to those that the user knows.

    Attributes:
        teams: The queues of coding agents.
        ids: The id of each retried change, by that of its newest task.
        queues: The user's queue for each internal one, or "" if it serves all of them.
    """

    def __init__(self, teams: Collection[str], ids: Mapping[str, str]) -> None:
        self.teams = teams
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
        return structs.replace(problem, command=command, queue=self.queues.get(queue, queue))


class TeamState(Struct, frozen=True):
    """The state of a store's teams. The defaults describe a store that has none.

    Attributes:
        own_ids: The id of each retried change, by that of its newest task.
        blocked_tasks: The number of tasks that a failed dependency blocks.
        idle: Live sessions without a task, and paused accounts.
        tallies: Further lines of the headline, for the teams that `report` does not cover.
        reviews: Pull requests that wait for a person.
    """

    own_ids: dict[str, str] = {}
    blocked_tasks: int = 0
    findings: list[Finding] = []
    idle: list[Row] = []
    tallies: str = ""
    sections: list[Section] = []
    reviews: list[Problem] = []
    report: Report | None = None
