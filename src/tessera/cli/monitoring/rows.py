"""The rows and sections of which the dashboard consists."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from tessera.cli.common.text_layout import Group, Renderable, Table, Text

ROWS_MAX: Final = 50  # per section
PULL_REQUESTS: Final = "Pull requests"  # the title of their section
_MARKS: Final = {"what": "*", "progress": "*", "details": "*", "directory": "-"}  # see `table_fitting`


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
