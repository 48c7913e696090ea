"""Maintain the search index of records and objects.

An indexed record or object (file) is a *noun*, and its *place* is its record store or bucket. The index is
updated in the same transaction as each write. Indexing never causes a write to fail: unreadable content is
indexed by its key only.

Reflexes (saved procedures) and dead tasks also get a text by which they are matched, with one wording per
line. A reflex starts with its normalized trigger, for exact matches. A dead task starts with its kind and its
error. Its input must be the last line, because that is the line which every version's retention removes. A
tab separates the input's title from its body.

A *backfill* completes the index in small transactions, while searches use what it already has. Entries are
missing after an upgrade from a version without search. They are incomplete if version 0.6 or older wrote
them, or if they were part of a very large batch.

Of a large file, only the start and the end (its *ends*) are indexed.

Why: docs/decisions/files-and-search.md#one-index-for-records-and-objects
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from tessera.core import text_tasks
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.limits import (
    BATCH_BYTES_MAX,
    CHUNK_BYTES_MAX,
    NOUN_TEXT_BYTES_MAX,
    RECORD_BYTES_MAX,
    TRIGGER_CHARS_MAX,
)
from tessera.core.names import REFLEXES, TOMBSTONES
from tessera.core.progress import ProgressCallback
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.data.files.blobs import Publication
from tessera.data.files.rows import BlobRow, BucketRow, ChunkRow, ObjectRow
from tessera.data.recall import plain_text
from tessera.data.recall.plain_text import cut, line
from tessera.data.recall.rows import BriefStart, NounKeys, NounRow, SliceRow, UnindexedRow
from tessera.data.recall.terms import folded, indexable, normalized, spaced
from tessera.data.records.rows import RecordRow
from tessera.storage.port import Engine, Transaction

# Ends the text of a complete entry. `catch_up` finds and rebuilds the entries that lack it.
_COMPLETE: Final = "\n"
_WORDS_BYTES_MAX: Final = 640 << 10  # normalizing can lengthen text, and PostgreSQL's vectors hold 1 MiB
# The values of the `in_bucket` column.
IN_STORE = 0
IN_BUCKET = 1
# The values of the `warns` column: a saved procedure, or a dead task (one that has failed for good).
STEP = 0
DEAD_END = 1
BRIEF_BYTES_READ: Final = 32 << 10
_INPUT_CHARS_MAX: Final = 2_000
_INDEX_ENTRY_BYTES_MAX: Final = 2_600  # PostgreSQL rejects longer values in an ordinary index
NOUNS_PER_CATCH_UP: Final = 50  # items indexed per transaction
CATCH_UP_BYTES_MAX: Final = 1 << 20  # total size of those items, not counting the first
_END_BYTES: Final = NOUN_TEXT_BYTES_MAX // 2
_GAP: Final = b"\n" * 4  # four bytes keep UTF-16 and UTF-32 aligned


def index_record(
    tx: Transaction, row: RecordRow, brief: str = "", bytes_max: int = NOUN_TEXT_BYTES_MAX
) -> None:
    """Add the latest version of a JSON record to the search index.

    Args:
        tx: The transaction.
        row: The record.
        brief: Extra text for a tombstone (the record of a dead task): the start of that task's input.
        bytes_max: How much text to index now. Maintenance indexes the rest.
    """
    index_value(tx, row.store, row.key, row.version, row.value.encode(), brief, bytes_max)


def allowances(batch: Sequence[RecordRow]) -> list[int]:
    """Return how much text to index immediately for each record of a batch, which blocks other writers."""
    sizes = [len(row.value.encode()) for row in batch]
    growth = 2 if sum(sizes) <= BATCH_BYTES_MAX else 0  # the text repeats an array's name for each item
    return [min(NOUN_TEXT_BYTES_MAX // len(batch) + growth * size, NOUN_TEXT_BYTES_MAX) for size in sizes]


def index_object(tx: Transaction, bucket: str, row: ObjectRow, ends: bytes) -> None:
    """Add a stored file to the search index, given its ends (see `ends_of_blob`)."""
    extracted = plain_text.of_bytes(ends, row.size <= NOUN_TEXT_BYTES_MAX, row.content_type, row.key)
    text = extracted.text + _COMPLETE
    _index_noun(
        tx, NounRow(IN_BUCKET, bucket, row.key, row.version, row.size, row.sha256, extracted.title, text)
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


def brief_beginning(tx: Transaction, task_id: str) -> str:
    """Return the first part of a task's input as plain text, for the search index.

    Return an empty string if the input is unreadable or private to one tenant, because all tenants can search
    the index.
    """
    row: BriefStart | None = tx.one("brief_beginning", task_id=task_id, bytes=BRIEF_BYTES_READ)
    if row is None or not row.bytes:  # SQLite's substr of an empty blob is NULL
        return ""
    return input_text(row.bytes, row.title)


def index_value(
    tx: Transaction,
    store: str,
    key: str,
    version: int,
    document: bytes,
    brief: str,
    bytes_max: int = NOUN_TEXT_BYTES_MAX,
) -> None:
    """Index a record from its stored bytes, which may be damaged."""
    try:
        value = msgspec.json.decode(document)
        extracted = plain_text.of_value(value, key, bytes_max)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):  # the stored value is damaged
        value = None
        extracted = plain_text.of_bytes(document, True, "text/plain", key)
    sha256 = hashlib.sha256(document).hexdigest()
    is_deferred = extracted.is_cut and bytes_max < NOUN_TEXT_BYTES_MAX
    text = extracted.text if is_deferred else extracted.text + _COMPLETE
    _index_noun(tx, NounRow(IN_STORE, store, key, version, len(document), sha256, extracted.title, text))
    if store == REFLEXES:
        index_reflex(tx, store, key, STEP, _reflex_text(value))
    elif store == TOMBSTONES:
        index_reflex(tx, store, key, DEAD_END, dead_end_text(value, brief))


def noun_index_params(in_bucket: int, place: str, key: str, title: str, text: str) -> dict[str, object]:
    """Return the SQL parameters for adding a document's title and text to the search index."""
    words = dict(
        title=indexable(f"{title} {key}"), text=plain_text.cut(indexable(text), _WORDS_BYTES_MAX).rstrip()
    )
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
        ("index_reflex_parts", params | dict(text=normalized(text))),
    ]


def _index_noun(tx: Transaction, noun: NounRow) -> None:
    tx.save("add_noun", noun)
    tx.write("index_noun", **noun_index_params(noun.in_bucket, noun.place, noun.key, noun.title, noun.text))


def index_reflex(tx: Transaction, store: str, key: str, warns: int, text: str) -> None:
    """Make a reflex (a saved procedure) or a failed task searchable by `text`.

    Both kinds share one index. `warns` is 1 for a failed task, which searches show as a warning, and 0 for a
    reflex.
    """
    params = dict(store=store, key=key, warns=warns)
    tx.write("add_reflex", **params, text=text)
    for statement, words in reflex_index_statements(store, key, warns, text):
        tx.write(statement, **words)


def _reflex_text(value: Any) -> str:
    """Return the text of a reflex, or an empty string unless `value` has a `trigger` and a `step`."""
    if not isinstance(value, dict) or "step" not in value or not isinstance(value.get("trigger"), str):
        return ""
    trigger = value["trigger"][:TRIGGER_CHARS_MAX]
    exact = folded(trigger)
    in_parts = folded(spaced(trigger))
    room = max(_INDEX_ENTRY_BYTES_MAX - len(exact.encode()), 0)
    return exact if in_parts == exact else exact + cut(f"\n{line(trigger)}", room)


def dead_end_text(value: Any, task_input: str) -> str:
    """Return the text of a dead task, given its tombstone, or an empty string if that is malformed."""
    from tessera.core.error_causes import error_summary  # slow to import, and reading needs none

    if not isinstance(value, dict) or not isinstance(value.get("kind"), str):
        return ""
    error = value.get("last_error")
    error = error if isinstance(error, str) else ""
    summary = error and _wording(error_summary(error))  # a traceback has it at the end
    return "\n".join([folded(value["kind"]), folded(error[:TRIGGER_CHARS_MAX]), summary, task_input])


def input_text(start: bytes, title: str | None) -> str:
    """Return the last line of a dead task's text, given its title and the start of its JSON input."""
    brief = lenient.decode(start, dict[str, Any])
    own_title, body = text_tasks.own_words(start.decode(errors="ignore") if brief is None else brief)
    if title and not own_title.startswith(title.removesuffix("…")):
        body = f"{own_title} {body}"
        own_title = title
    return "\t".join(dict.fromkeys(map(_wording, (own_title, body)))).strip()


def _wording(text: str) -> str:
    """Normalize a text, except the identifiers, whose capitals mark their parts."""
    return " ".join(
        folded(word) if spaced(word) == word else word for word in line(text[:_INPUT_CHARS_MAX]).split()
    )


def wordings(text: str) -> set[str]:
    """Return the normalized queries that match a stored text exactly."""
    return {folded(part) for text_line in text.split("\n") for part in (text_line, *text_line.split("\t"))}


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
    runtime.crash_point("catch_up.read")

    for write in writes:
        write()
    runtime.crash_point("catch_up.written")
    return 0


def _add_missing(tx: Transaction, position: str) -> list[Callable[[], None]]:
    in_bucket, place, key = msgspec.json.decode(position, type=tuple[int, str, str])
    batch = _batch(tx, "objects_left" if in_bucket == IN_BUCKET else "records_left", place=place, key=key)
    if batch:
        advance = partial(_save_progress, tx, in_bucket, batch[-1].place, batch[-1].key)
    elif in_bucket == IN_STORE:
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
    rows: list[UnindexedRow] = tx.all(statement, limit=NOUNS_PER_CATCH_UP, **position)
    return rows[: text_sizes.fitting((pending.size for pending in rows), CATCH_UP_BYTES_MAX)]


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
    brief = brief_beginning(tx, pending.key) if pending.place == TOMBSTONES else ""
    return partial(index_value, tx, pending.place, pending.key, pending.version, row.bytes, brief)


def _prepare_object(tx: Transaction, pending: UnindexedRow) -> Callable[[], None] | None:
    bucket: BucketRow = tx.one("bucket_named", name=pending.place)
    row: ObjectRow | None = tx.one(
        "object_version", bucket=bucket.bucket, key=pending.key, version=pending.version
    )
    if row is None:
        return None
    return partial(index_object, tx, pending.place, row, ends_of_blob(tx, row.sha256))


def _save_progress(tx: Transaction, in_bucket: int, place: str, key: str) -> None:
    tx.write("set_meta", name="catch_up", value=json_text([in_bucket, place, key]))


def ends_of_publication(tx: Transaction, publication: Publication) -> bytes:
    """Read the ends of a file that is being stored."""
    known = None if publication.known is None else publication.known.upload
    return _ends(tx, publication.staged.upload or known, publication.staged.size)


def ends_of_blob(tx: Transaction, sha256: str) -> bytes:
    """Read the ends of a stored file, without verifying it. A missing file is empty."""
    blob: BlobRow | None = tx.one("blob_named", sha256=sha256)
    return b"" if blob is None else _ends(tx, blob.upload, blob.size)


def offset_in_file(offset: int, size: int) -> int:
    """Convert an offset in a file's ends to an offset in the file, which has `size` bytes."""
    if size <= NOUN_TEXT_BYTES_MAX or offset < _END_BYTES:
        return offset
    return size - NOUN_TEXT_BYTES_MAX - len(_GAP) + offset


def _ends(tx: Transaction, upload: str | None, size: int) -> bytes:
    if size <= NOUN_TEXT_BYTES_MAX:
        return _range(tx, upload, 0, size)
    return _range(tx, upload, 0, _END_BYTES) + _GAP + _range(tx, upload, size - _END_BYTES, size)


def _range(tx: Transaction, upload: str | None, start: int, end: int) -> bytes:
    data = b""
    while (at := start + len(data)) < end:
        chunk, first = divmod(at, CHUNK_BYTES_MAX)
        row: ChunkRow | None = tx.one("chunk_slice", upload=upload, chunk=chunk, first=first, length=end - at)
        if row is None or not row.bytes:  # the file is damaged
            break
        data += row.bytes
    return data
