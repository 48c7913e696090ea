"""Read Asana's CSV export, or a table with the fields of its API (`gid`, `name`, `completed`)."""

from __future__ import annotations

import re
from collections.abc import Iterable, Set
from typing import Final

from tessera.plans import vocabulary
from tessera.plans.formats.structured.builder import Builder, Entry
from tessera.plans.formats.structured.tables import Row
from tessera.plans.model import DONE, Item, Plan

NAME: Final = "asana"
TITLE: Final = "name"
_SECTION: Final = ("section/column", "section", "column")
_ID: Final = re.compile(r"\b\d{10,}\b")


def matches(columns: set[str]) -> bool:
    """Return True if these are the columns of an Asana export."""
    return TITLE in columns and (
        "section/column" in columns
        or ("gid" in columns and not columns.isdisjoint({"completed", "completed_at"}))
        or (columns >= {"task_id", "completed_at"} and not columns.isdisjoint({"notes", "parent_task"}))
    )


def read(rows: Iterable[Row]) -> Plan:
    """Build a plan from the rows of an Asana export.

    Subtasks refer to their parent by title. If several tasks have that title, the closest one above is used.
    """
    builder = Builder(NAME, is_excerpt=True)
    tasks = list(rows)
    names = {row.text(TITLE) for row in tasks}
    earlier: dict[str, Item] = {}
    for row in tasks:
        name = row.text(TITLE)
        parent_name = row.text("parent_task", "parent")
        parent = earlier.get(parent_name)
        item = earlier[name] = Item(
            row.place,
            name,
            key=row.text("task_id", "gid") or None,
            body=row.text("notes", "description"),
            skipped=_skipped(builder, row),
            record=row.record,
            parent=parent,
        )
        if not item.skipped and parent and parent.skipped == DONE:
            item.skipped = DONE
            builder.warn(row.place, "subtasks that are open under a completed task are skipped")
        after = _references(row.text("blocked_by_(dependencies)", "blocked_by"), names)
        before = _references(row.text("blocking_(dependencies)", "blocking"), names)
        builder.add(
            Entry(
                item,
                "" if parent else parent_name,
                after,
                before,
                names=[item.key or "", name],
                priority=row.text("priority"),
            )
        )
    return builder.finish()


def _skipped(builder: Builder, row: Row) -> str | None:
    if row.text("completed_at") or row.text("completed").lower() not in ("", "false", "no", "0"):
        return DONE
    if row.text("resource_subtype") == "section":
        return "not a work item"
    section = row.text(*_SECTION)
    state = vocabulary.state_of(section)  # most sections are topics, not states
    if state is None and (guess := vocabulary.likely_state_of(section)) in vocabulary.HELD:
        state = guess
    if state in (None, vocabulary.OPEN):
        return None
    builder.warn(row.place, f"the tasks in the section {section!r} are skipped, although not completed")
    return state


def _references(cell: str, names: Set[str]) -> list[str]:
    """Split a CSV cell into the comma-separated task ids or names that it lists.

    A name may itself contain a comma, so `names` gives the known task names.
    """
    if cell in names:
        return [cell] if cell else []
    return _ID.findall(cell) or [part.strip() for part in cell.split(",") if part.strip()]
