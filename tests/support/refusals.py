"""Assertions that a rejected operation changes nothing."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import apsw
import pytest

import tessera
from tessera.core.errors import TesseraError
from tessera.core.limits import DETAIL_CHARS_MAX
from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite

Dump = dict[str, list[tuple[Any, ...]]]

# Any operation can fail with `unauthorized` (invalid key), `unavailable` (the store cannot respond) or
# `internal` (unexpected error). `operation_records.py` lists the other codes of each operation.
EVERY_VERB = frozenset({"unauthorized", "unavailable", "internal"})
# Codes that only the HTTP interface and features outside the queue return.
ELSEWHERE = frozenset({"method_not_allowed", "rate_limited"})


def dump(path: Path) -> Dump:
    """Return every row of every table in a store file, except the time of the last write."""
    with closing(open_sqlite(path, read_only=True)) as file:
        return _rows(file)


def _rows(file: apsw.Connection) -> Dump:
    names = [name for (name,) in file.execute("select name from sqlite_schema where type = 'table'")]
    tables = {name: sorted(file.execute(f'select * from "{name}"'), key=repr) for name in names}
    tables["meta"] = [row for row in tables["meta"] if row[0] != "last_instant"]
    return tables


@contextmanager
def refusals_store_nothing(path: Path) -> Iterator[None]:
    """Assert that no table has changed if the block raises `TesseraError`.

    Comparing rows is slow, so they are compared only if SQLite reports a commit.
    """
    connections = [open_sqlite(path, read_only=True) for _ in range(2)]
    with closing(connections[0]) as before, closing(connections[1]) as after:
        # Pin a snapshot. Unlike a select, the pragma does so without parsing the schema.
        before.execute("begin; pragma schema_version").fetchall()
        version = after.execute("pragma data_version").get
        try:
            yield
        except TesseraError:
            if after.execute("pragma data_version").get != version:
                assert _rows(after) == _rows(before)
            raise


def refused(
    harness: StoreHarness, code: str, operation: Callable[..., Any], *args: Any, **fields: Any
) -> TesseraError:
    """Assert that an operation fails with `code` and changes no table. Return the error."""

    def call() -> None:
        with refusals_store_nothing(harness.path):
            operation(*args, **fields)

    return _expect_error(code, call)


def all_refused(
    harness: StoreHarness, code: str, operation: Callable[..., Any], calls: Iterable[tuple[Any, ...]]
) -> None:
    """Assert that an operation fails with `code` for each tuple of arguments, and that no table changes."""
    before = dump(harness.path)
    for args in calls:
        _expect_error(code, operation, *args)
    assert dump(harness.path) == before


def refused_after_lapse(
    harness: StoreHarness,
    code: str,
    operation: Callable[..., Any],
    *args: Any,
    queue: str = "q",
    **fields: Any,
) -> TesseraError:
    """Assert that an operation fails with `code` and changes nothing beyond processing overdue work."""
    expected = _dump_after_overdue_work(harness, queue)
    assert expected != dump(harness.path), "there was no overdue work"
    error = _expect_error(code, operation, *args, **fields)
    assert dump(harness.path) == expected
    return error


def unchanged(harness: StoreHarness, operation: Callable[..., Any], *args: Any, **fields: Any) -> Any:
    """Call an operation, assert that it changes no table, and return its result."""
    before = dump(harness.path)
    result = operation(*args, **fields)
    assert dump(harness.path) == before
    return result


def _expect_error(code: str, operation: Callable[..., Any], *args: Any, **fields: Any) -> TesseraError:
    with pytest.raises(TesseraError) as caught:
        operation(*args, **fields)
    error = caught.value
    assert error.code == code, f"{error.code}: {error.detail}"
    assert error.definite is (code != "internal")
    assert 0 < len(error.detail) <= DETAIL_CHARS_MAX
    return error


def _dump_after_overdue_work(harness: StoreHarness, queue: str) -> Dump:
    """Return the tables as they would be after processing a queue's overdue work, using a copy of the
    store.
    """
    with tempfile.TemporaryDirectory(prefix="twin-") as directory:
        copy = Path(directory) / "twin.db"
        with closing(open_sqlite(harness.path)) as file:
            file.execute("vacuum into ?", (str(copy),))
        with tessera.open(str(copy), runtime=harness.world.runtime()) as store:
            assert store.claim(queue, "settles", kinds=[]) is None
            return dump(copy)
