"""Named statements from .sql files.

Each feature's folder has its statements in `statements.sql` and what they answer with in `rows.py`. The
file is a list of blocks: `-- name: x`, then `-- row: XRow` when it answers with rows, an optional `--
remembered until: y, z`, one comment sentence, the statement. A remembered statement is answered from memory
until one of the named statements writes. Parameters are `:name` in the file and positions at run time.

The statements are written for SQLite and for every dialect that reads the same words.
`statements_postgres.sql` replaces a statement by the same name where PostgreSQL's words differ.
`locks_postgres.sql` says, again by name, what a verb runs just before it reads: a statement that locks the
rows by which the verb is about to decide. A replacement with the line `-- rows: as arrays` writes any
number of rows at once: each of its parameters, which are those of the statement that it replaces, is an
array of that column's values. SQLite writes row by row: a statement with that line that it shares with D1
begins its tables with `given_rows j cross join`, which SQLite leaves out.

Why: docs/decisions/postgres.md#one-catalogue-of-sql
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from importlib import import_module
from operator import itemgetter
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.rows import Row

PACKAGE = Path(__file__).parent.parent
# The folders that use a store.
FEATURES = (
    "access",
    "queue",
    "limits",
    "lineage",
    "schedules",
    "handover",
    "records",
    "files",
    "recall",
    "lite",
    "triage",
    "alerts",
    "retention",
    "upkeep",
)
_NAME = re.compile(r"^-- name: (\w+)\n", re.MULTILINE)
_ROW = re.compile(r"^-- row: (\w+)\n", re.MULTILINE)
_REMEMBERED = re.compile(r"^-- remembered until: ([\w, ]+)\n", re.MULTILINE)
_AS_ROWS = re.compile(r"^-- rows: as arrays\n", re.MULTILINE)
_PARAMETER = re.compile(r"(?<![:\w]):([a-z_]\w*)")

Bind = Callable[[dict[str, object]], tuple[object, ...]]


class Dialect(Struct, frozen=True):
    """How a database wants a statement spelled."""

    name: str | None  # of its replacements and locks, as their files' names end
    place: str  # of a parameter, before its number
    words: tuple[tuple[str, str], ...] = ()  # what the files say, and what it says instead


SQLITE = Dialect(None, "?", (("given_rows j cross join ", ""),))
# SQLite's `cross join … on` keeps the tables in the order of the text. PostgreSQL's `join` does too on a
# connection that is set so, and its `cross join` knows no `on`.
POSTGRES = Dialect("postgres", "$", (("cross join", "join"),))
# D1 is a SQLite behind JSON. What writes many rows takes them as one array: `given_rows` there.
D1 = Dialect("d1", "?", (("given_rows", "json_each(?)"),))


class Statement(Struct, frozen=True):
    """One statement as its file has it; an engine compiles it."""

    name: str
    text: str
    params: tuple[str, ...]
    bind: Bind
    row: type[Row] | None  # None: it writes
    remembered_until: tuple[str, ...]  # the statements that change its answer; none: never remembered
    as_rows: bool = False  # each parameter is an array: of one column of any number of rows
    locks: Statement | None = None  # what a verb, but no look, runs first with the same parameters


class Block(Struct, frozen=True):
    """What a file says of one statement."""

    feature: str
    text: str


class Statements(Mapping[str, Statement]):
    """Statements by name. Each is read from its block, and its row's module loaded, when it is first asked
    for: a command needs ten of hundreds.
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
        found = self._read.get(name)
        if found is None:
            found = self._read[name] = self._statement(name)
        return found

    def __iter__(self) -> Iterator[str]:
        return iter(self._blocks)

    def __len__(self) -> int:
        return len(self._blocks)

    def _statement(self, name: str) -> Statement:
        statement = _statement(name, self._blocks[name], self._dialect)
        if statement.as_rows and set(statement.params) != set(_params(self._replaced[name].text)):
            raise ValueError(f"{name} takes other parameters than what it replaces")
        if name not in self._locks:
            return statement
        lock = _statement(f"{name}, locked", self._locks[name], self._dialect)
        if unknown := set(lock.params) - set(statement.params):
            raise ValueError(f"the lock of {name} asks for more than the statement: {sorted(unknown)}")
        return replace(statement, locks=lock)


def load(
    features: Sequence[str] = FEATURES, dialect: Dialect = SQLITE, package: Path = PACKAGE
) -> Mapping[str, Statement]:
    """Every statement of some features, by name. A name used twice, or a dialect's statement that replaces or
    locks for nothing, refuses to load.
    """
    blocks = ours = _blocks(features, package, "statements")
    locks: dict[str, Block] = {}
    if dialect.name is not None:
        replacements = _blocks(features, package, f"statements_{dialect.name}")
        locks = _blocks(features, package, f"locks_{dialect.name}")
        if unknown := (replacements.keys() | locks.keys()) - blocks.keys():
            raise ValueError(f"{dialect.name} replaces statements that do not exist: {sorted(unknown)}")
        blocks = ours | replacements
    return Statements(blocks, ours, locks, dialect)


@cache
def stores() -> Mapping[str, Statement]:
    """A store's statements for SQLite, read once by a process however many connections it opens."""
    return load()


def _blocks(features: Iterable[str], package: Path, stem: str) -> dict[str, Block]:
    """The blocks of the files of that name in some features' folders, those that have one."""
    blocks: dict[str, Block] = {}
    for feature in features:
        path = package / feature / f"{stem}.sql"
        if not path.exists():
            continue
        _, *parts = _NAME.split(path.read_text(encoding="utf-8"))
        for name, text in zip(parts[::2], parts[1::2], strict=True):
            if name in blocks:
                raise ValueError(f"statement {name} is defined twice")
            blocks[name] = Block(feature, text)
    return blocks


def _struct(feature: str, name: str) -> type[Row]:
    """What a statement answers with: a struct of its feature's rows, of those that all share, or of another
    feature's.
    """
    for folder in (feature, "core", *FEATURES):
        found = getattr(import_module(f"tessera.{folder.replace('/', '.')}.rows"), name, None)
        if isinstance(found, type) and issubclass(found, Row):
            return found
    raise ValueError(f"no rows.py has {name}, which a statement of {feature} answers with")


def _params(text: str) -> tuple[str, ...]:
    return tuple(dict.fromkeys(_PARAMETER.findall(_sql(text))))


def _sql(text: str) -> str:
    lines = (line.strip() for line in text.splitlines() if line and not line.startswith("--"))
    return " ".join(lines).rstrip("; ")


def _statement(name: str, block: Block, dialect: Dialect) -> Statement:
    text = block.text
    row, remembered = _ROW.search(text), _REMEMBERED.search(text)
    sql = _sql(text)
    for ours, theirs in dialect.words:
        sql = re.sub(rf"\b{ours}\b", theirs, sql)
    params = _params(text)
    places = {param: f"{dialect.place}{place}" for place, param in enumerate(params, 1)}
    return Statement(
        name=name,
        text=_PARAMETER.sub(lambda found: places[found[1]], sql),
        params=params,
        bind=_binder(params),
        row=_struct(block.feature, row[1]) if row else None,
        remembered_until=tuple(one.strip() for one in remembered[1].split(",")) if remembered else (),
        as_rows=dialect.name is not None and _AS_ROWS.search(text) is not None,
    )


def _binder(params: tuple[str, ...]) -> Bind:
    """From keyword arguments to positions, in C wherever there are two or more."""
    if not params:
        return lambda given: ()
    if len(params) == 1:
        only = params[0]
        return lambda given: (given[only],)
    return itemgetter(*params)
