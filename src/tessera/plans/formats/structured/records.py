"""Parse JSON into objects that know their line, and read their fields whatever type a tool gave them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from tessera.core.errors import InvalidRequest
from tessera.core.json_documents import documents
from tessera.plans.model import Place

_STRING: Final = r'"(?>(?:[^"\\]++|\\.)*)"'
_OPENINGS: Final = re.compile(rf"{_STRING}|[{{\n]")
_BRACKETS: Final = re.compile(rf'{_STRING}|["{{}}\[\],]')
# What no line of a task list starts with, unlike `[ ]`, `[1]` or `{name}`.
_CERTAINLY_JSON: Final = re.compile(rf"(?>(?:\s*+//.*+)*)\s*+(?:\[\s*+)?\{{\s*+(?:{_STRING}\s*+:|//|'\w+':)")
_SUFFIXES: Final = (".json", ".jsonl", ".ndjson", ".jsonc", ".json5")


class Record(dict[str, Any]):
    """A JSON object, and the place where it starts."""

    place: Place

    def text(self, *names: str) -> str:
        """Return the first of these fields that has a value, as text. Return "" if none has."""
        return next(filter(None, (_as_text(self.get(name)) for name in names)), "")

    def values_of(self, *names: str) -> list[Any]:
        """Return the elements of these fields. A single value counts as an array of one."""
        arrays = (value if isinstance(value, list) else [value] for value in map(self.get, names))
        return [element for array in arrays for element in array if element not in (None, "")]

    def records(self, name: str) -> list[Record]:
        """Return the objects in an array field. Raise `InvalidRequest` if it contains anything else."""
        return objects(self.values_of(name), self.place, f"every element of {name!r}")

    def sections(self, *names: str) -> list[tuple[str, str]]:
        """Return a label and the text for each of these fields: `testStrategy` is "Test strategy"."""
        return [(re.sub(r"_|(?<=[a-z])(?=[A-Z])", " ", name).capitalize(), self.text(name)) for name in names]


def objects(values: list[Any], place: Place, what: str = "every entry") -> list[Record]:
    """Return the values. Raise `InvalidRequest` unless all of them are objects."""
    if not all(isinstance(value, Record) for value in values):
        raise InvalidRequest(f"{place}: {what} must be a JSON object")
    return values


def parse(text: str, file: str, *, is_required: bool) -> list[Any] | None:
    """Return the documents in a text, or the elements of its array. Every object is a `Record`.

    Return None if the text is not meant to be JSON. Raise `InvalidRequest` if it is invalid JSON.
    """
    is_required = is_required or bool(_CERTAINLY_JSON.match(text))
    if not is_required and not text.lstrip().startswith(("{", "[")):
        return None
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    try:
        places = _places(text, file)
        return [_located(value, places) for value in _documents(text)]
    except RecursionError:
        raise InvalidRequest(f"{file}:1: invalid JSON: nested too deeply") from None
    except ValueError as error:
        if not is_required and not file.lower().endswith(_SUFFIXES):
            return None
        line, _, problem = str(error).removeprefix("line ").partition(": ")
        raise InvalidRequest(f"{file}:{line}: invalid JSON: {problem}") from None


def beginning(head: str) -> list[Any]:
    """Return the first document or array element in a text that may be cut off, or [] if it is invalid."""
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
        return [next(_documents(head[:end] + "".join(reversed(closers))))]
    except (ValueError, RecursionError, StopIteration):
        return []


def _documents(text: str) -> Iterator[Any]:
    return (value for _, value in documents(partial(next, iter([text]), "")))


def _places(text: str, file: str) -> Iterator[Place]:
    """Yield the place of each opening brace."""
    line = 1
    for token in _OPENINGS.finditer(text):
        if token[0] == "\n":
            line += 1
        elif token[0] == "{":
            yield Place(file, line)


def _located(value: Any, places: Iterator[Place]) -> Any:
    """Replace objects with records. They are visited in the order of their opening braces."""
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
