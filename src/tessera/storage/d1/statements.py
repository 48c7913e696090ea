"""Adapts the statements from the .sql files, and their parameters and results, for D1.

D1 treats every JSON number as a double. Integer parameters are therefore sent as text and cast in SQL.
Integer results are returned as text if they may exceed a double's precision. Bytes are sent as hex and
returned as base64.
"""

from __future__ import annotations

import re
from base64 import b64decode
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from typing import Any, Final, NamedTuple, TypeVar

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.limits import D1_JSON_BYTES_MAX, INTEGER_MAX
from tessera.core.rows import OptionalText, Row, Text
from tessera.storage import catalogue, dialects, hints
from tessera.storage.catalogue import field_types

_BYTES = (bytes, bytearray, memoryview)
_BYTES_PER_PARAMETER: Final = 900_000  # hex doubles the size, and a D1 value is limited to 2 MB
_PLAIN_INSERT = re.compile(r"insert into \w+ \([^)]*\) values ")
_PLACE = re.compile(r"\?(\d+)")
_AS_BLOB = re.compile(r"cast\(([\w.]+) as blob\) as ")  # fetch as text, and encode to bytes locally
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


class BoundStatement(NamedTuple):
    """A statement ready to send: SQL text and a value for each placeholder."""

    text: str
    values: Sequence[object] = ()

    @property
    def always_changes(self) -> bool:
        """True for a plain `insert ... values`, which cannot succeed without adding a row."""
        return bool(_PLAIN_INSERT.match(self.text)) and " on conflict " not in self.text

    def renumbered(self, by: int) -> str:
        """Return the SQL text with `by` added to each placeholder number. If `by` is 2, `?1` becomes `?3`."""
        return _PLACE.sub(lambda match: f"?{int(match[1]) + by}", self.text) if by else self.text


class SqlExpression(NamedTuple):
    """An SQL expression and its parameters. Pass it as a parameter value to embed it in another statement."""

    text: str
    values: Sequence[object]


def bind_values(text: str, args: Sequence[object]) -> BoundStatement:
    """Bind values to a statement's numbered placeholders, encoding them for D1."""
    placeholders: list[str] = []
    values: list[object] = []
    for value in args:
        if isinstance(value, SqlExpression):
            part = bind_values(*value)
            placeholders.append(part.renumbered(len(values)))
            values += part.values
            continue
        if isinstance(value, _BYTES):
            pieces = [
                value[first : first + _BYTES_PER_PARAMETER].hex()
                for first in range(0, len(value) or 1, _BYTES_PER_PARAMETER)
            ]
            hexes = " || ".join(f"unhex(?{position})" for position, _ in enumerate(pieces, len(values) + 1))
            placeholders.append(f"cast({hexes} as blob)")
            values += pieces
            continue
        values.append(str(int(value)) if isinstance(value, int) else value)
        position = f"?{len(values)}"
        placeholders.append(f"cast({position} as integer)" if isinstance(value, int) else position)
    return BoundStatement(_PLACE.sub(lambda match: placeholders[int(match[1]) - 1], text), values)


def is_wide(column: str) -> bool:
    """Return True if a column's integers may exceed a double's precision."""
    return column.endswith("_ns")


def select_expression(column: str) -> str:
    """Return the SQL that selects a column, cast to text if its integers may exceed a double's precision."""
    return f"cast({column} as text) as {column}" if is_wide(column) else column


def decode_row(columns: Sequence[str], row: Sequence[Any]) -> tuple[Any, ...]:
    """Decode a table row whose columns were selected with `select_expression`."""
    return tuple(_decode_value(column, value) for column, value in zip(columns, row, strict=True))


def _decode_value(column: str, value: Any) -> Any:
    if isinstance(value, dict):
        return b64decode(value["base64"])
    return int(value) if value is not None and is_wide(column) else value


class Prepared:
    """A named SQL statement, adapted for Cloudflare's D1 database.

    Besides decoding result rows, it builds SQL that detects whether another writer has changed those rows
    before the transaction commits.
    """

    __slots__ = (
        "_compared_as",
        "_fields",
        "_row",
        "as_rows",
        "bind",
        "compared_columns",
        "is_cacheable",
        "may_be_large",
        "may_change",
        "name",
        "params",
        "row",
        "row_size",
        "text",
    )  # fmt: skip

    def __init__(self, statement: catalogue.Statement) -> None:
        self.name = statement.name
        self.params = statement.params
        self.bind = statement.bind
        self.row = statement.row
        self.as_rows = statement.as_rows
        self.is_cacheable = bool(statement.remembered_until)
        self.may_change = statement.name in hints.load("D1").may_change
        self.text = _AS_BLOB.sub(r"\1 as ", statement.text)
        if self.as_rows:
            args = _PLACE.sub(lambda match: f"(j.value ->> {int(match[1]) - 1})", self.text)
            self.text = args.replace("json_each(?)", "json_each(?1)")
        self._row: Callable[..., Any] = tuple
        self._fields: list[tuple[int, Callable[[Any], Any]]] = []  # columns that need decoding
        self.compared_columns: tuple[str, ...] = ()
        self._compared_as: dict[str, str] = {}
        self.may_be_large = False
        self.row_size = "0"
        if statement.row is not None:
            self._row = statement.row
            fields = statement.row.__struct_fields__
            kinds = field_types(statement.row)
            self._fields = [
                (position, decoder)
                for position, field in enumerate(fields)
                if (decoder := _decoder(kinds[field]))
            ]
            if any(map(is_wide, fields)):
                self.text = f"select {', '.join(map(select_expression, fields))} from ({self.text})"
            versions = hints.load("D1").version_columns
            version = next(
                (version for row, version in versions.items() if issubclass(statement.row, row)), None
            )
            if not self.text.startswith(("select", "with")):
                return  # only queries are checked for changes
            self.compared_columns = version or tuple(field for field in fields if kinds[field] in (int, str))
            self._compared_as = {
                entry: _compared_as(statement.row, entry, kinds[entry]) for entry in self.compared_columns
            }
            texts = [field for field in fields if kinds[field] in (str, bytes)]
            self.row_size = row_size(texts, len(fields))
            self.may_be_large = statement.row not in (Text, OptionalText) and not all(
                map(_SHORT_TEXT.fullmatch, texts)
            )

    def decode(self, result: Sequence[Sequence[Any]]) -> list[Any]:
        """Convert a raw result to row objects."""
        row = self._row
        if not self._fields:
            return [row(*columns) for columns in result]
        decoded = []
        for columns in result:
            args = list(columns)
            for position, decoder in self._fields:
                if args[position] is not None:
                    args[position] = decoder(args[position])
            decoded.append(row(*args))
        return decoded

    def size(self) -> str:
        """Return an SQL expression that estimates the total size of the statement's result, in bytes."""
        return f"(select total({self.row_size}) from ({self.text}))"

    def fingerprint_sql(self, limit: int = -1, offset: int = 0) -> str:
        """Return an SQL expression that computes a fingerprint of this query's current result.

        Comparing the fingerprint with an earlier one shows whether the rows have changed. It is null if there
        are no rows. `limit` and `offset` restrict it to some of the rows.
        """
        fingerprint = " || ',' || ".join(
            _FINGERPRINT[self._compared_as[field]].format(field) for field in self.compared_columns
        )
        rows = f"select {fingerprint} as fingerprint from ({self.text})"
        if (limit, offset) != (-1, 0):
            rows += f" order by fingerprint limit {limit} offset {offset}"
        return f"(select group_concat(fingerprint, ';' order by fingerprint) from ({rows}))"

    def all_unchanged_sql(self) -> str:
        """Return an SQL condition that rechecks many runs of this query at commit time.

        The condition is false if a concurrent write has changed any of their results. It takes a JSON array
        with one `[param1, param2, ..., fingerprint of the result]` entry per run.
        """
        fingerprint_sql = _PLACE.sub(
            lambda match: f"(expected.value ->> {int(match[1]) - 1})", self.fingerprint_sql()
        )
        return (
            "not exists (select 1 from json_each(?1) expected "
            f"where {fingerprint_sql} is not (expected.value ->> {len(self.params)}))"
        )

    def fingerprints(self, rows_read: Sequence[Any]) -> list[str]:
        """Return a sorted list with one fingerprint per row: a string for detecting changes to the row.

        At commit time, the database recomputes the fingerprints. A difference means that another writer
        changed the rows, and aborts the commit.
        """
        fields = [(field, self._compared_as[field]) for field in self.compared_columns]
        return sorted(
            ",".join(_fingerprint(getattr(row, field), how) for field, how in fields) for row in rows_read
        )


def _compared_as(row: type[Row], field: str, kind: type) -> str:
    if kind is int:
        return "integer"
    is_record = field == "value" and "version" in row.__struct_fields__
    return "length" if is_record or field in _DOCUMENTS else "text"


def _fingerprint(value: int | str | None, how: str) -> str:
    """Format a value exactly as the SQL expression `_FINGERPRINT[how]` would format it in the database."""
    if how == "text":
        return json_text(None if value is None else str(value))
    if value is None:
        return "NULL"
    return str(len(str(value).encode()) if how == "length" else value)


def row_size(columns: Sequence[str], column_count: int) -> str:
    """Return an SQL expression that estimates the size of one result row, in bytes.

    `columns` names the variable-length columns, and `column_count` is the number of all columns.
    """
    # D1 passes each byte of a stored file to the Worker as a number.
    lengths = (f"ifnull(octet_length({entry}), 0){' * 3' if entry == 'bytes' else ''}" for entry in columns)
    return " + ".join([str(_COLUMN_BYTES * column_count), *lengths])


def first_page(query: str, values: Sequence[object], size: str) -> list[BoundStatement]:
    """Return two statements: the first counts a query's rows, and the second fetches the first page of rows.

    The page has as many rows as fit in one D1 result, but at least one. `size` is an expression from
    `row_size`.
    """
    sizes = f"select {size} as size from ({query})"
    running = f"select sum(size) over (rows unbounded preceding) as size from ({sizes})"
    fitting = f"select max(1, count(*)) from ({running}) where size <= {RESULT_BYTES_MAX}"
    return [
        bind_values(f"select count(*) as rows from ({query})", values),
        bind_values(f"select * from ({query}) limit ({fitting})", values),
    ]


def _decoder(kind: type) -> Callable[[Any], Any] | None:
    """Return the decoder for a field type, or None if values need no decoding."""
    makers: dict[type, Callable[[Any], Any]] = {int: _integer, float: float, bytes: _bytes}
    return makers.get(kind)


def _integer(value: int | float | str) -> int:
    """Decode an integer. Raises `ValueError` if it may have lost precision as a double."""
    number = int(value)
    if abs(number) > INTEGER_MAX and not isinstance(value, str):
        raise ValueError(
            "a number from D1 is too large to be exact: this is a bug in Tessera, please report it"
        )
    return number


def _bytes(value: str | dict[str, str]) -> bytes:
    return value.encode() if isinstance(value, str) else b64decode(value["base64"])


def as_rows(args: Sequence[Sequence[object]]) -> str:
    """Encode rows for a multi-row statement, as a JSON array of arrays."""
    return json_text([[int(entry) if isinstance(entry, bool) else entry for entry in row] for row in args])


def json_sized_chunks(rows_given: Sequence[tuple[object, ...]]) -> Iterator[list[tuple[object, ...]]]:
    """Split rows into lists that each fit in one D1 parameter when encoded as JSON.

    A row that is too large for that, or that contains bytes, is put in a list of its own.
    """
    return chunks(rows_given, _json_bytes, D1_JSON_BYTES_MAX)


def _json_bytes(row: tuple[object, ...]) -> int:
    if any(isinstance(entry, _BYTES) for entry in row):
        return D1_JSON_BYTES_MAX + 1
    return len(msgspec.json.encode(row)) + 1


def chunks(items: Iterable[Item], size: Callable[[Item], int], size_max: int) -> Iterator[list[Item]]:
    """Split items, in order, into lists whose total `size` is at most `size_max`.

    An item that is larger than `size_max` is put in a list of its own.
    """
    chunk: list[Item] = []
    total = 0
    for item in items:
        added = size(item)
        if chunk and total + added > size_max:
            yield chunk
            chunk = []
            total = 0
        chunk.append(item)
        total += added
    if chunk:
        yield chunk


def combined(terms: Iterable[BoundStatement]) -> Iterator[tuple[list[str], list[object]]]:
    """Split SQL expressions into groups that each fit in one statement.

    For each group, yields the expressions' SQL texts and their combined parameter values.
    """

    def percent_of_statement(term: BoundStatement) -> int:
        return max(_TERM_PERCENT_MIN, len(term.values), len(term.text) // 1_000 + 1)

    for group in chunks(terms, percent_of_statement, _TERMS_PERCENT_MAX):
        texts: list[str] = []
        values: list[object] = []
        for term in group:
            texts.append(term.renumbered(len(values)))
            values += term.values
        yield texts, values


@cache
def prepared() -> Mapping[str, Prepared]:
    """Return all statements that D1 can run, keyed by name. They are loaded once per process."""
    statements = {**catalogue.load(dialect=dialects.D1), **catalogue.load(("storage/d1",), dialects.D1)}
    return {name: Prepared(statement) for name, statement in statements.items()}


def bind_named(name: str, /, **params: object) -> BoundStatement:
    """Look up the statement `name` and bind `params` to it."""
    statement = prepared()[name]
    return bind_values(statement.text, statement.bind(params))


@cache
def _for_one_row() -> Mapping[str, Prepared]:
    """Return the single-row (SQLite) version of each multi-row write statement, keyed by name."""
    return {name: Prepared(catalogue.stores()[name]) for name, entry in prepared().items() if entry.as_rows}


def for_one_row(name: str, values: Sequence[object]) -> BoundStatement:
    """Return the write statement `name`, bound to the `values` of one row.

    Give `values` in the order of the statement's parameters. If the statement normally writes many rows from
    a JSON array, its single-row equivalent is used instead.
    """
    statement = prepared()[name]
    if statement.as_rows:
        args = dict(zip(statement.params, values, strict=True))
        statement = _for_one_row()[name]
        values = statement.bind(args)
    return bind_values(statement.text, values)
