"""Build the cards of the team board, one for each change, and the page behind each card.

A *change* is a coding task with all that follows until its work is merged. Its `Chain` has the agent's task
of each *round* of work, and the *landings*: the tasks that check and merge its branch. `loading.py` reads
these, and gives each change a `Position`, which decides its column. A task's *brief* is its input.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.changes import stored
from tessera.changes.chains import Chain
from tessera.changes.loading import CardTask, Loader, Position, Positions, by_serial
from tessera.changes.names import RETURNED, Cause, author_name, round_of, short_title
from tessera.changes.reviews.verdicts import Review
from tessera.changes.state import FINAL_STAGES, Need, Stage
from tessera.changes.work import Work, work_in
from tessera.core.documents import lenient
from tessera.core.errors import NotFound
from tessera.core.limits import SHOWN_CHARS_MAX
from tessera.core.runtime import Runtime
from tessera.core.states import DONE, ENDED, FAILED
from tessera.core.task_addresses import ORIGIN, agent_name
from tessera.queue.lifecycle import handover
from tessera.queue.models import TaskRef
from tessera.queue.rows import ProgressRow, TaskRow
from tessera.queue.state import tasks
from tessera.storage.port import Transaction

AWAITED_MAX: Final = 3  # dependencies that a card names
_BRIEF_CHARS_MAX: Final = 100_000  # a longer brief is not read


class Dependency(Struct, frozen=True):
    """A task that another one waits for."""

    task_id: str
    title: str
    stage: Stage


class Issue(Struct, frozen=True):
    """The forge issue from which a task was created."""

    repository: str
    number: int
    url: str

    @property
    def link(self) -> str | None:
        """The issue's URL, or None unless it is an HTTP or HTTPS URL."""
        return stored.Record("", url=self.url).link


class _Returned(Struct, frozen=True):
    causes: tuple[str, ...] = ()


class _Brief(Struct, frozen=True):
    forge_issue: Issue | None = None
    returned: _Returned = field(default=_Returned(), name=RETURNED)


class Card(Struct, frozen=True):
    """The summary of one user-added task on the team's kanban board.

    Attributes:
        task_id: The id of the original task.
        last_id: The id of the latest task for this work, such as a retry or the task that merges the branch.
            That task decides the card's column.
    """

    task_id: str
    last_id: str
    queue: str
    title: str
    position: Position
    waits_for: list[Dependency]
    agent: str
    model: str
    cost_usd: float
    unpriced: int
    sent_back: int
    issue: Issue | None
    pull_request: stored.Record | None
    can_retry: bool
    can_cancel: bool
    landed: stored.Landed | None
    worker: str  # the name of a started agent, or else the full name of the agent's worker
    is_unmeasured: bool  # an agent or a reviewer has worked, but reported no priced usage
    is_delegated: bool

    @property
    def worth_reading(self) -> tuple[stored.Excerpt, ...]:
        """The tests that its landed work changes, removes or skips."""
        return self.landed.worth_reading if self.landed else ()


class AskBoard(Struct, frozen=True):
    """A request for the team's kanban board.

    Each column returns at most `limit` task cards, after skipping `offset`. If `stage` is set, only that
    column's cards are returned.
    """

    limit: int
    queue: str | None = None
    stage: Stage | None = None
    offset: int = 0


class Board(Struct, frozen=True):
    """The team's kanban board: task cards and counts for each column (`Stage`).

    `is_complete` is false if there were too many tasks to load, so `counts` and `cost_usd` may be too low.
    """

    queues: list[str]  # of all teams that the caller can see
    counts: dict[Stage, int]
    cards: dict[Stage, list[Card]]
    cost_usd: float
    unpriced: int
    is_complete: bool
    newest: int  # the highest serial
    needs: Counter[Need]  # the tasks that need the user
    states: Counter[str]  # the same tasks by the nearest state of a plain task, for headline figures

    @property
    def total(self) -> int:
        """The number of tasks on the board, excluding cancelled and rejected ones."""
        return sum(self.counts.values()) - self.counts[Stage.CANCELLED] - self.counts[Stage.REJECTED]


def board(tx: Transaction, runtime: Runtime, caller: Caller, request: AskBoard) -> Board:
    """Return the kanban board that shows the progress of the agents' tasks.

    `request.queue` limits the board to one team's queue. Raise `NotFound` if the caller can see no team
    with that queue.
    """
    loader = Loader(tx, caller)
    if request.queue is not None and request.queue not in loader.queues:
        raise NotFound(f"no team uses the queue {request.queue}; check the queue's name")
    queues = [request.queue] if request.queue else loader.queues
    is_complete = not queues or loader.add_queues(queues)
    positions = Positions(loader)
    columns: dict[Stage, list[tuple[Chain[CardTask], Position]]] = {stage: [] for stage in Stage}
    chains = [chain for chain in positions.chains if chain.tasks[0].queue in queues]
    for chain in chains:
        position = positions.of(chain)
        columns[position.stage].append((chain, position))
    columns[Stage.QUEUED].sort(key=lambda entry: _claim_order(entry[0].last))
    for stage in FINAL_STAGES:
        columns[stage].sort(key=lambda entry: -entry[1].since)
    shown = [
        entry
        for stage in ([request.stage] if request.stage else Stage)
        for entry in columns[stage][request.offset : request.offset + request.limit]
    ]
    maker = CardMaker(loader, positions, chains if request.limit else [])
    cards: dict[Stage, list[Card]] = {stage: [] for stage in Stage}
    for card in maker.cards(shown):
        cards[card.position.stage].append(card)
    counts = {stage: len(entries) for stage, entries in columns.items()}
    newest = max(loader.tasks, default=0)
    states = [position.state for entries in columns.values() for _, position in entries]
    return Board(
        loader.queues,
        counts,
        cards,
        maker.cost_usd,
        maker.unpriced,
        is_complete,
        newest,
        Counter(state.need for state in states if state.need),
        Counter(state.counted_as for state in states),
    )


def awaiting_approval(tx: Transaction, runtime: Runtime, caller: Caller, request: None) -> list[Card]:
    """Return the cards whose pull requests the user must review or merge. These ask no question."""
    loader = Loader(tx, caller)
    loader.add_active_landings()
    positions = Positions(loader)
    entries = [(chain, positions.of(chain)) for chain in positions.chains]
    entries = [(chain, each) for chain, each in entries if each.state.need is Need.REVIEW and not each.ask]
    return CardMaker(loader, positions, []).cards(entries)


class CardMaker:
    """Builds the task cards of the team's kanban board, reading each task's title, agent and cost."""

    def __init__(self, loader: Loader, positions: Positions, chains: Sequence[Chain[CardTask]]) -> None:
        self._loader = loader
        self._positions = positions
        loaded = (task for chain in chains for task in (*chain.tasks, *chain.landings) if task.row.attempts)
        self._spending = by_serial(loader.tx, "spending_of_tasks", loaded)
        self.cost_usd: float = sum(row.cost_usd for row in self._spending.values())
        self.unpriced: int = sum(row.unpriced for row in self._spending.values())
        self._briefs: dict[int, bytes] = {}  # by serial
        self.checkpoints: dict[int, stored.Checkpoint] = {}  # of the cards' tasks and landings, by serial
        self.progress: dict[int, ProgressRow] = {}  # the rows of those checkpoints

    def cards(self, entries: Sequence[tuple[Chain[CardTask], Position]]) -> list[Card]:
        """Build a `Card` (a task's summary on the kanban board) for each task in `entries`."""
        tx = self._loader.tx
        chains = [chain for chain, _ in entries]
        awaited = [dependency for _, position in entries for dependency in position.waits_for[:AWAITED_MAX]]
        first_tasks = [chain.tasks[0] for chain in (*chains, *awaited)]
        described = (*first_tasks, *(chain.tasks[-1] for chain in chains))
        rows = by_serial(tx, "short_briefs_of_tasks", described, chars=_BRIEF_CHARS_MAX)
        self._briefs = {serial: row.text for serial, row in rows.items()}
        titles = self._titles(first_tasks)
        started = [task for chain in chains for task in (*chain.tasks, *chain.landings) if task.row.attempts]
        workers = {serial: row.worker for serial, row in by_serial(tx, "last_workers", started).items()}
        self.progress = by_serial(tx, "progress_of_tasks", started)
        for serial, row in self.progress.items():
            if saved := lenient.decode(row.checkpoint, stored.Checkpoint):
                self.checkpoints[serial] = saved
        return [self._card(chain, position, titles, workers) for chain, position in entries]

    def _card(
        self, chain: Chain[CardTask], position: Position, titles: dict[str, str], workers: dict[int, str]
    ) -> Card:
        first = chain.tasks[0]
        last = chain.last
        last_round = max(round_of(task.task_id)[0] for task in chain.tasks)
        agent = ""
        model = ""
        worker_name = ""
        causes = reversed(self._brief(chain.tasks[-1]).returned.causes)
        # `causes` is newest first. A resumed round only follows up on a pull request, so no agent works in
        # it.
        agentless_rounds = {last_round - age for age, cause in enumerate(causes) if cause == Cause.RESUMED}
        worked = (task for task in chain.tasks if round_of(task.task_id)[0] not in agentless_rounds)
        for task in () if position.waits_for else sorted(worked, key=lambda task: task.row.serial):
            serial = task.row.serial
            saved = self.checkpoints.get(serial, stored.Checkpoint())
            spent = self._spending.get(serial)
            asked = position.state.question if task is last else None  # a parked task has no result yet
            worker_id = task.row.worker or workers.get(serial) or (asked and asked.asked_by) or ""
            started_name = agent_name(worker_id, task.task_id, task.queue)
            worker_name = started_name or worker_name
            worker = worker_id.partition("@")[0]
            if saved.program or worker:
                author = author_name(worker_id, task.task_id, task.queue)
                agent = author if author != worker_id else saved.program or worker
                model = saved.model or (spent.model if spent else "")
        spending = [self._spending.get(task.row.serial) for task in (*chain.tasks, *chain.landings)]
        paid = [
            task
            for task in chain.tasks
            if task.row.attempts and round_of(task.task_id)[0] not in agentless_rounds
        ]
        if position.waits_for:  # the last task was only claimed and released again
            paid = paid[:-1]
        paid += [task for task in chain.landings if self._is_reviewed(task)]
        return Card(
            task_id=first.task_id,
            last_id=last.task_id,
            queue=first.queue,
            title=titles[first.task_id],
            position=position,
            waits_for=[
                Dependency(
                    awaited.tasks[0].task_id,
                    titles[awaited.tasks[0].task_id],
                    self._positions.of(awaited).stage,
                )
                for awaited in position.waits_for[:AWAITED_MAX]
            ],
            agent=agent,
            model="" if model == agent.partition("#")[0] else model,
            cost_usd=sum(spent.cost_usd for spent in spending if spent),
            unpriced=sum(spent.unpriced for spent in spending if spent),
            sent_back=max(0, last_round - len(agentless_rounds)),
            issue=self._brief(first).forge_issue,
            pull_request=self._pull_request(chain),
            can_retry=last.row.state in FAILED and not chain.is_still_landed,
            can_cancel=last.row.state not in ENDED,
            landed=chain.shown_landed,
            worker=worker_name,
            is_unmeasured=any(task.row.serial not in self._spending for task in paid)
            or any(spent.unpriced for spent in spending if spent),
            is_delegated=ORIGIN in (first.row.labels or ""),
        )

    def landing(self, task: CardTask) -> Landing:
        """Return the checks, the review and the outcome of a landing whose card has been built."""
        outcome = self._loader.outcomes.get(task.task_id)
        return _landing(task.task_id, outcome, self.checkpoints.get(task.row.serial))

    def has_prices(self, chain: Chain[CardTask]) -> bool:
        """Return True if a task has a cost, or all its model calls were recorded as free."""
        spending = [
            row for task in (*chain.tasks, *chain.landings) if (row := self._spending.get(task.row.serial))
        ]
        return any(row.cost_usd or not row.unpriced for row in spending)

    def _is_reviewed(self, landing: CardTask) -> bool:
        saved = self.checkpoints.get(landing.row.serial)
        return bool(saved and saved.review and saved.review.verdict)

    def _brief(self, task: CardTask) -> _Brief:
        return lenient.decode(self._briefs.get(task.row.serial), _Brief) or _Brief()

    def _pull_request(self, chain: Chain[CardTask]) -> stored.Record | None:
        for landing in reversed(chain.landings):
            saved = self.checkpoints.get(landing.row.serial)
            if saved and saved.pull_request and saved.pull_request.record.number is not None:
                return saved.pull_request.record
            if landing.row.state == DONE:
                outcome = self._loader.outcomes.get(landing.task_id)
                if isinstance(outcome, stored.Landed) and outcome.pull_request:
                    return stored.Record("", url=outcome.pull_request)
        return None

    def _titles(self, loaded: Sequence[CardTask]) -> dict[str, str]:
        tx = self._loader.tx
        full = handover.titles_of(tx, sorted({task.row.serial for task in loaded})) if loaded else {}
        briefs = {serial: lenient.decode(text, object) for serial, text in self._briefs.items()}
        return {
            task.task_id: short_title(full.get(task.row.serial, ""), briefs.get(task.row.serial))
            or task.task_id
            for task in loaded
        }


def _claim_order(task: CardTask) -> tuple[int, int, str]:
    return -task.row.priority, task.row.created_at, task.task_id


class Landing(Struct, frozen=True):
    """One try at merging the agent's branch. `outcome` is None until the merge task has finished."""

    task_id: str
    outcome: stored.Outcome | None
    review: Review | None
    checks: tuple[stored.Checked, ...]


class Details(Struct, frozen=True):
    """The detailed view of a task on the team board: its summary, prompt and merge history.

    `work` has the agent's latest answer, and the diff that has landed or else its latest one.
    """

    card: Card
    text: str
    created_at: int
    work: Work | None
    landings: list[Landing]


def details(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskRef) -> Details:
    """Return the detailed view of a task on the team's kanban board.

    The request may also name one of the task's retries or merge tasks. Raise `NotFound` if the task is not on
    the board.
    """
    loader = Loader(tx, caller)
    positions, chain = _load_chain(loader, tasks.readable_task(tx, caller, request.task_id))
    maker = CardMaker(loader, positions, [chain])
    first = chain.tasks[0]
    (card,) = maker.cards([(chain, positions.of(chain))])
    briefs = by_serial(tx, "short_briefs_of_tasks", [first], chars=10 * SHOWN_CHARS_MAX)
    brief = next((lenient.decode(brief_row.text, dict) for brief_row in briefs.values()), None) or {}
    return Details(
        card=card,
        text=text if isinstance(text := brief.get("do"), str) else "",
        created_at=first.row.created_at,
        work=_work(tx, chain),
        landings=[maker.landing(landing) for landing in chain.landings],
    )


def card_of(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskRef) -> Card:
    """Return the card of any task, even if its queue is not a team's, as with the tasks of a job."""
    row = tasks.readable_task(tx, caller, request.task_id)
    loader = Loader(tx, caller, {row.queue})
    positions, chain = _load_chain(loader, row)
    return CardMaker(loader, positions, [chain]).cards([(chain, positions.of(chain))])[0]


def _load_chain(loader: Loader, row: TaskRow) -> tuple[Positions, Chain[CardTask]]:
    loader.add([row])
    positions = Positions(loader)
    task = loader.tasks.get(row.serial)
    ids = {task.task_id, task.requeued_as} if task else set()
    for chain in positions.chains:
        if any(member.task_id in ids for member in (*chain.tasks, *chain.landings)):
            return positions, chain
    raise NotFound(
        "this task is not on the team board, which shows only the tasks that `tessera up` runs. "
        "Look for it on its queue's page instead"
    )


def changes_of(
    tx: Transaction, runtime: Runtime, caller: Caller, request: Sequence[str]
) -> dict[str, tuple[Chain[CardTask], Position]]:
    """Return the change of each requested task, for the pages that would otherwise show it as done.

    Tasks that belong to no change, or that had nothing to land, are left out.
    """
    loader = Loader(tx, caller)
    loader.add(tasks.tasks_by_id(tx, list(request)).values())
    positions = Positions(loader)
    return {
        task.task_id: (chain, positions.of(chain))
        for chain in positions.chains
        if not chain.is_only_answer
        for task in (*chain.tasks, *chain.landings)
        if task.task_id in request
    }


def _work(tx: Transaction, chain: Chain[CardTask]) -> Work | None:
    """Return the diff of the round that has landed, or else of the latest one, with the latest answer."""
    finished = [task for task in chain.tasks if task.row.state == DONE]
    if not finished:
        return None
    author = chain.shown_round.task if chain.shown_round else finished[-1]
    newest = author if chain.is_still_landed else finished[-1]
    outputs = by_serial(tx, "last_outputs", [author, newest])
    works = {serial: work_in(row.text) for serial, row in outputs.items()}
    changed = works.get(author.row.serial)
    latest = works.get(newest.row.serial)
    return replace(changed, answer=latest.answer) if changed and latest else changed or latest


def _landing(task_id: str, outcome: stored.Outcome | None, saved: stored.Checkpoint | None) -> Landing:
    saved = saved or stored.Checkpoint()
    checks = outcome.checked if isinstance(outcome, stored.Landed) else ()
    if not checks and saved.pull_request and saved.pull_request.checked:
        checks = (saved.pull_request.checked,)
    if not checks and saved.advance and saved.advance.check:
        tested = saved.advance.tested
        checks = (stored.Checked(saved.advance.check, saved.advance.tip, tested.result, tested=tested),)
    return Landing(task_id, outcome, saved.review, checks)
