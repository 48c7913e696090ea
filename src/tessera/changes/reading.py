"""Read changes inside a transaction, with a few queries for any number of them. Nothing checks permissions.

A task and its retries form a *lineage*, whose current task has the change. A task's *serial* is its row
number, and its *brief* is its input.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.changes import records, transitions
from tessera.changes.assignments import CHECK_KIND, assignment_in
from tessera.changes.change import RETURNED, Change, Phase, Returned
from tessera.changes.models import Round, StoredChange
from tessera.changes.names import JOIN_KIND
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.limits import PAGE_MAX
from tessera.core.models import raw
from tessera.core.names import CALL_KIND, LANDING_KIND, LANDING_QUEUE_SUFFIX
from tessera.core.states import ENDED, STATES
from tessera.core.timestamps import rfc3339
from tessera.queue.lifecycle import handover
from tessera.queue.queries import DOCUMENTS_READ_MAX
from tessera.queue.rows import TaskRow
from tessera.queue.state import briefs, queue_settings, tasks
from tessera.queue.state.lineages import Lineages
from tessera.queue.waits.suspensions import wait_reasons
from tessera.storage.port import Transaction

WORKFLOW_KINDS: Final = (CALL_KIND, LANDING_KIND)  # these tasks are changes in any queue


class Found(Struct, frozen=True):
    """A change with its current task. `serials` and `task_ids` are those of all its tasks, oldest first."""

    change: Change
    task: TaskRow
    serials: list[int]
    task_ids: list[str]


def coding_queues(tx: Transaction) -> set[int]:
    """Return the numbers of the queues whose tasks are changes."""
    return queue_settings.queues_with(tx, "coding_agents")


def changes_of(tx: Transaction, rows: Iterable[TaskRow], *, any_queue: bool = False) -> dict[int, Found]:
    """Return the change of each task that has one, by the serial of the given task.

    With `any_queue`, that includes the tasks in queues without the setting `coding_agents`.
    """
    given = {row.serial: row for row in rows}
    if not given:
        return {}
    lineages = Lineages(tx, given)
    current_serials = {lineages.current(serial) for serial in given}
    loaded = given | tasks.numbered(tx, current_serials - given.keys())
    current = [loaded[serial] for serial in sorted(current_serials)]
    states = _states(
        tx, current, lineages, {task.queue for task in current} if any_queue else coding_queues(tx)
    )
    found = {}
    for serial in given:
        task = loaded[lineages.current(serial)]
        if task.serial in states:
            task_ids = _task_ids(task, lineages)
            found[serial] = Found(states[task.serial], task, lineages.serials(serial), task_ids)
    return found


def page(
    tx: Transaction,
    queues: str | None,
    *,
    phase: Phase | None = None,
    unfinished: bool = False,
    after: int = 0,
    limit: int,
) -> tuple[list[Found], int | None]:
    """Return up to `limit` changes, oldest first, and the cursor of the next page.

    `queues` is a JSON array of the queues' numbers, or None for all.
    """
    matching: list[tuple[int, Found]] = []
    size = limit + 1
    while len(matching) <= limit:
        rows = _candidates(tx, queues, unfinished, after, size)
        for serial, found in changes_of(tx, rows).items():
            # Each is listed under one of its tasks. Only its current task can be unfinished.
            is_listed = unfinished or serial == found.serials[0]
            if is_listed and phase in (None, found.change.phase):
                matching.append((serial, found))
        if len(rows) < size:
            break
        after = rows[-1].serial
        size = max(size, PAGE_MAX // 4)
    cursor = matching[limit - 1][0] if len(matching) > limit else None
    return [found for _, found in matching[:limit]], cursor


def rounds_of(tx: Transaction, serials: Iterable[int]) -> dict[int, list[Round]]:
    """Return the recorded rounds of the given current tasks, oldest first, by serial."""
    wanted = tasks.numbered(tx, serials)
    by_id: dict[str, list[Round]] = {task.task_id: [] for task in wanted.values()}
    for row in tx.all("code_rounds_of", serials=json_text(sorted(wanted))) if wanted else ():
        by_id[row.task_id].append(records.round_in(row))
    return {serial: by_id[task.task_id] for serial, task in wanted.items()}


def listed(tx: Transaction, changes: Sequence[Found]) -> list[StoredChange]:
    """Convert changes to their API models, without their tasks' inputs and their rounds."""
    rows = [found.task for found in changes]
    if not rows:
        return []
    serials = [row.serial for row in rows]
    titles = handover.titles_of(tx, serials)
    reasons = wait_reasons(tx, rows)
    checkpoints = {
        row.serial: row.checkpoint for row in tx.all("progress_of_tasks", serials=json_text(serials))
    }
    return [
        StoredChange(
            found.change,
            replace(view, wait_reason=reasons.get(found.task.serial)),
            titles.get(found.task.serial) or view.kind,
            found.task_ids,
            raw(checkpoints.get(found.task.serial)),
        )
        for found, view in zip(changes, tasks.views(tx, rows), strict=True)
    ]


def _candidates(
    tx: Transaction, queues: str | None, unfinished: bool, after: int, size: int
) -> list[TaskRow]:
    """Return the next `size` tasks that may be changes."""
    numbers = {row.queue for row in tx.all("all_queues")} if queues is None else {*_decoded(queues)}
    coding = numbers & coding_queues(tx)
    states = json_text([state for state in range(len(STATES)) if not (unfinished and state in ENDED)])
    paging = {"states": states, "after": after, "limit": size}
    rows: list[TaskRow] = []
    if coding:
        rows += tx.all("tasks_page_of", queues=json_text(sorted(coding)), kind=None, effect=None, **paging)
    if numbers - coding:
        others = json_text(sorted(numbers - coding))
        for kind in WORKFLOW_KINDS:
            rows += tx.all("tasks_page_of", queues=others, kind=kind, effect=None, **paging)
        with_rows = tx.all("code_changes_page", queues=others, **paging)
        rows += tasks.numbered(tx, (row.value for row in with_rows)).values()
    by_serial = {row.serial: row for row in rows}
    return [by_serial[serial] for serial in sorted(by_serial)[:size]]


def _states(
    tx: Transaction, current: list[TaskRow], lineages: Lineages, coding: set[int]
) -> dict[int, Change]:
    """Return the states of those of the `current` tasks that are changes, given the `coding` queues."""
    serials = sorted({serial for task in current for serial in lineages.serials(task.serial)})
    stored = {row.task_id: row for row in tx.all("code_changes_of", serials=json_text(serials))}
    states = {}
    unstarted = []
    for task in current:
        earlier = [stored[task_id] for task_id in _task_ids(task, lineages) if task_id in stored]
        if task.task_id in stored:
            states[task.serial] = records.change_in(stored[task.task_id])
        elif earlier and task.kind not in WORKFLOW_KINDS:
            restarted = transitions.restarted(records.change_in(earlier[-1]))
            states[task.serial] = replace(restarted, since=rfc3339(task.created_at))
        elif task.kind in WORKFLOW_KINDS or (
            task.queue in coding and task.kind not in (JOIN_KIND, CHECK_KIND)
        ):
            unstarted.append(task)
    return states | _first_states(tx, unstarted, lineages)


def _first_states(tx: Transaction, rows: list[TaskRow], lineages: Lineages) -> dict[int, Change]:
    """Return the states of changes that have had no event, by serial. Their tasks' inputs decide them."""
    states = {}
    for first in range(0, len(rows), DOCUMENTS_READ_MAX):
        part = rows[first : first + DOCUMENTS_READ_MAX]
        inputs = briefs.each_intact(tx, part)
        for task in part:
            brief = _decoded(inputs[task.serial].text) if task.serial in inputs else None
            states[task.serial] = _first_state(lineages.original_id(task), task.kind, brief)
    landings = [task for task in rows if task.kind == LANDING_KIND]
    return states | _with_sources(tx, landings, states)


def _first_state(change_id: str, kind: str, brief: Any) -> Change:
    if kind == LANDING_KIND:
        return Change(change_id, phase=Phase.LANDING, source=lenient.convert(brief, str, key="task"))
    returned = lenient.convert(brief, Returned, key=RETURNED) if kind == CALL_KIND else None
    number = len(returned.causes) if returned else 0
    return Change(change_id, assignment_in(brief, kind), round=number, returned=returned)


def _with_sources(tx: Transaction, landings: list[TaskRow], states: dict[int, Change]) -> dict[int, Change]:
    """Return the first states of workflows' landings, which have the work of the calls that they name."""
    source_ids = sorted({source_id for task in landings if (source_id := states[task.serial].source)})
    named = tasks.tasks_by_id(tx, source_ids) if source_ids else {}
    calls = changes_of(tx, (row for row in named.values() if row.kind == CALL_KIND))
    by_id = {task_id: calls[row.serial] for task_id, row in named.items() if row.serial in calls}
    completed = {}
    for task in landings:
        state = states[task.serial]
        call = by_id.get(state.source or "")
        # Otherwise a key could read the work of any queue, by naming it in a task that it adds.
        if (
            call
            and tasks.queue_of(tx, call.task).name + LANDING_QUEUE_SUFFIX == tasks.queue_of(tx, task).name
        ):
            source = call.change
            completed[task.serial] = replace(
                state,
                assignment=source.assignment,
                round=source.round,
                work=source.work,
                returned=source.returned,
            )
    return completed


def _task_ids(task: TaskRow, lineages: Lineages) -> list[str]:
    return [member.task_id for member in lineages.members(task.serial)] or [task.task_id]


def _decoded(text: str) -> Any:
    return lenient.decode(text, object)
