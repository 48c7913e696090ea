"""Keep claims from taking a task before the tasks that it lists in `needs` have succeeded.

Most such tasks are parked as soon as a dependency fails (see `parking/blocked_tasks.py`). This check finds
the rest: the dependency had failed before the task was added, or it is a coding task whose work still has to
land, that is, to pass the merge queue.

Why: docs/decisions/leases-and-claims.md#the-store-enforces-needs
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

import msgspec
from msgspec import Struct, field

from tessera.changes import chains, names, stored
from tessera.core import needs
from tessera.core.canonical_json import json_text
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.states import DONE, FAILED, READY, STATES
from tessera.core.text import label_text
from tessera.queue.lifecycle import handover
from tessera.queue.parking import blocked_tasks
from tessera.queue.parking.blocked_tasks import Blocker
from tessera.queue.rows import OutcomeRow, TaskRow
from tessera.queue.state import lineages, removed_tasks, tasks, transitions
from tessera.storage.port import Overdue, Transaction

# A task whose dependency is still landing is checked again after a share of the time that it has existed.
POSTPONE_SHARE: Final = 0.1
POSTPONE_SECONDS_MIN: Final = 1
POSTPONE_SECONDS_MAX: Final = 30


class _Member(NamedTuple):
    """A dependency or one of its follow-up tasks, as `chains` reads it."""

    task_id: str
    kind: str
    state: str
    row: OutcomeRow
    queue: str = ""
    last_error: str | None = None


class _Records:
    """The `chains.Records` of a transaction. Without `has_landings`, only retries are followed."""

    def __init__(self, tx: Transaction, dependencies: list[OutcomeRow], has_landings: bool) -> None:
        self._tx = tx
        self._has_landings = has_landings
        self._rows: dict[str, OutcomeRow | None] = {row.task_id: row for row in dependencies}
        self._own = {*self._rows}
        self._removed: set[str] = set()
        self.lineages = lineages.Lineages(tx, (row.serial for row in dependencies))
        if has_landings:  # in one query for all dependencies
            self._load(
                [*map(partial(names.derived_id, "land"), self._own), *map(names.next_round_id, self._own)]
            )

    def lineage(self, task_id: str) -> list[_Member]:
        if self._has_landings:
            self._load([task_id])
        row = self._rows.get(task_id) if self._has_landings or task_id in self._own else None
        if row is None:
            return []
        self.lineages.load([row.serial])
        current = self.lineages.current(row.serial)
        ids = [each.task_id for each in self.lineages.members(row.serial) if each.serial <= current]
        self._load(ids)
        rows = filter(None, map(self._rows.get, ids or [task_id]))
        return [_Member(each.task_id, each.kind, STATES[each.state], each) for each in rows]

    def outcome(self, landing_id: str) -> stored.Outcome | None:
        row = self._rows[landing_id]
        with suppress(msgspec.DecodeError):  # retention leaves an empty output
            return stored.outcome_in(msgspec.json.decode((row and row.output) or b""))
        return None

    def was_removed(self, task_id: str) -> bool:
        return self._has_landings and task_id in self._removed

    def is_dismissed(self, task_id: str) -> bool:
        return False

    def _load(self, task_ids: list[str]) -> None:
        if unread := sorted({*task_ids} - self._rows.keys()):
            found = {row.task_id: row for row in self._tx.all("outcomes_named", task_ids=json_text(unread))}
            self._rows |= dict.fromkeys(unread) | found
            self._removed.update(removed_tasks.named(self._tx, {*unread} - found.keys()))


class _Findings(Struct):
    """What keeps a task from starting."""

    blockers: list[Blocker] = field(default_factory=list)
    is_early: bool = False  # something that it needs is unfinished
    # Dependencies that were followed by further rounds of work, by the id of the final round.
    replaced: dict[str, OutcomeRow] = field(default_factory=dict)


def require_done(tx: Transaction, chosen: Iterable[TaskRow], *, has_landings: bool) -> None:
    """Raise `Overdue` if a marked task may not start yet. The engine holds it back, and reruns the claim.

    Without `has_landings`, a coding task counts as successful once it is done.
    """
    held = [
        partial(_hold, task.serial, has_landings)
        for task in chosen
        if _examine(tx, task, has_landings) != _Findings()
    ]
    if held:
        raise Overdue(*held)


def _examine(tx: Transaction, task: TaskRow, has_landings: bool) -> _Findings:
    given: list[OutcomeRow] = tx.all("dependencies_of", serial=task.serial)
    records = _Records(tx, given, has_landings)
    found = _Findings()
    if len(given) < needs.count(label_text.decode(task.labels)):
        found.blockers.append(blocked_tasks.doubt("a task that is not in this store"))
    for row in given:
        chain = chains.follow(records, row.task_id)
        if chain is None or not blocked_tasks.is_needed(task, row.task_id, row.serial, records.lineages):
            continue
        if chain.last.row.state in FAILED or isinstance(chain.outcome, stored.Refused):
            found.blockers.append(_failure(tx, row, chain))
        elif chain.has_expired:
            found.blockers.append(blocked_tasks.doubt(f"{row.task_id}, whose landing is no longer recorded"))
        elif chain.status in (chains.Status.TO_DO, chains.Status.WAITING):
            found.is_early = True
        elif all(each.task_id != chain.tasks[-1].task_id for each in given):
            found.replaced[chain.tasks[-1].task_id] = row
    if found.blockers and (waived := blocked_tasks.waived(tx, [task])):
        found.blockers = [each for each in found.blockers if (task.serial, each.task_id) not in waived]
    return found


def _failure(tx: Transaction, given: OutcomeRow, chain: chains.Chain[_Member]) -> Blocker:
    last = chain.last.row
    outcome = "did not land" if chain.landing else blocked_tasks.outcome_of(last.state)
    title = handover.titles_of(tx, [given.serial])[given.serial]
    return blocked_tasks.failure(title, given.task_id, outcome, None if last.state == DONE else last.task_id)


def _hold(serial: int, has_landings: bool, tx: Transaction, runtime: Runtime) -> int:
    """Park or postpone a task, or let it depend on the tasks whose results it should get."""
    task: TaskRow = tx.one("task_numbered", serial=serial)
    if task.state != READY or task.due is not None:
        return 0
    found = _examine(tx, task, has_landings)
    relinked = [*found.replaced, *(row.task_id for row in found.replaced.values())]
    tasks.named(tx, relinked)  # locks them
    runtime.crash_point("settle.read")

    if found.blockers:
        blocked_tasks.park(tx, task, task, found.blockers[0])
    elif found.is_early:
        share = POSTPONE_SHARE * (tx.now - task.created_at) / SECOND_US
        seconds = min(max(share, POSTPONE_SECONDS_MIN), POSTPONE_SECONDS_MAX)
        tasks.edit(tx, task, transitions.delayed(task, tx.now, seconds))
    elif found.replaced:
        tasks.save(tx, transitions.revised(task))
        tx.write(
            "unlink_dependencies", links=json_text([[row.serial, serial] for row in found.replaced.values()])
        )
        tasks.link(tx, task.task_id, [*found.replaced])
        tx.write("count_links", task_ids=json_text(sorted(relinked)))
    runtime.crash_point("settle.written")
    return 1
