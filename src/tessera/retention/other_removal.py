"""The removal of lines of the log, items of feeds, and replaced versions of records and objects."""

from __future__ import annotations

from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import REMOVED_ROWS_PAGE, REMOVED_TASKS_PAGE
from tessera.core.names import EVENT_NUMBER
from tessera.retention import sweeps
from tessera.retention.rows import BlobLeft, OldEvent, OldFeed, Replaced
from tessera.retention.sweeps import Sweep
from tessera.storage.port import Transaction

KEPT_EVENT: Final = EVENT_NUMBER["store_restored"]  # it explains the gap in the numbers before it


def remove_events(tx: Transaction, runtime: Runtime, sweep: Sweep) -> int:
    """Remove the old lines of a page of the log that are about one queue, or about none. The last line stays,
    for the next number follows from it.
    """
    cutoff = sweep.cutoff(tx.now)
    page: list[OldEvent] = tx.all("old_events", after=int(sweep.place or 0), limit=REMOVED_ROWS_PAGE)
    last: int = tx.one("last_seq").value or 0
    old = [line for line in page if line.at <= cutoff and line.seq < last]
    gone = [line.seq for line in old if (line.queue or 0) == sweep.number and line.type != KEPT_EVENT]
    runtime.reach("remove_events.read")

    if gone:
        tx.write("remove_events", seqs=json_text(gone))
        _tell(tx, sweep, len(gone))
    place = str(old[-1].seq) if old else sweep.place
    sweeps.move_on(tx, sweep, place, len(gone), is_over=len(old) < REMOVED_ROWS_PAGE)
    runtime.reach("remove_events.written")
    return len(gone)


def remove_items(tx: Transaction, runtime: Runtime, sweep: Sweep) -> int:
    """Remove old items of the next feed that has some. The last item of a feed stays."""
    known = sweeps.terms(tx)
    place = int(sweep.place or 0)
    page: list[OldFeed] = tx.all("feeds_by_age", after=place, limit=REMOVED_ROWS_PAGE)
    cursors: list[int] = []
    for feed in page:
        place = feed.feed
        keep_us = known.of("items", feed.name)
        if keep_us is None or feed.oldest_at is None or feed.oldest_at > tx.now - keep_us:
            continue
        rows = tx.all("old_items", feed=feed.feed, until=tx.now - keep_us, limit=REMOVED_ROWS_PAGE)
        if rows:
            cursors = [row.value for row in rows]
            break
    runtime.reach("remove_items.read")

    if cursors:
        tx.write("remove_items", feed=place, cursor=cursors[-1])
        _tell(tx, sweep, len(cursors))
        place -= len(cursors) == REMOVED_ROWS_PAGE  # the feed has more of them
    is_over = not cursors and len(page) < REMOVED_ROWS_PAGE
    sweeps.move_on(tx, sweep, sweeps.START if is_over else str(place), len(cursors), is_over=is_over)
    runtime.reach("remove_items.written")
    return len(cursors)


def remove_records(tx: Transaction, runtime: Runtime, sweep: Sweep) -> int:
    """Remove versions of a page of a store's records that were replaced long enough ago."""
    page: list[Replaced] = tx.all(
        "replaced_records",
        store=sweep.name,
        after=sweep.place,
        until=sweep.cutoff(tx.now),
        limit=REMOVED_TASKS_PAGE,
    )
    found = _some(page)
    runtime.reach("remove_records.read")

    for one in found:
        tx.write("remove_record_versions", store=sweep.name, key=one.key, version=one.latest)
    number = _move_on(tx, sweep, page, found)
    runtime.reach("remove_records.written")
    return number


def remove_objects(tx: Transaction, runtime: Runtime, sweep: Sweep) -> int:
    """Remove versions of a page of a bucket's objects that were replaced long enough ago. Their bytes go with
    them, unless another version has them or they were stored as a blob of their own.
    """
    page: list[Replaced] = tx.all(
        "replaced_objects",
        bucket=sweep.number,
        after=sweep.place,
        until=sweep.cutoff(tx.now),
        limit=REMOVED_TASKS_PAGE,
    )
    found = _some(page)[:1]  # the bytes of two could be the same
    blobs: list[BlobLeft] = []
    for one in found:
        of = dict(bucket=sweep.number, key=one.key, version=one.latest)
        left: list[BlobLeft] = tx.all("blobs_of_versions_only", **of)
        blobs += [blob for blob in left if tx.one("blob_named", sha256=blob.sha256) is not None]
    runtime.reach("remove_objects.read")

    for one in found:
        tx.write("remove_object_versions", bucket=sweep.number, key=one.key, version=one.latest)
    for blob in blobs:
        tx.write("remove_blob", sha256=blob.sha256)
        if blob.upload is not None:
            tx.write("begin_upload", upload=blob.upload, chunks=0, size=0, expires_at=tx.now)
    number = _move_on(tx, sweep, page, found)
    runtime.reach("remove_objects.written")
    return number


def _some(page: list[Replaced]) -> list[Replaced]:
    """Those of a page that have versions to remove, as many as one transaction should."""
    found, number = [], 0
    for one in page:
        if one.latest is not None and one.latest > one.oldest and number < REMOVED_ROWS_PAGE:
            found.append(one)
            number += one.latest - one.oldest
    return found


def _move_on(tx: Transaction, sweep: Sweep, page: list[Replaced], found: list[Replaced]) -> int:
    """Go on with the last of what was found, for it may have more versions; else behind the page. Returns how
    many versions went.
    """
    number = sum(one.latest - one.oldest for one in found if one.latest is not None)
    if found:
        before = page.index(found[-1]) - 1
        place = page[before].key if before >= 0 else sweep.place
        _tell(tx, sweep, number, name=sweep.name)
    else:
        place = page[-1].key if page else sweeps.START
    is_over = not found and len(page) < REMOVED_TASKS_PAGE
    sweeps.move_on(tx, sweep, sweeps.START if is_over else place, number, is_over=is_over)
    return number


def _tell(tx: Transaction, sweep: Sweep, number: int, **more: str) -> None:
    tx.event(
        "removed",
        queue=sweep.number if sweep.what in sweeps.OF_QUEUES and sweep.number else None,
        data=json_text({"what": sweep.what, "number": number, **more}),
    )
