"""How the statements of the catalogue are asked of D1.

Every number that reaches D1 in JSON is a double there. So a whole number travels as text and is cast, and one
that may be larger than a double can tell comes back as text. Bytes travel in base64.
"""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from typing import Any, Final, NamedTuple, TypeVar

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.limits import D1_JSON_BYTES_MAX
from tessera.core.rows import OptionalText, Row, Text
from tessera.storage import catalogue, hints
from tessera.storage.catalogue import Statement

WHOLE_NUMBERS_MAX: Final = 2**53 - 1  # beyond it a double skips some
_BYTES = (bytes, bytearray, memoryview)
_BYTES_AT_ONCE: Final = 900_000  # in hex they are twice as many, and no value of D1's has 2 MB
_SURE = re.compile(r"insert into \w+ \([^)]*\) values ")
_PLACE = re.compile(r"\?(\d+)")
_AS_BLOB = re.compile(r"cast\(([\w.]+) as blob\) as ")  # a text is sent as it is, and is taken as bytes here
# D1 passes at most 32 MiB to a Worker, and JSON needs six bytes for a control character.
RESULT_BYTES_MAX: Final = 5_000_000
_COLUMN_BYTES: Final = 10  # overhead of one value in a result
# A statement may have 100 parameters, 100 kB of text and an expression depth of 100.
_TERMS_PERCENT_MAX: Final = 90
_TERM_PERCENT_MIN: Final = 3
# Text columns that hold identifiers. A statement that returns any other text may have a large result.
_SHORT_TEXT: Final = re.compile(
    r"(.*_)?(id|key|name|sha256|hash|by)|kind|queue|worker|store|place|upload|what|thing|says"
)
# Columns that are written once, or only together with a version or hash. They are compared by length.
_DOCUMENTS: Final = frozenset(
    {"answer", "answer_schema", "brief", "data", "error", "input", "output", "park_input",
     "payload", "task", "text"}
)  # fmt: skip
# `quote` would cut a text at its first NUL. The concatenation keeps `json_quote` from passing JSON through.
_FINGERPRINT: Final = {
    "integer": "quote(cast({} as integer))",
    "text": "json_quote({} || '')",
    "length": "quote(octet_length({}))",
}
Item = TypeVar("Item")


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
        b64decode(value["base64"])
        if isinstance(value, dict)
        else int(value)
        if value is not None and is_wide(column)
        else value
        for column, value in zip(columns, row, strict=True)
    )


class Prepared:
    """A statement of the catalogue: how it is asked, what it answers with, and how it is seen whether it
    still answers the same.
    """

    __slots__ = ("_compared_as", "_fields", "_row", "as_rows", "bind", "is_steady", "may_be_large",
                 "may_change", "name", "params", "row", "row_size", "telling", "text")  # fmt: skip

    def __init__(self, statement: Statement) -> None:
        self.name = statement.name
        self.params = statement.params
        self.bind = statement.bind
        self.row = statement.row
        self.as_rows = statement.as_rows
        self.is_steady = bool(statement.remembered_until)
        self.may_change = statement.name in hints.load("D1").may_change
        self.text = _AS_BLOB.sub(r"\1 as ", statement.text)
        if self.as_rows:
            given = _PLACE.sub(lambda found: f"(j.value ->> {int(found[1]) - 1})", self.text)
            self.text = given.replace("json_each(?)", "json_each(?1)")
        self._row: Callable[..., Any] = tuple
        self._fields: list[tuple[int, Callable[[Any], Any]]] = []  # those that do not come as they are
        self.telling: tuple[str, ...] = ()
        self._compared_as: dict[str, str] = {}
        self.may_be_large = False
        self.row_size = "0"
        if statement.row is not None:
            self._row = statement.row
            fields = statement.row.__struct_fields__
            kinds = _kinds(statement.row)
            self._fields = [
                (place, made) for place, field in enumerate(fields) if (made := _made(kinds[field]))
            ]
            if any(map(is_wide, fields)):
                self.text = f"select {', '.join(map(shown, fields))} from ({self.text})"
            versions = hints.load("D1").version_columns
            told = next((told for row, told in versions.items() if issubclass(statement.row, row)), None)
            if not self.text.startswith(("select", "with")):
                return  # nobody decides by what it answers
            self.telling = told or tuple(field for field in fields if kinds[field] in (int, str))
            self._compared_as = {one: _compared_as(statement.row, one, kinds[one]) for one in self.telling}
            texts = [field for field in fields if kinds[field] in (str, bytes)]
            self.row_size = row_size(texts, len(fields))
            self.may_be_large = statement.row not in (Text, OptionalText) and not all(
                map(_SHORT_TEXT.fullmatch, texts)
            )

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

    def size(self) -> str:
        """Return an expression for the bytes of all the rows that the statement returns."""
        return f"(select total({self.row_size}) from ({self.text}))"

    def is_now(self, limit: int = -1, offset: int = 0) -> str:
        """Return an expression for the sorted fingerprints of some rows as one text, or null without rows."""
        fingerprint = " || ',' || ".join(
            _FINGERPRINT[self._compared_as[field]].format(field) for field in self.telling
        )
        rows = f"select {fingerprint} as fingerprint from ({self.text})"
        if (limit, offset) != (-1, 0):
            rows += f" order by fingerprint limit {limit} offset {offset}"
        return f"(select group_concat(fingerprint, ';' order by fingerprint) from ({rows}))"

    def each_is_now(self) -> str:
        """Return a condition that compares many reads. Its parameter is a JSON array with one array per read:
        the read's values, then the expected result of `is_now`.
        """
        is_now = _PLACE.sub(lambda found: f"(expected.value ->> {int(found[1]) - 1})", self.is_now())
        return (
            "not exists (select 1 from json_each(?1) expected "
            f"where {is_now} is not (expected.value ->> {len(self.params)}))"
        )

    def fingerprints(self, rows_read: Sequence[Any]) -> list[str]:
        """Return the sorted fingerprints of rows that were read, as `is_now` computes them."""
        fields = [(field, self._compared_as[field]) for field in self.telling]
        return sorted(
            ",".join(_fingerprint(getattr(row, field), how) for field, how in fields) for row in rows_read
        )


def _compared_as(row: type[Row], field: str, kind: type) -> str:
    if kind is int:
        return "integer"
    is_record = field == "value" and "version" in row.__struct_fields__
    return "length" if is_record or field in _DOCUMENTS else "text"


def _fingerprint(value: int | str | None, how: str) -> str:
    """Format a value as its expression in `_FINGERPRINT` does."""
    if how == "text":
        return json_text(None if value is None else str(value))
    if value is None:
        return "NULL"
    return str(len(str(value).encode()) if how == "length" else value)


def row_size(columns: Sequence[str], column_count: int) -> str:
    """Return an expression that estimates a row's bytes in a result, given its variable-length columns."""
    # D1 passes each byte of a stored file to the Worker as a number.
    lengths = (f"ifnull(octet_length({one}), 0){' * 3' if one == 'bytes' else ''}" for one in columns)
    return " + ".join([str(_COLUMN_BYTES * column_count), *lengths])


def first_page(query: str, values: Sequence[object], size: str) -> list[Asked]:
    """Return two statements: one counts a query's rows, the other returns as many of them as fit in a result,
    and at least one. `size` comes from `row_size`.
    """
    sizes = f"select {size} as size from ({query})"
    running = f"select sum(size) over (rows unbounded preceding) as size from ({sizes})"
    fitting = f"select max(1, count(*)) from ({running}) where size <= {RESULT_BYTES_MAX}"
    return [
        spelled(f"select count(*) as rows from ({query})", values),
        spelled(f"select * from ({query}) limit ({fitting})", values),
    ]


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


def pieces(rows_given: Sequence[tuple[object, ...]]) -> Iterator[list[tuple[object, ...]]]:
    """Rows in lists that fit a value of D1's as JSON; one with bytes, or too large, is alone."""
    return chunks(rows_given, _json_bytes, D1_JSON_BYTES_MAX)


def _json_bytes(row: tuple[object, ...]) -> int:
    if any(isinstance(one, _BYTES) for one in row):
        return D1_JSON_BYTES_MAX + 1
    return len(msgspec.json.encode(row)) + 1


def chunks(items: Iterable[Item], size: Callable[[Item], int], size_max: int) -> Iterator[list[Item]]:
    """Split items, in order, into lists of at most `size_max`. An item that exceeds it gets its own list."""
    chunk: list[Item] = []
    total = 0
    for item in items:
        added = size(item)
        if chunk and total + added > size_max:
            yield chunk
            chunk, total = [], 0
        chunk.append(item)
        total += added
    if chunk:
        yield chunk


def combined(terms: Iterable[Asked]) -> Iterator[tuple[list[str], list[object]]]:
    """Group expressions so that each group fits in one statement. Yields their texts and their values."""

    def percent_of_statement(term: Asked) -> int:
        return max(_TERM_PERCENT_MIN, len(term.values), len(term.text) // 1_000 + 1)

    for group in chunks(terms, percent_of_statement, _TERMS_PERCENT_MAX):
        texts: list[str] = []
        values: list[object] = []
        for term in group:
            texts.append(term.moved(len(values)))
            values += term.values
        yield texts, values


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
