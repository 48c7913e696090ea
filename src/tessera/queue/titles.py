"""A task's title: what its brief calls it, else the brief's first words. Pure."""

from __future__ import annotations

import re
from functools import cache
from typing import Any, Final

import msgspec

from tessera.recall import plain_text

TITLE_CHARS: Final = 120
BEGINNING_CHARS: Final = 4_000  # of a brief whose fields are looked for without reading all of it
_NAMES: Final = (
    "title", "name", "subject", "summary", "question", "goal", "task", "instructions", "prompt",
    "description", "message", "text", "url", "path", "file",
)  # fmt: skip
_read_named: Final = msgspec.json.Decoder(
    msgspec.defstruct("Named", [(name, Any, None) for name in _NAMES])
).decode
_STRING: Final = r'"((?:[^"\\]|\\.)*)("?)'


def given(title: str | None) -> str | None:
    """A title that was chosen, in one line; None if there is nothing in it."""
    return (title and plain_text.line(title)) or None


def of_task(title: str | None, brief: str) -> str:
    """The title that was chosen, else one from the brief."""
    return given(title) or of_brief(brief)


def of_brief(brief: str) -> str:
    """The field of a brief that says what the task is about, else the brief's first words, in one line; empty
    if the brief is.
    """
    if brief == "{}":
        return ""
    try:
        named = _read_named(brief)  # what has other names is passed over
    except RecursionError:  # the caller's own calls leave no room for a deep brief
        return of_beginning(brief[:BEGINNING_CHARS])
    for said in filter(None, msgspec.structs.astuple(named)):
        if isinstance(said, str) and (title := plain_text.line(said[: 4 * TITLE_CHARS])):
            return _short(title, whole=True)
    return of_beginning(brief[:BEGINNING_CHARS])


def of_beginning(brief: str) -> str:
    """The same for the beginning of a brief, which may end anywhere."""
    for pattern in _patterns() if '":"' in brief else ():
        if (found := pattern.search(brief)) and (said := _plain(found[1])):
            return _short(said, whole=bool(found[2]))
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
