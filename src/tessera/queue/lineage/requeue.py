"""The `requeue` operation, which creates a replacement (successor) for a failed task.

`selection.py` chooses the tasks to requeue. `Succession` creates their successors, and links each into the
workflow in place of the original task. The bulk operation `requeue_tasks` uses both too.

A task and its successors form a *lineage*, identified by its *origin*: the serial (row number) of its first
task. A task's *prerequisites* are its children and dependencies, and its *waiters* are its parent and
dependents.

Why: docs/decisions/leases-and-claims.md#commands-are-safe-to-repeat
Why: docs/decisions/leases-and-claims.md#a-successor-takes-the-failed-tasks-place
"""

from __future__ import annotations

from collections import Counter
from types import SimpleNamespace
from typing import NamedTuple

from msgspec import UNSET, json
from msgspec.structs import replace

from tessera.access.grants import Caller, may_start, require_admin
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidState
from tessera.core.limits import CHILDREN_PER_UPDATE_MAX
from tessera.core.runtime import Runtime
from tessera.core.states import DEAD, DONE, ENDED, FAILED, LEASED, READY, WAITING
from tessera.queue.lifecycle.endings import plan_cancellation, write_cancellation
from tessera.queue.lineage.links import takes_successor, waiters_of
from tessera.queue.lineage.rows import SavedState
from tessera.queue.lineage.selection import Selected, Selection, check_mode
from tessera.queue.lineage.step_history import SUPERSEDED, decision, withdrawals
from tessera.queue.models import Requeue, Successor
from tessera.queue.parking import blocked_tasks
from tessera.queue.rows import DependencyQuestion
from tessera.queue.state import tasks, transitions
from tessera.queue.transcripts.operations import Appender
from tessera.queue.waits import suspensions
from tessera.storage.port import Transaction
from tessera.storage.tables.declarations import TABLES, Inherited


def requeue(tx: Transaction, runtime: Runtime, caller: Caller, request: Requeue) -> Successor:
    """Run a dead task again by creating a successor: a new task that takes its place in the workflow.

    The original task stays dead. While the successor is unfinished, requeuing again returns the successor's
    id and creates no new task.
    """
    require_admin(caller)
    dead = tasks.writable_task(tx, caller, request.task_id)
    may_start(caller, dead.effect)
    if dead.state != DEAD:
        raise InvalidState("only a failed task can be requeued")
    check_mode(request.from_scratch, request.from_failure, request.on_change)
    selection = Selection(tx, runtime, caller, [dead], from_failure=request.from_failure)
    current = selection.current(dead)
    is_requeued = current.state not in ENDED or (request.downstream and current.state == DONE)
    if not is_requeued:
        selection.add(dead, from_scratch=request.from_scratch)
    if request.downstream:
        selection.add_downstream([dead])
    selection.add_needed_children()
    if selection.refused:  # this response cannot report a partial requeue
        task_id, reason = next(iter(selection.refused.items()))
        raise InvalidState(
            f"nothing was requeued: the related task {task_id} must also be requeued, but cannot be: {reason}"
        )
    succession = Succession(tx, selection, request.on_change)
    warnings = selection.warnings()
    runtime.crash_point("requeue.read")

    succession.write(tx, caller.key_id)
    runtime.crash_point("requeue.written")
    return Successor(current.task_id if is_requeued else selection.new_ids[dead.task_id], warnings or UNSET)


class _NewLink(NamedTuple):
    waiter_id: str
    prerequisite_id: str
    is_child: int


class Succession:
    """Creates the successors (replacement tasks) for a selection of failed tasks.

    The constructor only reads, and `write` applies the changes.
    """

    def __init__(self, tx: Transaction, selection: Selection, on_change: str | None = None) -> None:
        self._links = selection.links
        self._selected = dict(sorted(selection.selected.items()))  # parents before their children
        self._new_links: set[_NewLink] = set()
        self._old_links: list[tuple[int, int]] = []  # (dependency, dependent)
        self._parents: dict[str, str] = {}  # parent id by successor id
        self._depths: dict[str, int] = {}
        self._pending: Counter[tuple[str, bool]] = Counter()  # added waits, by (waiter's id, is_child)
        self._waiters: set[int] = set()
        self._members: list[tuple[str, int, int, str]] = []  # parameters that update groups of children
        self._held_back: set[int] = set()  # the ready tasks among `_waiters` that must wait again
        self._unblocked: dict[int, DependencyQuestion] = {}  # the waiters that had asked about the failure
        if self._selected:
            self._replace_in_waiting_tasks(tx)
        selected = self._selected.values()
        continued = {item.source.serial: item.new.task_id for item in selected if not item.from_scratch}
        waits = suspensions.of_tasks(tx, continued)
        self._with_waits = {continued[serial]: self._links.rows[serial] for serial in waits}
        self._with_groups = {continued[serial] for serial in suspensions.with_groups(tx, waits)}
        self._new = [self._inherit(item) for item in selected]
        superseded = selection.cleanups.superseded.values()
        self._failed_cleanups = [row for row in superseded if row.state in FAILED]
        self._cancellation = plan_cancellation(tx, [row for row in superseded if row.state not in ENDED])
        saved: list[SavedState] = (
            tx.all("saved_state_of", serials=json_text([*continued])) if continued else []
        )
        self._inputs = {continued[item.serial]: item.inputs for item in saved if item.inputs}
        # The pairs of a successor's id and the serial of its source, for each `Inherited.source`.
        self._sources = {
            "previous": [(item.new.task_id, item.source.serial) for item in selected],
            "continued": [(task_id, serial) for serial, task_id in continued.items()],
            "history": [
                (task_id, self._links.with_history(self._links.rows[serial]).serial)
                for serial, task_id in continued.items()
            ],
        }
        self._withdrawals = [
            step for item in selected if item.plan for step in withdrawals(item.new.task_id, item.plan)
        ]
        # The successors that inherit steps or children.
        heirs = {continued[item.serial] for item in saved if item.has_steps}
        if on_change:
            self._withdrawals += [decision(task_id, on_change) for task_id in sorted(heirs)]
        heirs.update(link.waiter_id for link in self._new_links if link.is_child)
        # The streams of ancestors must forget what the tasks that start over have emitted.
        restarted = [item.source for item in selected if item.new.task_id not in heirs]
        restarted += [
            link.task
            for item in selected
            if item.plan
            for link in self._links.prerequisites(item.source)
            if self._links.lineages.origin(link.task.serial) in item.plan.dropped
        ]
        self._resets = Appender(tx, [task for task in restarted if task.parent or task.requeued_from])
        self._resets.withdraw(restarted)

    def write(self, tx: Transaction, key_id: str | None, **event_data: object) -> None:
        """Create a replacement for each requeued task, and link it into the workflow in its place.

        Each replacement gets a `requeued` event that includes `event_data`. The data is omitted for a child
        that is requeued only because it was cancelled with its parent.
        """
        if not self._new:
            return
        rows = self._links.rows
        selected = self._selected.values()
        # Bumping the revision forces a concurrent removal of the source task to retry.
        changed = [transitions.revised(item.source) for item in selected]
        changed += [transitions.dismissed(row, SUPERSEDED) for row in self._failed_cleanups]
        saved = {}
        for row in map(rows.__getitem__, sorted(self._waiters)):
            added = self._pending[row.task_id, True], self._pending[row.task_id, False]
            after = transitions.held_back(row, *added)
            if question := self._unblocked.get(row.serial):
                after = blocked_tasks.resume(tx, row, after, question)
            elif row.serial in self._held_back:
                after = transitions.waiting_again(after, tx.now)
                tasks.move(tx, row, after, "held_back", key_id)
            else:
                changed.append(after)
            saved[row.serial] = after
        tx.save_all("save_task", changed)
        saved |= {row.serial: row for row in changed}
        waiters = [
            replace(waiter, task=saved.get(waiter.task.serial, waiter.task))
            for waiter in self._cancellation.waiters
        ]
        write_cancellation(tx, replace(self._cancellation, waiters=waiters), SUPERSEDED, key_id)
        data = {
            item.new.task_id: json_text(
                {**(event_data if item.is_listed else {}), "requeued_from": item.task_id}
            )
            for item in selected
        }
        tasks.add_all(tx, self._new, "requeued", key_id, data)
        for table in TABLES:
            if isinstance(table.retry, Inherited) and (pairs := self._sources[table.retry.source]):
                tx.save_any(table.retry.statement, [SimpleNamespace(rows=json_text(pairs))])
        if self._withdrawals:
            tx.save_all("insert_withdrawal", self._withdrawals)
        for first in range(0, len(self._members), CHILDREN_PER_UPDATE_MAX):  # D1 limits a parameter's size
            members = json_text(self._members[first : first + CHILDREN_PER_UPDATE_MAX])
            tx.save_any("follow_members", [SimpleNamespace(rows=members)])
        self._write_links(tx)
        self._resets.write()

    def _replace_in_waiting_tasks(self, tx: Transaction) -> None:
        """Make the unfinished parents and dependents of the selected tasks wait for their successors."""
        waiters = waiters_of(tx, self._links.lineages, self._selected, READY, LEASED, WAITING)
        serials = {link.waiter for links in waiters.values() for link in links}
        self._links.load_rows(serials)
        waits_by_serial = suspensions.of_tasks(tx, serials)
        with_groups = suspensions.with_groups(tx, waits_by_serial)
        rows = self._links.rows
        for origin, links in waiters.items():
            new_id = self._selected[origin].new.task_id
            for link in links:
                waiter = rows[link.waiter]
                waits = waits_by_serial.get(waiter.serial)
                if link.is_child and waiter.serial in with_groups:
                    self._members.append((waiter.task_id, waiter.serial, origin, new_id))
                elif not takes_successor(waiter, waits):
                    continue
                elif waiter.state == READY:
                    self._held_back.add(waiter.serial)
                self._waiters.add(waiter.serial)
                if link.is_child:
                    self._depths[waiter.task_id] = waiter.depth
                    self._adopt(waiter.task_id, new_id)
                else:
                    self._old_links.append((link.prerequisite, waiter.serial))
                    self._link(_NewLink(waiter.task_id, new_id, is_child=0), is_pending=True)
        self._links.load_rows(dependency for dependency, _ in self._old_links)
        members = self._links.lineages.members
        replaced = {  # a question can name any task of the dependency's lineage
            (task_id, dependent)
            for dependency, dependent in self._old_links
            for task_id in (rows[dependency].task_id, *(each.task_id for each in members(dependency)))
        }
        for question in blocked_tasks.open_questions(tx, map(rows.__getitem__, self._waiters)):
            if (json.decode(question.subject or "{}").get("task"), question.serial) in replaced:
                self._unblocked[question.serial] = question

    def _inherit(self, selected: Selected) -> transitions.NewTask:
        """Link a successor to the failed task's children and dependencies, and return the task to insert."""
        new_id = selected.new.task_id
        for prerequisite in selected.prerequisites:
            origin = self._links.lineages.origin(prerequisite.task.serial)
            requeued = self._selected.get(origin)
            if prerequisite.is_child and new_id in self._with_groups:
                child_id = prerequisite.task.task_id if requeued is None else requeued.new.task_id
                self._members.append((new_id, selected.source.serial, origin, child_id))
            if requeued is None or not (
                prerequisite.is_child or prerequisite.task.serial == requeued.source.serial
            ):
                link = _NewLink(new_id, prerequisite.task.task_id, int(prerequisite.is_child))
                self._link(link, is_pending=prerequisite.task.state not in ENDED)
            elif prerequisite.is_child:
                self._adopt(new_id, requeued.new.task_id)
            else:
                self._link(_NewLink(new_id, requeued.new.task_id, is_child=0), is_pending=True)
        # A task with groups starts beside its children, and then declares what it waits for.
        return replace(
            selected.new,
            pending_children=0 if new_id in self._with_groups else self._pending[new_id, True],
            pending_deps=self._pending[new_id, False],
            depth=self._depths.setdefault(new_id, 0),
        )

    def _adopt(self, parent_id: str, child_id: str) -> None:
        """Make a successor the child of `parent_id`, which then waits for it."""
        # the child's position in a task tree is already fixed
        if child_id in self._parents or child_id in self._depths:
            self._link(_NewLink(parent_id, child_id, is_child=1), is_pending=True)
            return
        self._parents[child_id] = parent_id
        self._depths[child_id] = self._depths.setdefault(parent_id, 0) + 1
        self._pending[parent_id, True] += 1

    def _link(self, link: _NewLink, *, is_pending: bool) -> None:
        if link not in self._new_links:
            self._new_links.add(link)
            self._pending[link.waiter_id, bool(link.is_child)] += 1 if is_pending else 0

    def _write_links(self, tx: Transaction) -> None:
        parks = self._inputs | {task_id: source.parks for task_id, source in self._with_waits.items()}
        places = [
            (
                new.task_id,
                self._parents.get(new.task_id),
                self._pending[new.task_id, True],
                parks.get(new.task_id, 0),
            )
            for new in self._new
        ]
        # Only successors with a parent, pending children or earlier answers need the update.
        if places := [place for place in places if any(place[1:])]:
            tx.write("place_successors", places=json_text(places))
        if self._old_links:
            tx.write("unlink_dependencies", links=json_text(self._old_links))
        if self._new_links:
            tx.save_all("link_task", sorted(self._new_links))
        linked = {task_id for link in self._new_links for task_id in (link.waiter_id, link.prerequisite_id)}
        linked.update(self._parents.values())
        linked.update(self._links.rows[dependency].task_id for dependency, _ in self._old_links)
        if linked:
            tx.write("count_links", task_ids=json_text(sorted(linked)))
