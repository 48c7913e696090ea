"""Tasks from a list that a person has written: the items of lists in Markdown, or else one to a line."""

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

_ID_BEGIN: Final = "do-"
_ITEM: Final = re.compile(r"\s*(?:[-*+]|\d+[.)])\s+(?:\[(?P<box>[ xX-])\](?!\()\s*)?(?P<words>.*)")
_OPEN: Final = (None, " ")
_BLOCKS: Final = {"<!--": "-->", "```": "```", "~~~": "~~~"}  # comments and code: how they begin, and end
_TEXT: Final = re.compile(r"\s*[^\s#>|<].*[^\s:=*_-]\s*")  # no heading, quote, table or line across the page
_SETTING: Final = re.compile(r"\s+(alone|effect)=(\S+)$")  # at the end of a line
_BETWEEN_NAMES: Final = re.compile(r",(?=\w+:)")
_PATH: Final = "path:"


@dataclass
class _Item:
    """An item of a list, or a line of plain text."""

    lines: list[str]
    indent: int = 0
    is_open: bool = True
    above: _Item | None = None


def read(path: Path, queue: str) -> list[dict[str, Any]]:
    """The tasks of a file. Refuses with `invalid_request` one that is no text."""
    try:
        return tasks_in(decoded(path.read_bytes()), queue)
    except NotText as error:
        raise InvalidRequest(f"{path}: {error}") from None


def not_listed(store: Tessera, queue: str, listed: Sequence[Mapping[str, Any]]) -> list[FoundTask]:
    """Ready tasks of earlier lists that this one does not have: somebody may have changed their words."""
    ids = {task["task_id"] for task in listed}
    ready = store.find_tasks(queue=queue, state="ready", sort="oldest", limit=PAGE_MAX).tasks
    return [task for task in ready if task.task_id.startswith(_ID_BEGIN) and task.task_id not in ids]


def tasks_in(text: str, queue: str) -> list[dict[str, Any]]:
    """A task for each item whose box is not ticked; without a list for each line that is no heading. The same
    words in the same place are the same task, however often the list is given. The first line of a task may
    end with settings: `alone=path:src`, also several, and `effect=write-repo`.
    """
    lines = text.splitlines()
    if any(map(_ITEM.match, lines)):
        items = _items(lines)
    else:
        items = (_Item([line]) for line in lines if not line.lstrip().startswith("#"))
    tasks: dict[str, dict[str, Any]] = {}
    for item in items:
        words, settings = _parted(item)
        if not re.search(r"\w", words):  # it is empty, or a line across the page
            continue
        if item.above is not None:
            words += f"\n\nIt is a part of: {_parted(item.above)[0]}"
        task_id = f"{_ID_BEGIN}{hashlib.sha256(words.encode()).hexdigest()[:12]}"
        tasks[task_id] = {
            "queue": queue,
            "kind": "task",
            "brief": {"do": words},
            "task_id": task_id,
            **settings,
        }
    return list(tasks.values())


def _parted(item: _Item) -> tuple[str, dict[str, Any]]:
    """Its words, and the settings at the end of its first line."""
    first, *below = "\n".join(item.lines).strip().split("\n")
    first = first.rstrip()
    settings: dict[str, Any] = {}
    while setting := _SETTING.search(first):
        first = first[: setting.start()]
        if setting[1] == "alone":
            settings["alone"] = [
                *map(_spelt_alike, _BETWEEN_NAMES.split(setting[2])),
                *settings.get("alone", []),
            ]
        else:
            settings["effect_class"] = setting[2]
    return "\n".join([first, *below]), settings


def _spelt_alike(name: str) -> str:
    """The store compares names as they are written, and `./src` is `src`."""
    return _PATH + posixpath.normpath(name.removeprefix(_PATH)) if name.startswith(_PATH) else name


def _items(lines: list[str]) -> Iterator[_Item]:
    """The items that are not ticked, each with what is indented below it or goes on in the next line. There a
    box begins an item of its own, and a mere mark does not.
    """
    items: list[_Item] = []
    last: _Item | None = None
    for before, line, is_in_block in zip(["", *lines], lines, _in_blocks(lines), strict=False):
        marked, indent = None if is_in_block else _ITEM.match(line), len(line) - len(line.lstrip())
        goes_on = before.strip() and not (marked or is_in_block) and _TEXT.fullmatch(line)
        while last is not None and indent <= last.indent and line.strip() and not goes_on:
            last = last.above
        if marked and (marked["box"] or last is None):
            last = _Item([marked["words"]], indent, marked["box"] in _OPEN, last)
            items.append(last)
        elif last is not None:
            last.lines.append(line[min(indent, last.indent) :].rstrip())
    return (item for item in items if item.is_open)


def _in_blocks(lines: list[str]) -> Iterator[bool]:
    """For each line, whether it is in a comment or a block of code. An indented one ends with its item."""
    end, is_indented = "", False
    for line in lines:
        if is_indented and line[:1].strip():
            end = ""
        rest = line.lstrip()
        if not end and (begin := next(filter(rest.startswith, _BLOCKS), None)):
            end, is_indented, rest = _BLOCKS[begin], rest != line, rest.removeprefix(begin)
        yield bool(end)
        if end in rest:
            end = ""
