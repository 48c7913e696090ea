"""Keep claims from taking a task before the tasks that it lists in `needs` have succeeded.

Most such tasks are *parked* (set aside until a person decides) as soon as a dependency fails: see
`parking/blocked_tasks.py`. This check finds the rest: the dependency had failed before the task was added, or
it is a coding task whose *landing*, the merge queue's task for its branch, has not succeeded yet.

`changes/chains.py` follows a dependency through its retries, its landing and any further rounds of work.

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
    """Reads the tasks that `chains.follow` asks for. Without `has_landings`, only retries are followed."""

    def __init__(self, tx: Transaction, dependencies: list[OutcomeRow], has_landings: bool) -> None:
        self._tx = tx
        self._has_landings = has_landings
        self._rows: dict[str, OutcomeRow | None] = {row.task_id: row for row in dependencies}
        self._dependency_ids = {*self._rows}
        self._removed: set[str] = set()
        self.lineages = lineages.Lineages(tx, (row.serial for row in dependencies))
        if has_landings:  # in one query for all dependencies
            self._load(
                [
                    *map(partial(names.derived_id, "land"), self._dependency_ids),
                    *map(names.next_round_id, self._dependency_ids),
                ]
            )

    def lineage(self, task_id: str) -> list[_Member]:
        if self._has_landings:
            self._load([task_id])
        row = self._rows.get(task_id) if self._has_landings or task_id in self._dependency_ids else None
        if row is None:
            return []
        self.lineages.load([row.serial])
        current = self.lineages.current(row.serial)
        ids = [member.task_id for member in self.lineages.members(row.serial) if member.serial <= current]
        self._load(ids)
        rows = filter(None, map(self._rows.get, ids or [task_id]))
        return [_Member(member.task_id, member.kind, STATES[member.state], member) for member in rows]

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
            loaded = {row.task_id: row for row in self._tx.all("outcomes_named", task_ids=json_text(unread))}
            self._rows |= dict.fromkeys(unread) | loaded
            self._removed.update(removed_tasks.named(self._tx, {*unread} - loaded.keys()))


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
    """Return what keeps a task from starting. The findings are empty if it may start."""
    dependencies: list[OutcomeRow] = tx.all("dependencies_of", serial=task.serial)
    records = _Records(tx, dependencies, has_landings)
    findings = _Findings()
    if len(dependencies) < needs.count(label_text.decode(task.labels)):
        findings.blockers.append(blocked_tasks.doubt("a task that is not in this store"))
    for row in dependencies:
        chain = chains.follow(records, row.task_id)
        if chain is None or not blocked_tasks.is_needed(task, row.task_id, row.serial, records.lineages):
            continue
        if chain.last.row.state in FAILED or isinstance(chain.outcome, stored.Refused):
            findings.blockers.append(_failure(tx, row, chain))
        elif chain.has_expired:
            findings.blockers.append(
                blocked_tasks.doubt(f"{row.task_id}, whose landing is no longer recorded")
            )
        elif chain.status in (chains.Status.TO_DO, chains.Status.WAITING):
            findings.is_early = True
        elif all(other.task_id != chain.tasks[-1].task_id for other in dependencies):
            findings.replaced[chain.tasks[-1].task_id] = row
    if findings.blockers and (waived := blocked_tasks.waived(tx, [task])):
        findings.blockers = [
            other for other in findings.blockers if (task.serial, other.task_id) not in waived
        ]
    return findings


def _failure(tx: Transaction, dependency: OutcomeRow, chain: chains.Chain[_Member]) -> Blocker:
    last = chain.last.row
    outcome = "did not land" if chain.landing else blocked_tasks.outcome_of(last.state)
    title = handover.titles_of(tx, [dependency.serial])[dependency.serial]
    return blocked_tasks.failure(
        title, dependency.task_id, outcome, None if last.state == DONE else last.task_id
    )


def _hold(serial: int, has_landings: bool, tx: Transaction, runtime: Runtime) -> int:
    """Park or postpone a task, or let it depend on the tasks whose results it should get."""
    task: TaskRow = tx.one("task_numbered", serial=serial)
    if task.state != READY or task.due is not None:
        return 0
    findings = _examine(tx, task, has_landings)
    relinked = [*findings.replaced, *(row.task_id for row in findings.replaced.values())]
    tasks.named(tx, relinked)  # locks them
    runtime.crash_point("settle.read")

    if findings.blockers:
        blocked_tasks.park(tx, task, task, findings.blockers[0])
    elif findings.is_early:
        share = POSTPONE_SHARE * (tx.now - task.created_at) / SECOND_US
        seconds = min(max(share, POSTPONE_SECONDS_MIN), POSTPONE_SECONDS_MAX)
        tasks.edit(tx, task, transitions.delayed(task, tx.now, seconds))
    elif findings.replaced:
        tasks.save(tx, transitions.revised(task))
        tx.write(
            "unlink_dependencies",
            links=json_text([[row.serial, serial] for row in findings.replaced.values()]),
        )
        tasks.link(tx, task.task_id, [*findings.replaced])
        tx.write("count_links", task_ids=json_text(sorted(relinked)))
    runtime.crash_point("settle.written")
    return 1
