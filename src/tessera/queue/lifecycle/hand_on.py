"""Start an unfinished task afresh for another worker, whatever it is doing.

Its lease ends, its open questions are withdrawn, and it loses its checkpoint, failures and delay. It still
waits for unfinished dependencies and children. `state/routes.py` explains routes.
"""

from __future__ import annotations

from types import SimpleNamespace

from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.limits import PAGE_MAX, PRIORITY_MAX
from tessera.core.purposes import WITHDRAWER
from tessera.core.states import INPUT, LEASED, READY
from tessera.core.task_addresses import RECIPIENT
from tessera.core.text import label_text
from tessera.queue.lifecycle import handover
from tessera.queue.limits import held_locks, reservations, resources, task_groups
from tessera.queue.rows import TIMED_OUT, TaskRow
from tessera.queue.state import event_log, label_index, routes, stored_jobs, tasks, transitions
from tessera.queue.waits import suspensions
from tessera.storage.port import Transaction


def returned(tx: Transaction, task: TaskRow, recipient: str | None, *, is_urgent: bool) -> TaskRow:
    """Return a task without a route. It keeps its own recipient if `recipient` is None."""
    labels = with_recipient(task.labels, recipient)
    uses = resources.uses_in_queue(tx, tasks.queue_of(tx, task), routes.own_uses(task), labels)
    priority = min(task.priority + is_urgent, PRIORITY_MAX)
    return replace(task, uses=uses, own_uses=None, labels=labels, priority=priority)


def with_recipient(labels: str | None, recipient: str | None) -> str | None:
    """Return a task's `labels` column with another recipient, unless that is None."""
    return label_text.encode({**label_text.decode(labels), RECIPIENT: recipient}) if recipient else labels


class HandingOn:
    """The move of one task. The constructor reads, and `write` applies it.

    Attributes:
        after: The task's new row.
    """

    def __init__(self, tx: Transaction, before: TaskRow, addressed: TaskRow, *, by_holder: bool) -> None:
        """`addressed` is the row `before` with its new route. Unless `by_holder`, a worker may still run."""
        self._before = before
        is_interrupted = before.state == LEASED and not by_holder
        self._ends_park = before.wait_reason == INPUT and not suspensions.suspended(tx, [before.serial])
        self.after = transitions.handed_on(addressed, tx.now, ends_park=self._ends_park, voids=is_interrupted)
        keeps_locks = is_interrupted and resources.has_lock(before.uses)
        self._locks = held_locks.plan(tx, [before]) if keeps_locks else {}
        self._running = stored_jobs.running(tx, [before.serial]) if before.state == LEASED else {}
        self._missing_checks = task_groups.missing_checks(tx, [self.after])
        numbers = tx.all(
            "open_question_numbers_page_of_task",
            serial=before.serial,
            timed_out=TIMED_OUT,
            now=tx.now,
            after=0,
            limit=PAGE_MAX,
        )
        asked = handover.question_rows(tx, [number.value for number in numbers])
        # A question with a key asks for a budget, which other tasks may share.
        self._question_ids = [row.question_id for row in asked if row.wait_key is None]

    def write(self, tx: Transaction, key_id: str | None) -> None:
        """Move the task, and wake the workers that can claim it."""
        before = self._before
        after = self.after
        serials = [SimpleNamespace(serials=json_text([before.serial]))]
        task_groups.enable_checks(tx, self._missing_checks)
        task_groups.added(tx, [after])
        tx.save("route_task", after)
        tx.save_any("remove_progress", serials)
        if after.labels != before.labels:
            tx.save_any("remove_task_labels", serials)
        for question_id in self._question_ids:
            tx.write(
                "answer_question",
                question_id=question_id,
                closed_as="withdrawn",
                answer=None,
                answered_by=WITHDRAWER,
                answer_key=None,
                now=tx.now,
            )
        if before.failures:
            event_log.note(tx, "failures_reset", before, key_id)
        self._write_state(tx, key_id)
        held_locks.keep(tx, self._locks.values())
        stored_jobs.request_stop(tx, self._running, {before.serial: before}, key_id)

    def _write_state(self, tx: Transaction, key_id: str | None) -> None:
        before = self._before
        after = self.after
        route = routes.route_of(after)
        if before.state == LEASED:
            # `tasks.move` frees the resources in `uses`, so hide them if the worker keeps its locks.
            freed = replace(before, uses=None) if self._locks else before
            tasks.move(tx, freed, after, "released", key_id, route=route)
        elif self._ends_park:
            tx.write(
                "insert_input", serial=after.serial, park=after.parks, input="null", key_id=None, now=tx.now
            )
            tasks.move(tx, before, after, "resumed", key_id, park=after.parks, route=route)
        else:
            tasks.save(tx, after)
            label_index.save(tx, [after])
            event_log.note(tx, "edited", after, key_id, json_text({"edited": ["route"], "route": route}))
            if before.state == READY:
                reservations.withdraw(tx, [before])
                task_groups.ready(tx, [after])
                tx.ready(after.queue)
