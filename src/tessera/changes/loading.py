"""Read many changes in one transaction, for the team board and the tree of a job.

A *change* is a task for a coding agent, with its follow-up tasks: retries, further *rounds* of work, and
*landings*, which check and merge its branch. `Loader` reads them and groups them into one `Chain` per change.
`Positions` then works out each change's state and column. A *job* is a set of tasks that an agent delegated.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator
from typing import Any, Final

from msgspec import Struct

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.changes import problems, stored
from tessera.changes.chains import STOPPED, Chain, Snapshot
from tessera.changes.names import (
    JOIN_KIND,
    LANDING_QUEUE_SUFFIX,
    LEFT_PLAN,
    WITHDRAWN,
    derived_id,
    helper_queues,
    next_round_id,
    original_id,
    with_landings,
)
from tessera.changes.reviews.verdicts import APPROVE
from tessera.changes.state import FINAL_STAGES, Facts, Need, Stage, State, state_of
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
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


class CardTask(Struct, eq=False):
    """A stored task that belongs to a card on the kanban board: an agent's task or a merge task.

    `row` is the task's database row.
    """

    row: TaskRow
    task_id: str
    queue: str
    kind: str
    state: str
    last_error: str | None
    requeued_as: str | None = None


def coding_queues(tx: Transaction, caller: Caller) -> list[str]:
    """Return the names of the team queues that the caller may read.

    A queue such as "work" belongs to a team if its merge queue, "work.landing", also exists. The caller must
    be able to read both.
    """
    queues = tasks.visible_queues(tx, caller)
    return with_landings(
        {
            queue.name
            for queue in queues
            if queue.workspace_id is None and grants.sees_queue(caller, queue.name)
        }
    )


def by_serial(tx: Transaction, statement: str, loaded: Iterable[CardTask], **params: Any) -> dict[int, Any]:
    """Run a SQL statement for the tasks in `loaded`, and return its rows by `serial` (internal task id).

    The statement must return at most one row per task.
    """
    serials = sorted({task.row.serial for task in loaded})
    rows = tx.all(statement, serials=json_text(serials), **params) if serials else []
    return {row.serial: row for row in rows}


class Loader:
    """Loads a team's tasks, along with their follow-up tasks, such as retries and merges.

    Only tasks in team queues that the caller may read are loaded.
    """

    def __init__(self, tx: Transaction, caller: Caller, others: Container[int] = ()) -> None:
        """Prepare to load. `others` has the numbers of further queues that the caller may read."""
        self.tx = tx
        self.queues = coding_queues(tx, caller)
        known = {*self.queues, *helper_queues(self.queues)}
        visible = tasks.visible_queues(tx, caller)
        self.queues += [row.name for row in visible if row.queue in others and row.name not in known]
        self.tasks: dict[int, CardTask] = {}  # by serial
        self.outcomes: dict[str, stored.Outcome] = {}  # by the landing's id
        self._caller = caller
        names = {*self.queues, *(name + LANDING_QUEUE_SUFFIX for name in self.queues)}
        self._names = {
            row.queue: row.name
            for row in visible
            if row.name in names and grants.sees_queue(caller, row.name)
        }
        self._lineages = Lineages(tx)
        self._known: set[str] = set()  # the ids that were loaded or looked for

    def add_queues(self, queues: list[str]) -> bool:
        """Load the tasks in `queues`, up to `TASKS_MAX` per state. Return False if any were left out.

        If there are too many, the oldest unfinished tasks and the newest finished tasks are loaded.
        """
        agent_queues = [number for number, name in self._names.items() if name in queues]
        landing_queues = [
            number
            for number, name in self._names.items()
            if name.removesuffix(LANDING_QUEUE_SUFFIX) in queues and name not in queues
        ]
        wanted = [(agent_queues, [state]) for state in (LEASED, READY, WAITING, DONE, DEAD, CANCELLED)]
        rows: list[TaskRow] = []
        is_complete = True
        for numbers, states in (
            *wanted,
            (landing_queues, [LEASED, READY, WAITING]),
            (landing_queues, [DEAD]),
        ):
            params = dict(
                queues=json_text(numbers), states=json_text(states), kind=None, effect=None, awake_at=None
            )
            if states[0] in (DONE, *FAILED):
                page = self.tx.all("latest_tasks_of", before=_NO_SERIAL, limit=TASKS_MAX + 1, **params)
            else:
                page = self.tx.all("earliest_tasks_of", after=0, limit=TASKS_MAX + 1, **params)
            if len(page) > TASKS_MAX:
                is_complete = False
            rows += page[:TASKS_MAX]
        self.add(rows)
        return is_complete

    def add_active_landings(self) -> None:
        """Load the changes of up to `TASKS_MAX` landings that are queued or running."""
        queues = json_text([number for number, name in self._names.items() if name not in self.queues])
        filters = dict(
            queues=queues, states=json_text([LEASED, READY]), kind=None, effect=None, awake_at=None
        )
        self.add(self.tx.all("earliest_tasks_of", after=0, limit=TASKS_MAX, **filters))

    def add(self, rows: Iterable[TaskRow]) -> None:
        """Load the tasks in `rows` and all related tasks: earlier tries, retries and merge tasks."""
        while new := self._keep(rows):
            requeued = [task.row.serial for task in new if task.row.state in FAILED or task.row.requeued_from]
            self._lineages.load(requeued)
            serials = {member for serial in requeued for member in self._lineages.serials(serial)}
            ids = sorted(self._linked_ids(new) - self._known)
            self._known.update(ids)
            rows = [
                *tasks.numbered(self.tx, serials - self.tasks.keys()).values(),
                *(tasks.tasks_by_id(self.tx, ids).values() if ids else ()),
            ]

    def chains(self) -> list[Chain[CardTask]]:
        """Return one group per user-added task, holding the task, its retries and its merge tasks.

        The oldest group comes first. A group is left out if the caller's API key does not permit the original
        task's kind.
        """
        for serial, task in self.tasks.items():
            current = self.tasks.get(self._lineages.current(serial), task)
            task.requeued_as = None if current is task else current.task_id
        members = {task.task_id: task for _, task in sorted(self.tasks.items())}
        unresolved = {name for name, task in members.items() if task.row.cancel_reason is None}
        replaced = {name for name, task in members.items() if task.row.cancel_reason in LEFT_PLAN}
        snapshot = Snapshot(
            [(task, task.requeued_as) for task in members.values()], self.outcomes, unresolved
        )
        all_chains = snapshot.chains(self.queues, replaced)
        kinds = self._caller.kinds
        return [chain for chain in all_chains if kinds is None or chain.tasks[0].kind in kinds]

    def _keep(self, rows: Iterable[TaskRow]) -> list[CardTask]:
        """Store the rows that are new and in a readable queue, and return them as `CardTask` objects."""
        new = {
            row.serial: CardTask(row, row.task_id, name, row.kind, STATES[row.state], row.last_error)
            for row in rows
            if row.serial not in self.tasks and (name := self._names.get(row.queue))
        }
        self.tasks |= new
        self._known.update(task.task_id for task in new.values())
        return list(new.values())

    def _linked_ids(self, loaded: list[CardTask]) -> set[str]:
        """Return the ids that related tasks would have, and store the outcomes of the finished landings."""
        done = [task for task in loaded if task.row.state == DONE]
        ids = {derived_id("land", task.task_id) for task in done if task.queue in self.queues}
        ids.update(next_round_id(task.task_id) for task in loaded if task.queue in self.queues)
        ids.update(original_id(task.task_id) for task in loaded if ":" in task.task_id)
        ids.update(task.task_id.removeprefix("land:") for task in loaded)
        landings = (task for task in done if task.queue not in self.queues)
        for serial, output in by_serial(self.tx, "last_outputs", landings).items():
            if outcome := stored.outcome_in(lenient.decode(output.text, object)):
                self.outcomes[self.tasks[serial].task_id] = outcome
                if isinstance(outcome, stored.SentBack):
                    ids.add(outcome.sent_back_as)
        return ids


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
        self._chain_of = {task.task_id: chain for chain in self.chains for task in chain.tasks}
        unfinished = [chain.last for chain in self.chains if chain.last.row.state not in ENDED]
        self._progress: dict[int, ProgressRow] = by_serial(
            tx, "progress_of_tasks", (task for task in unfinished if task.row.attempts)
        )
        stopped = [chain.tasks[-1] for chain in self.chains if chain.status in STOPPED]
        self._withdrawn = {
            serial
            for serial, row in by_serial(tx, "overview_of", stopped).items()
            if row.note_kind == "issue_closed"
        }
        queues = json_text(sorted({task.row.queue for task in unfinished}))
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

    def of(self, chain: Chain[CardTask]) -> Position:
        """Return a change's state, with a note on what it is doing or waiting for."""
        row = chain.last.row
        progress = self._progress.get(row.serial)
        is_current = progress and chain.last.state == "leased" and progress.fencing_token == row.fencing_token
        line, fraction = (progress.line or "", progress.fraction) if progress and is_current else ("", None)
        # A task is claimed and released again and again until the work of its dependencies has landed.
        awaited = {} if line else {id(other): other for other in self._awaited(row.serial, seen=set())}
        saved = lenient.decode(progress.checkpoint, stored.Checkpoint) if progress and chain.landing else None
        questions = self._questions.get(row.serial, ())
        facts = Facts(
            questions=questions,
            wait_reason=None if row.wait_reason is None else WAIT_REASONS[row.wait_reason],
            checkpoint=saved or stored.Checkpoint(),
            awaits_dependency=bool(awaited),
            has_failed_dependency=any(question.purpose == "dependency" for question in questions),
            is_withdrawn=chain.tasks[-1].row.serial in self._withdrawn,
        )
        state = state_of(chain, facts)

        if state.stage in FINAL_STAGES:
            return Position(state, row.updated_at, _ending_note(chain, facts))
        if state.question:
            return self._asking(state, state.question, chain.last)
        if state.need is Need.ANSWER:
            return Position(state, row.updated_at, row.park_reason or "")
        if chain.landing:
            return Position(state, row.created_at, self._landing_note(chain.landing, facts.checkpoint, line))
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

    def _asking(self, state: State, question: Question, task: CardTask) -> Position:
        """Return the position of a change whose newest task has an open question."""
        problem = problems.kind_of(question)
        text = problems.description_in(question.question)[1] if problem else question.question
        ask = Ask(
            question_id=question.question_id,
            task_id=task.task_id,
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
            source = "check" if question.queue.endswith(LANDING_QUEUE_SUFFIX) else "agent"
            return Position(
                state, problems.idle_since(question), f"Idle: no output from its {source}", ask=ask
            )
        if problem is problems.Kind.DEPENDENCY:
            if failed := self._chain_of.get(question.subject.get("task", "")):
                return Position(state, since, ask=ask, waits_for=(failed,))
            return Position(state, since, "Needs a task that has failed", ask=ask)
        return Position(state, since, text, ask=ask)

    def _landing_note(self, landing: CardTask, saved: stored.Checkpoint, progress_line: str) -> str:
        if saved.lands_after and landing.state == "ready":
            return f'lands after "{saved.lands_after}", which changes the same files'
        if progress_line:
            return progress_line
        if saved.is_in_review:
            return "waiting for a reviewer agent"
        if saved.pull_request and saved.pull_request.waiting_for:
            return stored.waiting_text(saved.pull_request.waiting_for, saved.pull_request.detail)
        if saved.review and saved.review.was_asked:
            answers = self._tx.all("inputs_of", serial=landing.row.serial)
            answer = lenient.decode(answers[-1].input, dict) if answers else None
            is_approved = saved.review.approvers or (answer or {}).get("decision") == APPROVE
            return "approved, and being checked and landed" if is_approved else "acting on your review"
        return "waiting to land"

    def _awaited(self, serial: int, seen: set[int]) -> Iterator[Chain[CardTask]]:
        """Yield the unfinished tasks that the task `serial` depends on.

        A join task, which exists only to bundle many dependencies, is replaced by the tasks that it bundles.
        """
        for number in self._needs.get(serial, ()):
            if number not in seen and (task := self._loader.tasks.get(number)):
                seen.add(number)
                if task.kind == JOIN_KIND:
                    yield from self._awaited(number, seen)
                elif (chain := self._chain_of.get(task.task_id)) and not chain.has_ended:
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
                for serial, task in loader.tasks.items()
                if task.row.dependencies
                and task.row.state not in ENDED
                and task.queue in loader.queues
                and only_joins == (task.kind == JOIN_KIND)
            ]
            if serials:
                links = self._tx.all("prerequisites_of_tasks", serials=json_text(serials), limit=_LINKS_MAX)
                for link in links:
                    self._needs.setdefault(link.dependent, []).append(link.dependency)
                missing = {link.dependency for link in links} - loader.tasks.keys()
                loader.add(tasks.numbered(self._tx, missing).values())


def _ending_note(chain: Chain[CardTask], facts: Facts) -> str:
    if chain.is_still_landed:
        return f"Its follow-up was {chain.status}"
    if chain.last.state == "cancelled":
        return chain.last.row.cancel_reason or ""
    return WITHDRAWN if facts.is_withdrawn else chain.reason
