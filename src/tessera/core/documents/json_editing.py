"""Edit values in a user's JSON file while preserving the formatting of everything else.

Adding a value and then removing it restores the original text.
"""

from __future__ import annotations

import json
import re
from typing import Any, Final, NamedTuple

_SPACE: Final = re.compile(r"[ \t\r\n]*")
_INDENT: Final = re.compile(r"\n([ \t]+)\S")
_MISSING: Final = object()  # a sentinel that equals no JSON value
_decode: Final = json.JSONDecoder().raw_decode


class _Part(NamedTuple):
    """An object member or array item, with its offsets in the text."""

    name: str | int
    start: int
    value: int  # the offset at which the value starts
    end: int


def edited_json(text: str, after: Any) -> str:
    """Make the minimal edits to JSON `text` so that it parses to the value `after`, and return the result.

    If `text` is blank or an empty document such as `{}`, `after` is formatted from scratch.
    """
    if not text.strip() or not json.loads(text):
        ending = text[len(text.rstrip()) :] if text.strip() else "\n"
        return json.dumps(after, indent=2, ensure_ascii=False) + ending
    while (before := json.loads(text)) != after:
        text = _edit_once(text, _skip_space(text, 0), before, after)
    return text


def _edit_once(text: str, at: int, before: Any, after: Any) -> str:
    """Return the JSON `text` with one value added, removed or replaced.

    `before` is the value that `text` currently has at offset `at`, and `after` is the desired value. Only
    their first difference is applied, so call this repeatedly until they match.
    """
    if not isinstance(before, dict | list) or type(before) is not type(after):
        return text[:at] + json.dumps(after, ensure_ascii=False) + text[_decode(text, at)[1] :]
    parts = _parts(text, at)
    old = _by_name(before)
    new = _by_name(after)
    if isinstance(before, dict):
        removed = [index for index, part in enumerate(parts) if part.name not in new]
    else:
        removed = [index for index in old if len(old) > len(new) and old[index] != new.get(index, _MISSING)]
    if removed:
        return _remove_part(text, at, parts, removed[0])
    for part in parts:
        if old[part.name] != new[part.name]:
            return _edit_once(text, part.value, old[part.name], new[part.name])
    name = next(name for name in new if name not in old)
    return _append_part(text, at, parts, name, new[name])


def _by_name(value: dict[str, Any] | list[Any]) -> dict[Any, Any]:
    """Return an object's values by key, or an array's values by index."""
    return value if isinstance(value, dict) else dict(enumerate(value))


def _remove_part(text: str, at: int, parts: list[_Part], index: int) -> str:
    """Return the text with one member or item removed, along with its comma."""
    part = parts[index]
    if len(parts) == 1:  # restore the brackets to how they were before the only part was added
        return text[: at + 1] + text[part.end if part.start == at + 1 else _skip_space(text, part.end) :]
    if index == len(parts) - 1:
        return text[: parts[index - 1].end] + text[part.end :]
    return text[: part.start] + text[parts[index + 1].start :]


def _append_part(text: str, at: int, parts: list[_Part], name: Any, value: Any) -> str:
    """Return the text with a member or item appended, formatted like the preceding one."""
    prefix = "" if isinstance(name, int) else f"{json.dumps(name, ensure_ascii=False)}: "
    if not parts:
        return text[: at + 1] + prefix + json.dumps(value, ensure_ascii=False) + text[at + 1 :]
    last = parts[-1]
    space = text[_space_before(text, last.start) : last.start]
    if "\n" not in space:
        return f"{text[: last.end]}, {prefix}{json.dumps(value, ensure_ascii=False)}{text[last.end :]}"
    line = "\r\n" if "\r\n" in space else "\n"
    indent = _INDENT.search(text)
    lines = json.dumps(value, indent=indent[1] if indent else 2, ensure_ascii=False).split("\n")
    margin = space.rpartition("\n")[2]
    return f"{text[: last.end]},{space}{prefix}{(line + margin).join(lines)}{text[last.end :]}"


def _space_before(text: str, at: int) -> int:
    """Return the offset at which the whitespace before `at` starts."""
    return len(text[:at].rstrip(" \t\r\n"))


def _parts(text: str, at: int) -> list[_Part]:
    """Locate each member or item of a JSON object or array. The object or array starts at offset `at`."""
    parts: list[_Part] = []
    is_object = text[at] == "{"
    at = _skip_space(text, at + 1)
    while text[at] not in "}]":
        start = at
        name = len(parts)
        if is_object:
            name, at = _decode(text, at)
            at = _skip_space(text, _skip_space(text, at) + 1)
        value = at
        (_, end) = _decode(text, at)
        parts.append(_Part(name, start, value, end))
        at = _skip_space(text, end)
        if text[at] == ",":
            at = _skip_space(text, at + 1)
    return parts


def _skip_space(text: str, at: int) -> int:
    """Return the offset of the first non-whitespace character at or after `at`."""
    found = _SPACE.match(text, at)
    return at if found is None else found.end()
