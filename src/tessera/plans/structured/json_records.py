"""Parse JSON into `Record` objects, which know their line number and tolerate unexpected types."""

from __future__ import annotations

import re
from collections.abc import Iterator
from io import StringIO
from typing import Any, Final

from tessera.core.documents.exact_json import documents
from tessera.core.errors import InvalidRequest
from tessera.plans.model import Place

_STRING: Final = r'"(?>(?:[^"\\]++|\\.)*)"'
_OPENINGS: Final = re.compile(rf"{_STRING}|[{{\n]")
_BRACKETS: Final = re.compile(rf'{_STRING}|["{{}}\[\],]')
# What no line of a task list starts with, unlike `[ ]`, `[1]` or `{name}`.
_CERTAINLY_JSON: Final = re.compile(rf"(?>(?:\s*+//.*+)*)\s*+(?:\[\s*+)?\{{\s*+(?:{_STRING}\s*+:|//|'\w+':)")
_SUFFIXES: Final = (".json", ".jsonl", ".ndjson", ".jsonc", ".json5")


class Record(dict[str, Any]):
    """A parsed JSON object, with the file and line at which it starts."""

    place: Place

    def text(self, *names: str) -> str:
        """Return the value of the first non-empty field in `names` as text, or "" if all are empty."""
        return next(filter(None, (_as_text(self.get(name)) for name in names)), "")

    def values_of(self, *names: str) -> list[Any]:
        """Return the values of the fields in `names` as one flat list, leaving out nulls and "".

        Each field may hold an array or a single value.
        """
        arrays = (value if isinstance(value, list) else [value] for value in map(self.get, names))
        return [element for array in arrays for element in array if element not in (None, "")]

    def records(self, name: str) -> list[Record]:
        """Return the objects in an array field. Raise `InvalidRequest` if it contains anything else."""
        return objects(self.values_of(name), self.place, f"every element of {name!r}")

    def sections(self, *names: str) -> list[tuple[str, str]]:
        """Return a (label, text) pair for each field in `names`.

        The label is derived from the name. For example, `testStrategy` becomes "Test strategy".
        """
        return [(re.sub(r"_|(?<=[a-z])(?=[A-Z])", " ", name).capitalize(), self.text(name)) for name in names]


def objects(values: list[Any], place: Place, what: str = "every entry") -> list[Record]:
    """Return `values` unchanged, or raise `InvalidRequest` if any of them is not a JSON object."""
    if not all(isinstance(value, Record) for value in values):
        raise InvalidRequest(f"{place}: {what} must be a JSON object")
    return values


def parse_records(text: str, file: str, *, is_required: bool) -> list[Any] | None:
    """Parse JSON or JSON Lines into a list of values, in which every object is a `Record`.

    A top-level array is unpacked into its elements. Returns None if the text does not look like JSON and
    `is_required` is False. Raises `InvalidRequest` for invalid JSON.
    """
    is_required = is_required or bool(_CERTAINLY_JSON.match(text))
    if not is_required and not text.lstrip().startswith(("{", "[")):
        return None
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    try:
        places = _places(text, file)
        return [_located(value, places) for _, value in documents(StringIO(text).read)]
    except RecursionError:
        raise InvalidRequest(f"{file}:1: invalid JSON: nested too deeply") from None
    except ValueError as error:
        if not is_required and not file.lower().endswith(_SUFFIXES):
            return None
        line, _, problem = str(error).removeprefix("line ").partition(": ")
        raise InvalidRequest(f"{file}:{line}: invalid JSON: {problem}") from None


def beginning(head: str) -> list[Any]:
    """Parse the first JSON document or array element in `head`, the beginning of a file.

    A value that is cut off is completed by closing its open brackets. Return a list with that one value, or
    [] if it still cannot be parsed.
    """
    closers: list[str] = []
    end = 0
    for token in _BRACKETS.finditer(head):
        mark = token[0]
        if mark == '"':  # the text ends inside this string
            break
        if mark in ("{", "["):
            closers.append("}" if mark == "{" else "]")
        elif mark in ("}", "]"):
            del closers[-1:]
        elif mark != ",":
            continue
        end = token.start() if mark == "," else token.end()
        if mark == "}" and closers in ([], ["]"]):
            break
    try:
        return [next(documents(StringIO(head[:end] + "".join(reversed(closers))).read))[1]]
    except (ValueError, RecursionError, StopIteration):
        return []


def _places(text: str, file: str) -> Iterator[Place]:
    """Yield the file and line at which each JSON object in `text` starts."""
    line = 1
    for token in _OPENINGS.finditer(text):
        if token[0] == "\n":
            line += 1
        elif token[0] == "{":
            yield Place(file, line)


def _located(value: Any, places: Iterator[Place]) -> Any:
    """Return `value` with every dict in it converted to a `Record` that has a line number.

    `places` must yield the position of each JSON object, in source order.
    """
    if isinstance(value, list):
        return [_located(element, places) for element in value]
    if isinstance(value, float) and value.is_integer():
        return int(value)  # as tools such as pandas write ids and priorities
    if not isinstance(value, dict):
        return value
    record = Record()
    record.place = next(places)
    record.update({name: _located(field, places) for name, field in value.items()})
    return record


def _as_text(value: Any) -> str:
    if isinstance(value, list):
        return "\n".join(f"- {text}" for text in map(_as_text, value) if text)
    if isinstance(value, dict):
        return "; ".join(f"{name}: {text}" for name, field in value.items() if (text := _as_text(field)))
    return "" if value is None else str(value).replace("\r\n", "\n").strip()
