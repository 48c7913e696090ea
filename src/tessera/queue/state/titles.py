"""Derive a task's title from its JSON input: from a field such as `subject`, or the first words.

A title is never taken from a field that names a credential. Other secrets are redacted when a title is read,
which costs an enqueue nothing and also covers titles that were stored with a secret.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import cache
from typing import Any, Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.limits import TITLE_CHARS_MAX
from tessera.core.redaction import INPUT_SECRETS_MAX, MARK, Redactor, redact, secrets_in
from tessera.core.secret_names import holds_secret
from tessera.core.text_tasks import WORDS
from tessera.data.recall import plain_text

TITLE_CHARS: Final = 120
BEGINNING_CHARS: Final = 4_000  # how much of an input (`brief`) is searched when it is not parsed in full
_NAMES: Final = (
    "title", "name", "subject", "summary", "question", "goal", "task", "instructions", "prompt",
    "description", "message", "text", "url", "path", "file",
)  # fmt: skip
_read_named: Final = msgspec.json.Decoder(
    msgspec.defstruct("Named", [(name, Any, None) for name in _NAMES])
).decode
_IN_WORDS: Final = f'{{"{WORDS}":"'  # how the input of a task that was given as plain text begins
# A JSON string that may be cut off. `end` is its closing quote, if it has one.
_STRING: Final = r'"(?P<text>(?:[^"\\]++|\\.)*)(?P<end>"?)'


def given(title: str | None) -> str | None:
    """Collapse an explicit title to one line. Return None if it is blank."""
    return (title and plain_text.line(title)) or None


def of_task(title: str | None, brief: str) -> str:
    """Return `title`, or a title derived from `brief` (the task's input) if `title` is blank."""
    return (title and given(title)) or of_brief(brief)


def of_brief(brief: str) -> str:
    """Derive a one-line title from `brief`, a task's JSON input.

    Use a descriptive field such as `subject`, or else the first words. An empty object has an empty title.
    """
    if brief == "{}":
        return ""
    if brief.startswith(_IN_WORDS) and len(brief) <= BEGINNING_CHARS:
        words = brief[len(_IN_WORDS) : -2]
        if '"' not in words and "\\" not in words and (title := plain_text.line(words)):
            return _short(title, whole=True)  # what the search below finds too, but several times faster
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
    if '":"' not in brief:
        return "" if brief in ("{}", "") else _short(brief, whole=True)
    any_name, named, other = _patterns()
    for pattern in named if any_name.search(brief) else ():
        match = pattern.search(brief)
        if match and (value := _plain(match["text"])):
            return _short(value, whole=bool(match["end"]))
    for match in other.finditer(brief):
        if not holds_secret(match["name"], match["text"]):
            if value := _plain(match["text"]):
                return _short(value, whole=bool(match["end"]))
            break
    return _short(redact(brief), whole=True)


def of_call(name: str, arguments: Mapping[str, Any]) -> str:
    """Derive a durable task's title from its function's name and arguments, as in "index (docs: 120)"."""
    if any(map(holds_secret, arguments, arguments.values())):
        arguments = {key: value for key, value in arguments.items() if not holds_secret(key, value)}
    sizes = []
    numbers = []
    has_text = False
    for key, value in arguments.items():
        if isinstance(value, str):
            has_text = True
        elif isinstance(value, list):
            sizes.append(f"{key}: {len(value):,}")
        elif isinstance(value, (int, float)):
            numbers.append(f"{key}: {value}")
    details = ", ".join(sizes) if sizes and not has_text else of_brief(json_text(arguments))
    if details.startswith("{"):
        details = ", ".join(numbers)
    return (f"{name} ({details})" if details else name)[:TITLE_CHARS_MAX]


def displayed(title: str, brief: str) -> str:
    """Redact a stored title. Up to version 0.5, it could be derived from any credential in `brief`."""
    for secret in map(plain_text.line, secrets_in(brief)):
        quoted = _short(secret, whole=True)  # it may be too short to recognise anywhere else
        title = MARK if title == quoted else title.replace(f"({quoted})", f"({MARK})")
    if "…" in title:  # it may end in part of a secret, which only the input has in full
        spans = Redactor(by_context=True).spans(brief)[:INPUT_SECRETS_MAX]
        title = Redactor(brief[start:end] for start, end in spans).redact(title)
    return redact(title, brief)


def after_edit(title: str, kind: str, old: str, new: str) -> str:
    """Return a task's title after its input has changed from `old` to `new`. An explicit title is kept."""
    if title in ("", kind, of_brief(old), _short(old, whole=True)) or displayed(title, old) == MARK:
        return of_brief(new)
    call = re.fullmatch(rf"{re.escape(kind)} \((.+?)\)?", title)
    if call and _is_taken_from(call[1], old):
        return of_call(kind, _arguments(new))
    return displayed(title, old) if secrets_in(old) else title


def _is_taken_from(details: str, brief: str) -> bool:
    """Return True if `of_call` could have put `details` between its parentheses.

    Calling it again would not do: the store keeps neither the arguments' order nor the caller's environment.
    """
    figures = {
        f"{key}: {len(value):,}" if isinstance(value, list) else f"{key}: {value}"
        for key, value in _arguments(brief).items()
    }
    if all({detail, detail.removesuffix(".0")} & figures for detail in details.split(", ")):
        return True
    start = details.partition(MARK)[0].removesuffix("…")
    texts = (_plain(match["text"]) for match in re.finditer(_STRING, brief))
    return details in texts if start == details else any(text.startswith(start) for text in texts)


def _arguments(brief: str) -> dict[str, Any]:
    try:
        return msgspec.json.decode(brief, type=dict[str, Any])
    except (msgspec.MsgspecError, RecursionError):
        return {}


@cache
def _patterns() -> tuple[re.Pattern[str], list[re.Pattern[str]], re.Pattern[str]]:
    """Return the patterns of any descriptive name, of each descriptive member, and of any member."""
    any_name = re.compile(rf'"(?:{"|".join(_NAMES)})":"')
    named = [re.compile(rf'"{name}":{_STRING}') for name in _NAMES]
    return any_name, named, re.compile(rf'"(?P<name>[^"\\]*)":{_STRING}')


def _plain(escaped: str) -> str:
    """Decode the content of a JSON string to one line. Invalid escapes are kept as they are."""
    try:
        text = msgspec.json.decode(f'"{escaped}"', type=str)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        text = escaped
    return plain_text.line(text)


def _short(text: str, *, whole: bool) -> str:
    """Shorten a text to a title. It ends in an ellipsis if it is too long, or was not `whole`."""
    return text if whole and len(text) <= TITLE_CHARS else text[: TITLE_CHARS - 1].rstrip() + "…"
