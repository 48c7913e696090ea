"""Prepare the named statements from the `.sql` files for use on one SQLite connection."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import starmap
from typing import Any

import apsw

from tessera.core.limits import CACHED_ROWS_MAX
from tessera.storage import catalogue


class Prepared:
    """A statement prepared for one connection, with its parameter binding and row type."""

    __slots__ = ("bind", "bind_row", "connection", "execute", "executemany", "forgets", "name", "params",
                 "row", "text", "until")  # fmt: skip

    def __init__(
        self, statement: catalogue.Statement, connection: apsw.Connection, cursor: apsw.Cursor
    ) -> None:
        self.name = statement.name
        self.text = statement.text
        self.params = statement.params
        self.until = statement.remembered_until
        self.bind = statement.bind
        self.bind_row: Callable[[Any], Any] = catalogue.row_binder(statement.params)
        self.connection = connection
        self.execute = cursor.execute
        self.executemany = cursor.executemany
        self.row: Callable[..., Any] = statement.row or tuple
        self.forgets: list[Remembered] = []

    def one(self, params: dict[str, object]) -> Any:
        row = self.execute(self.text, self.bind(params)).fetchone()
        return None if row is None else self.row(*row)

    def all(self, params: dict[str, object]) -> list[Any]:
        return list(starmap(self.row, self.execute(self.text, self.bind(params))))

    def write(self, params: dict[str, object]) -> None:
        self.execute(self.text, self.bind(params))
        for remembered in self.forgets:
            remembered.rows.clear()

    def save(self, row: Any) -> None:
        self.execute(self.text, self.bind_row(row))
        for remembered in self.forgets:
            remembered.rows.clear()

    def save_all(self, rows: Sequence[Any]) -> int:
        """Run the statement once for each row. Return the number of runs that changed something."""
        # Not `total_changes()`: it would also count earlier FTS5 writes, which SQLite delays until now.
        bind = self.bind_row
        changes = self.connection.changes
        changed = 0

        def bindings() -> Iterator[Any]:
            nonlocal changed
            for row in rows:
                yield bind(row)
                if changes():
                    changed += 1

        self.executemany(self.text, bindings())
        for remembered in self.forgets:
            remembered.rows.clear()
        return changed

    def text_for(self, *params: str) -> str:
        """Return the SQL text, for a caller that binds values by position.

        `params` lists the parameter names in the order that the caller expects. An assertion checks that
        order.
        """
        assert self.params == params, f"{self.name} takes {self.params}"
        return self.text


class Remembered(Prepared):
    """A query that caches its results until certain write statements run.

    Those statements are named in the query's `-- remembered until:` header in `statements.sql`.
    """

    __slots__ = ("rows",)

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.rows: dict[tuple[object, ...], Any] = {}

    def one(self, params: dict[str, object]) -> Any:
        key = self.bind(params)
        found = self.rows.get(key)
        if found is None:
            found = super().one(params)
            if len(self.rows) >= CACHED_ROWS_MAX:
                self.rows.clear()
            if found is not None:
                self.rows[key] = found
        return found

    def all(self, params: dict[str, object]) -> list[Any]:
        key = self.bind(params)
        found: list[Any] | None = self.rows.get(key)
        if found is None:
            found = super().all(params)
            if len(self.rows) >= CACHED_ROWS_MAX:
                self.rows.clear()
            self.rows[key] = found
        return found


class PreparedStatements(dict[str, Prepared]):
    """One connection's statements, keyed by statement name. Each is prepared on first use.

    All the statements reuse one cursor, which is faster than creating a cursor for each execution.
    """

    def __init__(
        self,
        connection: apsw.Connection,
        cursor: apsw.Cursor,
        statements: Mapping[str, catalogue.Statement],
        *,
        remember: bool,
    ) -> None:
        super().__init__()
        self._connection = connection
        self._cursor = cursor
        self._statements = statements
        self._remember = remember

    def __missing__(self, name: str) -> Prepared:
        statement = self._statements[name]
        kind = Remembered if self._remember and statement.remembered_until else Prepared
        prepared = self[name] = kind(statement, self._connection, self._cursor)
        if isinstance(prepared, Remembered):
            for writer in prepared.until:
                self[writer].forgets.append(prepared)
        return prepared


def prepare(
    connection: apsw.Connection,
    cursor: apsw.Cursor,
    *,
    remember: bool,
    statements: Mapping[str, catalogue.Statement] | None = None,
) -> PreparedStatements:
    """Return the SQL statements for a connection, keyed by statement name.

    `statements` defaults to all of Tessera's statements. `remember` enables result caching. Use it only for
    the write connection, because other connections do not clear their caches after a write.
    """
    catalogued = catalogue.stores() if statements is None else statements
    return PreparedStatements(connection, cursor, catalogued, remember=remember)
