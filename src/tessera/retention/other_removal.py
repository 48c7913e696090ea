"""Remove expired events, feed items, and old versions of records and objects."""

from __future__ import annotations

from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.limits import REMOVED_ROWS_PAGE, REMOVED_TASKS_PAGE
from tessera.core.names import EVENT_NUMBER, TOMBSTONES
from tessera.core.runtime import Runtime
from tessera.data.records import dead_end_removal
from tessera.monitoring.statistics import rollup
from tessera.retention import sweeps
from tessera.retention.rows import OldEvent, OldFeed, UnreferencedBlob, VersionRange
from tessera.storage.port import Transaction

KEPT_EVENT: Final = EVENT_NUMBER["store_restored"]  # `verify` needs it to explain the gap in sequence numbers


def remove_events(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Scan one page of the event log, and remove the expired events of one queue. `sweep` names the queue.

    The log's latest event is always kept, because the next sequence number is derived from that event.
    """
    cutoff = sweep.cutoff(tx.now)
    page: list[OldEvent] = tx.all("old_events", after=int(sweep.place or 0), limit=REMOVED_ROWS_PAGE)
    last: int = tx.one("last_seq").value or 0
    old = [event for event in page if event.at <= cutoff and event.seq < last]
    expired = [event.seq for event in old if (event.queue or 0) == sweep.number and event.type != KEPT_EVENT]
    if expired and rollup.is_behind(tx, max(event.at for event in old)):
        rollup.count_page(tx, runtime)  # the sweep stays due, and tries again
        return 0
    runtime.reach("remove_events.read")

    if expired:
        tx.write("remove_events", seqs=json_text(expired))
        sweeps.log_removal(tx, sweep, len(expired))
    place = str(old[-1].seq) if old else sweep.place
    sweeps.save_progress(tx, sweep, place, len(expired), is_finished=len(old) < REMOVED_ROWS_PAGE)
    runtime.reach("remove_events.written")
    return len(expired)


def remove_items(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Delete a batch of expired items from one feed (an append-only stream of JSON documents).

    Return the number of items deleted. Successive calls work through all feeds. A feed's latest item is
    always kept.
    """
    periods = sweeps.periods(tx)
    place = int(sweep.place or 0)
    page: list[OldFeed] = tx.all("feeds_by_age", after=place, limit=REMOVED_ROWS_PAGE)
    cursors: list[int] = []
    for feed in page:
        place = feed.feed
        keep_us = periods.period_us("items", feed.name)
        if keep_us is None or feed.oldest_at is None or feed.oldest_at > tx.now - keep_us:
            continue
        rows = tx.all("old_items", feed=feed.feed, until=tx.now - keep_us, limit=REMOVED_ROWS_PAGE)
        if rows:
            cursors = [row.value for row in rows]
            break
    runtime.reach("remove_items.read")

    if cursors:
        tx.write("remove_items", feed=place, cursor=cursors[-1])
        sweeps.log_removal(tx, sweep, len(cursors))
        place -= len(cursors) == REMOVED_ROWS_PAGE  # revisit this feed, which may have more
    is_finished = not cursors and len(page) < REMOVED_ROWS_PAGE
    sweeps.save_progress(
        tx, sweep, sweeps.START if is_finished else str(place), len(cursors), is_finished=is_finished
    )
    runtime.reach("remove_items.written")
    return len(cursors)


def remove_records(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Scan one page of a record store, and remove the old record versions that have expired."""
    page: list[VersionRange] = tx.all(
        "replaced_records",
        store=sweep.name,
        after=sweep.place,
        until=sweep.cutoff(tx.now),
        limit=REMOVED_TASKS_PAGE,
    )
    selected = _select_removable(page)
    runtime.reach("remove_records.read")

    for entry in selected:
        tx.write("remove_record_versions", store=sweep.name, key=entry.key, version=entry.latest)
    number = _save_version_progress(tx, sweep, page, selected)
    runtime.reach("remove_records.written")
    return number


def remove_objects(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Scan one page of a bucket, and remove old object versions that have expired.

    Each version's content is removed too, unless another version has the same content or a user also stored
    that content with `put_blob`.
    """
    page: list[VersionRange] = tx.all(
        "replaced_objects",
        bucket=sweep.number,
        after=sweep.place,
        until=sweep.cutoff(tx.now),
        limit=REMOVED_TASKS_PAGE,
    )
    selected = _select_removable(page)[:1]  # one object at a time, because two could share a blob
    blobs: list[UnreferencedBlob] = []
    for entry in selected:
        params = dict(bucket=sweep.number, key=entry.key, version=entry.latest)
        unreferenced: list[UnreferencedBlob] = tx.all("blobs_of_versions_only", **params)
        blobs += [blob for blob in unreferenced if tx.one("blob_named", sha256=blob.sha256) is not None]
    runtime.reach("remove_objects.read")

    for entry in selected:
        tx.write("remove_object_versions", bucket=sweep.number, key=entry.key, version=entry.latest)
    for blob in blobs:
        tx.write("remove_blob", sha256=blob.sha256)
        if blob.upload is not None:
            tx.write("begin_upload", upload=blob.upload, chunks=0, size=0, expires_at=tx.now)
    number = _save_version_progress(tx, sweep, page, selected)
    runtime.reach("remove_objects.written")
    return number


def remove_dead_end_inputs(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Scan one page of dead ends, and remove the copy of the input from those whose task is gone.

    Version 0.5 leaves that copy when it removes a task. The dead ends stay, so this returns 0.
    """
    page = tx.all("dead_end_owners", store=TOMBSTONES, after=sweep.place, limit=REMOVED_TASKS_PAGE)
    found = dead_end_removal.find_inputs(tx, [row.task_id for row in page if not row.has_task])

    dead_end_removal.remove_inputs(tx, found)
    place = page[-1].task_id if page else sweep.place
    sweeps.save_progress(tx, sweep, place, 0, is_finished=len(page) < REMOVED_TASKS_PAGE)
    return 0


def _select_removable(page: list[VersionRange]) -> list[VersionRange]:
    """Select the entries of `page` (records or objects) that have old versions to delete.

    One transaction may remove only a limited number of versions, so the selection stops at that limit.
    """
    selected = []
    number = 0
    for entry in page:
        if entry.latest is not None and entry.latest > entry.oldest and number < REMOVED_ROWS_PAGE:
            selected.append(entry)
            number += entry.latest - entry.oldest
    return selected


def _save_version_progress(
    tx: Transaction, sweep: sweeps.Sweep, page: list[VersionRange], selected: list[VersionRange]
) -> int:
    """Save where the scan for old versions should resume, and return how many versions were deleted.

    `page` lists the records or objects that were examined, and `selected` those whose old versions were
    deleted.
    """
    number = sum(entry.latest - entry.oldest for entry in selected if entry.latest is not None)
    if selected:
        # Examine the last selected entry again next time, because it may have more versions to remove.
        before = page.index(selected[-1]) - 1
        place = page[before].key if before >= 0 else sweep.place
        sweeps.log_removal(tx, sweep, number, name=sweep.name)
    else:
        place = page[-1].key if page else sweeps.START
    is_finished = not selected and len(page) < REMOVED_TASKS_PAGE
    sweeps.save_progress(tx, sweep, sweeps.START if is_finished else place, number, is_finished=is_finished)
    return number
