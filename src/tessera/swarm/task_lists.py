"""Parse a task list: the items of Markdown lists, or else one task per line."""

from __future__ import annotations

import hashlib
import posixpath
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from tessera.core.errors import InvalidRequest
from tessera.core.limits import PAGE_MAX
from tessera.core.text_decoding import NotText, decoded
from tessera.library import Tessera
from tessera.triage.models import FoundTask

_ID_PREFIX: Final = "do-"
_ITEM: Final = re.compile(r"\s*(?:[-*+]|\d+[.)])\s+(?:\[(?P<box>[ xX-])\](?!\()\s*)?(?P<text>.*)")
_UNCHECKED: Final = (None, " ")
_BLOCKS: Final = {"<!--": "-->", "```": "```", "~~~": "~~~"}  # delimiters of comments and code
_TEXT: Final = re.compile(r"\s*[^\s#>|<].*[^\s:=*_-]\s*")  # not a heading, quote, table or horizontal rule
_SETTING: Final = re.compile(r"\s+(alone|effect)=(\S+)$")  # at the end of a line
_RESOURCE_SEPARATOR: Final = re.compile(r",(?=\w+:)")
_PATH: Final = "path:"


@dataclass
class _Item:
    """A list item, or a line of plain text."""

    lines: list[str]
    indent: int = 0
    is_open: bool = True
    parent: _Item | None = None


def read(path: Path, queue: str) -> list[dict[str, Any]]:
    """Return the tasks in a file. Raise `InvalidRequest` if the file is not text."""
    try:
        return tasks_in(decoded(path.read_bytes()), queue)
    except NotText as error:
        raise InvalidRequest(f"{path}: {error}") from None


def not_listed(store: Tessera, queue: str, listed: Sequence[Mapping[str, Any]]) -> list[FoundTask]:
    """Return the ready tasks that came from an earlier list but are not in this one."""
    ids = {task["task_id"] for task in listed}
    ready = store.find_tasks(queue=queue, state="ready", sort="oldest", limit=PAGE_MAX).tasks
    return [task for task in ready if task.task_id.startswith(_ID_PREFIX) and task.task_id not in ids]


def tasks_in(text: str, queue: str) -> list[dict[str, Any]]:
    """Return a task for each unchecked list item or, if there is no list, for each line except headings.

    A task's id is a hash of its text and its parent's text, so enqueuing a list twice adds nothing. The first
    line of a task may end with settings: `alone=path:src` (repeatable) and `effect=write-repo`.
    """
    lines = text.splitlines()
    if any(map(_ITEM.match, lines)):
        items = _items(lines)
    else:
        items = (_Item([line]) for line in lines if not line.lstrip().startswith("#"))
    tasks: dict[str, dict[str, Any]] = {}
    for item in items:
        description, settings = _split_settings(item)
        if not re.search(r"\w", description):  # an empty line or a horizontal rule
            continue
        if item.parent is not None:
            description += f"\n\nIt is a part of: {_split_settings(item.parent)[0]}"  # hashed: do not reword
        task_id = f"{_ID_PREFIX}{hashlib.sha256(description.encode()).hexdigest()[:12]}"
        tasks[task_id] = {
            "queue": queue,
            "kind": "task",
            "brief": {"do": description},
            "task_id": task_id,
            **settings,
        }
    return list(tasks.values())


def _split_settings(item: _Item) -> tuple[str, dict[str, Any]]:
    """Return an item's text, and the settings at the end of its first line."""
    first, *below = "\n".join(item.lines).strip().split("\n")
    first = first.rstrip()
    settings: dict[str, Any] = {}
    while setting := _SETTING.search(first):
        first = first[: setting.start()]
        if setting[1] == "alone":
            settings["alone"] = [
                *map(_normalized, _RESOURCE_SEPARATOR.split(setting[2])),
                *settings.get("alone", []),
            ]
        else:
            settings["effect_class"] = setting[2]
    return "\n".join([first, *below]), settings


def _normalized(name: str) -> str:
    """Normalize a path resource, such as `./src` to `src`. The store compares resource names literally."""
    return _PATH + posixpath.normpath(name.removeprefix(_PATH)) if name.startswith(_PATH) else name


def _items(lines: list[str]) -> Iterator[_Item]:
    """Return the unchecked items, each with its indented lines and continuation lines.

    A nested item is a separate task only if it has a checkbox.
    """
    items: list[_Item] = []
    last: _Item | None = None
    for before, line, is_in_block in zip(["", *lines], lines, _in_blocks(lines), strict=False):
        bullet, indent = None if is_in_block else _ITEM.match(line), len(line) - len(line.lstrip())
        is_continuation = before.strip() and not (bullet or is_in_block) and _TEXT.fullmatch(line)
        while last is not None and indent <= last.indent and line.strip() and not is_continuation:
            last = last.parent
        if bullet and (bullet["box"] or last is None):
            last = _Item([bullet["text"]], indent, bullet["box"] in _UNCHECKED, last)
            items.append(last)
        elif last is not None:
            last.lines.append(line[min(indent, last.indent) :].rstrip())
    return (item for item in items if item.is_open)


def _in_blocks(lines: list[str]) -> Iterator[bool]:
    """Yield True for each line in a comment or code block. An indented block ends with its list item."""
    end, is_indented = "", False
    for line in lines:
        if is_indented and line[:1].strip():
            end = ""
        rest = line.lstrip()
        if not end and (opening := next(filter(rest.startswith, _BLOCKS), None)):
            end, is_indented, rest = _BLOCKS[opening], rest != line, rest.removeprefix(opening)
        yield bool(end)
        if end in rest:
            end = ""
