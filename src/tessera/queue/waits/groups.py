"""Add children to a leased task's groups, cancel groups, and report which groups have ended."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime
from tessera.core.states import CANCELLED, DONE, ENDED
from tessera.core.times.timestamps import rfc3339_or_none
from tessera.queue.creating import split
from tessera.queue.finishing.cancel import plan_cancellation, write_cancellation
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks
from tessera.queue.state.lineages import Lineages
from tessera.queue.waits.models import UpdateWaits, WaitGroup
from tessera.queue.waits.rows import MemberRow
from tessera.storage.port import Transaction

NOT_AWAITED: Final = "the parent task no longer waits for this task"


class GroupChanges:
    """The changes that a request makes to a task's children. The constructor only reads.

    Attributes:
        groups: The awaited groups, as they will be after `write`.
        created: The number of new children.
        cancelled: The number of children to cancel.
    """

    def __init__(
        self, tx: Transaction, runtime: Runtime, caller: Caller, parent: TaskRow, request: UpdateWaits
    ) -> None:
        documents = split.accepted_briefs(request.children)
        group_of = {child.task_id: child.group for child in request.children if child.task_id}
        if len(group_of) < len(request.children):
            raise InvalidRequest("children: every child needs a `task_id`, so that a retry finds it")
        existing = _existing(tx, parent, list(group_of))
        unwanted = set(request.cancel)
        members = _members(tx, parent, sorted({*request.groups, *unwanted}))
        for task_id, (origin, row) in existing.items():
            members[origin] = MemberRow(origin, group_of[task_id], row.serial, row.state, row.updated_at)
        stopped = {row.child for row in members.values() if row.name in unwanted and row.state not in ENDED}
        planned = plan_cancellation(tx, list(tasks.numbered(tx, stopped).values()))
        others = [waiter for waiter in planned.waiters if waiter.task.serial != parent.serial]
        self._cancellation = replace(planned, waiters=others)  # the caller saves the parent's row

        omitted: dict[str, TaskRow | None] = {
            task_id: None for task_id, group in group_of.items() if group in unwanted
        }
        for task_id, (_, row) in existing.items():
            omitted[task_id] = replace(row, state=CANCELLED) if row.serial in stopped else row
        new = {task_id: group for task_id, group in group_of.items() if task_id not in omitted}
        self._children = (
            split.NewChildren(
                tx, runtime, caller, parent, request.children, documents, omitted, request.traceparent
            )
            if new
            else None
        )
        joined = {
            origin: (row.task_id, group_of[task_id], origin) for task_id, (origin, row) in existing.items()
        }
        self._joined = [*joined.values(), *((task_id, group, None) for task_id, group in new.items())]
        self._serial = parent.serial
        self.created = len(new)
        self.cancelled = len(stopped)
        ends = [
            (row.name, row.updated_at if row.state in ENDED else tx.now if row.child in stopped else None)
            for row in members.values()
        ]
        self.groups = _report(request.groups, [*ends, *((group, None) for group in new.values())], tx.now)

    def write(self, tx: Transaction, key_id: str | None) -> None:
        """Cancel and create the children, and store their groups. The parent's row is not saved."""
        write_cancellation(tx, self._cancellation, NOT_AWAITED, key_id)
        if self._children is not None:
            self._children.write(tx, key_id)
        if self._joined:
            tx.write("join_groups", serial=self._serial, rows=json_text(self._joined))


def _members(tx: Transaction, parent: TaskRow, names: list[str]) -> dict[int, MemberRow]:
    rows = tx.all("members_of_groups", serial=parent.serial, names=json_text(names)) if names else []
    return {row.origin: row for row in rows}


def _existing(tx: Transaction, parent: TaskRow, task_ids: list[str]) -> dict[str, tuple[int, TaskRow]]:
    """Map each id that names a child of `parent` to the origin and the current task of its lineage."""
    named = tasks.named(tx, task_ids)
    if not named:
        return {}
    lineages = Lineages(tx, (row.serial for row in named.values()))
    rows = tasks.numbered(tx, {serial for row in named.values() for serial in lineages.serials(row.serial)})
    own = {row.value for row in tx.all("children_among", serial=parent.serial, serials=json_text([*rows]))}
    found = {}
    for task_id, row in named.items():
        if linked := own.intersection(lineages.serials(row.serial)):
            # A successor that the parent has not adopted could not wake it, so it counts only if it is done.
            current = rows[lineages.current(row.serial)]
            found[task_id] = (
                lineages.origin(row.serial),
                current if current.state == DONE else rows[max(linked)],
            )
    return found


def _report(names: Sequence[str], ends: Sequence[tuple[str, int | None]], now: int) -> list[WaitGroup]:
    """Summarize groups. `ends` has each child's group and end time, which is None if it is unfinished."""
    times: dict[str, list[int | None]] = {name: [] for name in names}
    for name, ended_at in ends:
        if name in times:
            times[name].append(ended_at)
    return [
        WaitGroup(
            name, len(each), rfc3339_or_none(None if None in each else max(filter(None, each), default=now))
        )
        for name, each in times.items()
    ]
