"""Read the CSV exports of Jira, Linear and Asana as plans.

Cells are looked up by column name. Several columns may have the same name, so each name maps to a list of
values.
"""

from __future__ import annotations

import csv
import io
import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Set
from itertools import islice
from typing import Final, NamedTuple

from tessera.core.errors import InvalidRequest
from tessera.core.limits import BRIEF_BYTES_MAX
from tessera.plans import vocabulary
from tessera.plans.model import DONE, DROPPED, Item, Place, Plan, Remark
from tessera.plans.records.csv_text import SEPARATORS, TITLE_ROWS_MAX, field_name, read_rows
from tessera.plans.structured.builder import Builder, Entry, body

_HEAD_CHARS: Final = 256 << 10
_MARKDOWN: Final = re.compile(r"```|~~~|[-*+] ")
_TABLE_RULE: Final = re.compile(r"[\s|:]*-+[\s:]*\|")
_AMOUNT: Final = re.compile(r"[\d\s.,:%$€£]*")
_TOTAL: Final = re.compile(r"\b(?:sub)?totals?\b", re.IGNORECASE)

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

LINEAR: Final = "linear"
LINEAR_TITLE: Final = "title"
_LINEAR_OWN_COLUMNS: Final = frozenset(
    {"team", "estimate", "parent_issue", "canceled", "cycle_number", "blocked_by"}
)
_LINEAR_PRIORITIES: Final = {"0": "no priority", "1": "urgent", "2": "high", "3": "medium", "4": "low"}
_LINEAR_REFERENCE: Final = re.compile(r"[^,;\s]+")

ASANA: Final = "asana"
ASANA_TITLE: Final = "name"
_ASANA_SECTION: Final = ("section/column", "section", "column")
_ASANA_ID: Final = re.compile(r"\b\d{10,}\b")


class Header(NamedTuple):
    """The row that names the columns."""

    separator: str
    number: int
    names: list[str]  # normalized, such as `issue_key`
    written: list[str]


class Row(NamedTuple):
    """The non-empty cells of a row, by normalized column name."""

    place: Place
    cells: dict[str, list[str]]
    record: dict[str, str]  # by column name as written

    def text(self, *names: str) -> str:
        """Return the first non-empty value in the columns called `names`, or "" if there is none."""
        return next(iter(self.values_of(*names)), "")

    def values_of(self, *names: str) -> list[str]:
        """Return all values in these columns."""
        return [cell for name in names for cell in self.cells.get(name, ())]


def first_lines(text: str) -> list[str]:
    """Return the first lines of `text`, in which to search for the CSV header row."""
    csv.field_size_limit(BRIEF_BYTES_MAX)
    return list(islice(io.StringIO(text[:_HEAD_CHARS], newline=""), 2 * TITLE_ROWS_MAX))


def find_header(text: str, matches: Callable[[set[str]], bool]) -> Header | None:
    """Return the first CSV row whose set of column names satisfies `matches`, or None.

    Returns None for a Markdown table, which would otherwise pass as pipe-separated CSV.
    """
    lines = first_lines(text)
    for separator in SEPARATORS:
        for number, cells in islice(read_rows(lines, separator, strict=False), TITLE_ROWS_MAX):
            names = [*map(_column_name, cells)]
            if matches(set(names)):
                is_markdown = separator == "|" and _TABLE_RULE.match("".join(lines[number : number + 1]))
                return None if is_markdown else Header(separator, number, names, cells)
            if cells and _MARKDOWN.match(cells[0]):
                break
    return None


def rows_below(text: str, file: str, head: Header) -> Iterator[Row]:
    """Yield the non-empty rows below the header. Raise `InvalidRequest` for malformed CSV."""
    reader = csv.reader(io.StringIO(text, newline=""), delimiter=head.separator, strict=True)
    place = Place(file, 1)
    try:
        for number, cells in enumerate(reader, 1):
            if any(cell.strip() for cell in cells[len(head.names) :]) and number > head.number:
                raise InvalidRequest(
                    f"{place}: the row has more cells than the header: "
                    "put quotes around any cell that contains the separator"
                )
            named: dict[str, list[str]] = {}
            for name, cell in zip(head.names, cells, strict=False):
                if cell := cell.strip():
                    named.setdefault(name, []).append(cell.replace("\r\n", "\n").replace("\r", "\n"))
            # Concatenated exports repeat their header.
            is_header = [*map(_column_name, cells[:3])] == head.names[:3]
            if named and number > head.number and not is_header:
                record = {name: cell for name, cell in zip(head.written, cells, strict=False) if cell}
                yield Row(place, named, record)
            place = Place(file, reader.line_num + 1)
    except csv.Error as error:
        raise InvalidRequest(f"{place}: invalid CSV: {error}: check for a missing quote") from None


def warn_of_totals(plan: Plan) -> None:
    """Warn of tasks whose rows have only a label and numbers, like the totals that a spreadsheet adds."""
    items = [item for item in plan.items if item.is_open]
    bare = [item for item in items if _has_only_amounts(item)]
    is_exception = len(bare) == 1 and len(items) > 1
    for item in bare:
        if _TOTAL.search(item.title) or (is_exception and item is items[-1]):
            text = f"{item.label} looks like a row of totals, but becomes a task. Delete it if it is not work"
            plan.remarks.append(Remark(item.place, text, is_warning=True, is_unclear=True))


def _has_only_amounts(item: Item) -> bool:
    """Return True if at most one cell of an item's row is not a number."""
    return sum(not _AMOUNT.fullmatch(str(cell)) for cell in item.record.values()) <= 1


def _column_name(cell: str) -> str:
    return field_name(unicodedata.normalize("NFKC", cell))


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
                parent=row.text("parent", "parent_id", "parent_key", "custom_field_(epic_link)", "epic_link"),
                after=row.values_of(*_JIRA_AFTER),
                before=row.values_of(*_JIRA_BEFORE),
                names=[key, number, row.text("custom_field_(epic_name)", "epic_name")],
                is_epic=row.text("issue_type", "work_type").lower() == "epic",
                priority=row.text("priority"),
            )
        )
    return builder.finish()


def _jira_skipped(builder: Builder, row: Row) -> str | None:
    """Return the reason to skip an issue, or None if it is open.

    Status names differ between Jira sites, so the "Status Category" and "Resolution" columns help decide.
    """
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


def is_asana(columns: set[str]) -> bool:
    """Return True if these are the columns of an Asana export, or the fields of its API."""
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
