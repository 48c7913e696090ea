"""Copy a whole store to another database engine, for `tessera migrate-store`.

Rows are copied in key order, one page per transaction, so an interrupted migration can resume after the last
key in the target. The target cannot be opened until it has been compared with the source and verified.

There is no intermediate dump, which would need twice the disk space.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import zip_longest
from typing import Any, Final

from msgspec.structs import asdict

from tessera.core.errors import Unavailable
from tessera.core.names import REFLEXES, TOMBSTONES
from tessera.core.progress import ProgressCallback
from tessera.core.runtime import Runtime
from tessera.data.recall import index
from tessera.maintenance.models import Moved, Verified
from tessera.maintenance.verify import require_sound, verify
from tessera.search import indexing
from tessera.search.rows import ItemKey
from tessera.storage.port import Transaction
from tessera.storage.transfer_tables import SMALL_TABLES, Row, Source, Table, Target, tables

MOVE_ROWS_PAGE: Final = 5_000  # rows per transaction when migrating a store to another engine
MOVE_BYTES_PAGE: Final = 8 << 20


def move(
    source: Source, target: Target, runtime: Runtime, *, unsound: bool, on_progress: ProgressCallback
) -> Moved:
    """Copy the source store to the target store, compare the two stores, and verify the target.

    Raises `Unavailable` if the stores differ, or if verification fails and `unsound` is false. After a
    failure, the partly written target is kept so that the next attempt can resume.
    """
    all_tables = tables()
    sizes = {table.name: source.count(table) for table in all_tables}
    resumed = target.begin(source.identity)
    runtime.crash_point("move.begun")
    _copy(source, target, runtime, _Progress(on_progress, "move", sizes))
    runtime.crash_point("move.copied")
    difference = _first_difference(source, target, _Progress(on_progress, "compare", sizes))
    if difference and resumed:  # the source has changed since the interrupted attempt
        target.clear()
        _copy(source, target, runtime, _Progress(on_progress, "move again", sizes))
        difference = _first_difference(source, target, _Progress(on_progress, "compare", sizes))
    if difference:
        raise Unavailable(
            f"after copying, the stores differ in {difference}: run the migration again", definite=True
        )
    runtime.crash_point("move.compared")
    verified: Verified = target.read(verify, on_progress)
    require_sound(verified, "the store was not migrated because it failed verification", unsound=unsound)
    runtime.crash_point("move.verified")
    target.finish()
    runtime.crash_point("move.finished")
    return Moved(source.shown, target.shown, sum(sizes.values()), resumed, verified)


class _Progress:
    """Progress reporter for one pass over all tables."""

    def __init__(self, on_progress: ProgressCallback, step: str, sizes: dict[str, int]) -> None:
        self._on_progress = on_progress
        self._step = step
        self._sizes = sizes
        self._rows_done = 0
        self._table = ""

    def start_table(self, table: Table) -> None:
        """Count the previous table as done, and start reporting progress for `table`."""
        self._rows_done += self._sizes.get(self._table, 0)
        self._table = table.name
        self.advance(0)

    def advance(self, rows: int) -> None:
        """Report how many rows of the current table are done."""
        self._on_progress(f"{self._step} {self._table}", self._rows_done + rows, sum(self._sizes.values()))


def _copy(source: Source, target: Target, runtime: Runtime, progress: _Progress) -> None:
    """Copy the rows that the target does not have yet, page by page."""
    for table in tables():
        progress.start_table(table)
        if table.name in SMALL_TABLES:
            target.put(table, list(source.rows(table)))
            continue
        done = 0
        for page in _pages(source.rows(table, target.last(table))):
            target.put(table, page)
            done += len(page)
            progress.advance(done)
            runtime.crash_point("move.page")
    rebuild_search_index(target)


def rebuild_search_index(target: Target) -> None:
    """Rebuild the search indexes from the copied rows, because each engine has its own index format."""
    all_tables = {table.name: table for table in tables()}
    names: dict[int, tuple[str, str]] = {}  # store and key of each reflex or tombstone record, by row id
    # `nouns` has the searchable records and objects. Those that are reflexes (advice for a situation) or
    # tombstones (records of failed tasks) are also in a second index.
    for page in _pages(target.rows(all_tables["nouns"])):
        names |= {
            noun: (place, key)
            for noun, in_bucket, place, key, *_ in page
            if place in (REFLEXES, TOMBSTONES) and not in_bucket
        }
        target.write(
            "index_noun",
            [
                index.noun_index_params(in_bucket, place, key, title, text)
                for _, in_bucket, place, key, *_, title, text in page
            ],
        )
    for page in _pages(target.rows(all_tables["reflexes"])):
        rows_by_statement: dict[str, list[dict[str, object]]] = {}
        for noun, warns, text in (row for row in page if row[0] in names):
            for statement, words in index.reflex_index_statements(*names[noun], warns, text):
                rows_by_statement.setdefault(statement, []).append(words)
        for statement, parameters in rows_by_statement.items():
            target.write(statement, parameters)
    for page in _pages(target.rows(all_tables["search_entries"])):
        keys = [
            ItemKey(kind, position, owner, size)
            for _, kind, position, owner, part, size, *_ in page
            if not part
        ]
        for key_page in indexing.pages_of(keys):
            target.write("index_search_entry", map(asdict, target.read(_search_entries, key_page)))


def _search_entries(tx: Transaction, runtime: Runtime, keys: list[ItemKey]) -> list[indexing.Entry]:
    return [entry for item in indexing.read_items(tx, keys) for entry in indexing.entries_of(item)]


def _pages(rows: Iterable[Row]) -> Iterator[list[Row]]:
    """Group rows into pages that are limited in both row count and bytes."""
    page: list[Row] = []
    size = 0
    for row in rows:
        page.append(row)
        size += sum(len(value) for value in row if isinstance(value, str | bytes))
        if len(page) >= MOVE_ROWS_PAGE or size >= MOVE_BYTES_PAGE:
            yield page
            page = []
            size = 0
    if page:
        yield page


def _first_difference(source: Source, target: Target, progress: _Progress) -> str | None:
    """Return the table and key of the first row that differs, or None."""
    for table in tables():
        progress.start_table(table)
        pairs: Iterator[tuple[Any, Any]] = zip_longest(source.rows(table), target.rows(table))
        for number, (source_row, target_row) in enumerate(pairs, 1):
            if source_row is None or target.kept(table, source_row) != target_row:
                key = table.key_of(target_row if source_row is None else source_row)
                return f"{table.name} {' '.join(map(str, key))}"
            if number % MOVE_ROWS_PAGE == 0:
                progress.advance(number)
    return None
