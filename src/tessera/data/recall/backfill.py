"""Complete the search index in small transactions, while searches use what it already has.

Entries are missing after an upgrade from a version without search. They are incomplete if version 0.6 or
older wrote them, or if they were part of a very large batch.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.limits import RECORD_BYTES_MAX
from tessera.core.names import TOMBSTONES
from tessera.core.progress import ProgressCallback
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.data.files.rows import BucketRow, ObjectRow
from tessera.data.recall import file_ends, index
from tessera.data.recall.index import IN_BUCKET, IN_STORE
from tessera.data.recall.rows import SliceRow, UnindexedRow
from tessera.storage.port import Engine, Transaction

NOUNS_PER_CATCH_UP: Final = 50  # items indexed per transaction
CATCH_UP_BYTES_MAX: Final = 1 << 20  # total size of those items, not counting the first


def is_backfill_due(tx: Transaction) -> bool:
    """Return True if any entry of the search index is missing or incomplete."""
    return lacks_entries(tx) or bool(tx.all("incomplete_nouns", limit=1))


def lacks_entries(tx: Transaction) -> bool:
    """Return True if the search index still lacks data that a version without search stored."""
    return tx.one("catch_up_from") is not None


def restart_backfill(tx: Transaction) -> None:
    """Forget the key at which the backfill continues. It then skips what it has already indexed."""
    _save_progress(tx, IN_STORE, "", "")


def finish_backfill(engine: Engine, on_progress: ProgressCallback) -> None:
    """Index everything that is missing or incomplete, without running any other maintenance."""
    while engine.read(lambda tx, _: is_backfill_due(tx)):
        done, total = engine.read(lambda tx, _: tx.all("backfill_progress"))
        on_progress("Indexing for search", done.value, total.value)
        engine.submit(catch_up).result()


def catch_up(tx: Transaction, runtime: Runtime) -> int:
    """Index one batch of missing entries, or else of incomplete ones.

    Always return 0. Maintenance jobs return the number of tasks that they changed, and this job changes none.
    """
    position = tx.one("catch_up_from")
    writes = _complete(tx) if position is None else _add_missing(tx, position.value)
    runtime.reach("catch_up.read")

    for write in writes:
        write()
    runtime.reach("catch_up.written")
    return 0


def _add_missing(tx: Transaction, position: str) -> list[Callable[[], None]]:
    home, place, key = msgspec.json.decode(position, type=tuple[int, str, str])
    batch = _batch(tx, "objects_left" if home == IN_BUCKET else "records_left", place=place, key=key)
    if batch:
        advance = partial(_save_progress, tx, home, batch[-1].place, batch[-1].key)
    elif home == IN_STORE:
        advance = partial(_save_progress, tx, IN_BUCKET, "", "")
    else:
        advance = partial(tx.write, "end_catch_up")
    return [*(_prepare(tx, pending) for pending in batch), advance]


def _complete(tx: Transaction) -> list[Callable[[], None]]:
    batch = _batch(tx, "incomplete_nouns")
    # This conflicts with a concurrent write or erasure, which the old text must not undo.
    marks = [partial(tx.save, "complete_noun", pending) for pending in batch]
    return [*marks, *(_prepare(tx, pending) for pending in batch)]


def _batch(tx: Transaction, statement: str, **position: str) -> list[UnindexedRow]:
    found: list[UnindexedRow] = tx.all(statement, limit=NOUNS_PER_CATCH_UP, **position)
    return found[: text_sizes.fitting((pending.size for pending in found), CATCH_UP_BYTES_MAX)]


def _prepare(tx: Transaction, pending: UnindexedRow) -> Callable[[], None]:
    """Read a record or file, and return a function that indexes it. `verify` reports one that is missing."""
    write = _prepare_object(tx, pending) if pending.in_bucket else _prepare_record(tx, pending)
    return write or (lambda: None)


def _prepare_record(tx: Transaction, pending: UnindexedRow) -> Callable[[], None] | None:
    params = dict(store=pending.place, key=pending.key, version=pending.version)
    # Read bytes rather than text, so that a damaged record cannot make the read fail.
    row: SliceRow | None = tx.one("record_slice", **params, first=0, length=RECORD_BYTES_MAX)
    if row is None:
        return None
    brief = index.brief_beginning(tx, pending.key) if pending.place == TOMBSTONES else ""
    return partial(index.index_value, tx, pending.place, pending.key, pending.version, row.bytes, brief)


def _prepare_object(tx: Transaction, pending: UnindexedRow) -> Callable[[], None] | None:
    bucket: BucketRow = tx.one("bucket_named", name=pending.place)
    row: ObjectRow | None = tx.one(
        "object_version", bucket=bucket.bucket, key=pending.key, version=pending.version
    )
    if row is None:
        return None
    return partial(index.index_object, tx, pending.place, row, file_ends.ends_of_blob(tx, row.sha256))


def _save_progress(tx: Transaction, home: int, place: str, key: str) -> None:
    tx.write("set_meta", name="catch_up", value=json_text([home, place, key]))
