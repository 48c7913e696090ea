"""Maintain the search index of records and objects.

The index is updated in the same transaction as each write. Data that was stored before an upgrade is
backfilled in batches. Indexing never causes a write to fail: unreadable content is indexed by its key only.

See docs/decisions/files-and-search.md#one-index-for-records-and-objects.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.limits import NOUN_TEXT_BYTES_MAX, RECORD_BYTES_MAX, TRIGGER_CHARS_MAX
from tessera.core.names import REFLEXES, TOMBSTONES
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.features.data.files.rows import BucketRow, ChunkRow, ObjectRow
from tessera.features.data.files.stored_blobs import Publication
from tessera.features.data.recall import plain_text, similarity
from tessera.features.data.recall.index_words import indexable
from tessera.features.data.recall.rows import NounKeys, NounRow, SliceRow, UnindexedRow
from tessera.features.data.records.rows import RecordRow
from tessera.storage.port import Transaction

NOUNS_PER_CATCH_UP: Final = 50  # items indexed per transaction after an upgrade
CATCH_UP_BYTES_MAX: Final = 1 << 20  # total size of those items, not counting the first

IN_STORE = 0
IN_BUCKET = 1
STEP = 0
DEAD_END = 1


def index_record(tx: Transaction, row: RecordRow, brief: str = "", together: int = 1) -> None:
    """Add the latest version of a JSON record to the search index.

    Args:
        tx: The transaction.
        row: The record.
        brief: Extra text for a tombstone (the record of a dead task): the start of that task's input.
        together: The number of records in this write. In a larger batch, less of each record is indexed.
    """
    share = plain_text.share_of(together)
    _index_value(tx, row.store, row.key, row.version, row.value.encode(), brief, share)


def index_object(tx: Transaction, bucket: str, row: ObjectRow, beginning: bytes) -> None:
    """Add a stored file to the search index. Only `beginning`, the file's first bytes, is indexed."""
    extracted = plain_text.of_bytes(beginning, len(beginning) == row.size, row.content_type, row.key)
    _index_noun(
        tx,
        NounRow(
            IN_BUCKET, bucket, row.key, row.version, row.size, row.sha256, extracted.title, extracted.text
        ),
    )


def remove(tx: Transaction, in_bucket: int, place: str, keys: Sequence[str]) -> None:
    """Remove records or objects from the search index. Keys that are not indexed are ignored."""
    nouns = [NounKeys(in_bucket, place, json_text(keys))]
    if place in (REFLEXES, TOMBSTONES):
        tx.save_any("remove_reflexes_words", nouns)
        tx.save_any("remove_reflexes_parts", nouns)
        tx.save_any("remove_reflexes", nouns)
    tx.save_any("remove_nouns_words", nouns)
    tx.save_any("remove_nouns", nouns)


def beginning(tx: Transaction, publication: Publication) -> bytes:
    """Return the first bytes of an uploaded file. Only this part of a file is indexed for search."""
    known = None if publication.known is None else publication.known.upload
    return _beginning(tx, publication.staged.upload or known)


def brief_beginning(tx: Transaction, task_id: str) -> str:
    """Return the first part of a task's input as plain text, for the search index.

    Return an empty string if the input is unreadable or private to one tenant, because all tenants can search
    the index.
    """
    row: ChunkRow | None = tx.one("brief_beginning", task_id=task_id, bytes=TRIGGER_CHARS_MAX)
    if row is None or not row.bytes:  # SQLite's substr of an empty blob is NULL
        return ""
    return brief_words(row.bytes)


def brief_words(start: bytes) -> str:
    """Extract searchable text from `start`, the first bytes of a task's JSON input."""
    extracted = plain_text.of_bytes(start, len(start) < TRIGGER_CHARS_MAX, "application/json", "")
    return f"{extracted.title} {extracted.text}"


def needs_backfill(tx: Transaction) -> bool:
    """Return True if the search index still lacks data that an older version of Tessera stored."""
    return tx.one("catch_up_from") is not None


def restart_backfill(tx: Transaction) -> None:
    """Forget the key at which the backfill continues. It then skips what it has already indexed."""
    _save_progress(tx, IN_STORE, "", "")


def catch_up(tx: Transaction, runtime: Runtime) -> int:
    """Backfill the search index with one batch of data that an older version of Tessera stored.

    Always return 0. Maintenance jobs return the number of tasks that they changed, and this job changes none.
    """
    row = tx.one("catch_up_from")
    if row is None:
        return 0
    home, place, key = msgspec.json.decode(row.value, type=tuple[int, str, str])
    statement = "objects_left" if home == IN_BUCKET else "records_left"
    found: list[UnindexedRow] = tx.all(statement, place=place, key=key, limit=NOUNS_PER_CATCH_UP)
    batch = found[: text_sizes.fitting((pending.size for pending in found), CATCH_UP_BYTES_MAX)]
    writes = [(_prepare_object if home == IN_BUCKET else _prepare_record)(tx, pending) for pending in batch]
    runtime.reach("catch_up.read")

    for write in writes:
        write()
    if batch:
        _save_progress(tx, home, batch[-1].place, batch[-1].key)
    elif home == IN_STORE:
        _save_progress(tx, IN_BUCKET, "", "")
    else:
        tx.write("end_catch_up")
    runtime.reach("catch_up.written")
    return 0


def _prepare_record(tx: Transaction, pending: UnindexedRow) -> Callable[[], None]:
    """Read a JSON record that is missing from the search index, and return a function that adds it."""
    params = dict(store=pending.place, key=pending.key, version=pending.version)
    # Read bytes rather than text, so that a damaged record cannot make the read fail.
    row: SliceRow = tx.one("record_slice", **params, first=0, length=RECORD_BYTES_MAX)
    brief = brief_beginning(tx, pending.key) if pending.place == TOMBSTONES else ""
    return partial(_index_value, tx, pending.place, pending.key, pending.version, row.bytes, brief)


def _prepare_object(tx: Transaction, pending: UnindexedRow) -> Callable[[], None]:
    bucket: BucketRow = tx.one("bucket_named", name=pending.place)
    row: ObjectRow = tx.one("object_version", bucket=bucket.bucket, key=pending.key, version=pending.version)
    blob = tx.one("blob_named", sha256=row.sha256)
    return partial(
        index_object, tx, pending.place, row, _beginning(tx, None if blob is None else blob.upload)
    )


def _save_progress(tx: Transaction, home: int, place: str, key: str) -> None:
    tx.write("set_meta", name="catch_up", value=json_text([home, place, key]))


def _beginning(tx: Transaction, upload: str | None) -> bytes:
    row: ChunkRow | None = tx.one("chunk_beginning", upload=upload, bytes=NOUN_TEXT_BYTES_MAX)
    return b"" if row is None else row.bytes


def _index_value(
    tx: Transaction,
    store: str,
    key: str,
    version: int,
    document: bytes,
    brief: str,
    bytes_max: int = NOUN_TEXT_BYTES_MAX,
) -> None:
    try:
        value = msgspec.json.decode(document)
        extracted = plain_text.of_value(value, key, bytes_max)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):  # the stored value is damaged
        value = None
        extracted = plain_text.of_bytes(document, True, "text/plain", key)
    sha256 = hashlib.sha256(document).hexdigest()
    _index_noun(
        tx, NounRow(IN_STORE, store, key, version, len(document), sha256, extracted.title, extracted.text)
    )
    if store == REFLEXES:
        index_reflex(tx, store, key, STEP, similarity.trigger_of(value))
    elif store == TOMBSTONES:
        index_reflex(tx, store, key, DEAD_END, similarity.dead_end_of(value, brief))


def noun_index_params(in_bucket: int, place: str, key: str, title: str, text: str) -> dict[str, object]:
    """Return the SQL parameters for adding a document's title and text to the search index."""
    words = dict(title=indexable(f"{title} {key}"), text=indexable(text))
    return dict(in_bucket=in_bucket, place=place, key=key, **words)


def reflex_index_statements(
    store: str, key: str, warns: int, text: str
) -> list[tuple[str, dict[str, object]]]:
    """Return the SQL writes that make a saved procedure or a failed task searchable by `text`.

    Each write is a `(statement name, parameters)` pair. `warns` is 1 for a failed task, which searches show
    as a warning, and 0 for a procedure.
    """
    params: dict[str, object] = dict(store=store, key=key, warns=warns)
    return [
        ("index_reflex", params | dict(text=indexable(text))),
        ("index_reflex_parts", params | dict(text=text)),
    ]


def _index_noun(tx: Transaction, noun: NounRow) -> None:
    tx.save("add_noun", noun)
    tx.write("index_noun", **noun_index_params(noun.in_bucket, noun.place, noun.key, noun.title, noun.text))


def index_reflex(tx: Transaction, store: str, key: str, warns: int, text: str | None) -> None:
    """Make a reflex (a saved procedure) or a failed task searchable by `text`.

    Both kinds share one index. `warns` is 1 for a failed task, which searches show as a warning, and 0 for a
    reflex.
    """
    params = dict(store=store, key=key, warns=warns)
    tx.write("add_reflex", **params, text=text or "")
    for statement, words in reflex_index_statements(store, key, warns, text or ""):
        tx.write(statement, **words)
