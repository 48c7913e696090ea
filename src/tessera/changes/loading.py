"""Read many changes in one transaction, for the team board and the tree of a job.

`Loader` reads the changes, and `Positions` works out the state and the column of each.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from typing import Any, Final

from msgspec import Struct

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.changes import problems, reading, stored
from tessera.changes.change import LEFT_PLAN, Change, Phase
from tessera.changes.lookups import calls_of
from tessera.changes.names import JOIN_KIND, with_landing_queues
from tessera.changes.reviews.verdicts import APPROVE
from tessera.changes.state import FINAL_STAGES, Facts, Need, Stage, State, state_of
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.names import LANDING_KIND
from tessera.core.redaction import redact
from tessera.core.states import (
    CANCELLED,
    CHILDREN,
    DEAD,
    DONE,
    ENDED,
    FAILED,
    LEASED,
    READY,
    STATES,
    WAIT_REASONS,
    WAITING,
)
from tessera.core.timestamps import instant_us
from tessera.queue.lifecycle import handover
from tessera.queue.models import Question
from tessera.queue.rows import ProgressRow, TaskRow
from tessera.queue.state import tasks
from tessera.queue.state.lineages import Lineages
from tessera.storage.port import Transaction

TASKS_MAX: Final = 1_500  # of each state
_NO_SERIAL: Final = 2**53  # greater than any task's serial (row number)
_LINKS_MAX: Final = 10 * TASKS_MAX


class Loaded(Struct, eq=False):
    """A change with its newest task. In a job, any other task also counts as a change.

    Attributes:
        serials: Those of all its tasks, oldest first. Each retry has its own.
        earlier: If a workflow runs each round and each landing as a change, those that led to this one.
    """

    change: Change
    row: TaskRow
    queue: str
    serials: list[int]
    task_ids: list[str]
    is_coding: bool
    earlier: list[Loaded] = []

    @property
    def parts(self) -> list[Loaded]:
        """The stored changes that are shown as this one, oldest first."""
        return [*self.earlier, self]

    @property
    def has_ended(self) -> bool:
        """True if its task is done, dead or cancelled."""
        return self.row.state in ENDED


def coding_queues(tx: Transaction, caller: Caller) -> list[str]:
    """Return the sorted names of the coding agents' queues that the caller may read."""
    numbers = reading.coding_queues(tx)
    return sorted(
        queue.name
        for queue in (tasks.visible_queues(tx, caller) if numbers else ())
        if queue.queue in numbers and queue.workspace_id is None and grants.sees_queue(caller, queue.name)
    )


def by_serial(tx: Transaction, statement: str, serials: Iterable[int], **params: Any) -> dict[int, Any]:
    """Run a SQL statement that returns at most one row for each task, and return its rows by `serial`."""
    wanted = sorted(set(serials))
    rows = tx.all(statement, serials=json_text(wanted), **params) if wanted else []
    return {row.serial: row for row in rows}


class Loader:
    """Loads the changes in the teams' queues that the caller may read."""

    def __init__(self, tx: Transaction, caller: Caller, others: Container[int] = ()) -> None:
        """Prepare to load. In the queues with the numbers `others`, tasks of any kind are loaded."""
        self.tx = tx
        self.queues = coding_queues(tx, caller)
        self.rows: dict[int, TaskRow] = {}  # by serial
        self.by_serial: dict[int, Loaded] = {}  # by that of any of its tasks
        self._caller = caller
        self._others = others
        names = with_landing_queues(self.queues)
        self._names = {
            row.queue: row.name
            for row in tasks.visible_queues(tx, caller)
            if (row.name in names or row.queue in others) and grants.sees_queue(caller, row.name)
        }

    def add_queues(self, queues: list[str]) -> bool:
        """Load the tasks in `queues`, up to `TASKS_MAX` per state. Return False if any were left out.

        If there are too many, the oldest unfinished tasks and the newest finished tasks are loaded.
        """
        names = with_landing_queues(queues)
        numbers = [number for number, name in self._names.items() if name in names]
        rows: list[TaskRow] = []
        is_complete = True
        for state in (LEASED, READY, WAITING, DONE, DEAD, CANCELLED):
            params = dict(
                queues=json_text(numbers), states=json_text([state]), kind=None, effect=None, awake_at=None
            )
            if state in ENDED:
                page = self.tx.all("latest_tasks_of", before=_NO_SERIAL, limit=TASKS_MAX + 1, **params)
            else:
                page = self.tx.all("earliest_tasks_of", after=0, limit=TASKS_MAX + 1, **params)
            if len(page) > TASKS_MAX:
                is_complete = False
            rows += page[:TASKS_MAX]
        self.add(rows)
        return is_complete

    def add_landing(self) -> None:
        """Load up to `TASKS_MAX` changes that are queued for the merge worker, or that it holds."""
        queues = json_text(sorted(self._names))
        rows = self.tx.all("active_landings", queues=queues, kind=LANDING_KIND, limit=TASKS_MAX)
        self.add(tasks.numbered(self.tx, {row.value for row in rows}).values())

    def add(self, rows: Iterable[TaskRow]) -> None:
        """Load the changes of the tasks in `rows`, and the calls whose work a workflow's change continues."""
        new = {row.serial: row for row in rows if row.serial not in self.rows and row.queue in self._names}
        self.rows |= new
        unknown = [row for row in new.values() if row.serial not in self.by_serial]
        changes = reading.changes_of(self.tx, unknown) if unknown else {}
        for found in changes.values():
            self._keep(found.change, found.task, found.serials, found.task_ids, is_coding=True)
        plain = [row for row in unknown if row.serial not in changes and row.kind != JOIN_KIND]
        self._add_plain([row for row in plain if row.queue in self._others])
        if calls := sorted({task_id for found in changes.values() for task_id in calls_of(found.change)}):
            self.add(tasks.tasks_by_id(self.tx, calls).values())

    def changes(self) -> list[Loaded]:
        """Return the changes to show, oldest first, except those of a kind that the caller may not read."""
        kinds = self._caller.kinds
        shown: dict[Loaded, None] = {}
        by_call: dict[str, Loaded] = {}  # the newest change with the work of each call
        for each in sorted(set(self.by_serial.values()), key=lambda each: each.serials[0]):
            if each.change.ending in LEFT_PLAN or (kinds is not None and each.row.kind not in kinds):
                continue
            calls = calls_of(each.change)
            previous = dict.fromkeys(by_call[task_id] for task_id in calls if task_id in by_call)
            each.earlier = list(dict.fromkeys(part for other in previous for part in other.parts))
            for other in previous:
                shown.pop(other, None)
            by_call |= dict.fromkeys((*calls, *each.task_ids), each)
            shown[each] = None
        return list(shown)

    def _add_plain(self, rows: list[TaskRow]) -> None:
        retried = (row.serial for row in rows if row.state in FAILED or row.requeued_from)
        lineages = Lineages(self.tx, retried)
        missing = {lineages.current(row.serial) for row in rows} - self.rows.keys()
        self.rows |= tasks.numbered(self.tx, missing)
        for row in rows:
            task_ids = [member.task_id for member in lineages.members(row.serial)] or [row.task_id]
            current = self.rows[lineages.current(row.serial)]
            self._keep(Change(task_ids[0]), current, lineages.serials(row.serial), task_ids, is_coding=False)

    def _keep(
        self, change: Change, row: TaskRow, serials: list[int], task_ids: list[str], *, is_coding: bool
    ) -> None:
        if row.queue in self._names and row.serial not in self.by_serial:
            loaded = Loaded(change, row, self._names[row.queue], serials, task_ids, is_coding)
            self.by_serial |= dict.fromkeys(serials, loaded)
            self.rows[row.serial] = row


class Ask(Struct, frozen=True):
    """A task's open question.

    `problem` is None for an ordinary question. It is set if the question reports why the task cannot
    continue, such as a failed setup command.
    """

    question_id: str
    task_id: str
    text: str
    is_parked: bool
    is_review: bool
    problem: problems.Kind | None
    is_acceptance: bool


class Position(Struct, frozen=True):
    """A change's state, with the details that its card shows.

    `since` is when the change entered its stage, in microseconds since the Unix epoch.
    """

    state: State
    since: int
    note: str = ""
    fraction: float | None = None
    ask: Ask | None = None
    waits_for: tuple[Loaded, ...] = ()

    @property
    def stage(self) -> Stage:
        """The card's column."""
        return self.state.stage


class Positions:
    """Gives each loaded change its `Position`.

    The constructor reads the open questions, progress and dependencies that this requires.
    """

    def __init__(self, loader: Loader) -> None:
        tx = self._tx = loader.tx
        self._loader = loader
        self._needs: dict[int, list[int]] = {}  # the serials of dependencies, by the dependent's serial
        self._load_dependencies()
        self.changes = loader.changes()
        self._by_id = {task_id: each for each in self.changes for task_id in each.task_ids}
        unfinished = [each.row for each in self.changes if not each.has_ended]
        self._progress: dict[int, ProgressRow] = by_serial(
            tx, "progress_of_tasks", (row.serial for row in unfinished if row.attempts or row.requeued_from)
        )
        queues = json_text(sorted({row.queue for row in unfinished}))
        numbers = tx.all(
            "open_question_numbers_page_of",
            queues=queues,
            after=0,
            timed_out="",
            now=tx.now,
            limit=_LINKS_MAX,
        )
        self._questions: dict[int, list[Question]] = {}  # by serial
        for row in handover.question_rows(tx, [number.value for number in numbers]) if numbers else ():
            self._questions.setdefault(row.serial, []).append(handover.question(row, tx.now))

    def of(self, loaded: Loaded) -> Position:
        """Return a change's state, with a note on what it is doing or waiting for."""
        row = loaded.row
        change = loaded.change
        is_landing = change.phase is Phase.LANDING
        progress = self._progress.get(row.serial)
        is_current = progress and row.state == LEASED and progress.fencing_token == row.fencing_token
        line, fraction = (progress.line or "", progress.fraction) if progress and is_current else ("", None)
        saved = lenient.decode(progress.checkpoint, stored.Checkpoint) if progress and is_landing else None
        facts = Facts(
            task_state=STATES[row.state],
            questions=self._questions.get(row.serial, ()),
            wait_reason=None if row.wait_reason is None else WAIT_REASONS[row.wait_reason],
            checkpoint=saved or stored.Checkpoint(),
            is_dismissed=row.state == DEAD and row.cancel_reason is not None,
        )
        state = state_of(change, facts)
        since = max(row.created_at, instant_us(change.since) if change.since else 0)

        if state.stage in FINAL_STAGES:
            return Position(state, row.updated_at, _ending_note(row))
        if state.question:
            return self._asking(state, state.question, loaded)
        if state.need is Need.ANSWER:
            return Position(state, row.updated_at, row.park_reason or "")
        if is_landing:
            return Position(state, since, self._landing_note(loaded, facts.checkpoint, line))
        if state.stage is Stage.BLOCKED and row.wait_reason == CHILDREN:
            note = f"Waits for {row.pending_children:,} of {row.children:,} subtasks"
            return Position(state, row.updated_at, note)
        if state.stage is Stage.BLOCKED:
            awaited = tuple(dict.fromkeys(self._awaited(row.serial, seen=set())))
            return Position(state, since, "" if awaited else "Waits for other tasks", waits_for=awaited)
        if state.stage is Stage.WORKING:
            return Position(state, row.claimed_at or row.updated_at, line, fraction)
        note = f"Will be retried: {redact(row.last_error)}" if row.failures and row.last_error else ""
        return Position(state, since, note)

    def _asking(self, state: State, question: Question, loaded: Loaded) -> Position:
        """Return the position of a change whose newest task has an open question."""
        problem = problems.kind_of(question)
        text = problems.description_in(question.question)[1] if problem else question.question
        ask = Ask(
            question_id=question.question_id,
            task_id=loaded.row.task_id,
            text=text,
            is_parked=question.park is not None,
            is_review=question.purpose == "review",
            problem=problem,
            is_acceptance=question.purpose == "acceptance",
        )
        since = instant_us(question.asked_at)
        if ask.is_review:
            return Position(state, since, "waiting for your review", ask=ask)
        if problem is problems.Kind.IDLE:
            source = "check" if loaded.change.phase is Phase.LANDING else "agent"
            return Position(
                state, problems.idle_since(question), f"Idle: no output from its {source}", ask=ask
            )
        if problem is problems.Kind.DEPENDENCY:
            if failed := self._by_id.get(question.subject.get("task", "")):
                return Position(state, since, ask=ask, waits_for=(failed,))
            return Position(state, since, "Needs a task that has failed", ask=ask)
        return Position(state, since, text, ask=ask)

    def _landing_note(self, loaded: Loaded, saved: stored.Checkpoint, progress_line: str) -> str:
        if saved.lands_after and loaded.row.state == READY:
            return f'lands after "{saved.lands_after}", which changes the same files'
        if progress_line:
            return progress_line
        if saved.is_in_review:
            return "waiting for a reviewer agent"
        if saved.pull_request and saved.pull_request.waiting_for:
            return stored.waiting_text(saved.pull_request.waiting_for, saved.pull_request.detail)
        if not (saved.review and saved.review.was_asked):
            return "waiting to land"
        answers = self._tx.all("inputs_of", serial=loaded.row.serial)
        is_current = answers and answers[-1].park > loaded.change.parks_before
        answer = lenient.decode(answers[-1].input, dict) if is_current else None
        is_approved = saved.review.approvers or (answer or {}).get("decision") == APPROVE
        if loaded.row.state == LEASED:
            return "approved, and being checked and landed" if is_approved else "acting on your review"
        return (
            "approved, and waiting to land" if is_approved else "reviewed, and waiting for the merge worker"
        )

    def _awaited(self, serial: int, seen: set[int]) -> Iterator[Loaded]:
        """Yield the unfinished tasks that the task `serial` depends on.

        A join task, which exists only to bundle many dependencies, is replaced by the tasks that it bundles.
        """
        for number in self._needs.get(serial, ()):
            if number not in seen and (task := self._loader.rows.get(number)):
                seen.add(number)
                if task.kind == JOIN_KIND:
                    yield from self._awaited(number, seen)
                elif (other := self._by_id.get(task.task_id)) and not other.has_ended:
                    yield other

    def _load_dependencies(self) -> None:
        """Load the dependencies of the unfinished tasks.

        A dependency may be a join task: a no-op that only waits for other tasks. A second pass loads the
        dependencies of the join tasks.
        """
        loader = self._loader
        for only_joins in (False, True):
            serials = [
                serial
                for serial, row in loader.rows.items()
                if row.dependencies and row.state not in ENDED and only_joins == (row.kind == JOIN_KIND)
            ]
            if serials:
                links = self._tx.all("prerequisites_of_tasks", serials=json_text(serials), limit=_LINKS_MAX)
                for link in links:
                    self._needs.setdefault(link.dependent, []).append(link.dependency)
                missing = {link.dependency for link in links} - loader.rows.keys()
                loader.add(tasks.numbered(self._tx, missing).values())


def _ending_note(row: TaskRow) -> str:
    if row.state == CANCELLED:
        return row.cancel_reason or ""
    return redact(row.last_error or "") if row.state == DEAD else ""
