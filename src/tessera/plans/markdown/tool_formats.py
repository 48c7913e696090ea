"""The Markdown formats of four planning tools. GitHub's spec-kit has a module of its own.

- Backlog.md: one file per task, with fields in the front matter.
- Cursor: a list of `todos` in the front matter.
- GSD: XML `<task>` elements.
- Kiro: a `tasks.md` with checkboxes numbered `1.` and `1.1`, which run in order.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator
from pathlib import PurePath
from typing import Any, Final

from tessera.core.errors import InvalidRequest
from tessera.plans import numbering, settings
from tessera.plans.graph import hold_dependents, parents_first
from tessera.plans.markdown import dependencies, items, marks, parser
from tessera.plans.markdown.document import Document, Entry, split_lines
from tessera.plans.model import DONE, DROPPED, Item, Place, Plan, Remark

BACKLOG: Final = "backlog"
_BACKLOG_MARKER: Final = re.compile(r"<!-- [A-Z_:]+:(?:BEGIN|END) -->")
_BACKLOG_ID: Final = re.compile(r"id:\D*+\d")
_STATES_BY_DIRECTORY: Final = {"completed": DONE, "archive": DROPPED, "drafts": "draft"}
_NON_TASK_DIRECTORIES: Final = ("decisions", "docs", "milestones")

TODOS: Final = "todos"
_TODO_START: Final = re.compile(r" *+- ")
_TODO_CONTENT: Final = re.compile(r"( *+content: ++)([^\"'|>].*: .*)")  # invalid without quotes, but common

TASK_ELEMENTS: Final = "task-elements"
_ELEMENT_START: Final = re.compile(r"\s*+<task(?:\s[^<>]*+)?>")
_ATTRIBUTE: Final = re.compile(r'\s(\w++)="([^"]*+)"')
_ELEMENT_TITLE: Final = re.compile(r"<(?:name|title)>\s*+([^\n]+?)(?:</|\n)")
_TAG: Final = re.compile(r"<[^<>]*+>")
_CHECKPOINT: Final = "This is a checkpoint. Ask a person for what it describes, and wait for the answer."

KIRO: Final = "kiro"
_KIRO_NUMBER: Final = re.compile(r"\d+\.[\d.]* ")
_KIRO_REQUIREMENTS: Final = re.compile(r"[_*]Requirements?:")
_KIRO_UNFINISHED: Final = ("-", "~")  # in progress, and queued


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
        header = lines[: parser.front_matter_length(lines)]
        if _is_backlog_task(header) and PurePath(name).parent.name not in _NON_TASK_DIRECTORIES:
            tasks.append((name, lines))
        else:
            text = "Ignored: a Backlog.md task has front matter with id, title and status."
            remarks.append(Remark(Place(name, 1), text, is_warning=PurePath(name).stem.lower() != "readme"))
    plan = _backlog_plan(tasks)
    plan.remarks += remarks
    hold_dependents(plan)
    return plan


def _is_backlog_task(lines: list[str]) -> bool:
    # The pages of documentation sites have ids too, but without a number.
    is_numbered = any(_BACKLOG_ID.match(line) for line in lines)
    return is_numbered and parser.front_matter_names(lines) >= {"title", "status"}


def _backlog_plan(files: list[tuple[str, list[str]]]) -> Plan:
    plan = Plan(BACKLOG, is_excerpt=True)
    tasks = [_backlog_task(name, lines, plan.remarks) for name, lines in files]
    tasks.sort(key=lambda task: numbering.position(parser.front_matter_text(task[1], "ordinal")))
    # Ids are compared by number, because files keep referring to "task-7" after the prefix changes.
    # If an id is used twice, the open task sorts last and wins.
    by_id = {
        _id_number(item.key or ""): item for item, _ in sorted(tasks, key=lambda task: not task[0].skipped)
    }
    for item, fields in tasks:
        if by_id[_id_number(item.key or "")] is not item and item.skipped:
            item.key = None  # the id of an archived task is reused
        item.after += (
            by_id.get(_id_number(name), name) for name in parser.front_matter_texts(fields, "dependencies")
        )
        for name in parser.front_matter_texts(fields, "parent_task_id"):
            parent = by_id.get(_id_number(name))
            if parent and _id_number(item.key or "").startswith(f"{_id_number(name)}."):
                item.parent = parent
            elif parent and parent is not item:
                parent.after.append(item)
    plan.items = parents_first(item for item, _ in tasks)
    return plan


def _backlog_task(name: str, lines: list[str], remarks: list[Remark]) -> tuple[Item, dict[str, Any]]:
    start = parser.front_matter_length(lines)
    fields = parser.front_matter_fields(lines[:start], name)
    key, title, status, priority = (
        parser.front_matter_text(fields, field) for field in ("id", "title", "status", "priority")
    )
    if not title:
        raise InvalidRequest(f"{name}:1: this Backlog.md task has no title. Add one to its front matter.")
    body = "\n".join(line for line in lines[start:] if not _BACKLOG_MARKER.fullmatch(line.strip())).strip()
    item = Item(Place(name, 1), " ".join(title.split()), key or None, body, priority=marks.priority(priority))
    directory = next(filter(None, map(_STATES_BY_DIRECTORY.get, PurePath(name).parts[-3:-1])), None)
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


def has_todos(document: Document) -> bool:
    """Return True if the front matter has at least one todo."""
    return any(True for _ in _todo_spans(document))


def read_todos(document: Document) -> Plan:
    """Return a plan with one item for each todo, in order. Raise `InvalidRequest` for invalid YAML."""
    plan = Plan(TODOS, is_sequential=True)
    for span in _todo_spans(document):
        lines = [document.lines[at] for at in span]
        lines[0] = lines[0].replace("-", " ", 1)
        lines = [_TODO_CONTENT.sub(lambda match: match[1] + _quoted(match[2]), line, 1) for line in lines]
        fields = parser.front_matter_fields(["---", *lines, "---"], document.file, span.start - 1)
        key, content, status = (
            parser.front_matter_text(fields, name) for name in ("id", "content", "status")
        )
        if not content.strip():
            raise InvalidRequest(f"{document.place(span.start)}: this todo has no content. Add or remove it")
        title, _, body = content.strip().partition("\n")
        item = Item(document.place(span.start), title, key or None, body, skipped=marks.of_status(status))
        item.after += parser.front_matter_texts(fields, "dependencies")
        document.remarks += settings.take(item)
        plan.items.append(item)
    return plan


def _todo_spans(document: Document) -> Iterator[range]:
    """Yield the lines of each todo. They are parsed separately, because other fields are often invalid."""
    lines = document.lines[: max(0, document.start - 1)]
    first = next((at + 1 for at, line in enumerate(lines) if line.rstrip() == "todos:"), len(lines))
    stop = next((at for at in range(first, len(lines)) if lines[at][:1].isalpha()), len(lines))
    marker = next(filter(None, map(_TODO_START.match, lines[first:stop])), None)
    starts = [at for at in range(first, stop) if marker and lines[at].startswith(marker[0])]
    return map(range, starts, [*starts[1:], stop])


def _quoted(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def has_task_elements(document: Document) -> bool:
    """Return True if a line outside code blocks starts a `<task>` element."""
    return any(True for _ in _element_starts(document))


def read_task_elements(document: Document) -> Plan:
    """Return a plan with one item for each element, in order. Raise `InvalidRequest` if one is not closed."""
    starts = list(_element_starts(document))
    by_entry: dict[Entry, Item] = {}
    for start, limit in zip(starts, [*starts[1:], len(document.lines)], strict=False):
        stop = next((at + 1 for at in range(start, limit) if "</task>" in document.lines[at]), None)
        if stop is None:
            raise InvalidRequest(f"{document.place(start)}: this <task> is never closed. Add </task>")
        body = textwrap.dedent("\n".join(document.lines[start:stop]))
        attributes = dict(_ATTRIBUTE.findall(body.partition(">")[0]))
        named = _ELEMENT_TITLE.search(body)
        title = named[1] if named else attributes.get("name") or attributes.get("title")
        title = (title or _TAG.sub("", body).strip().partition("\n")[0]).strip()
        item = Item(document.place(start), title, body=body, spans=[range(start + 1, stop + 1)])
        item.skipped = marks.of_status(attributes.get("status", "")) or marks.of_text(title)
        if attributes.get("type", "").startswith("checkpoint"):
            item.body += f"\n\n{_CHECKPOINT}"
        by_entry[Entry(start, 0, "", title, document.sections[0])] = item
    return Plan(TASK_ELEMENTS, items.finish(document, by_entry), is_sequential=True)


def _element_starts(document: Document) -> Iterator[int]:
    lines = (at for at, line in enumerate(document.lines) if _ELEMENT_START.match(line))
    return (at for at in lines if at not in document.code and at not in document.comments)


def is_kiro(document: Document) -> bool:
    """Return True if the file looks like a task list written by the Kiro IDE.

    Most checkboxes must be numbered. One more sign is required: a path under `.kiro/`, the title
    "Implementation Plan", or `_Requirements:` bullets.
    """
    numbered = sum(bool(_KIRO_NUMBER.match(entry.text)) for entry in document.boxes)
    return 2 * numbered > len(document.boxes) and (
        ".kiro/" in document.file
        or any(section.title.startswith("Implementation Plan") for section in document.sections[:2])
        or any(_KIRO_REQUIREMENTS.match(entry.text) for entry in document.entries)
    )


def read_kiro(document: Document) -> Plan:
    """Read a Kiro task list into a plan whose tasks run in order.

    If a task has subtasks and no description, only its subtasks are run. Optional tasks, written `[ ]*`, are
    skipped.
    """
    by_entry = items.of_boxes(document, lambda mark: None if mark in _KIRO_UNFINISHED else marks.of_box(mark))
    items.report_ignored(document, by_entry, has_notes=True)
    numbered: dict[str, Item] = {}
    for item in by_entry.values():
        if number := dependencies.key_of(item.title):
            numbered[number] = item
            item.parent = item.parent or numbered.get(number.rpartition(".")[0])  # parts may be unindented
        if item.parent and not item.parent.body:
            item.parent.is_group = True
        if item.parent and item.parent.skipped == "optional":
            item.skipped = item.skipped or item.parent.skipped
    for entry, item in by_entry.items():
        if entry.mark in _KIRO_UNFINISHED and not item.skipped and not item.is_group:
            document.remark(
                entry.line,
                f"[{entry.mark}] means started or queued in Kiro, so this task will run. Tick it to skip it.",
                is_warning=entry.mark == "-",
            )
    return Plan(KIRO, items.finish(document, by_entry), is_sequential=True)
