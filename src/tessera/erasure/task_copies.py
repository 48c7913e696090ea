"""Find the tasks that are erased with a given one, in an order that can resume after a crash.

A task's data is copied to its retries, children, clean-up task and reruns. A copy is found through its
source, so it must be erased first. Retries are found through each other, so they are erased together.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain
from typing import Any

from tessera.core.canonical_json import json_text
from tessera.core.limits import PAGE_MAX
from tessera.core.states import DONE, ENDED
from tessera.erasure.rows import Dependent
from tessera.queue.state.lineages import Lineages
from tessera.queue.waits import cleanup
from tessera.retention import owners
from tessera.retention.rows import EndedTask
from tessera.retention.task_deletion import serials_of
from tessera.storage.port import Transaction

Lineage = frozenset[str]  # the ids of a task and its retries


class _Walk:
    """A traversal of tasks and their copies. It includes removed tasks of which something remains.

    Attributes:
        rows: The tasks read so far that still exist, by id.
        found: The ids yielded so far.
        dependents: The ids of the parents and dependents of the tasks read so far.
        obstacles: Why some of those tasks cannot be erased, by id.
    """

    def __init__(self, tx: Transaction, limit: int) -> None:
        """Start a traversal. The caller must stop once it has `limit` tasks, or copies may be missed."""
        self._tx = tx
        self._limit = limit
        self.lineages = Lineages(tx)
        self.rows: dict[str, EndedTask] = {}
        self.found: set[str] = set()
        self.dependents: set[str] = set()
        self.obstacles: dict[str, str] = {}

    def starting_at(self, task_ids: Iterable[str]) -> Iterator[Lineage]:
        """Yield the lineages of the given tasks, each after those of its copies."""
        stack: list[tuple[list[Lineage], list[str]]] = [([], sorted(task_ids))]
        while stack:
            sources, copies = stack[-1]
            if copies:
                batch = self._lineages_of(set(copies[-PAGE_MAX:]) - self.found)
                del copies[-PAGE_MAX:]
                stack.append((batch, self._visit(sorted(chain.from_iterable(batch)))))
                continue
            stack.pop()
            for lineage in sources:
                if self.found.isdisjoint(lineage):
                    self.found |= lineage
                    yield lineage

    def _lineages_of(self, task_ids: set[str]) -> list[Lineage]:
        """Return the lineages of the given tasks, except those of which nothing is left."""
        self._read(task_ids)
        removed = task_ids.difference(self.rows)
        present = (task_ids - removed) | owners.with_remains(self._tx, removed)
        lineages = {task_id: frozenset([task_id]) for task_id in present}
        seen: set[str] = set()
        while task_ids:
            seen |= task_ids
            for retries in self._retries(task_ids):
                merged = retries.union(*{lineages.get(task_id, retries) for task_id in retries})
                lineages |= dict.fromkeys(merged, merged)
            task_ids = lineages.keys() - seen
            self._read(task_ids)
        return sorted(set(lineages.values()), key=min)

    def _read(self, task_ids: set[str]) -> None:
        rows: list[EndedTask] = self._query("tasks_to_erase", task_ids.difference(self.rows))
        self.rows |= {row.task_id: row for row in rows}
        self.lineages.load(row.serial for row in rows)

    def _retries(self, task_ids: set[str]) -> Iterator[Lineage]:
        """Yield sets of ids that are known to share a lineage with one of the given tasks."""
        for origin in {self.lineages.origin(row.serial) for row in self.existing(task_ids)}:
            if members := self.lineages.members(origin):
                yield frozenset(member.task_id for member in members)
        for link in self._query("removed_retries", task_ids, owners=_owners(owners.RETRY, task_ids)):
            yield frozenset([link.task_id, link.owner.removeprefix(owners.RETRY)])

    def _visit(self, task_ids: Sequence[str]) -> list[str]:
        """Check the given tasks, and return the ids that their direct copies may have."""
        rows = self.existing(task_ids)
        if rows:
            self._check(rows)
        copies = self._query(
            "copies_of_tasks",
            task_ids,
            serials=serials_of(row for row in rows if row.children),
            owners=_owners(owners.ANCESTOR, task_ids),
            limit=self._limit,
        )
        succeeded = {row.task_id for row in rows if row.state == DONE}
        cleanups = [cleanup.id_for(task_id) for task_id in task_ids if task_id not in succeeded]
        return cleanups + [row.value for row in copies]

    def _check(self, rows: Sequence[EndedTask]) -> None:
        """Record why any of the given tasks cannot be erased."""
        by_serial = {row.serial: row.task_id for row in rows}
        dependents: list[Dependent] = self._tx.all("dependents_of_erased", serials=serials_of(rows))
        for each in dependents:
            self.dependents.add(each.task_id)
            if each.state not in ENDED:
                self.obstacles[by_serial[each.serial]] = f"is needed by the unfinished task {each.task_id}"
        queues = {queue.queue: queue for queue in self._tx.all("all_queues")}
        for row in rows:
            if queues[row.queue].workspace_id is not None:
                self.obstacles[row.task_id] = "belongs to a workspace, whose ordered log always needs it"
            elif queues[row.queue].paused > 1:
                self.obstacles[row.task_id] = "is in a queue whose import has not finished"
            elif row.state not in ENDED:
                self.obstacles[row.task_id] = "has not finished"

    def existing(self, task_ids: Iterable[str]) -> list[EndedTask]:
        """Return the rows of those of the given tasks that retention has not removed."""
        return [self.rows[task_id] for task_id in task_ids if task_id in self.rows]

    def _query(self, statement: str, task_ids: Collection[str], **params: object) -> list[Any]:
        return self._tx.all(statement, task_ids=json_text(sorted(task_ids)), **params) if task_ids else []


def _owners(prefix: str, task_ids: Iterable[str]) -> str:
    return json_text(sorted(prefix + task_id for task_id in task_ids))
