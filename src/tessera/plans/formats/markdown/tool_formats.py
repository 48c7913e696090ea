"""The format of the Backlog.md task manager: one file per task, with fields in the front matter."""

from __future__ import annotations

import re
from pathlib import PurePath
from typing import Any, Final

from tessera.core.errors import InvalidRequest
from tessera.plans import numbering, settings
from tessera.plans.formats.markdown import front_matter, marks
from tessera.plans.formats.markdown.document import Document, split_lines
from tessera.plans.model import DONE, DROPPED, Item, Place, Plan, Remark
from tessera.plans.references import hold_dependents, parents_first

BACKLOG: Final = "backlog"
_MARKER: Final = re.compile(r"<!-- [A-Z_:]+:(?:BEGIN|END) -->")
_ID: Final = re.compile(r"id:\D*+\d")
_DIRECTORIES: Final = {"completed": DONE, "archive": DROPPED, "drafts": "draft"}
_OTHER_DIRECTORIES: Final = ("decisions", "docs", "milestones")


def is_backlog(document: Document) -> bool:
    """Return True if the file is a Backlog.md task, with an id, title and status in its front matter."""
    return _is_backlog_task(document.lines[: document.start])


def read_backlog(document: Document) -> Plan:
    """Read a Backlog.md task file as a plan with one task, whose text includes the acceptance criteria."""
    return _backlog_plan([(document.file, document.lines)])


def read_backlog_directory(files: list[tuple[str, str]]) -> Plan:
    """Return the plan in a Backlog.md directory, given each file's name and text.

    A file that is not a task is skipped, with a note in the plan's `remarks`.
    """
    tasks = []
    remarks = []
    for name, text in sorted(files, key=lambda file: _natural_order(file[0])):
        lines = split_lines(text)
        if (
            _is_backlog_task(lines[: front_matter.length(lines)])
            and PurePath(name).parent.name not in _OTHER_DIRECTORIES
        ):
            tasks.append((name, lines))
        else:
            text = "Ignored: a Backlog.md task has front matter with id, title and status."
            remarks.append(Remark(Place(name, 1), text, is_warning=PurePath(name).stem.lower() != "readme"))
    plan = _backlog_plan(tasks)
    plan.remarks += remarks
    hold_dependents(plan)
    return plan


def _is_backlog_task(lines: list[str]) -> bool:
    is_numbered = any(_ID.match(line) for line in lines)  # the pages of documentation sites have ids too
    return is_numbered and front_matter.names(lines) >= {"title", "status"}


def _backlog_plan(files: list[tuple[str, list[str]]]) -> Plan:
    plan = Plan(BACKLOG, is_excerpt=True)
    found = [_backlog_task(name, lines, plan.remarks) for name, lines in files]
    found.sort(key=lambda task: numbering.position(front_matter.text(task[1], "ordinal")))
    # Ids are compared by number, because files keep referring to "task-7" after the prefix changes.
    by_id = {
        _id_number(item.key or ""): item for item, _ in sorted(found, key=lambda task: not task[0].skipped)
    }
    for item, fields in found:
        if by_id[_id_number(item.key or "")] is not item and item.skipped:
            item.key = None  # the id of an archived task is reused
        item.after += (
            by_id.get(_id_number(name), name) for name in front_matter.texts(fields, "dependencies")
        )
        for name in front_matter.texts(fields, "parent_task_id"):
            parent = by_id.get(_id_number(name))
            if parent and _id_number(item.key or "").startswith(f"{_id_number(name)}."):
                item.parent = parent
            elif parent and parent is not item:
                parent.after.append(item)
    plan.items = parents_first(item for item, _ in found)
    return plan


def _backlog_task(name: str, lines: list[str], remarks: list[Remark]) -> tuple[Item, dict[str, Any]]:
    start = front_matter.length(lines)
    fields = front_matter.fields(lines[:start], name)
    key, title, status, priority = (
        front_matter.text(fields, field) for field in ("id", "title", "status", "priority")
    )
    if not title:
        raise InvalidRequest(f"{name}:1: this Backlog.md task has no title. Add one to its front matter.")
    body = "\n".join(line for line in lines[start:] if not _MARKER.fullmatch(line.strip())).strip()
    item = Item(Place(name, 1), " ".join(title.split()), key or None, body, priority=marks.priority(priority))
    directory = next(filter(None, map(_DIRECTORIES.get, PurePath(name).parts[-3:-1])), None)
    item.skipped = marks.of_status(status) or directory or ("draft" if status.lower() == "draft" else None)
    if not item.skipped and not marks.is_known(status):
        remarks.append(Remark(item.place, marks.unknown_status(status), is_warning=True, is_unclear=True))
    remarks += settings.take(item)
    return item, fields


def _id_number(key: str) -> str:
    """Return an id without its prefix and leading zeros, such as "7.1" for "TASK-007.01"."""
    prefix = "draft" if key.lower().startswith("draft") else ""
    return prefix + ".".join(part.lstrip("0") for part in re.findall(r"\d+", key)) or key


def _natural_order(name: str) -> str:
    """Return a sort key that puts "task-9" before "task-10"."""
    return re.sub(r"\d+", lambda number: number[0].zfill(9), name)
