"""Loads named SQL statements from the .sql files of Tessera's subpackages.

A subpackage keeps its statements in `statements.sql` and their row types in `rows.py`. Each entry has these
headers, then a descriptive comment, then the SQL, with parameters written `:name`:

- `-- name: x` names the statement.
- `-- row: XRow` gives the row type, if the statement returns rows. Its fields replace a `*` in the result.
- `-- remembered until: y, z` is optional. It caches the result until statement `y` or `z` runs.

A statement is written once, and `dialects.py` translates it for each database. Where that is not enough,
three optional files adapt it, matching statements by name:

- `statements_postgres.sql` and `statements_d1.sql` replace a statement on that database.
- `locks_postgres.sql` holds SQL that locks the rows which a query is about to read.

A subpackage's `fragments.sql` names SQL that any statement can include, as `{name}` or `{name(argument)}`.

`{TaskFacts}` stands for the fields of that row type (see `_expand_row_types`).

A statement marked `-- rows: as arrays` writes many rows at once. PostgreSQL receives an array for each
parameter. D1 receives one JSON array, which the SQL reads as the table `given_rows`. SQLite runs the
statement once per row.

Why: docs/decisions/postgres.md#one-sql-catalogue
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from importlib import import_module
from operator import attrgetter, itemgetter
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.rows import Row
from tessera.storage.dialects import SQLITE, Dialect, translate

PACKAGE = Path(__file__).parent.parent
# The subpackages, called *features* here, that define SQL statements.
FEATURES = (
    "storage/tables",
    "access",
    "queue",
    "queue/limits",
    "queue/lineage",
    "queue/waits",
    "queue/inbox",
    "queue/schedules",
    "queue/handover",
    "queue/transcripts",
    "queue/steps",
    "data/records",
    "data/files",
    "data/recall",
    "claims",
    "monitoring/triage",
    "search",
    "monitoring/workflows",
    "monitoring/statistics",
    "changes",
    "monitoring/alerts",
    "retention",
    "erasure",
    "maintenance",
    "maintenance/old_changes",
)
_NAME = re.compile(r"-- name: (\w+)\n")  # without `^`, which would make every command scan far more slowly
_ROW = re.compile(r"^-- row: (\w+)\n", re.MULTILINE)
_REMEMBERED = re.compile(r"^-- remembered until: ([\w, ]+)\n", re.MULTILINE)
_AS_ROWS = re.compile(r"^-- rows: as arrays\n", re.MULTILINE)
_FRAGMENT = re.compile(r"\{([a-z_]+)(?:\((.*?)\))?\}")
_PARAMETER = re.compile(r"(?<![:\w]):([a-z_]\w*)")
Bind = Callable[[dict[str, object]], tuple[object, ...]]
_POSTGRES_TYPES: Final = {int: "bigint", float: "float8", str: "text", bytes: "bytea"}
_ANY_STAR = re.compile(r"(?:select |distinct |returning |, |\.)\*")
_STRING = re.compile(r"'[^']*'")
_INNERMOST_BRACKETS = re.compile(r"[(\[][^()\[\]]*[)\]]")
_RESULT_LIST = re.compile(r"\b(?:select(?: distinct)?|returning) (.*?)(?=(?<!distinct) from | union |$)")
_STAR = re.compile(r"(?:^|(?<=, ))(\w+\.|)\*")


def row_binder(params: Sequence[str]) -> Callable[[object], tuple[object, ...]]:
    """Return a function that reads a statement's parameters from the attributes of a row."""
    if len(params) > 1:
        return attrgetter(*params)
    return lambda row: tuple(getattr(row, name) for name in params)  # attrgetter would return a bare value


class Statement(Struct, frozen=True):
    """A parsed SQL statement, ready for an engine to prepare."""

    name: str
    text: str
    params: tuple[str, ...]
    bind: Bind
    row: type[Row] | None  # None for a write
    remembered_until: tuple[str, ...]  # statements that invalidate the cached result; empty if not cached
    as_rows: bool = False  # each parameter is an array of column values
    locks: Statement | None = None  # run first, with the same parameters, except in read-only operations


class Block(Struct, frozen=True):
    """The unparsed SQL of one statement, and the package whose .sql file defines it."""

    feature: str
    text: str


class Statements(Mapping[str, Statement]):
    """A lazy mapping of SQL statements, keyed by statement name.

    A statement is parsed, and its row module imported, on first use. There are hundreds of statements, and a
    typical command needs about ten.
    """

    def __init__(
        self,
        blocks: Mapping[str, Block],
        replaced: Mapping[str, Block],
        locks: Mapping[str, Block],
        dialect: Dialect,
    ) -> None:
        self._blocks = blocks
        self._replaced = replaced
        self._locks = locks
        self._dialect = dialect
        self._read: dict[str, Statement] = {}

    def __getitem__(self, name: str) -> Statement:
        statement = self._read.get(name)
        if statement is None:
            statement = self._read[name] = self._statement(name)
        return statement

    def __iter__(self) -> Iterator[str]:
        return iter(self._blocks)

    def __len__(self) -> int:
        return len(self._blocks)

    def _statement(self, name: str) -> Statement:
        statement = _statement(name, self._blocks[name], self._dialect)
        if statement.as_rows and set(statement.params) != set(_params(_expanded(self._replaced[name]))):
            raise ValueError(f"{name} must have the same parameters as the statement it overrides")
        if name not in self._locks:
            return statement
        lock = _statement(f"{name}, locked", self._locks[name], self._dialect)
        if unknown := set(lock.params) - set(statement.params):
            raise ValueError(
                f"the row-locking SQL for {name} uses parameters that the statement lacks: {sorted(unknown)}"
            )
        return replace(statement, locks=lock)


def load(
    features: Sequence[str] = FEATURES, dialect: Dialect = SQLITE, package: Path = PACKAGE
) -> Mapping[str, Statement]:
    """Load the SQL statements of the packages named in `features`, keyed by statement name.

    Raises `ValueError` if a name is defined twice, or if a database-specific file such as
    `statements_postgres.sql` overrides a statement that does not exist.
    """
    blocks = original = _blocks(features, package, "statements")
    locks: dict[str, Block] = {}
    if dialect.name is not None:
        replacements = _blocks(features, package, f"statements_{dialect.name}")
        locks = _blocks(features, package, f"locks_{dialect.name}")
        if unknown := (replacements.keys() | locks.keys()) - blocks.keys():
            raise ValueError(
                f"the .sql files for {dialect.name} refer to unknown statements: {sorted(unknown)}"
            )
        blocks = original | replacements
    return Statements(blocks, original, locks, dialect)


@cache
def stores() -> Mapping[str, Statement]:
    """Return the SQL statements that a SQLite store runs, keyed by name. Loaded once per process."""
    return load()


def fragment(name: str, argument: str) -> str:
    """Return the SQL of a fragment, with `argument` in place of each `$1`."""
    return _sql(_fragments()[name].text).replace("$1", argument)


@cache
def _fragments() -> dict[str, Block]:
    return _blocks(FEATURES, PACKAGE, "fragments")


def _blocks(features: Iterable[str], package: Path, stem: str) -> dict[str, Block]:
    """Read `<stem>.sql` in each subpackage named in `features`. Return the SQL by statement name."""
    blocks: dict[str, Block] = {}
    for feature in features:
        path = package / feature / f"{stem}.sql"
        if not path.exists():
            continue
        source = path.read_text(encoding="utf-8")
        _, *parts = _NAME.split(source)
        for name, text in zip(parts[::2], parts[1::2], strict=True):
            if name in blocks:
                raise ValueError(f"statement {name} is defined twice")
            blocks[name] = Block(feature, text)
    return blocks


def _row_type(feature: str, name: str) -> type[Row]:
    """Find the row class `name` in any subpackage's `rows.py`, preferring the subpackage `feature`."""
    for directory in (feature, "core", *FEATURES):
        candidate = getattr(import_module(f"tessera.{directory.replace('/', '.')}.rows"), name, None)
        if isinstance(candidate, type) and issubclass(candidate, Row):
            return candidate
    raise ValueError(f"row type {name}, used by a statement in {feature}, is not defined in any rows.py")


def _params(sql: str) -> tuple[str, ...]:
    return tuple(dict.fromkeys(_PARAMETER.findall(sql)))


def _expanded(block: Block) -> str:
    return _expand_row_types(_sql(block.text), partial(_row_type, block.feature))


def _sql(text: str) -> str:
    lines = (line.strip() for line in text.splitlines() if line and not line.startswith("--"))
    return _FRAGMENT.sub(lambda match: fragment(*match.groups("")), " ".join(lines).rstrip("; "))


def _statement(name: str, block: Block, dialect: Dialect) -> Statement:
    text = block.text
    row = _ROW.search(text)
    remembered = _REMEMBERED.search(text)
    row_type = _row_type(block.feature, row[1]) if row else None
    sql = _expanded(block)
    params = _params(sql)
    if row_type is not None:
        sql = name_columns(sql, row_type.__struct_fields__)
    sql = translate(sql, dialect.rules)
    places = {param: f"{dialect.place}{place}" for place, param in enumerate(params, 1)}
    return Statement(
        name=name,
        text=_PARAMETER.sub(lambda match: places[match[1]], sql),
        params=params,
        bind=_binder(params),
        row=row_type,
        remembered_until=tuple(writer.strip() for writer in remembered[1].split(",")) if remembered else (),
        as_rows=dialect.name is not None and _AS_ROWS.search(text) is not None,
    )


def _binder(params: tuple[str, ...]) -> Bind:
    """Return a function that converts named parameters to a positional tuple."""
    if not params:
        return lambda values: ()
    if len(params) == 1:
        only = params[0]
        return lambda values: (values[only],)
    return itemgetter(*params)


def _expand_row_types(sql: str, row_type: Callable[[str], type[Row]]) -> str:
    """Return `sql` with each row type replaced by its fields. `row_type` finds a type by its name.

    For a type with the fields `a: int` and `b: str | None`:

        {RowType}       a, b
        {t.RowType}     t.a, t.b
        {:RowType}      :a, :b
        {:RowType[]}    :a::bigint[], :b::text[]
    """

    def fields(match: re.Match[str]) -> str:
        prefix, name, array = match.groups()
        return ", ".join(
            f"{prefix}{field}::{_POSTGRES_TYPES[kind]}[]" if array else prefix + field
            for field, kind in field_types(row_type(name)).items()
        )

    return re.sub(r"\{(:|\w+\.|)([A-Z]\w+)(\[\]|)\}", fields, sql) if "{" in sql else sql


def field_types(row: type[Row]) -> dict[str, type]:
    """Return the types of a row class's fields, keyed by field name and ignoring `| None`.

    This parses the annotation strings instead of evaluating them, because a field name may shadow a type.
    """
    annotations = {
        name: annotation
        for kind in reversed(row.__mro__)
        for name, annotation in getattr(kind, "__annotations__", {}).items()
    }
    types_by_name: dict[str, type] = {"int": int, "str": str, "bytes": bytes, "float": float}
    return {field: types_by_name[annotations[field].partition(" ")[0]] for field in row.__struct_fields__}


def name_columns(sql: str, fields: Sequence[str]) -> str:
    """Return `sql` with each `*` of its result replaced by the `fields` that the other columns leave over.

    For the fields a, b and c, `select t.*, 1 as c` becomes `select t.a, t.b, 1 as c`.

    A `*` would return one more column as soon as a newer version of Tessera added one to the table, and every
    running process of this version would fail. A `*` in a subquery is left alone: it does not shape the
    result.

    Why: docs/decisions/backup-and-moving.md#statements-name-their-columns

    Raises:
        ValueError: A list of result columns has more than one `*`.
    """
    if not _ANY_STAR.search(sql):
        return sql
    results = list(_RESULT_LIST.finditer(_outermost(sql)))
    for result in reversed(results):  # a replacement moves the text that follows it
        columns = result[1]
        offset = result.start(1)
        stars = list(_STAR.finditer(columns))
        if len(stars) > 1:
            raise ValueError(f"a result can have only one *, so name the other columns of: {sql}")
        for star in stars:
            first = columns[: star.start()].count(",")
            end = len(fields) - columns[star.end() :].count(",")
            names = ", ".join(star[1] + field for field in fields[first:end])
            sql = sql[: offset + star.start()] + names + sql[offset + star.end() :]
    return sql


def _outermost(sql: str) -> str:
    """Return `sql` with its strings and everything in brackets masked, without changing its length."""
    sql = _STRING.sub(_mask, sql)
    while _INNERMOST_BRACKETS.search(sql):
        sql = _INNERMOST_BRACKETS.sub(_mask, sql)
    return sql


def _mask(match: re.Match[str]) -> str:
    return "#" * len(match[0])
