"""Read and edit the configuration files of agent programs, preserving their formatting and encoding."""

from __future__ import annotations

import difflib
import json
import re
import sys
from pathlib import Path
from typing import Any, Final, NamedTuple

from tessera.core.documents.exact_json import settings_document
from tessera.core.errors import InvalidRequest
from tessera.core.system.disk_writes import write_atomically
from tessera.core.text.text_decoding import NotText, decoded, encoded_like

_SPACE: Final = re.compile(r"[ \t\r\n]*")
_INDENT: Final = re.compile(r"\n([ \t]+)\S")
_MISSING: Final = object()  # a sentinel that equals no JSON value
_decode: Final = json.JSONDecoder().raw_decode


def program() -> str:
    """Return the full path of the `tessera` command, because an agent may run with a different PATH."""
    beside = Path(sys.executable).with_name("tessera")
    return str(beside) if beside.exists() else "tessera"


def text_of(path: Path) -> str:
    """Return a file's text with its original line endings, or an empty string if the file is missing.

    A byte order mark is dropped. Raises `InvalidRequest` if the file cannot be decoded.
    """
    try:
        return decoded(path.read_bytes())
    except FileNotFoundError:
        return ""
    except NotText as error:
        raise InvalidRequest(f"{path}: {error}") from error


def json_object(path: Path) -> dict[str, Any]:
    """Return the JSON object in a file, or an empty dict if the file is missing or blank.

    Raises `InvalidRequest` if the file is not a JSON object. Duplicate keys are rejected too, because it is
    unclear which of the values takes effect.
    """
    text = text_of(path)
    try:
        settings = settings_document(text) if text.strip() else {}
    except (ValueError, RecursionError) as error:
        advice = "fix it first. Comments and trailing commas are not allowed"
        raise InvalidRequest(f"{path} is not valid JSON ({error}): {advice}") from error
    if not isinstance(settings, dict):
        raise InvalidRequest(f"{path} is not a JSON object")
    return settings


def with_json(path: Path, after: dict[str, Any]) -> str:
    """Return the file's text, edited so that it parses to the JSON object `after`.

    Unchanged values keep their formatting. The file itself is not written.
    """
    return text_of(path) if json_object(path) == after else edited_json(text_of(path), after)


def difference(path: Path, after: str) -> str:
    """Return a unified diff from the file's text to `after`, or an empty string if they are equal."""
    before = text_of(path)
    lines = difflib.unified_diff(before.splitlines(), after.splitlines(), str(path), str(path), lineterm="")
    return "\n".join(lines) if before != after else ""


def remove(path: Path, below: Path) -> None:
    """Delete a file and any parent directories that become empty.

    Stop at the directory given as `below`, and keep that directory.
    """
    path.unlink()
    for directory in path.parents:
        if directory == below or any(directory.iterdir()):
            return
        directory.rmdir()


def write(path: Path, text: str) -> None:
    """Replace a file atomically, following symbolic links and keeping its permissions and encoding."""
    path = path.resolve()
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomically(path, encoded_like(text, path.read_bytes() if path.exists() else b""))


class _Part(NamedTuple):
    """An object member or array item, with its offsets in the text."""

    name: str | int
    start: int
    value: int  # the offset at which the value starts
    end: int


def edited_json(text: str, after: Any) -> str:
    """Make the minimal edits to JSON `text` so that it parses to the value `after`, and return the result.

    If `text` is blank or an empty document such as `{}`, `after` is formatted from scratch.

    Adding a value and then removing it restores the original text.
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
    match = _SPACE.match(text, at)
    return at if match is None else match.end()
