"""Read Linear's CSV export."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from tessera.plans.formats.structured.builder import Builder, Entry
from tessera.plans.formats.structured.tables import Row
from tessera.plans.model import DONE, DROPPED, Item, Plan

NAME: Final = "linear"
TITLE: Final = "title"
_OWN_COLUMNS: Final = frozenset(
    {"team", "estimate", "parent_issue", "canceled", "cycle_number", "blocked_by"}
)
_PRIORITIES: Final = {"0": "no priority", "1": "urgent", "2": "high", "3": "medium", "4": "low"}
_REFERENCE: Final = re.compile(r"[^,;\s]+")


def matches(columns: set[str]) -> bool:
    """Return True if these are the columns of a Linear export."""
    return columns >= {"id", TITLE, "status"} and len(columns & _OWN_COLUMNS) > 1


def read(rows: Iterable[Row]) -> Plan:
    """Build a plan from the rows of a Linear export, including parents and blocking links."""
    builder = Builder(NAME, is_excerpt=True)
    for row in rows:
        item = Item(
            row.place,
            row.text(TITLE),
            key=row.text("id") or None,
            body=row.text("description"),
            skipped=_skipped(builder, row),
            record=row.record,
        )
        priority = _PRIORITIES.get(row.text("priority"), row.text("priority"))
        after, before = (_REFERENCE.findall(row.text(name)) for name in ("blocked_by", "blocking"))
        builder.add(Entry(item, row.text("parent_issue"), after, before, priority=priority))
    return builder.finish()


def _skipped(builder: Builder, row: Row) -> str | None:
    """Return the reason to skip an issue, or None if it is open.

    Status names differ between teams, so the "Canceled", "Completed" and "Archived" date columns take
    precedence over the status.
    """
    for column, reason in (("canceled", DROPPED), ("completed", DONE), ("archived", "archived")):
        if row.text(column).lower() not in ("", "false"):
            return reason
    return builder.skipped(row.place, row.text("status"))
