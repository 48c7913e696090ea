"""Read a plan (a to-do list) from Markdown tables with a task in each row.

Each useful column has a *role*, such as "title" or "status", which is recognized by its name or its cells. A
*legend* is a table that only explains status symbols.
"""

from __future__ import annotations

import re
from typing import Final

from tessera.plans import settings, vocabulary
from tessera.plans.markdown import dependencies, items, marks
from tessera.plans.markdown.document import Document, Table, words
from tessera.plans.model import DONE, Doubt, Item, Plan

NAME: Final = "table"
_TASKS: Final = ("task", "tasks", "todo", "to do", "task name", "work item", "action", "action item")
# The names of the columns for each role, best first.
_COLUMNS: Final = {
    "title": (
        *("title", *_TASKS, "feature", "item", "story", "summary", "name", "deliverable", "work", "what"),
        *("description", "milestone", "goal", "step", "issue", "scope", "phase"),
    ),
    "status": ("status", "state", "done", "completed", "progress"),
    "key": ("id", "#", "no", "key", "task id", "order"),
    "after": ("depends on", "depends", "dependencies", "deps", "after", "blocked by"),
    "priority": ("priority", "prio"),
}
_NOTHING: Final = ("", "none", "n a", "no")
_BOX: Final = re.compile(r"(?:- )?\[([ xX])\](?!\() *")
_SPACE: Final = re.compile(r"&(?:nbsp|ensp|emsp|#160|#xa0);", re.I)
_PART: Final = re.compile(r"\s*+[↳└├][─ ]*+")
_LEGEND: Final = re.compile(r"(?:status )?(?:legend|key$)")
_HISTORY: Final = re.compile(r"(?:version|revision|release|change|document) (?:history|log)\b|changelog\b")
_LINK: Final = re.compile(r"^\[([^\]]*)\]\(.*")
_ID: Final = re.compile(r"[*`]*+[A-Za-z#-]{0,8}\d[\w.-]{0,12}[*`]*+")


def matches(document: Document) -> bool:
    """Return True if the file's tasks are in a Markdown table.

    If the file also has a list, the table counts only if it has a status column or checkboxes.
    """
    return any(_has_status(roles) or not document.entries for roles in map(_roles, document.tables) if roles)


def read(document: Document) -> Plan:
    """Return a plan with one item for each table row.

    All cells except the title and the status become the item's body.
    """
    tables = [(table, _roles(table)) for table in document.tables]
    has_status = any(_has_status(roles) for _, roles in tables)
    legend = {symbol: meaning for table in document.tables for symbol, meaning in _legend(table).items()}
    after_cells: dict[Item, str] = {}
    for table, roles in tables:
        if _is_reference(table):
            document.remark(table.line, "This table is ignored, because it is a legend or a history.")
            continue
        if not roles or (has_status and not _has_status(roles) and not _names_tasks(table, roles)):
            document.warn(
                table.line, "This table is ignored. To read it, give it the columns Task and Status."
            )
            continue
        parent: Item | None = None
        for line, cells in table.rows:
            values = {role: cells[column] for role, column in roles.items()}
            status = values.get("status", "")
            if status in legend and not marks.is_known(status):
                values["status"] = legend[status] if marks.is_known(legend[status]) else status
            title = _SPACE.sub(" ", values["title"]).strip()
            arrow = _PART.match(title)
            values["title"] = title[arrow.end() :] if arrow else title
            item = _item(document, table, line, values)
            item.parent = parent if arrow else None  # "↳" marks a part of the last row without one
            if not arrow:
                parent = item
            others = (at for at in range(len(cells)) if at not in (roles["title"], roles.get("status")))
            item.body = "\n".join(f"{table.columns[at]}: {cells[at]}" for at in others if words(cells[at]))
            document.remarks += settings.take(item)
            after_cells[item] = values.get("after", "")
            if not item.skipped and not marks.is_known(values.get("status", "")):
                document.stop(line, marks.unknown_status(values["status"]))
    if document.entries:
        document.warn(
            document.entries[0].line,
            f"Only table rows are tasks in this file. List items ignored: {len(document.entries)}.",
        )
    _link(document, after_cells)
    return Plan(NAME, [*after_cells, *dependencies.order_phases(document, list(after_cells))])


def states(document: Document) -> list[tuple[str, str | None]]:
    """Return the start of each row that has a status, and the reason to skip that row or None."""
    return [
        (
            f"{cells[0].strip('*')}{'. ' if cells[0].isdigit() else ': '}{''.join(cells[1:2])}",
            marks.of_status(cells[roles["status"]]),
        )
        for table in document.tables
        if "status" in (roles := _roles(table))
        for _, cells in table.rows
    ]


def report_ignored(document: Document) -> None:
    """Tell the user about tables that look like task lists but are ignored in favour of checkboxes."""
    for table in document.tables:
        roles = _roles(table)
        if roles and _has_status(roles):
            text = f"This table is ignored, because the file has checkboxes. To read it, use --format {NAME}."
            is_open = any(
                _item(document, table, line, {role: cells[at] for role, at in roles.items()}).is_open
                for line, cells in table.rows
            )
            document.remark(table.line, text, is_warning=is_open)


def _roles(table: Table) -> dict[str, int]:
    """Map each field, such as "title" or "status", to the index of the column that holds it.

    Returns an empty dict if the table does not list tasks.
    """
    if _is_reference(table):
        return {}
    names = [words(name) or name for name in table.columns]
    roles: dict[str, int] = {}
    for role, choices in _COLUMNS.items():
        for column in (names.index(choice) for choice in choices if choice in names):
            is_id = role == "title" and all(_ID.fullmatch(cells[column]) for _, cells in table.rows)
            roles.setdefault("key" if is_id else role, column)
    for column in range(len(names)):
        if table.rows and all(_BOX.fullmatch(cells[column]) for _, cells in table.rows):
            roles.setdefault("status", column)
    boxed = [at for at in range(len(names)) if any(_BOX.match(cells[at]) for _, cells in table.rows)]
    if boxed:  # checkboxes mark tasks, whatever the columns are called
        roles["box"] = boxed[0]
        texts = (
            at
            for at in range(len(names))
            if at not in (roles.get("status"), roles.get("key")) and _has_text(table, at)
        )
        if "title" not in roles and (first := next(texts, None)) is not None:
            roles["title"] = first
        if roles.get("title") not in boxed:
            roles.setdefault("status", boxed[0])
    is_plan = "title" in roles and (_has_status(roles) or "after" in roles or _names_tasks(table, roles))
    return roles if is_plan else {}


def _has_status(roles: dict[str, int]) -> bool:
    return "status" in roles or "box" in roles


def _has_text(table: Table, column: int) -> bool:
    texts = (_BOX.sub("", cells[column]) for _, cells in table.rows)
    return any(words(text) and not _ID.fullmatch(text) for text in texts)


def _legend(table: Table) -> dict[str, str]:
    """Map each status symbol in a legend table to its meaning. Return {} for any other table."""
    if len(table.columns) != 2 or words(table.columns[0]) in _COLUMNS["title"]:
        return {}
    meanings = {cells[0]: cells[1] for _, cells in table.rows}
    name = words(table.columns[1])
    known = sum(bool(words(text)) and marks.is_known(text) for text in meanings.values())
    is_legend = name == "meaning" or _LEGEND.match(words(table.section.title))
    return meanings if is_legend or (name == "description" and 2 * known > len(table.rows)) else {}


def _is_reference(table: Table) -> bool:
    """Return True if the table is a legend or a version history, and not a list of tasks.

    Return False for any table with a column such as "Task" or "Action item".
    """
    names = {words(name) for name in table.columns}
    heading = words(table.section.title)
    is_history = _HISTORY.match(heading) and not names.isdisjoint(("version", "revision", "release", "date"))
    # The plan's own table can follow the legend without another heading.
    is_legend = _LEGEND.match(heading) and names.intersection(_COLUMNS["title"]) <= {"description"}
    return names.isdisjoint(_TASKS) and bool(is_history or is_legend or _legend(table))


def _names_tasks(table: Table, roles: dict[str, int]) -> bool:
    return words(table.columns[roles["title"]]) in _TASKS


def _item(document: Document, table: Table, line: int, values: dict[str, str]) -> Item:
    title = values["title"]
    status = values.get("status", "")
    box = _BOX.match(title) or _BOX.match(status)
    item = Item(
        document.place(line),
        title[box.end() :] if box and box.string is title else title,
        headings=table.section.path,
    )
    item.key = _LINK.sub(r"\1", values.get("key", "")).strip("*`#. ") or dependencies.key_of(item.title)
    priority = values.get("priority", "")
    # The numbers count like P0 to P4: 0 is the most urgent, and 2 is the default priority of 0.
    item.priority = 2 - int(priority) if re.fullmatch("[0-9]{1,3}", priority) else marks.priority(priority)
    if box:
        item.box = document.lines[line].index(f"[{box[1]}]") + 1
        item.skipped = None if box[1] == " " else DONE
    item.skipped = (
        item.skipped or marks.of_status(status) or marks.of_text(title) or items.under_heading(item)
    )
    if item.skipped == vocabulary.BLOCKED and words(values.get("after", "")) not in _NOTHING:
        item.skipped = None  # it waits for its dependencies
    if not words(item.title):
        item.skipped = "empty"
    return item


def _link(document: Document, after_cells: dict[Item, str]) -> None:
    """Add each row's dependencies, which its "Depends on" cell gives as ids, ranges or titles."""
    index = dependencies.Index(list(after_cells))
    named = {words(name): item for item in after_cells for name in (item.title, item.key) if name}
    for item, cell in after_cells.items():
        for name in [cell] if words(cell) in named else re.split(r"[,;]", cell):
            if item.skipped or words(name) in _NOTHING:
                continue
            listed = list(index.listed(name)) or [named.get(words(name), name)]
            for other in listed:
                if isinstance(other, Item) or index.is_missing(other):
                    item.after.append(other)
                else:
                    cause = f"{item.label} depends on {other.strip()!r}, but no row has this id or title"
                    document.doubts.append(Doubt(item.place, cause, is_about_order=True))
