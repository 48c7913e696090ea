"""Read Jira's CSV export.

Status names differ between Jira sites, so the "Status Category" and "Resolution" columns also help decide
whether an issue is finished.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from tessera.plans import vocabulary
from tessera.plans.formats.structured.builder import Builder, Entry, body
from tessera.plans.formats.structured.csv_formats import Row
from tessera.plans.model import DONE, DROPPED, Item, Plan

JIRA: Final = "jira"
JIRA_TITLE: Final = "summary"
# An outward link reads "this issue blocks that one", or "this issue depends on that one".
_JIRA_AFTER: Final = (
    "inward_issue_link_(blocks)",
    "inward_issue_link_(blocker)",
    "outward_issue_link_(depends)",
    "outward_issue_link_(dependency)",
)
_JIRA_BEFORE: Final = (
    "outward_issue_link_(blocks)",
    "outward_issue_link_(blocker)",
    "inward_issue_link_(depends)",
    "inward_issue_link_(dependency)",
)
_JIRA_LINK: Final = re.compile(r"(?:in|out)ward_issue_link_\((.+)\)")
_JIRA_KNOWN_LINKS: Final = frozenset(
    {"blocks", "blocker", "depends", "dependency", "relates", "cloners", "duplicate"}
)


def is_jira(columns: set[str]) -> bool:
    """Return True if these are the columns of a Jira export."""
    return JIRA_TITLE in columns and not columns.isdisjoint(
        {"issue_key", "issue_id", "issue_type", "work_item_key"}
    )


def read_jira(rows: Iterable[Row]) -> Plan:
    """Build a plan from the rows of a Jira export, keeping the issues' parents and dependencies."""
    builder = Builder(JIRA, is_excerpt=True)
    for row in rows:
        key = row.text("issue_key", "work_item_key", "key")
        number = row.text("issue_id", "work_item_id")
        criteria = row.text("custom_field_(acceptance_criteria)", "acceptance_criteria")
        item = Item(
            row.place,
            row.text(JIRA_TITLE),
            key=key or number or None,
            body=body(row.text("description"), [("Acceptance criteria", criteria)]),
            skipped=_jira_skipped(builder, row),
            record=row.record,
        )
        for link in filter(None, map(_JIRA_LINK.fullmatch, row.cells)):
            if not item.skipped and link[1] not in _JIRA_KNOWN_LINKS:
                builder.warn(row.place, f"unknown link type {link[1]!r}: such links make no task wait")
        builder.add(
            Entry(
                item,
                row.text("parent", "parent_id", "parent_key", "custom_field_(epic_link)", "epic_link"),
                row.values_of(*_JIRA_AFTER),
                row.values_of(*_JIRA_BEFORE),
                names=[key, number, row.text("custom_field_(epic_name)", "epic_name")],
                is_epic=row.text("issue_type", "work_type").lower() == "epic",
                priority=row.text("priority"),
            )
        )
    return builder.finish()


def _jira_skipped(builder: Builder, row: Row) -> str | None:
    status = row.text("status")
    resolution = row.text("resolution")
    state = vocabulary.state_of(status)
    category = vocabulary.state_of(row.text("status_category"))
    is_resolved = resolution.lower() not in ("", "unresolved") or bool(row.text("resolved"))
    if category == DONE or (is_resolved and category is None and state != vocabulary.OPEN):
        return DROPPED if DROPPED in (state, vocabulary.state_of(resolution)) else DONE
    if is_resolved and state != DONE:
        builder.warn(row.place, f"issues in the status {status!r} have a resolution, which is ignored")
    if not status and category is None:
        builder.warn(row.place, "issues without a status are treated as open")
    return None if category and state is None else builder.skipped(row.place, status)
