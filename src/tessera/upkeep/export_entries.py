"""export_entries: read what a store holds, page by page, in the form of `entries.py`."""

from __future__ import annotations

from collections.abc import Callable
from itertools import groupby
from typing import Final, cast

import msgspec
from msgspec import UNSET, Raw
from msgspec.structs import asdict

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidRequest
from tessera.core.limits import PAGE_BYTES_MAX, PAGE_MAX, TASKS_PER_EXPORT_READ
from tessera.core.names import TOMBSTONES
from tessera.core.states import STATES
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.queue import define_queue, removed_tasks, tasks
from tessera.queue.rows import QueueRow, TaskRow
from tessera.schedules.models import Missed, Overlap
from tessera.storage.port import Transaction
from tessera.upkeep import export_files, export_tasks
from tessera.upkeep.entries import CostEntry, NoteEntry, PauseEntry, RecordEntry, ScheduleEntry
from tessera.upkeep.export_files import Pages, cursor_number
from tessera.upkeep.export_tasks import TaskPage, raw
from tessera.upkeep.import_plan import HELD
from tessera.upkeep.models import Exported, ExportEntries
from tessera.upkeep.rows import ExportedLeaf, ExportedRecord

_encode = msgspec.json.Encoder().encode
_ANY_STATE: Final = json_text(list(range(len(STATES))))
_CURSORS_MAX: Final = 10_000  # ends a page on which most rows belong to other queues
_NEED_STORE_SCOPE: Final[dict[str, Callable[[Transaction, str], Pages]]] = {
    "feeds": export_files.feeds,
    "buckets": export_files.buckets,
    "objects": export_files.objects,
    "blobs": export_files.blobs,
}


def export_entries(tx: Transaction, runtime: Runtime, caller: Caller, ask: ExportEntries) -> Exported:
    """A page of tasks, oldest first, each followed by its results, inputs, questions, notes and model jobs;
    or a page of another part of an export. A page ends after some 4 MiB. Tasks of workspaces are left out.
    Ask for `format` 2: format 1 omits whatever its readers would reject.
    """
    grants.is_admin(caller)
    if ask.format == 1 and ask.what not in ("tasks", "notes", "records"):
        raise InvalidRequest(f"format: {ask.what} needs format 2")
    reader = _Reader(tx, caller, ask)
    entries: list[Raw] = []
    size, after = 0, None
    for cursors, (cursor, some) in enumerate(reader.pages(), 1):
        documents = [_encode(one) for one in some]
        entries += map(Raw, documents)
        size += sum(map(len, documents))
        if size >= PAGE_BYTES_MAX or len(entries) >= ask.limit or cursors >= _CURSORS_MAX:
            after = cursor
            break
    return Exported(entries, after, reader.left_out, reader.not_exported)


class _Reader:
    """Reads one part of an export. Its methods are named after the values of `what`."""

    def __init__(self, tx: Transaction, caller: Caller, ask: ExportEntries) -> None:
        self._tx, self._caller, self._ask = tx, caller, ask
        self._asked = [] if ask.what in ("records", *_NEED_STORE_SCOPE) else _queues(tx, caller, ask.queues)
        self._names = {one.queue: one.name for one in self._asked if one.workspace_id is None}
        self._numbers = json_text(list(self._names))
        self.left_out: dict[str, str] = {}
        self.not_exported: dict[str, int] = {}

    def pages(self) -> Pages:
        """Yield cursors with entries. Feeds and files that the key may not read are reported as left out."""
        what = self._ask.what
        if what not in _NEED_STORE_SCOPE:
            yield from getattr(self, what)()
        elif "store" in self._caller.scopes:
            yield from _NEED_STORE_SCOPE[what](self._tx, self._ask.after or "")
        elif any(some for _, some in _NEED_STORE_SCOPE[what](self._tx, "")):
            self.left_out[what] = "use a key with the store scope, or export the queues by name"

    def queues(self) -> Pages:
        """Queues with their settings, instructions and limits."""
        tx, after = self._tx, self._ask.after or ""
        if not after:
            self._count_omissions()
        for queue in self._asked:
            if queue.name <= after or queue.workspace_id is not None:
                continue
            instructions = [
                {**asdict(row), "kind": row.kind or None, "created_at": rfc3339(row.created_at)}
                for row in tx.all("instructions_of", queue=queue.queue, kind=None)
                if row.text
            ]
            limits = [
                dict(
                    kind=row.kind or None,
                    resource=row.resource or None,
                    at_once=row.at_once,
                    per_minute=row.per_minute,
                )
                for row in tx.all("limits_page", queue=queue.queue)
            ]
            settings = asdict(define_queue.shown(queue))
            yield queue.name, [{"type": "queue", **settings, "instructions": instructions, "limits": limits}]

    def _count_omissions(self) -> None:
        counts = asdict(self._tx.one("not_exported", now=self._tx.now))
        hidden = () if "store" in self._caller.scopes else _NEED_STORE_SCOPE
        self.not_exported = {name: number for name, number in counts.items() if number and name not in hidden}
        if self._ask.queues is None and (number := self.not_exported.pop("workspaces", 0)):
            self.left_out["workspaces"] = (
                f"an export cannot carry them ({number:,}): export the other queues by name, or use "
                "`tessera backup`"
            )
        for queue in self._asked:
            if queue.paused >= HELD:
                self.left_out[f"queue {queue.name}"] = (
                    "an import into it has not finished: run that again first"
                )
        in_workspaces = {queue.name for queue in self._asked if queue.workspace_id is not None}
        for row in self._tx.all("counts") if in_workspaces else ():
            if row.name in in_workspaces and (number := sum(getattr(row, state) for state in STATES)):
                self.left_out[f"queue {row.name}"] = (
                    f"its tasks ({number:,}) belong to a workspace: export the other queues by name, or use "
                    "`tessera backup`"
                )

    def tasks(self) -> Pages:
        """Tasks with all that belongs to them.

        The cursor of format 1 is a task's id. That of format 2 stays valid if retention removes the task.
        """
        tx, ask = self._tx, self._ask
        by_id = ask.format == 1
        last = (
            tasks.known(tx, self._caller, ask.after).serial
            if by_id and ask.after
            else cursor_number(ask.after)
        )
        while True:
            rows: list[TaskRow] = tx.all(
                "tasks_page_of",
                after=last,
                limit=TASKS_PER_EXPORT_READ,
                queues=self._numbers,
                kind=None,
                states=_ANY_STATE,
            )
            if not rows:
                return
            page = TaskPage(tx, rows, self._names, ask.format, self.left_out)
            for row in rows:
                yield row.task_id if by_id else str(row.serial), page.entries(row)
            last = rows[-1].serial

    def removed(self) -> Pages:
        """Tasks that retention removed, in the order of their removal."""
        first = cursor_number(self._ask.after)
        while True:
            leaves: list[ExportedLeaf] = self._tx.all("exported_leaves", first=first, limit=PAGE_MAX)
            if not leaves:
                return
            found = export_tasks.removed(self._tx, leaves, self._names)
            for row in leaves:
                first = row.leaf + 1
                yield str(first), [found[row.leaf]] if row.leaf in found else []

    def costs(self) -> Pages:
        """The costs of removed tasks, day by day."""
        first = cursor_number(self._ask.after)
        while (last := self._tx.one("next_cost_day", first=first, limit=PAGE_MAX).value) is not None:
            rows = self._tx.all("exported_costs", first=first, last=last, queues=self._numbers)
            for day, some in groupby(rows, lambda row: row.day):
                date = removed_tasks.day_text(day)
                yield (
                    str(day + 1),
                    [
                        CostEntry(
                            self._names[row.queue],
                            date,
                            row.worker,
                            row.model,
                            row.jobs,
                            row.unpriced,
                            row.cost_usd,
                        )
                        for row in some
                    ],
                )
            first = last + 1

    def notes(self) -> Pages:
        """The notes about queues themselves."""
        after, limit = cursor_number(self._ask.after), self._ask.limit
        while rows := self._tx.all("exported_queue_notes", queues=self._numbers, after=after, limit=limit):
            for row in rows:
                note = NoteEntry(
                    row.note_id,
                    self._names[row.queue],
                    None,
                    row.worker,
                    row.key_id,
                    row.text,
                    rfc3339(row.created_at),
                )
                yield str(row.note), [note]
            after = rows[-1].note

    def records(self) -> Pages:
        """Every version of every record, but for the tombstones: these go with their tasks."""
        grants.holds_store(self._caller)
        store, key, version = "", "", 0
        if self._ask.after:
            store, _, rest = self._ask.after.partition("/")
            key, _, number = rest.rpartition("/")
            version = cursor_number(number)
        while True:
            rows: list[ExportedRecord] = self._tx.all(
                "exported_records", store=store, key=key, version=version, tombstones=TOMBSTONES, limit=8
            )
            if not rows:
                return
            for row in rows:
                oldest = bool(row.is_oldest and row.version > 1 and self._ask.format > 1) or UNSET
                at = rfc3339(row.created_at)
                entry = RecordEntry(row.store, row.key, row.version, raw(row.value), at, oldest)
                yield f"{row.store}/{row.key}/{row.version}", [entry]
            store, key, version = rows[-1].store, rows[-1].key, rows[-1].version

    def pauses(self) -> Pages:
        """Timed pauses that have not ended, queue by queue."""
        numbers = [number for number in self._names if number > cursor_number(self._ask.after)]
        rows = self._tx.all("exported_pauses", queues=json_text(numbers), now=self._tx.now)
        for queue, some in groupby(rows, lambda row: row.queue):
            name = self._names[queue]
            yield (
                str(queue),
                [
                    PauseEntry(
                        name, row.kind or None, row.resource or None, rfc3339(row.paused_until), row.reason
                    )
                    for row in some
                ],
            )

    def schedules(self) -> Pages:
        """Schedules, by name."""
        after, limit = self._ask.after or "", TASKS_PER_EXPORT_READ
        while rows := self._tx.all("schedules_page", after=after, queues=self._numbers, limit=limit):
            for row in rows:
                entry = ScheduleEntry(
                    row.name,
                    raw(row.task),
                    row.cron,
                    row.timezone,
                    row.every_seconds,
                    cast(Missed, row.missed),
                    cast(Overlap, row.overlap),
                    bool(row.paused),
                    rfc3339(row.settled_at),
                    rfc3339_or_none(row.next_at),
                    row.last_task_id,
                )
                yield row.name, [entry]
            after = rows[-1].name


def _queues(tx: Transaction, caller: Caller, names: str | None) -> list[QueueRow]:
    """The queues to export, by name."""
    if names is None:
        return [one for one in tasks.queues_in_sight(tx, caller) if grants.sees_queue(caller, one.name)]
    found = [tasks.queue_known(tx, caller, name) for name in sorted(set(names.split(",")))]
    for one in found:
        grants.covers_queue(caller, one.name)
    return found
