"""Let unfinished tasks depend on another task in place of one whose result they will never get.

A task's *serial* is its row number. `parking/blocked_tasks.py` explains how one is *marked* and *parked*.
"""

from __future__ import annotations

from collections.abc import Sequence
from types import SimpleNamespace

from msgspec.structs import replace

from tessera.core import needs
from tessera.core.canonical_json import json_text
from tessera.core.purposes import meaning_of
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED, FAILED, INPUT, READY, WAITING
from tessera.core.text import label_text
from tessera.queue.parking import blocked_tasks
from tessera.queue.rows import DependencyQuestion, TaskRow
from tessera.queue.state import label_index, tasks, transitions
from tessera.queue.state.lineages import Lineages
from tessera.queue.state.transitions import NewTask
from tessera.storage.port import Transaction


def waiting_for(tx: Transaction, task: TaskRow) -> list[TaskRow]:
    """Return the queued and waiting tasks that depend on `task`, unless they are routed."""
    links = tx.all("dependents_of", serials=json_text([task.serial])) if task.dependents else []
    rows = tasks.numbered(tx, (link.dependent for link in links))
    return [row for row in rows.values() if row.state in (READY, WAITING) and row.own_uses is None]


def pass_on(old_id: str, new_id: str, tx: Transaction, runtime: Runtime) -> int:
    """Let the tasks that wait for one task depend on another. Return their number."""
    rows = tasks.tasks_by_id(tx, [old_id, new_id])
    waiting = waiting_for(tx, rows[old_id])
    relinking = Relinking(tx, rows[old_id], rows[new_id], waiting)
    runtime.crash_point("settle.read")

    relinking.write(tx)
    runtime.crash_point("settle.written")
    return len(waiting)


def extension(tx: Transaction, old: TaskRow, new: NewTask) -> Relinking:
    """Plan that the tasks which depend on `old`, and have not started, also wait for a new task."""
    waiting = waiting_for(tx, old)
    questions = _questions_about(tx, old, waiting)
    unstarted = [task for task in waiting if not task.attempts or task.serial in questions]
    return Relinking(tx, old, new, unstarted, keeps_old=True)


def missed_retry(tx: Transaction, parked: TaskRow, question_id: str, dependency_id: str) -> Relinking | None:
    """Plan that a task which is being parked for a failed dependency waits for its retry, if it has one.

    A retry leaves running dependents alone, so it has not replaced the dependency in this task.
    """
    links = tx.all("dependencies_of", serial=parked.serial)
    failed = next((row.serial for row in links if row.task_id == dependency_id and row.state in FAILED), None)
    if failed is None:
        return None
    current = Lineages(tx, [failed]).current(failed)
    rows = tasks.numbered(tx, {failed, current})
    if rows[current].state in FAILED:
        return None
    asking = DependencyQuestion(question_id, parked.serial, parked.parks, None, None, None)
    return Relinking(tx, rows[failed], rows[current], [parked], asking=asking)


def _questions_about(
    tx: Transaction, old: TaskRow, dependents: Sequence[TaskRow]
) -> dict[int, DependencyQuestion]:
    """Return the questions with which tasks are parked because of what has become of `old`, by serial."""
    task_ids = {old.task_id, *(member.task_id for member in Lineages(tx, [old.serial]).members(old.serial))}
    questions = {}
    for task in (task for task in dependents if task.wait_reason == INPUT):
        row = tx.one("question_of_park", serial=task.serial, park=task.parks)
        purpose, subject = meaning_of(row and row.purpose, row and row.subject)
        if purpose in ("dependency", "empty_dependency") and subject.get("task") in task_ids:
            questions[task.serial] = DependencyQuestion(
                row.question_id, task.serial, task.parks, None, None, None
            )
    return questions


class Relinking:
    """Gives some tasks the dependency `new`, normally in place of `old`. The constructor only reads."""

    def __init__(
        self,
        tx: Transaction,
        old: TaskRow,
        new: TaskRow | NewTask,
        dependents: Sequence[TaskRow],
        *,
        keeps_old: bool = False,
        asking: DependencyQuestion | None = None,
    ) -> None:
        """`asking` is the only dependent's question about `old`, if that is not stored yet."""
        self._old = old
        self._new = new
        self._dependents = dependents
        self._keeps_old = keeps_old
        self._linked: set[int] = set()  # the tasks that must not get a link to `new`
        if isinstance(new, TaskRow):
            links = tx.all("dependents_of", serials=json_text([new.serial]))
            self._linked = {new.serial, *(link.dependent for link in links)}
        self._questions = {asking.serial: asking} if asking else _questions_about(tx, old, dependents)

    def write(self, tx: Transaction) -> None:
        """Change the links, and resume the tasks that were parked because of `old`."""
        if not self._dependents:
            return
        for task in self._dependents:
            self._write_task(tx, task)
        if not self._keeps_old:
            links = [[self._old.serial, task.serial] for task in self._dependents]
            tx.write("unlink_dependencies", links=json_text(links))
        for task in self._dependents:
            if task.serial not in self._linked:
                tasks.link(tx, task.task_id, [self._new.task_id])
        task_ids = {task.task_id for task in (self._old, self._new, *self._dependents)}
        tx.write("count_links", task_ids=json_text(sorted(task_ids)))

    def _write_task(self, tx: Transaction, task: TaskRow) -> None:
        is_added = task.serial not in self._linked
        pending = (is_added and self._new.state not in ENDED) - (self._old.state not in ENDED)
        after = transitions.held_back(task, 0, pending)
        if not is_added and blocked_tasks.is_marked(task):
            after = replace(
                after, labels=label_text.encode(needs.with_one_less(label_text.decode(task.labels)))
            )
            tx.save("route_task", after)
            tx.save_any("remove_task_labels", [SimpleNamespace(serials=json_text([task.serial]))])
            label_index.save(tx, [after])
        if question := self._questions.get(task.serial):
            blocked_tasks.resume(tx, task, after, question)
        elif task.state == READY and after.pending_deps:
            tasks.move(tx, task, transitions.waiting_again(after, tx.now), "held_back", None)
        elif task.state == WAITING and after.wait_reason is None:
            tasks.move(
                tx,
                task,
                transitions.woken(replace(after, revision=task.revision), tx.now),
                "dependencies_met",
                None,
            )
        else:
            tasks.save(tx, after)
