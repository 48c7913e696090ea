"""Load the parent and dependency links of tasks, resolving requeued tasks to their replacements.

Requeuing a failed task creates a new one, its *successor*. A task and its successors form a *lineage*, whose
first task is the *origin*. Tasks are identified by *serial* (row number).

In this module, a task's *prerequisites* are its children and dependencies. Its *waiters* are its parent and
the tasks that depend on it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec import Struct

from tessera.core.canonical_json import json_text
from tessera.core.grouping import group_by
from tessera.core.states import CANCELLED, DEAD, ENDED, FAILED, READY, WAITING
from tessera.queue.lineage.rows import Link
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks
from tessera.queue.state.lineages import Lineages
from tessera.queue.waits.rows import WaitsRow
from tessera.storage.port import Transaction


class Prerequisite(Struct, frozen=True):
    """A child or dependency of a task that is being requeued."""

    task: TaskRow
    is_child: bool


class Links:
    """A cache of tasks and their children and dependencies.

    If a task was requeued, the cache holds the task that has replaced it.
    """

    def __init__(self, tx: Transaction) -> None:
        self._tx = tx
        self.lineages = Lineages(tx)
        self.rows: dict[int, TaskRow] = {}
        self._links: dict[int, list[Link]] = {}  # by waiter, oldest prerequisite first
        # The predecessor of each retry with `from_failure` or `on_change` that was cancelled unstarted.
        self._undone: dict[int, int] = {}
        self._incomplete: set[int] = set()  # the tasks of which a child or dependency was removed
        self._without_output: set[int] = set()

    def load(self, serials: Iterable[int]) -> list[TaskRow]:
        """Load tasks into the cache, and return the ones that were not already there.

        For a task that was requeued, load its current replacement instead.
        """
        named = list(serials)
        self.lineages.load(named)
        new = sorted({self.lineages.current(serial) for serial in named} - self._links.keys())
        self.load_rows(new)
        self._links |= {serial: [] for serial in new}
        ended = [serial for serial in new if self.rows[serial].state in ENDED]
        if ended:
            self._load_prerequisites(ended)
            self._load_undone(ended)
        return [self.rows[serial] for serial in new]

    def load_rows(self, serials: Iterable[int]) -> None:
        """Load tasks into `rows`. On PostgreSQL this also locks them."""
        self.rows |= tasks.numbered(self._tx, set(serials) - self.rows.keys())

    def current(self, serial: int) -> TaskRow:
        """Return the task's current replacement if it was requeued, or else the task itself.

        Call `load` first.
        """
        return self.rows[self.lineages.current(serial)]

    def with_history(self, task: TaskRow) -> TaskRow:
        """Return the task whose steps a successor of `task` inherits.

        That is `task` itself, unless it is a retry from the failure that was cancelled before it started.
        """
        while task.serial in self._undone:
            task = self.rows[self._undone[task.serial]]
        return task

    def prerequisites(self, task: TaskRow) -> list[Prerequisite]:
        """Return the children and dependencies of a finished task.

        If one of them failed and was requeued, its current replacement is returned instead.
        """
        by_key: dict[int, Prerequisite] = {}
        for link in self._links[task.serial]:
            row = self.rows[link.prerequisite]
            if row.state in FAILED or self.lineages.is_superseded(row.serial):
                row = self.current(row.serial)
            # Among the children in one lineage, only the newest counts.
            key = self.lineages.origin(row.serial) if link.is_child else row.serial
            by_key[key] = Prerequisite(row, bool(link.is_child))
        return list(by_key.values())

    def lacks_input(self, task: TaskRow, needed: Sequence[Prerequisite]) -> bool:
        """Return True if a task cannot run again because retention has deleted data that it needs.

        This happens if any child or dependency was deleted, or if a task in `needed` still exists but has
        lost its output.
        """
        sources = [task.serial] if task.dependencies else self.lineages.serials(task.serial)
        return not self._incomplete.isdisjoint(sources) or any(
            prerequisite.task.serial in self._without_output for prerequisite in needed
        )

    def _load_undone(self, serials: list[int]) -> None:
        unstarted = {
            row.serial: row.requeued_from
            for row in map(self.rows.__getitem__, serials)
            if row.state == CANCELLED and row.requeued_from and not row.attempts
        }
        if unstarted:
            retries = self._tx.all("retried_from_failure", serials=json_text(sorted(unstarted)))
            undone = {row.value: unstarted[row.value] for row in retries}
            self._undone |= undone
            self.load_rows(undone.values())
            self._load_undone([*undone.values()])

    def _load_prerequisites(self, serials: list[int]) -> None:
        tx = self._tx
        rows = [self.rows[serial] for serial in serials]
        lineages = sorted({item for serial in serials for item in self.lineages.serials(serial)})
        self._incomplete |= {
            item.value for item in tx.all("with_missing_inputs", serials=json_text(lineages))
        }
        # Earlier releases did not copy dependencies to a successor, so they may be stored under a
        # predecessor.
        heirs = {self.lineages.with_dependencies(row): row.serial for row in rows}
        if not any(row.children or row.dependencies or row.serial not in heirs for row in rows):
            return
        all_links: list[Link] = tx.all("prerequisites_of", serials=json_text(sorted({*serials, *heirs})))
        requested = set(serials)
        links = [link for link in all_links if link.waiter in requested or not link.is_child]
        for link in links:
            self._links[heirs.get(link.waiter, link.waiter)].append(link)
        linked = {link.prerequisite for link in links}
        self.lineages.load(linked)
        linked |= set(map(self.lineages.current, linked))
        self.load_rows(linked)
        emptied = tx.all("with_removed_output", serials=json_text(sorted(linked)))
        self._without_output |= {item.value for item in emptied}


def waiters_of(
    tx: Transaction, lineages: Lineages, serials: Iterable[int], *waiter_states: int
) -> dict[int, list[Link]]:
    """Find the parents and dependents of the failed tasks in `serials`.

    If a task was requeued, the search covers every failed task in its chain of requeues. Only parents and
    dependents in one of the `waiter_states` are included.

    Return the links found, grouped by the serial (row number) of the original task, before any requeue.
    """
    states: dict[int, int] = {}
    wanted: set[int] = set()
    for serial in serials:
        states |= {member.serial: member.state for member in lineages.members(serial)}
        wanted.update(lineages.serials(serial))
    mask = sum(1 << state for state in waiter_states)
    links: list[Link] = tx.all("waiters_of", serials=json_text(sorted(wanted)), states=mask)
    # Among a parent's children in one lineage, the last link replaces the earlier ones.
    effective = {
        (link.waiter, lineages.origin(link.prerequisite) if link.is_child else link.prerequisite): link
        for link in links
    }
    failed = (
        link
        for link in effective.values()
        if link.prerequisite not in states or states[link.prerequisite] in FAILED
    )
    return group_by(failed, lambda link: lineages.origin(link.prerequisite))


def takes_successor(waiter: TaskRow, waits: WaitsRow | None) -> bool:
    """Return True if a task can be made to wait for the successor of a failed child or dependency.

    A workspace's ready task cannot, because agents may already be bidding for it.
    """
    if waiter.state == READY:
        return waiter.requirement is None and not (waits and (waits.is_suspended or waiter.attempts))
    return waiter.state == WAITING and not (waits and waits.is_suspended)


def has_dead_waiter(tx: Transaction, failed: TaskRow) -> bool:
    """Return True if a parent or dependent of `failed` is dead and has not been requeued.

    If the same work has failed several times, the parents and dependents of each failed copy are checked.
    """
    lineages = Lineages(tx, [failed.serial])
    dead = [
        link.waiter for links in waiters_of(tx, lineages, [failed.serial], DEAD).values() for link in links
    ]
    lineages.load(dead)
    return any(lineages.successor(serial) is None for serial in dead)
