"""How the statements of the catalogue are asked of D1.

Every number that reaches D1 in JSON is a double there. So a whole number travels as text and is cast, and one
that may be larger than a double can tell comes back as text. Bytes travel in base64.
"""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache
from typing import Any, Final, NamedTuple

from tessera.core.canonical_json import json_text
from tessera.core.limits import D1_JSON_BYTES_MAX
from tessera.core.rows import Row
from tessera.queue.rows import Descendant, NamedTask, ResultRow, TaskRow
from tessera.storage import catalogue
from tessera.storage.catalogue import Statement

WHOLE_NUMBERS_MAX: Final = 2**53 - 1  # beyond it a double skips some
_BYTES = (bytes, bytearray, memoryview)
_BYTES_AT_ONCE: Final = 900_000  # in hex they are twice as many, and no value of D1's has 2 MB
_SURE = re.compile(r"insert into \w+ \([^)]*\) values ")
_PLACE = re.compile(r"\?(\d+)")
_AS_BLOB = re.compile(r"cast\(([\w.]+) as blob\) as ")  # a text is sent as it is, and is taken as bytes here

# What tells whether a row is still the one that was read, where that is not all of it. Documents never change
# under their name, and a task's `revision` rises with every change but that of its lease's deadline.
_TELLING: Final[Mapping[type[Row], tuple[str, ...]]] = {
    TaskRow: ("serial", "revision", "expires_at"),
    ResultRow: ("result",),
    NamedTask: ("serial", "state"),
    Descendant: ("serial", "state", "fencing_token", "dependents"),
}
# Statements whose answer may change before the verb writes. What they answer with is compared when it is
# written (`save_task`), or was true at the verb's instant and harms nobody later.
_MAY_CHANGE: Final = frozenset(
    {
        "next_ready",
        "next_ready_in_lanes",
        "earliest_due",
        "slot_clock",
        "passed_over",
        "passed_over_in_lanes",
        "next_groups",
        "next_grouped",
        "first_in_groups",
        "groups_passed_over",
        "held_in_lanes",
    }
)


class Asked(NamedTuple):
    """A statement as it is sent: its text, and a value for each of its places."""

    text: str
    values: Sequence[object] = ()

    @property
    def is_sure(self) -> bool:
        """Whether it changes a row unless it fails."""
        return bool(_SURE.match(self.text)) and " on conflict " not in self.text

    def moved(self, by: int) -> str:
        """The text with the numbers of its places so much higher."""
        return _PLACE.sub(lambda found: f"?{int(found[1]) + by}", self.text) if by else self.text


class Part(NamedTuple):
    """A value that the database finds by itself: an expression, with values of its own."""

    text: str
    values: Sequence[object]


def spelled(text: str, given: Sequence[object]) -> Asked:
    """A statement with its values, each in the place of its number."""
    places: list[str] = []
    values: list[object] = []
    for value in given:
        if isinstance(value, Part):
            part = spelled(*value)
            places.append(part.moved(len(values)))
            values += part.values
            continue
        if isinstance(value, _BYTES):
            halves = [
                value[first : first + _BYTES_AT_ONCE].hex()
                for first in range(0, len(value) or 1, _BYTES_AT_ONCE)
            ]
            hexes = " || ".join(f"unhex(?{place})" for place, _ in enumerate(halves, len(values) + 1))
            places.append(f"cast({hexes} as blob)")
            values += halves
            continue
        values.append(str(int(value)) if isinstance(value, int) else value)
        place = f"?{len(values)}"
        places.append(f"cast({place} as integer)" if isinstance(value, int) else place)
    return Asked(_PLACE.sub(lambda found: places[int(found[1]) - 1], text), values)


def is_wide(column: str) -> bool:
    """Whether a column's numbers may be larger than a double can tell."""
    return column.endswith("_ns")


def shown(column: str) -> str:
    """A column as it is asked for."""
    return f"cast({column} as text) as {column}" if is_wide(column) else column


def taken(columns: Sequence[str], row: Sequence[Any]) -> tuple[Any, ...]:
    """A row of a table, whose columns were asked for so."""
    return tuple(
        b64decode(value["base64"]) if isinstance(value, dict)
        else int(value) if value is not None and is_wide(column) else value
        for column, value in zip(columns, row, strict=True)
    )  # fmt: skip


class Prepared:
    """A statement of the catalogue: how it is asked, what it answers with, and how it is seen whether it
    still answers the same.
    """

    __slots__ = ("_fields", "_row", "as_rows", "bind", "is_steady", "may_change", "name", "params", "row",
                 "telling", "text")  # fmt: skip

    def __init__(self, statement: Statement) -> None:
        self.name = statement.name
        self.params = statement.params
        self.bind = statement.bind
        self.row = statement.row
        self.as_rows = statement.as_rows
        self.is_steady = bool(statement.remembered_until)
        self.may_change = statement.name in _MAY_CHANGE
        self.text = _AS_BLOB.sub(r"\1 as ", statement.text)
        if self.as_rows:
            given = _PLACE.sub(lambda found: f"(j.value ->> {int(found[1]) - 1})", self.text)
            self.text = given.replace("json_each(?)", "json_each(?1)")
        self._row: Callable[..., Any] = tuple
        self._fields: list[tuple[int, Callable[[Any], Any]]] = []  # those that do not come as they are
        self.telling: tuple[str, ...] = ()
        if statement.row is not None:
            self._row = statement.row
            fields = statement.row.__struct_fields__
            kinds = _kinds(statement.row)
            self._fields = [
                (place, made) for place, field in enumerate(fields) if (made := _made(kinds[field]))
            ]
            if any(map(is_wide, fields)):
                self.text = f"select {', '.join(map(shown, fields))} from ({self.text})"
            told = next((told for row, told in _TELLING.items() if issubclass(statement.row, row)), None)
            if not self.text.startswith(("select", "with")):
                return  # nobody decides by what it answers
            self.telling = told or tuple(field for field in fields if kinds[field] in (int, str))

    def made(self, answer: Sequence[Sequence[Any]]) -> list[Any]:
        """The rows of an answer."""
        row = self._row
        if not self._fields:
            return [row(*columns) for columns in answer]
        found = []
        for columns in answer:
            given = list(columns)
            for place, made in self._fields:
                if given[place] is not None:
                    given[place] = made(given[place])
            found.append(row(*given))
        return found

    def is_now(self) -> str:
        """An expression for what its rows are told by, all in one text; null without any."""
        told = " || ',' || ".join(f"quote({field})" for field in self.telling) or "''"
        return (
            f"(select group_concat(told, ';' order by told) from (select {told} as told from ({self.text})))"
        )

    def text_for_each(self) -> str:
        """The statement for each of several values of its only parameter, a JSON array: the value, and the
        rows as JSON.
        """
        assert self.row is not None
        text = _PLACE.sub("each.value", self.text)
        columns = ", ".join(self.row.__struct_fields__)
        return (
            "select each.value as value, "
            f"(select json_group_array(json_array({columns})) from ({text})) as rows from json_each(?1) each"
        )

    def was(self, rows_read: Sequence[Any]) -> str | None:
        """The same of rows that were read."""
        told = (",".join(_quoted(getattr(row, field)) for field in self.telling) for row in rows_read)
        return ";".join(sorted(told)) if rows_read else None


def _quoted(value: int | str | None) -> str:
    """A value as SQLite's `quote` has it."""
    if value is None:
        return "NULL"
    return str(int(value)) if isinstance(value, int) else "'" + value.replace("'", "''") + "'"


def _kinds(row: type[Row]) -> dict[str, type]:
    """The type of each field, whether or not it may be missing. Read from the annotations' words: a field may
    have the name of a type.
    """
    words = {
        name: word
        for kind in reversed(row.__mro__)
        for name, word in getattr(kind, "__annotations__", {}).items()
    }
    named: dict[str, type] = {"int": int, "str": str, "bytes": bytes, "float": float}
    return {field: named[words[field].partition(" ")[0]] for field in row.__struct_fields__}


def _made(kind: type) -> Callable[[Any], Any] | None:
    """What is made of a value that comes, if it is not taken as it is."""
    makers: dict[type, Callable[[Any], Any]] = {int: _whole, float: float, bytes: _bytes}
    return makers.get(kind)


def _whole(value: int | float | str) -> int:
    """A whole number; refuses one that may have lost digits on its way."""
    number = int(value)
    if abs(number) > WHOLE_NUMBERS_MAX and not isinstance(value, str):
        raise ValueError("a number from D1 is too large to be exact: its statement has to cast it to text")
    return number


def _bytes(value: str | dict[str, str]) -> bytes:
    return value.encode() if isinstance(value, str) else b64decode(value["base64"])


def as_rows(given: Sequence[Sequence[object]]) -> str:
    """Rows for a statement that writes any number of them: a JSON array of arrays."""
    return json_text([[int(one) if isinstance(one, bool) else one for one in row] for row in given])


def pieces(rows_given: list[tuple[object, ...]]) -> Iterator[list[tuple[object, ...]]]:
    """Rows in lists that fit a value of D1's as JSON; one with bytes, or too large, is alone."""
    piece: list[tuple[object, ...]] = []
    weight = 0
    for row in rows_given:
        heavy = 100 + sum(2 * len(one.encode()) for one in row if isinstance(one, str) and len(one) > 100)
        heavy += D1_JSON_BYTES_MAX * any(isinstance(one, _BYTES) for one in row)
        if piece and weight + heavy > D1_JSON_BYTES_MAX:
            yield piece
            piece, weight = [], 0
        piece.append(row)
        weight += heavy
    if piece:
        yield piece


@cache
def prepared() -> Mapping[str, Prepared]:
    """Every statement of the store and of this engine, read once by a process."""
    statements = {**catalogue.load(dialect=catalogue.D1), **catalogue.load(("storage/d1",), catalogue.D1)}
    return {name: Prepared(statement) for name, statement in statements.items()}


@cache
def _for_one_row() -> Mapping[str, Prepared]:
    """SQLite's statements for what D1 has a form for many rows of."""
    return {name: Prepared(catalogue.stores()[name]) for name, one in prepared().items() if one.as_rows}


def for_one_row(name: str, values: Sequence[object]) -> Asked:
    """A statement that writes one row, whose values are in the order of the engine's own form."""
    statement = prepared()[name]
    if statement.as_rows:
        given = dict(zip(statement.params, values, strict=True))
        statement = _for_one_row()[name]
        values = statement.bind(given)
    return spelled(statement.text, values)
