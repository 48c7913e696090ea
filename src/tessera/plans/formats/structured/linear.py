"""Read Linear's CSV export."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from tessera.plans.formats.structured.builder import Builder, Entry
from tessera.plans.formats.structured.csv_formats import Row
from tessera.plans.model import DONE, DROPPED, Item, Plan

LINEAR: Final = "linear"
LINEAR_TITLE: Final = "title"
_LINEAR_OWN_COLUMNS: Final = frozenset(
    {"team", "estimate", "parent_issue", "canceled", "cycle_number", "blocked_by"}
)
_LINEAR_PRIORITIES: Final = {"0": "no priority", "1": "urgent", "2": "high", "3": "medium", "4": "low"}
_LINEAR_REFERENCE: Final = re.compile(r"[^,;\s]+")


def is_linear(columns: set[str]) -> bool:
    """Return True if these are the columns of a Linear export."""
    return columns >= {"id", LINEAR_TITLE, "status"} and len(columns & _LINEAR_OWN_COLUMNS) > 1


def read_linear(rows: Iterable[Row]) -> Plan:
    """Build a plan from the rows of a Linear export, including parents and blocking links."""
    builder = Builder(LINEAR, is_excerpt=True)
    for row in rows:
        item = Item(
            row.place,
            row.text(LINEAR_TITLE),
            key=row.text("id") or None,
            body=row.text("description"),
            skipped=_linear_skipped(builder, row),
            record=row.record,
        )
        priority = _LINEAR_PRIORITIES.get(row.text("priority"), row.text("priority"))
        after, before = (_LINEAR_REFERENCE.findall(row.text(name)) for name in ("blocked_by", "blocking"))
        builder.add(Entry(item, row.text("parent_issue"), after, before, priority=priority))
    return builder.finish()


def _linear_skipped(builder: Builder, row: Row) -> str | None:
    """Return the reason to skip an issue, or None if it is open.

    Status names differ between teams, so the "Canceled", "Completed" and "Archived" date columns take
    precedence over the status.
    """
    for column, reason in (("canceled", DROPPED), ("completed", DONE), ("archived", "archived")):
        if row.text(column).lower() not in ("", "false"):
            return reason
    return builder.skipped(row.place, row.text("status"))
