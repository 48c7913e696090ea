"""Derive a task's title from its JSON input: from a field such as `subject`, or the first words."""

from __future__ import annotations

import re
from functools import cache
from typing import Any, Final

import msgspec

from tessera.features.data.recall import plain_text

TITLE_CHARS: Final = 120
BEGINNING_CHARS: Final = 4_000  # how much of a brief is searched when it is not parsed in full
_NAMES: Final = (
    "title", "name", "subject", "summary", "question", "goal", "task", "instructions", "prompt",
    "description", "message", "text", "url", "path", "file",
)  # fmt: skip
_read_named: Final = msgspec.json.Decoder(
    msgspec.defstruct("Named", [(name, Any, None) for name in _NAMES])
).decode
_STRING: Final = r'"((?:[^"\\]|\\.)*)("?)'


def given(title: str | None) -> str | None:
    """Collapse an explicit title to one line. Return None if it is blank."""
    return (title and plain_text.line(title)) or None


def of_task(title: str | None, brief: str) -> str:
    """Return `title`, or a title derived from `brief` (the task's input) if `title` is blank."""
    return given(title) or of_brief(brief)


def of_brief(brief: str) -> str:
    """Derive a one-line title from `brief`, a task's JSON input.

    Use a descriptive field such as `subject`, or else the first words. An empty object has an empty title.
    """
    if brief == "{}":
        return ""
    try:
        named = _read_named(brief)  # other fields are skipped
    except RecursionError:  # the brief is nested too deeply for the remaining stack
        return of_beginning(brief[:BEGINNING_CHARS])
    for value in filter(None, msgspec.structs.astuple(named)):
        if isinstance(value, str) and (title := plain_text.line(value[: 4 * TITLE_CHARS])):
            return _short(title, whole=True)
    return of_beginning(brief[:BEGINNING_CHARS])


def of_beginning(brief: str) -> str:
    """Derive a title from the first characters of a task's JSON input.

    `brief` may be cut off anywhere, so it need not be valid JSON.
    """
    for pattern in _patterns() if '":"' in brief else ():
        if (found := pattern.search(brief)) and (value := _plain(found[1])):
            return _short(value, whole=bool(found[2]))
    return "" if brief in ("{}", "") else _short(brief, whole=True)


@cache
def _patterns() -> list[re.Pattern[str]]:
    return [*(re.compile(rf'"{name}":{_STRING}') for name in _NAMES), re.compile(rf'"[^"\\]*":{_STRING}')]


def _plain(escaped: str) -> str:
    try:
        text = msgspec.json.decode(f'"{escaped}"', type=str)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        text = escaped
    return plain_text.line(text)


def _short(text: str, *, whole: bool) -> str:
    return text if whole and len(text) <= TITLE_CHARS else text[: TITLE_CHARS - 1].rstrip() + "…"
