"""Read the facts about loaded changes, and describe the state of each for its card."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from tessera.changes import problems, stored
from tessera.changes.chains import STOPPED, Chain
from tessera.changes.loading import TASKS_MAX, CardTask, Loader, by_serial
from tessera.changes.names import JOIN_KIND, LANDING_QUEUE_SUFFIX, WITHDRAWN
from tessera.changes.state import FINAL_STAGES, Facts, Stage, State, state_of
from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.documents import lenient
from tessera.core.states import CHILDREN, ENDED, WAIT_REASONS
from tessera.core.times.timestamps import instant_us
from tessera.queue.lifecycle import handover
from tessera.queue.models import Question
from tessera.queue.rows import ProgressRow
from tessera.queue.state import tasks

_LINKS_MAX: Final = 10 * TASKS_MAX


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
    waits_for: tuple[Chain[CardTask], ...] = ()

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
        self.chains = loader.chains()
        self._chain_of = {step.task_id: chain for chain in self.chains for step in chain.tasks}
        unfinished = [chain.last for chain in self.chains if chain.last.row.state not in ENDED]
        self._progress: dict[int, ProgressRow] = by_serial(
            tx, "progress_of_tasks", (step for step in unfinished if step.row.attempts)
        )
        stopped = [chain.tasks[-1] for chain in self.chains if chain.status in STOPPED]
        self._withdrawn = {
            serial
            for serial, row in by_serial(tx, "overview_of", stopped).items()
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
        self._questions: dict[int, list[Question]] = {}  # by serial
        for row in handover.question_rows(tx, [number.value for number in numbers]) if numbers else ():
            self._questions.setdefault(row.serial, []).append(handover.question(row, tx.now))

    def position(self, chain: Chain[CardTask]) -> Position:
        """Return a change's state, with a note on what it is doing or waiting for."""
        row = chain.last.row
        progress = self._progress.get(row.serial)
        is_current = progress and chain.last.state == "leased" and progress.fencing_token == row.fencing_token
        line, fraction = (progress.line or "", progress.fraction) if progress and is_current else ("", None)
        # A task is claimed and released again and again until the work of its dependencies has landed.
        awaited = {} if line else {id(each): each for each in self._awaited(row.serial, set())}
        saved = lenient.decode(progress.checkpoint, stored.Checkpoint) if progress and chain.landing else None
        questions = self._questions.get(row.serial, ())
        facts = Facts(
            questions=questions,
            wait_reason=None if row.wait_reason is None else WAIT_REASONS[row.wait_reason],
            checkpoint=saved or stored.Checkpoint(),
            awaits_dependency=bool(awaited),
            has_failed_dependency=any(each.purpose == "dependency" for each in questions),
            is_withdrawn=chain.tasks[-1].row.serial in self._withdrawn,
        )
        state = state_of(chain, facts)

        if state.stage in FINAL_STAGES:
            return Position(state, row.updated_at, _ending_note(chain, facts))
        if state.question:
            return self._asking(state, state.question, chain.last)
        if state.stage is Stage.NEEDS_YOU:
            return Position(state, row.updated_at, row.park_reason or "")
        if chain.landing:
            return Position(state, row.created_at, _landing_note(chain.landing, facts.checkpoint, line))
        if state.stage is Stage.BLOCKED and row.wait_reason == CHILDREN:
            note = f"Waits for {row.pending_children:,} of {row.children:,} subtasks"
            return Position(state, row.updated_at, note)
        if state.stage is Stage.BLOCKED:
            note = "" if awaited else "Waits for other tasks"
            return Position(state, row.created_at, note, waits_for=tuple(awaited.values()))
        if state.stage is Stage.WORKING:
            return Position(state, row.claimed_at or row.updated_at, line, fraction)
        note = f"Will be retried: {redact(row.last_error)}" if row.failures and row.last_error else ""
        return Position(state, row.created_at, note)

    def _asking(self, state: State, asked: Question, task: CardTask) -> Position:
        problem = problems.kind_of(asked)
        text = problems.description_in(asked.question)[1] if problem else asked.question
        ask = Ask(
            question_id=asked.question_id,
            task_id=task.task_id,
            text=text,
            is_parked=asked.park is not None,
            is_review=asked.purpose == "review",
            problem=problem,
            is_acceptance=asked.purpose == "acceptance",
        )
        since = instant_us(asked.asked_at)
        if ask.is_review:
            return Position(state, since, "waiting for your review", ask=ask)
        if problem is problems.Kind.IDLE:
            source = "check" if asked.queue.endswith(LANDING_QUEUE_SUFFIX) else "agent"
            return Position(state, problems.idle_since(asked), f"Idle: no output from its {source}", ask=ask)
        if problem is problems.Kind.DEPENDENCY:
            if failed := self._chain_of.get(asked.subject.get("task", "")):
                return Position(state, since, ask=ask, waits_for=(failed,))
            return Position(state, since, "Needs a task that has failed", ask=ask)
        return Position(state, since, text, ask=ask)

    def _awaited(self, serial: int, seen: set[int]) -> Iterator[Chain[CardTask]]:
        """Yield the unfinished tasks that the task `serial` depends on.

        A join task, which exists only to bundle many dependencies, is replaced by the tasks that it bundles.
        """
        for number in self._needs.get(serial, ()):
            if number not in seen and (step := self._loader.steps.get(number)):
                seen.add(number)
                if step.kind == JOIN_KIND:
                    yield from self._awaited(number, seen)
                elif (chain := self._chain_of.get(step.task_id)) and not chain.has_ended:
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


def _ending_note(chain: Chain[CardTask], facts: Facts) -> str:
    if chain.last.state == "cancelled":
        return chain.last.row.cancel_reason or ""
    return WITHDRAWN if facts.is_withdrawn else chain.reason


def _landing_note(landing: CardTask, saved: stored.Checkpoint, progress_line: str) -> str:
    if saved.lands_after and landing.state == "ready":
        return f'lands after "{saved.lands_after}", which changes the same files'
    if progress_line:
        return progress_line
    if saved.is_in_review:
        return "the verdict is in" if saved.review and saved.review.was_asked else "waiting for a reviewer"
    if saved.pull_request and saved.pull_request.waiting_for:
        return stored.waiting_text(saved.pull_request.waiting_for, saved.pull_request.detail)
    return "waiting to land"
