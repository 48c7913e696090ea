"""Decide which column (stage) of the team's kanban board each task is in, and why."""

from __future__ import annotations

from collections.abc import Iterator
from enum import StrEnum
from typing import Final

from msgspec import Struct

from tessera.changes import problems, stored
from tessera.changes.chains import Chain, Status
from tessera.changes.loading import TASKS_MAX, CardTask, Loader, by_serial
from tessera.changes.names import JOIN_KIND, LANDING_QUEUE_SUFFIX, WITHDRAWN
from tessera.changes.stored import Awaited
from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.documents import lenient
from tessera.core.states import CHILDREN, ENDED, INPUT
from tessera.queue.lifecycle import handover
from tessera.queue.rows import ProgressRow, QuestionRow
from tessera.queue.state import tasks

_LINKS_MAX: Final = 10 * TASKS_MAX


class Stage(StrEnum):
    """A column of the team's kanban board."""

    QUEUED = "queued"
    BLOCKED = "blocked"
    WORKING = "working"
    NEEDS_YOU = "needs-you"
    IN_REVIEW = "in-review"
    CHECKING = "checking"
    LANDED = "landed"
    UNCHANGED = "unchanged"
    RETURNED = "returned"
    FAILED = "failed"
    CANCELLED = "cancelled"


_FINAL: Final = {
    Status.LANDED: Stage.LANDED,
    Status.UNCHANGED: Stage.UNCHANGED,
    Status.RETURNED: Stage.RETURNED,
    Status.FAILED: Stage.FAILED,
    Status.CANCELLED: Stage.CANCELLED,
    Status.DISMISSED: Stage.CANCELLED,
}
FINAL_STAGES: Final = frozenset(_FINAL.values())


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
    """A task's place on the kanban board: its column (`stage`) and what it is doing or waiting for.

    `since` is when the task entered the column, in microseconds since the Unix epoch.
    """

    stage: Stage
    since: int
    note: str = ""
    fraction: float | None = None
    ask: Ask | None = None
    waits_for: tuple[Chain[CardTask], ...] = ()


class Stages:
    """Works out each loaded task's column on the kanban board.

    The constructor reads the open questions, progress and dependencies that this requires.
    """

    def __init__(self, loader: Loader) -> None:
        tx = self._tx = loader.tx
        self._loader = loader
        self._needs: dict[int, list[int]] = {}  # the serials of dependencies, by the dependent's serial
        self._load_dependencies()
        self.chains = loader.chains()
        self._chain_of = {step.task_id: chain for chain in self.chains for step in chain.tasks}
        unfinished = [chain.last for chain in self.chains if chain.last.row.state not in ENDED]
        self._progress: dict[int, ProgressRow] = by_serial(
            tx, "progress_of_tasks", (step for step in unfinished if step.row.attempts)
        )
        failed = [chain.tasks[-1] for chain in self.chains if chain.status is Status.FAILED]
        self._withdrawn = {
            serial
            for serial, row in by_serial(tx, "overview_of", failed).items()
            if row.note_kind == "issue_closed"
        }
        queues = json_text(sorted({step.row.queue for step in unfinished}))
        numbers = tx.all(
            "open_question_numbers_page_of",
            queues=queues,
            after=0,
            timed_out="",
            now=tx.now,
            limit=_LINKS_MAX,
        )
        self.questions: dict[int, list[QuestionRow]] = {}
        for row in handover.question_rows(tx, [number.value for number in numbers]) if numbers else ():
            self.questions.setdefault(row.serial, []).append(row)

    def position(self, chain: Chain[CardTask]) -> Position:
        """Return the kanban column of a user's task, with a note on what the task is doing or waiting for."""
        last = chain.last
        row = chain.last.row
        if last.state == "cancelled":
            return Position(Stage.CANCELLED, row.updated_at, row.cancel_reason or "")
        if chain.tasks[-1].row.serial in self._withdrawn:
            return Position(Stage.CANCELLED, row.updated_at, WITHDRAWN)
        if chain.status in _FINAL:
            return Position(_FINAL[chain.status], row.updated_at, chain.reason)
        asked = [self._asked(last, question) for question in self.questions.get(row.serial, ())]
        if asked:
            return min(asked, key=lambda position: position.stage is Stage.BLOCKED)
        if last.state == "waiting" and row.wait_reason == INPUT:
            return Position(Stage.NEEDS_YOU, row.updated_at, row.park_reason or "")
        progress = self._progress.get(row.serial)
        is_current = progress and last.state == "leased" and progress.fencing_token == row.fencing_token
        line, fraction = (progress.line or "", progress.fraction) if progress and is_current else ("", None)
        if last.queue not in self._loader.queues:
            return self._landing(last, line)
        if last.state == "waiting" and row.wait_reason == CHILDREN:
            note = f"Waits for {row.pending_children:,} of {row.children:,} subtasks"
            return Position(Stage.BLOCKED, row.updated_at, note)
        # A task is claimed and released again and again until the work of its dependencies has landed.
        awaited = (
            () if line else tuple({id(each): each for each in self._awaited(row.serial, set())}.values())
        )
        if awaited or last.state == "waiting":
            note = "" if awaited else "Waits for other tasks"
            return Position(Stage.BLOCKED, row.created_at, note, waits_for=awaited)
        if last.state == "leased":
            return Position(Stage.WORKING, row.claimed_at or row.updated_at, line, fraction)
        note = f"Will be retried: {redact(row.last_error)}" if row.failures and row.last_error else ""
        return Position(Stage.QUEUED, row.created_at, note)

    def _asked(self, step: CardTask, question: QuestionRow) -> Position:
        asked = handover.question(question, self._tx.now)
        problem = problems.kind_of(asked)
        is_review = asked.purpose == "review"
        text = problems.description_in(question.text)[1] if problem else question.text
        ask = Ask(
            question.question_id,
            step.task_id,
            text,
            question.park is not None,
            is_review,
            problem,
            asked.purpose == "acceptance",
        )
        if is_review:
            return Position(Stage.IN_REVIEW, question.asked_at, "waiting for your review", ask=ask)
        if problem is problems.Kind.IDLE:
            since = problems.idle_since(asked)
            source = "check" if asked.queue.endswith(LANDING_QUEUE_SUFFIX) else "agent"
            return Position(Stage.NEEDS_YOU, since, f"Idle: no output from its {source}", ask=ask)
        if problem is problems.Kind.DEPENDENCY:
            failed = self._chain_of.get(asked.subject.get("task", ""))
            note = "" if failed else "Needs a task that has failed"
            return Position(Stage.BLOCKED, question.asked_at, note, None, ask, (failed,) if failed else ())
        return Position(Stage.BLOCKED if problem else Stage.NEEDS_YOU, question.asked_at, text, ask=ask)

    def _landing(self, landing: CardTask, line: str) -> Position:
        progress = self._progress.get(landing.row.serial)
        since = landing.row.created_at
        saved = lenient.decode(progress.checkpoint if progress else None, stored.Checkpoint)
        if saved and saved.lands_after and landing.state == "ready":
            return Position(
                Stage.CHECKING, since, f'lands after "{saved.lands_after}", which changes the same files'
            )
        review = saved.review if saved else None
        if saved and (not (review.approvers or review.awaits_check) if review else saved.awaits_reviewer):
            idle = "the verdict is in" if review and review.was_asked else "waiting for a reviewer"
            return Position(Stage.IN_REVIEW, since, line or idle)
        if saved and saved.pull_request and (awaited := saved.pull_request.waiting_for):
            stage = Stage.IN_REVIEW if awaited in (Awaited.REVIEW, Awaited.MERGE) else Stage.CHECKING
            return Position(stage, since, line or stored.waiting_text(awaited, saved.pull_request.detail))
        return Position(Stage.CHECKING, since, line or "waiting to land")

    def _awaited(self, serial: int, seen: set[int]) -> Iterator[Chain[CardTask]]:
        """Yield the unfinished tasks that the task `serial` depends on.

        A join task, which exists only to bundle many dependencies, is replaced by the tasks that it bundles.
        """
        for number in self._needs.get(serial, ()):
            if number not in seen and (step := self._loader.steps.get(number)):
                seen.add(number)
                if step.kind == JOIN_KIND:
                    yield from self._awaited(number, seen)
                elif (chain := self._chain_of.get(step.task_id)) and chain.status not in _FINAL:
                    yield chain

    def _load_dependencies(self) -> None:
        """Load the dependencies of the unfinished tasks.

        A dependency may be a join task: a no-op that only waits for other tasks. A second pass loads the
        dependencies of the join tasks.
        """
        loader = self._loader
        for only_joins in (False, True):
            serials = [
                serial
                for serial, step in loader.steps.items()
                if step.row.dependencies
                and step.row.state not in ENDED
                and step.queue in loader.queues
                and only_joins == (step.kind == JOIN_KIND)
            ]
            if serials:
                links = self._tx.all("prerequisites_of_tasks", serials=json_text(serials), limit=_LINKS_MAX)
                for link in links:
                    self._needs.setdefault(link.dependent, []).append(link.dependency)
                missing = {link.dependency for link in links} - loader.steps.keys()
                loader.add(tasks.numbered(self._tx, missing).values())
