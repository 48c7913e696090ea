"""Remove expired data, either on request (`remove_expired`) or in the background, one page at a time.

`sweeps.py` decides which scan (sweep) is due. Each type of data has a function here that removes one page of
it, saves the sweep's cursor, and returns the number of items removed. `NeededTasks` decides which expired
tasks and outputs must be kept because a workflow still needs them.

A task's `serial` is its row id, and its lineage is the task together with the retries (requeues) that
replaced it. A dead end is a record that keeps the error of a dead (permanently failed) task.

See docs/decisions/retention.md#retention-never-changes-what-a-requeue-does

Why: docs/decisions/retention.md#what-is-removed-with-a-task
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from types import SimpleNamespace
from typing import Final

from msgspec import DecodeError, Struct, json

from tessera.access.grants import Caller, require_admin
from tessera.access.guard import Guarded
from tessera.core.canonical_json import json_text
from tessera.core.limits import REMOVED_ROWS_PAGE, REMOVED_STEPS_PAGE, REMOVED_TASKS_PAGE
from tessera.core.models import Nothing
from tessera.core.names import CLEANUP_PREFIX, TOMBSTONES
from tessera.core.runtime import Runtime
from tessera.core.states import CANCELLED, DEAD, ENDED
from tessera.data.records import dead_ends
from tessera.monitoring.statistics import rollup
from tessera.queue.lifecycle.endings import cleanup_id
from tessera.queue.state import lineages
from tessera.queue.state.lineages import Lineages
from tessera.queue.state.tasks import named, numbered
from tessera.retention import sweeps, task_deletion
from tessera.retention.models import Removed
from tessera.retention.receipt_log import ReceiptWriter
from tessera.retention.rows import (
    EndedTask,
    KeptResult,
    OldEvent,
    OldFeed,
    UnreferencedBlob,
    VersionRange,
    WaiterRow,
)
from tessera.retention.task_deletion import TaskDeletion, add_receipt, serials_of
from tessera.storage.operations import Operation, VerbStep
from tessera.storage.port import Transaction

REMOVED_PER_CALL_MAX: Final = 20_000  # items removed per call; the response says if more remain
REMOVED_TRANSCRIPTS_PAGE: Final = 10  # tasks per transaction


def remove_expired(request: Nothing, log: object = None) -> Operation[Removed]:
    """Remove data that is past its retention period. Data without a retention period is never removed.

    The data is removed in a series of small transactions.
    """
    yield VerbStep(Guarded(_restart_sweeps), request)
    removed = 0
    while removed < REMOVED_PER_CALL_MAX:
        count = yield VerbStep(Guarded(_remove_requested_page), request)
        if count is None:
            return Removed(removed=removed, more=False)
        removed += count
    return Removed(removed=removed, more=True)


def remove_next(tx: Transaction, runtime: Runtime) -> int:
    """Remove one page of expired data. The background expiry job (the reaper) calls this function.

    The reaper expects the number of tasks that changed state. Removing data changes no task's state, so the
    return value is always 0.
    """
    _remove_page(tx, runtime)
    return 0


def is_due(tx: Transaction) -> bool:
    """Return True if a scan for expired data is due."""
    return sweeps.next_sweep(tx) is not None


def _restart_sweeps(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> None:
    """Reset every scan for expired data, so that it starts again from the oldest data."""
    require_admin(caller)
    progress = tx.all("retention_progress")
    runtime.crash_point("remove_expired.read")

    if progress:
        tx.write("restart_retention")
    runtime.crash_point("remove_expired.written")


def _remove_requested_page(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> int | None:
    require_admin(caller)
    return _remove_page(tx, runtime)


def _remove_page(tx: Transaction, runtime: Runtime) -> int | None:
    """Remove one page of expired data. Return the number of items removed, or None if no scan is due."""
    sweep = sweeps.next_sweep(tx)
    if sweep is None:
        return None
    remove = {
        "tasks": remove_tasks,
        "outputs": remove_outputs,
        "transcripts": remove_transcripts,
        "events": remove_events,
        "items": remove_items,
        "records": remove_records,
        "objects": remove_objects,
        "dead_ends": remove_dead_ends,
    }[sweep.what]
    return remove(tx, runtime, sweep)


def remove_tasks(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Remove one page of a queue's expired tasks, together with their descendants.

    A task is only removed if all of its descendants can be removed too.
    """
    page, cursor, is_finished = _expired_page(tx, sweep)
    roots = [task for task in page if task.parent is None]
    needs = NeededTasks(tx, sweep)
    needed = needs.tasks(roots)
    cleaned_up_serials = crashed_originals(tx, roots)
    to_remove: list[EndedTask] = []
    removed: set[int] = set()
    step_counts = (
        {row.serial: row.steps for row in tx.all("step_counts", serials=serials_of(page))} if roots else {}
    )
    steps_left = REMOVED_STEPS_PAGE
    for root in roots:
        # A clean-up task is kept until the crashed task that it belongs to is removed.
        if root.serial in needed or (
            root.task_id in cleaned_up_serials and cleaned_up_serials[root.task_id] not in removed
        ):
            continue
        is_begun = sweep.place == _partly_removed_cursor(root)
        family = _family(tx, needs, root, is_begun) if root.children else [root]
        removed_after = removed | {task.serial for task in family}
        if any(needs.resolves_remaining_task(task.serial, removed_after) for task in family):
            continue
        steps_left -= sum(step_counts.get(task.serial, 0) for task in family)
        if to_remove and (len(to_remove) + len(family) > REMOVED_TASKS_PAGE or steps_left < 0):
            cursor = str(root.serial - 1)  # start the next page with this task
            is_finished = False
            break
        to_remove += family
        removed = removed_after
        if root not in family and family:
            cursor = _partly_removed_cursor(root)  # continue this large family on the next page
            is_finished = False
            break
    if task_deletion.is_uncounted(tx, to_remove):
        rollup.count_page(tx, runtime)  # the sweep stays due, and tries again
        return 0
    deletion = TaskDeletion(tx, to_remove, needs.lineages) if to_remove else None
    kept_owners = task_deletion.owners_to_keep(tx, to_remove, needs.lineages)
    dead_ids = [task.task_id for task in to_remove if task.state == DEAD]
    tombstones = dead_ends.find(tx, dead_ids)
    runtime.crash_point("remove_tasks.read")

    if deletion is not None:
        deletion.write(tx)
        dead_ends.remove(tx, tombstones)
        if kept_owners:
            tx.save_all("add_owner", kept_owners)
        sweeps.log_removal(tx, sweep, len(to_remove), **deletion.receipts.event_data)
    sweeps.save_progress(tx, sweep, cursor, len(to_remove), is_finished=is_finished)
    runtime.crash_point("remove_tasks.written")
    return len(to_remove)


def remove_outputs(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Delete expired task outputs, examining one page of tasks per call.

    An output is kept if another task may still need it. The tasks and their receipts are always kept.
    """
    page, cursor, is_finished = _expired_page(tx, sweep)
    needed = NeededTasks(tx, sweep).outputs(page)
    removable = {task.serial: task for task in page if task.serial not in needed}
    all_results: list[KeptResult] = (
        tx.all("results_to_remove", serials=serials_of(removable.values())) if removable else []
    )
    results = [result for result in all_results if not result.is_empty]
    receipts = ReceiptWriter(tx)
    for result in results:
        add_receipt(receipts, removable[result.serial], result)
    changes = tx.all("with_round_outputs", serials=serials_of(removable.values())) if removable else []
    runtime.crash_point("remove_outputs.read")

    if results:
        receipts.write(tx)
        tx.write("empty_results", results=json_text([result.result for result in results]))
        sweeps.log_removal(tx, sweep, len(results), **receipts.event_data)
    if changes:
        tx.save_any("empty_code_rounds", [SimpleNamespace(serials=json_text([row.value for row in changes]))])
    sweeps.save_progress(tx, sweep, cursor, len(results), is_finished=is_finished)
    runtime.crash_point("remove_outputs.written")
    return len(results)


def _expired_page(tx: Transaction, sweep: sweeps.Sweep) -> tuple[list[EndedTask], str, bool]:
    """Read the next page of a queue's finished tasks.

    Return `(expired tasks, next cursor, True if the scan is finished)`.
    """
    cutoff = sweep.cutoff(tx.now)
    page: list[EndedTask] = tx.all(
        "ended_tasks", queue=sweep.number, after=int(sweep.place or 0), limit=REMOVED_TASKS_PAGE
    )
    old = [task for task in page if task.created_at <= cutoff]
    cursor = str(old[-1].serial) if old else sweep.place
    return [task for task in old if task.updated_at <= cutoff], cursor, len(old) < REMOVED_TASKS_PAGE


def _partly_removed_cursor(root: EndedTask) -> str:
    """Return a scan cursor that means "the task `root` is partly deleted, so continue there".

    A task with many descendants takes several transactions to delete. The cursor tells the next transaction
    that the descendants have already been checked and are safe to delete.
    """
    return f"+{root.serial - 1}"  # `int` ignores the sign, so this is also an ordinary cursor


def _family(tx: Transaction, needs: NeededTasks, root: EndedTask, is_begun: bool) -> list[EndedTask]:
    """Return the tasks to remove with `root`: its descendants, deepest first, then `root` itself.

    Return an empty list if any descendant must be kept.

    A large tree is removed in several transactions, so the list may hold only some descendants, without
    `root`. Pass `is_begun=True` in every transaction but the first, to avoid checking the whole tree again.
    """
    cutoffs = json_text(sorted(needs.cutoffs.items()))
    if not is_begun and tx.one("family_to_keep", serial=root.serial, cutoffs=cutoffs).value:
        return []
    descendants = _descendants(tx, root, REMOVED_TASKS_PAGE)
    descendants.sort(key=lambda task: (-task.generation, task.serial))
    have_expired = all(needs.has_expired(task.queue, task.updated_at) for task in descendants)
    if not have_expired or needs.tasks(descendants):
        return []
    return descendants if len(descendants) == REMOVED_TASKS_PAGE else [*descendants, root]


def _descendants(tx: Transaction, parent: EndedTask, limit: int) -> list[EndedTask]:
    """Return up to `limit` descendants of a task, children before their parents.

    A task is included only if all of its own descendants are, so the result can be removed safely.
    """
    descendants: list[EndedTask] = []
    children: list[EndedTask] = tx.all(
        "children_to_remove", serial=parent.serial, generation=parent.generation + 1, limit=limit
    )
    for child in children:
        if child.children and len(descendants) < limit:
            descendants += _descendants(tx, child, limit - len(descendants))
        if len(descendants) < limit:
            descendants.append(child)
    return descendants


def remove_transcripts(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Delete a batch of one queue's expired transcripts.

    Return the number of tasks whose transcripts were deleted.
    """
    page, cursor, is_finished = _expired_page(tx, sweep)
    candidates = json_text([task.serial for task in page])
    serials = [row.value for row in tx.all("tasks_with_transcripts", serials=candidates)] if page else []
    if len(serials) > REMOVED_TRANSCRIPTS_PAGE:
        serials = serials[:REMOVED_TRANSCRIPTS_PAGE]
        cursor = str(serials[-1])
        is_finished = False
    runtime.crash_point("remove_transcripts.read")

    if serials:
        tx.write("remove_transcripts", serials=json_text(serials))
        sweeps.log_removal(tx, sweep, len(serials))
    sweeps.save_progress(tx, sweep, cursor, len(serials), is_finished=is_finished)
    runtime.crash_point("remove_transcripts.written")
    return len(serials)


def remove_events(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Scan one page of the event log, and remove the expired events of one queue. `sweep` names the queue.

    The log's latest event is always kept, because the next sequence number is derived from that event.
    """
    cutoff = sweep.cutoff(tx.now)
    page: list[OldEvent] = tx.all("old_events", after=int(sweep.place or 0), limit=REMOVED_ROWS_PAGE)
    last_seq: int = tx.one("last_seq").value or 0
    old = [event for event in page if event.at <= cutoff and event.seq < last_seq]
    expired = [
        event.seq for event in old if (event.queue or 0) == sweep.number and event.type != sweeps.KEPT_EVENT
    ]
    if expired and rollup.is_behind(tx, max(event.at for event in old)):
        rollup.count_page(tx, runtime)  # the sweep stays due, and tries again
        return 0
    runtime.crash_point("remove_events.read")

    if expired:
        tx.write("remove_events", seqs=json_text(expired))
        sweeps.log_removal(tx, sweep, len(expired))
    cursor = str(old[-1].seq) if old else sweep.place
    sweeps.save_progress(tx, sweep, cursor, len(expired), is_finished=len(old) < REMOVED_ROWS_PAGE)
    runtime.crash_point("remove_events.written")
    return len(expired)


def remove_items(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Delete a batch of expired items from one feed (an append-only stream of JSON documents).

    Return the number of items deleted. Successive calls work through all feeds. A feed's latest item is
    always kept.
    """
    periods = sweeps.periods(tx)
    feed_number = int(sweep.place or 0)
    page: list[OldFeed] = tx.all("feeds_by_age", after=feed_number, limit=REMOVED_ROWS_PAGE)
    item_cursors: list[int] = []
    for feed in page:
        feed_number = feed.feed
        keep_us = periods.period_us("items", feed.name)
        if keep_us is None or feed.oldest_at is None or feed.oldest_at > tx.now - keep_us:
            continue
        rows = tx.all("old_items", feed=feed.feed, until=tx.now - keep_us, limit=REMOVED_ROWS_PAGE)
        if rows:
            item_cursors = [row.value for row in rows]
            break
    runtime.crash_point("remove_items.read")

    if item_cursors:
        tx.write("remove_items", feed=feed_number, cursor=item_cursors[-1])
        sweeps.log_removal(tx, sweep, len(item_cursors))
        if len(item_cursors) == REMOVED_ROWS_PAGE:
            feed_number -= 1  # revisit this feed, which may have more
    is_finished = not item_cursors and len(page) < REMOVED_ROWS_PAGE
    sweeps.save_progress(
        tx,
        sweep,
        sweeps.START if is_finished else str(feed_number),
        len(item_cursors),
        is_finished=is_finished,
    )
    runtime.crash_point("remove_items.written")
    return len(item_cursors)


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
    runtime.crash_point("remove_records.read")

    for entry in selected:
        tx.write("remove_record_versions", store=sweep.name, key=entry.key, version=entry.latest)
    number = _save_version_progress(tx, sweep, page, selected)
    runtime.crash_point("remove_records.written")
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
    runtime.crash_point("remove_objects.read")

    for entry in selected:
        tx.write("remove_object_versions", bucket=sweep.number, key=entry.key, version=entry.latest)
    for blob in blobs:
        tx.write("remove_blob", sha256=blob.sha256)
        if blob.upload is not None:
            # Turn the blob's chunks into an expired upload, which a background job then deletes.
            tx.write("begin_upload", upload=blob.upload, chunks=0, size=0, expires_at=tx.now)
    number = _save_version_progress(tx, sweep, page, selected)
    runtime.crash_point("remove_objects.written")
    return number


def remove_dead_ends(tx: Transaction, runtime: Runtime, sweep: sweeps.Sweep) -> int:
    """Scan one page of dead ends, and remove those whose task is gone. Return their number.

    Retention left them behind up to version 0.9, so an upgraded store or an import can have some.
    """
    page = tx.all("dead_end_owners", store=TOMBSTONES, after=sweep.place, limit=REMOVED_TASKS_PAGE)
    orphans = [row.task_id for row in page if not row.has_task]

    dead_ends.remove(tx, orphans)
    cursor = page[-1].task_id if page else sweep.place
    sweeps.save_progress(tx, sweep, cursor, len(orphans), is_finished=len(page) < REMOVED_TASKS_PAGE)
    return len(orphans)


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
        cursor = page[before].key if before >= 0 else sweep.place
        sweeps.log_removal(tx, sweep, number, name=sweep.name)
    else:
        cursor = page[-1].key if page else sweeps.START
    is_finished = not selected and len(page) < REMOVED_TASKS_PAGE
    sweeps.save_progress(tx, sweep, sweeps.START if is_finished else cursor, number, is_finished=is_finished)
    return number


class _CleanupMarker(Struct):
    """The step in which a clean-up task records the crashed task that it belongs to."""

    task_id: str


class NeededTasks:
    """Decides which expired tasks and outputs must be kept because other tasks still need them."""

    def __init__(self, tx: Transaction, sweep: sweeps.Sweep) -> None:
        self._tx = tx
        self._sweep = sweep
        self.lineages = Lineages(tx)
        periods = sweeps.periods(tx)
        queues = tx.all("all_queues")
        # Per queue, the time up to which finished tasks have expired.
        self.cutoffs = {
            queue.queue: tx.now - keep_us
            for queue in queues
            if (keep_us := periods.period_us("tasks", queue.name)) is not None
        }

    def outputs(self, tasks: Sequence[EndedTask]) -> set[int]:
        """Return the serials (row ids) of the tasks whose outputs must be kept.

        An output must be kept while the task's outcome may still be passed to a parent or dependent task,
        and until its sender has read it.
        """
        lineages = self.lineages
        lineages.load(task.serial for task in tasks)
        serials = sorted({serial for task in tasks for serial in lineages.serials(task.serial)})
        waiting: list[WaiterRow] = (
            self._tx.all("still_waiting", serials=json_text(serials)) if serials else []
        )
        needed = {lineages.origin(waiter.serial) for waiter in waiting if self._may_run(waiter)}
        unread = self._tx.all("sent_among", serials=json_text(serials)) if serials else []
        needed |= {lineages.origin(row.serial) for row in unread}
        return {task.serial for task in tasks if lineages.origin(task.serial) in needed}

    def tasks(self, tasks: Sequence[EndedTask]) -> set[int]:
        """Return the serials (row ids) of the tasks that cannot be removed yet."""
        if not tasks:
            return set()
        needed = self.outputs(tasks)
        cancelled = numbered(self._tx, (task.serial for task in tasks if task.state == CANCELLED))
        needed.update(lineages.survivors(self._tx, cancelled.values()))  # their ids still lead somewhere
        serials = json_text([task.serial for task in tasks])
        referenced = {
            row.value for row in self._tx.all("tasks_referenced", serials=serials, now=self._tx.now)
        }
        for task in tasks:
            if task.serial in referenced or any(
                member.state not in ENDED or not self.has_expired(member.queue, member.updated_at)
                for member in self.lineages.members(task.serial)
            ):
                needed.add(task.serial)
        return needed

    def resolves_remaining_task(self, serial: int, removed: Collection[int]) -> bool:
        """Return True if task `serial` must be kept as evidence that an earlier task was retried.

        For example, task A failed and was requeued as task B. If only B were deleted, A would look like an
        unresolved failure. `removed` holds the row ids of the tasks that are being deleted, which need no
        such evidence.
        """
        members = self.lineages.members(serial)
        last = max((member.serial for member in members if member.state != CANCELLED), default=None)
        return serial == last and any(
            member.serial < serial and member.serial not in removed for member in members
        )

    def _may_run(self, waiter: WaiterRow) -> bool:
        """Return True if a group of waiting tasks may still need the output that they depend on.

        `waiter` describes the group. Its tasks need the output until they have ended and can no longer be
        requeued.
        """
        if waiter.state not in ENDED or waiter.updated_at > self._sweep.cutoff(self._tx.now):
            return True
        is_unresolved = waiter.state == DEAD and not waiter.is_dismissed
        return is_unresolved and not self.has_expired(waiter.queue, waiter.updated_at)

    def has_expired(self, queue: int, ended_at: int) -> bool:
        """Return True if a task that ended at this time is past its queue's retention period."""
        return queue in self.cutoffs and ended_at <= self.cutoffs[queue]


def crashed_originals(tx: Transaction, tasks: Sequence[EndedTask]) -> dict[str, int]:
    """Map the ids of the clean-up tasks among `tasks` to the serials of the dead tasks they belong to.

    Such a clean-up must stay as long as its task, because it shows whether a plain retry is safe.
    """
    serials = [task.serial for task in tasks if task.task_id.startswith(CLEANUP_PREFIX)]
    if not serials:
        return {}
    task_ids = set()
    for row in tx.all("cleanup_markers", serials=json_text(serials)):
        with suppress(DecodeError):  # any client can record a step with that key
            task_ids.add(json.decode(row.value, type=_CleanupMarker).task_id)
    originals = named(tx, task_ids).values()
    return {cleanup_id(row.task_id): row.serial for row in originals if row.state == DEAD}
