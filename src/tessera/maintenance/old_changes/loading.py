"""Load chains of tasks in a transaction, with a few queries for each round. A *serial* is a row number."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tessera.access.grants import OWNER
from tessera.changes.change import Ending
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.names import LANDING_KIND
from tessera.core.states import DONE
from tessera.maintenance.old_changes import chains
from tessera.maintenance.old_changes.chains import Member
from tessera.queue.lifecycle import handover
from tessera.queue.rows import TaskRow
from tessera.queue.state import briefs, removed_tasks, tasks
from tessera.queue.state.lineages import Lineages
from tessera.storage.port import Transaction

_NOT_LANDED: Final = {"sent_back_as": "", "why": ""}  # stands for a removed landing that had failed


class Chains:
    """The chains that begin with some tasks.

    Attributes:
        converted: The ids of the loaded tasks that already have a change's state.
    """

    def __init__(self, tx: Transaction, serials: list[int]) -> None:
        self._tx = tx
        self._lineages = Lineages(tx)
        self._by_id: dict[str, Member] = {}
        self.converted: set[str] = set()
        self._first = rows = list(tasks.numbered(tx, serials).values())
        while rows:
            wanted = {name for member in self._load(rows) for name in chains.follower_ids(member)}
            wanted -= self._by_id.keys()
            rows = list(tasks.tasks_by_id(tx, sorted(wanted)).values()) if wanted else []
        self._load_removed_landings()
        self._load_withdrawals()

    def each(self) -> Iterable[list[Member]]:
        """Yield the tasks of each chain, oldest first."""
        seen = set[Member]()
        for first in sorted(self._first, key=lambda row: row.serial):
            members = [member for member in self._lineage(first) if member not in seen]
            seen.update(members)
            for member in members:  # grows while it is traversed
                for name in chains.follower_ids(member):
                    members += [each for each in self._followers(name) if each not in seen]
                    seen.update(members)
            if members:
                yield sorted(members, key=lambda member: member.row.serial)

    def _followers(self, task_id: str) -> list[Member]:
        """Return a landing or a further round with its retries, unless it is already a separate change."""
        follower = self._by_id.get(task_id)
        if follower is None or not (follower.row.kind == LANDING_KIND or follower.returned):
            return []
        lineage = self._lineage(follower.row)
        return lineage if self.converted.isdisjoint(each.row.task_id for each in lineage) else []

    def _lineage(self, row: TaskRow) -> list[Member]:
        task_ids = [member.task_id for member in self._lineages.members(row.serial)] or [row.task_id]
        return [self._by_id[task_id] for task_id in task_ids]

    def _load(self, given: list[TaskRow]) -> list[Member]:
        """Load tasks and their retries."""
        tx = self._tx
        rows = {row.serial: row for row in given}
        self._lineages.load(rows)
        rows |= tasks.numbered(
            tx, {each for serial in rows for each in self._lineages.serials(serial)} - {*rows}
        )
        serials = json_text(sorted(rows))
        inputs = briefs.each_intact(tx, list(rows.values()))
        titles = handover.stored_titles(tx, sorted(rows))
        results = {each.serial: each for each in tx.all("last_results_of", serials=serials) if each.ok}
        checkpoints = {each.serial: each.checkpoint for each in tx.all("progress_of_tasks", serials=serials)}
        self.converted.update(each.task_id for each in tx.all("code_changes_of", serials=serials))
        members = []
        for serial, row in rows.items():
            brief = lenient.decode(inputs[serial].text, dict) if serial in inputs else None
            result = results.get(serial)
            output = result and lenient.decode(result.output, dict)
            checkpoint = lenient.decode(checkpoints.get(serial), dict)
            members.append(
                Member(row, titles[serial], brief or {}, output or {}, checkpoint, result and result.worker)
            )
        self._by_id |= {member.row.task_id: member for member in members}
        return members

    def _load_removed_landings(self) -> None:
        done = (member for member in self._by_id.values() if member.row.state == DONE)
        by_landing = {ids[0]: member for member in done if (ids := chains.follower_ids(member))}
        for landing_id in removed_tasks.named(self._tx, by_landing.keys() - self._by_id.keys()):
            ending = removed_tasks.ending_of(self._tx, OWNER, landing_id)
            has_succeeded = ending is not None and ending.state == "done"
            outcome = (ending and ending.outcome) or {}
            by_landing[landing_id].removed_landing = outcome if has_succeeded else _NOT_LANDED

    def _load_withdrawals(self) -> None:
        by_serial = {member.row.serial: member for member in self._by_id.values()}
        closed = self._tx.all("closed_issues_among", serials=json_text(sorted(by_serial)))
        replacements = {
            member: chains.replacement_id(self._lineage(member.row)[0].row.task_id)
            for member in (by_serial[row.value] for row in closed)
        }
        existing = tasks.named(self._tx, replacements.values())
        for member, task_id in replacements.items():
            member.withdrawal = Ending.REPLACED if task_id in existing else Ending.WITHDRAWN
