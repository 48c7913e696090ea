"""Read Asana's CSV export, or a table with the fields of its API (`gid`, `name`, `completed`)."""

from __future__ import annotations

import re
from collections.abc import Iterable, Set
from typing import Final

from tessera.plans import vocabulary
from tessera.plans.formats.structured.builder import Builder, Entry
from tessera.plans.formats.structured.csv_formats import Row
from tessera.plans.model import DONE, Item, Plan

ASANA: Final = "asana"
ASANA_TITLE: Final = "name"
_ASANA_SECTION: Final = ("section/column", "section", "column")
_ASANA_ID: Final = re.compile(r"\b\d{10,}\b")


def is_asana(columns: set[str]) -> bool:
    """Return True if these are the columns of an Asana export."""
    return ASANA_TITLE in columns and (
        "section/column" in columns
        or ("gid" in columns and not columns.isdisjoint({"completed", "completed_at"}))
        or (columns >= {"task_id", "completed_at"} and not columns.isdisjoint({"notes", "parent_task"}))
    )


def read_asana(rows: Iterable[Row]) -> Plan:
    """Build a plan from the rows of an Asana export.

    Subtasks refer to their parent by title. If several tasks have that title, the closest one above is used.
    """
    builder = Builder(ASANA, is_excerpt=True)
    tasks = list(rows)
    names = {row.text(ASANA_TITLE) for row in tasks}
    earlier: dict[str, Item] = {}
    for row in tasks:
        name = row.text(ASANA_TITLE)
        parent_name = row.text("parent_task", "parent")
        parent = earlier.get(parent_name)
        item = earlier[name] = Item(
            row.place,
            name,
            key=row.text("task_id", "gid") or None,
            body=row.text("notes", "description"),
            skipped=_asana_skipped(builder, row),
            record=row.record,
            parent=parent,
        )
        if not item.skipped and parent and parent.skipped == DONE:
            item.skipped = DONE
            builder.warn(row.place, "subtasks that are open under a completed task are skipped")
        after = _asana_references(row.text("blocked_by_(dependencies)", "blocked_by"), names)
        before = _asana_references(row.text("blocking_(dependencies)", "blocking"), names)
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


def _asana_skipped(builder: Builder, row: Row) -> str | None:
    if row.text("completed_at") or row.text("completed").lower() not in ("", "false", "no", "0"):
        return DONE
    if row.text("resource_subtype") == "section":
        return "not a work item"
    section = row.text(*_ASANA_SECTION)
    state = vocabulary.state_of(section)  # most sections are topics, not states
    if state is None and (guess := vocabulary.likely_state_of(section)) in vocabulary.HELD:
        state = guess
    if state in (None, vocabulary.OPEN):
        return None
    builder.warn(row.place, f"the tasks in the section {section!r} are skipped, although not completed")
    return state


def _asana_references(cell: str, names: Set[str]) -> list[str]:
    """Split a CSV cell into the comma-separated task ids or names that it lists.

    A name may itself contain a comma, so `names` gives the known task names.
    """
    if cell in names:
        return [cell] if cell else []
    return _ASANA_ID.findall(cell) or [part.strip() for part in cell.split(",") if part.strip()]
