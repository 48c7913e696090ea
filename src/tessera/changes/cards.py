"""Build the cards of the team board, one for each change, and the page behind each card.

`loading.py` reads the changes, and gives each a `Position`, which decides its column. A task's *brief* is its
input.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.changes import reading, stored
from tessera.changes.change import Ending, Phase
from tessera.changes.evidence import Evidence
from tessera.changes.loading import Loaded, Loader, Position, Positions, by_serial
from tessera.changes.lookups import phase_at
from tessera.changes.models import Round
from tessera.changes.names import author_name, short_title, with_landing_queues
from tessera.changes.reviews.verdicts import Review
from tessera.changes.rows import Spending
from tessera.changes.state import FINAL_STAGES, Need, Stage
from tessera.changes.work import Work, work_in
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.errors import NotFound
from tessera.core.grouping import group_by
from tessera.core.limits import SHOWN_CHARS_MAX
from tessera.core.runtime import Runtime
from tessera.core.states import DONE, FAILED, LEASED
from tessera.core.task_addresses import SENDER, agent_name
from tessera.core.text.label_text import value_of
from tessera.core.timestamps import rfc3339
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


class _Brief(Struct, frozen=True):
    forge_issue: Issue | None = None


class Card(Struct, frozen=True):
    """The summary of one change on the team's kanban board.

    Attributes:
        task_id: The id of the change.
        last_id: The id of its newest task, which differs after a retry.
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
    is_delegated: bool  # by an agent
    follows: str | None
    followed_by: str | None
    is_dropped: bool  # another attempt was picked
    can_tell: bool  # an agent has it, or will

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
    columns: dict[Stage, list[tuple[Loaded, Position]]] = {stage: [] for stage in Stage}
    names = with_landing_queues(queues)
    changes = [each for each in positions.changes if each.queue in names]
    for each in changes:
        position = positions.of(each)
        columns[position.stage].append((each, position))
    columns[Stage.QUEUED].sort(key=lambda entry: _claim_order(entry[0].row))
    for stage in FINAL_STAGES:
        columns[stage].sort(key=lambda entry: -entry[1].since)
    shown = [
        entry
        for stage in ([request.stage] if request.stage else Stage)
        for entry in columns[stage][request.offset : request.offset + request.limit]
    ]
    maker = CardMaker(loader, positions, changes if request.limit else [])
    cards: dict[Stage, list[Card]] = {stage: [] for stage in Stage}
    for card in maker.cards(shown):
        cards[card.position.stage].append(card)
    counts = {stage: len(entries) for stage, entries in columns.items()}
    newest = max(loader.rows, default=0)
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
    )


def awaiting_approval(tx: Transaction, runtime: Runtime, caller: Caller, request: None) -> list[Card]:
    """Return the cards whose pull requests the user must review or merge. These ask no question."""
    loader = Loader(tx, caller)
    loader.add_landing()
    positions = Positions(loader)
    entries = [(loaded, positions.of(loaded)) for loaded in positions.changes]
    entries = [(loaded, each) for loaded, each in entries if each.state.need is Need.REVIEW and not each.ask]
    return CardMaker(loader, positions, []).cards(entries)


class Landing(Struct, frozen=True):
    """One round's try at merging the agent's branch.

    Attributes:
        number: The number of the round, from 1.
        why: Why the work went back to an agent or was refused, or "".
        approvers: Those of its pull request.
    """

    number: int
    review: Review | None
    checks: tuple[stored.Checked, ...]
    pull_request: stored.Record | None
    why: str = ""
    is_refused: bool = False
    evidence: Evidence | None = None
    approvers: tuple[str, ...] = ()


class _Run(NamedTuple):
    """A round in which an agent has worked. `worker` is empty if the store has not recorded it."""

    number: int
    task_id: str
    worker: str
    saved: stored.Checkpoint


class CardMaker:
    """Builds the cards of the team's kanban board, reading each change's title, agent and cost."""

    def __init__(self, loader: Loader, positions: Positions, changes: Sequence[Loaded]) -> None:
        self._tx = loader.tx
        self._positions = positions
        serials = sorted(serial for each in changes for part in each.parts for serial in part.serials)
        spending = self._tx.all("spending_of_tasks", serials=json_text(serials)) if serials else []
        self._spending: dict[int, list[Spending]] = group_by(spending, lambda row: row.serial)
        self.cost_usd: float = sum(row.cost_usd for row in spending)
        self.unpriced: int = sum(row.unpriced for row in spending)
        self._briefs: dict[int, bytes] = {}  # by serial, as are the following
        self._workers: dict[int, str] = {}
        self._rounds: dict[int, list[Round]] = {}
        self.progress: dict[int, ProgressRow] = {}

    def cards(self, entries: Sequence[tuple[Loaded, Position]]) -> list[Card]:
        """Build a `Card` for each change in `entries`."""
        tx = self._tx
        changes = [each for each, _ in entries]
        awaited = [dependency for _, position in entries for dependency in position.waits_for[:AWAITED_MAX]]
        titled = [each.parts[0].serials[0] for each in (*changes, *awaited)]
        rows = by_serial(tx, "short_briefs_of_tasks", titled, chars=_BRIEF_CHARS_MAX)
        self._briefs = {serial: row.text for serial, row in rows.items()}
        titles = handover.titles_of(tx, sorted(set(titled))) if titled else {}
        parts = [part for each in changes for part in each.parts]
        serials = [serial for part in parts for serial in part.serials]
        self._workers = {serial: row.worker for serial, row in by_serial(tx, "last_workers", serials).items()}
        self.progress = by_serial(tx, "progress_of_tasks", (part.row.serial for part in parts))
        coding = [part.row.serial for part in parts if part.is_coding]
        self._rounds = reading.rounds_of(tx, coding) if coding else {}
        return [self._card(each, position, titles) for each, position in entries]

    def rounds(self, part: Loaded) -> list[Round]:
        """Return the recorded rounds of a change whose card has been built."""
        return self._rounds.get(part.row.serial, [])

    def landings(self, loaded: Loaded) -> list[Landing]:
        """Return the checks and reviews of a change whose card has been built, oldest first."""
        return [landing for part in loaded.parts for landing in self.landings_of_part(part)]

    def landings_of_part(self, part: Loaded) -> list[Landing]:
        """Return the checks and reviews of one stored change."""
        change = part.change
        recorded = {each.number: each for each in self.rounds(part)}
        landings = []
        for number in sorted({*recorded, change.round}):
            record = recorded.get(number, Round(number, ""))
            saved = lenient.decode(bytes(record.landing), stored.Checkpoint)
            is_current = number == change.round and change.phase is Phase.LANDING
            if is_current:
                landings.append(_current_landing(part, saved or self._checkpoint(part), record.why))
            elif saved or (record.why and lenient.decode(bytes(record.output), dict)):
                landings.append(_landing(number, saved or stored.Checkpoint(), record.why or ""))
        return landings

    def has_prices(self, loaded: Loaded) -> bool:
        """Return True if a change has a cost, or all its model calls were recorded as free."""
        return any(row.cost_usd or not row.unpriced for part in loaded.parts for row in self._spent(part))

    def _card(self, loaded: Loaded, position: Position, titles: dict[int, str]) -> Card:
        change = loaded.change
        row = loaded.row
        first = loaded.parts[0]
        agent = ""
        model = ""
        worker_name = ""
        is_unmeasured = False
        for part in loaded.parts:
            spent_in = self._spending_by_phase(part)
            for run in self._runs(part, position):
                spent = spent_in.get((run.number, Phase.WORKING))
                is_unmeasured |= spent is None
                worker_name = agent_name(run.worker, run.task_id, part.queue) or worker_name
                if name := run.saved.program or run.worker.partition("@")[0]:
                    author = author_name(run.worker, run.task_id, part.queue)
                    agent = author if author != run.worker else name
                    model = run.saved.model or (spent.model if spent else "")
            for landing in self.landings_of_part(part):
                if landing.review and landing.review.verdict:
                    is_unmeasured |= (landing.number - 1, Phase.LANDING) not in spent_in
        spending = [spent for part in loaded.parts for spent in self._spent(part)]
        brief = lenient.decode(self._briefs.get(first.serials[0]), _Brief) or _Brief()
        return Card(
            task_id=change.change_id,
            last_id=row.task_id,
            queue=first.queue,
            title=self._title(loaded, titles),
            position=position,
            waits_for=[
                Dependency(
                    other.change.change_id, self._title(other, titles), self._positions.of(other).stage
                )
                for other in position.waits_for[:AWAITED_MAX]
            ],
            agent=agent,
            model="" if model == agent.partition("#")[0] else model,
            cost_usd=sum(spent.cost_usd for spent in spending),
            unpriced=sum(spent.unpriced for spent in spending),
            sent_back=change.round,
            issue=brief.forge_issue,
            pull_request=self._pull_request(loaded),
            can_retry=row.state in FAILED and change.ending is not Ending.DROPPED,
            can_cancel=not loaded.has_ended,
            landed=change.landed,
            worker=worker_name,
            is_unmeasured=is_unmeasured or any(spent.unpriced for spent in spending),
            is_delegated=value_of(first.row.labels, SENDER) is not None,
            follows=change.follows,
            followed_by=change.followed_by,
            is_dropped=change.ending is Ending.DROPPED,
            can_tell=not loaded.has_ended and change.phase is Phase.WORKING,
        )

    def _runs(self, part: Loaded, position: Position) -> list[_Run]:
        """Return the rounds in which an agent has worked, oldest first."""
        runs = {}
        for each in () if part.change.source else self.rounds(part):
            saved = lenient.decode(bytes(each.agent), stored.Checkpoint)
            if each.worker or saved:
                runs[each.number] = _Run(
                    each.number, each.task_id, each.worker or "", saved or stored.Checkpoint()
                )
        if part.change.round not in runs and (current := self._current_run(part, position)):
            runs[current.number] = current
        return list(runs.values())

    def _current_run(self, part: Loaded, position: Position) -> _Run | None:
        """Return the round that a change is in, if an agent has begun it."""
        row = part.row
        change = part.change
        if change.phase is not Phase.WORKING or position.waits_for:
            return None
        progress = self.progress.get(row.serial)
        saved = lenient.decode(progress.checkpoint, stored.Checkpoint) if progress else None
        # After the first round, a task's claims and its last result may be the merge worker's.
        is_first = change.round == 0
        serials = part.serials if is_first else [row.serial] if row.failures else []
        submitters = [(self._workers[serial], serial) for serial in serials if serial in self._workers]
        asked = position.state.question  # a parked task has no result yet
        worker = row.worker or (asked and asked.asked_by) or ""
        task_id = row.task_id
        if submitters and not worker:
            worker, serial = submitters[-1]
            task_id = part.task_ids[part.serials.index(serial)]
        has_begun = worker or saved or row.state == LEASED or (is_first and row.attempts > row.parks)
        return _Run(change.round, task_id, worker, saved or stored.Checkpoint()) if has_begun else None

    def _spent(self, part: Loaded) -> list[Spending]:
        return [row for serial in part.serials for row in self._spending.get(serial, ())]

    def _spending_by_phase(self, part: Loaded) -> dict[tuple[int, Phase], Spending]:
        """Return the last spending in each phase of each round. It precedes the move that ends its phase."""
        rounds = self.rounds(part)
        return {phase_at(part.change, rounds, rfc3339(row.created_at - 1)): row for row in self._spent(part)}

    def _checkpoint(self, part: Loaded) -> stored.Checkpoint:
        progress = self.progress.get(part.row.serial)
        saved = lenient.decode(progress.checkpoint, stored.Checkpoint) if progress else None
        return saved or stored.Checkpoint()

    def _pull_request(self, loaded: Loaded) -> stored.Record | None:
        change = loaded.change
        records = [change.returned.pull_request if change.returned else None]
        records += [landing.pull_request for landing in self.landings(loaded)]
        if opened := [record for record in records if record and record.number is not None]:
            return opened[-1]
        url = change.landed.pull_request if change.landed else None
        return stored.Record("", url=url) if url else None

    def _title(self, loaded: Loaded, titles: dict[int, str]) -> str:
        serial = loaded.parts[0].serials[0]
        brief = lenient.decode(self._briefs.get(serial), object)
        return short_title(titles.get(serial, ""), brief) or loaded.change.change_id


def _claim_order(row: TaskRow) -> tuple[int, int, str]:
    return -row.priority, row.created_at, row.task_id


def _landing(number: int, saved: stored.Checkpoint, why: str) -> Landing:
    checks: tuple[stored.Checked, ...] = ()
    if saved.pull_request and saved.pull_request.checked:
        checks = (saved.pull_request.checked,)
    elif saved.advance and saved.advance.check:
        tested = saved.advance.tested
        checks = (stored.Checked(saved.advance.check, saved.advance.tip, tested.result, tested=tested),)
    record = saved.pull_request.record if saved.pull_request else None
    return Landing(number + 1, saved.review, checks, record, why, evidence=saved.evidence)


def _current_landing(part: Loaded, saved: stored.Checkpoint, why: str | None) -> Landing:
    change = part.change
    landing = _landing(change.round, saved, why or "")
    if change.landed:
        return replace(
            landing, checks=change.landed.checked or landing.checks, approvers=change.landed.approvers
        )
    if change.ending is Ending.REJECTED:
        return replace(landing, why=part.row.cancel_reason or "", is_refused=True)
    if change.ending is Ending.KEPT and change.returned:  # its workflow runs the next round
        return replace(landing, why=change.returned.why)
    return landing


class Details(Struct, frozen=True):
    """The detailed view of a change on the team board: its summary, prompt, and checks and reviews.

    `work` has the agent's latest answer and its latest diff.
    """

    card: Card
    text: str
    created_at: int
    work: Work | None
    landings: list[Landing]
    accepted_by: str | None
    part_ids: list[str]  # of the stored changes that it stands for


def details(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskRef) -> Details:
    """Return the detailed view of the change of any task. Raise `NotFound` if it is not on the board."""
    loader = Loader(tx, caller)
    positions, loaded = _load(loader, tasks.readable_task(tx, caller, request.task_id))
    maker = CardMaker(loader, positions, [loaded])
    (card,) = maker.cards([(loaded, positions.of(loaded))])
    first = loaded.parts[0].serials[0]
    briefs = by_serial(tx, "short_briefs_of_tasks", [first], chars=10 * SHOWN_CHARS_MAX)
    brief = next((lenient.decode(brief_row.text, dict) for brief_row in briefs.values()), None) or {}
    return Details(
        card=card,
        text=text if isinstance(text := brief.get("do"), str) else "",
        created_at=tasks.numbered(tx, {first})[first].created_at,
        work=_work(tx, loaded, maker),
        landings=maker.landings(loaded),
        accepted_by=loaded.change.accepted_by,
        part_ids=[part.row.task_id for part in loaded.parts],
    )


def card_of(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskRef) -> Card:
    """Return the card of any task, even if its queue is not a team's, as with the tasks of a job."""
    row = tasks.readable_task(tx, caller, request.task_id)
    loader = Loader(tx, caller, {row.queue})
    positions, loaded = _load(loader, row)
    return CardMaker(loader, positions, [loaded]).cards([(loaded, positions.of(loaded))])[0]


def _load(loader: Loader, row: TaskRow) -> tuple[Positions, Loaded]:
    loader.add([row])
    positions = Positions(loader)
    for each in positions.changes:
        if row.serial in each.serials:
            return positions, each
    raise NotFound(
        "this task is not on the team board, which shows only the tasks that `tessera up` runs. "
        "Look for it on its queue's page instead"
    )


def changes_of(
    tx: Transaction, runtime: Runtime, caller: Caller, request: Sequence[str]
) -> dict[str, tuple[Loaded, Position]]:
    """Return the change of each requested task, for the pages that list tasks of any kind.

    Tasks that are not changes, or that only gave an answer, are left out.
    """
    loader = Loader(tx, caller)
    loader.add(tasks.tasks_by_id(tx, list(request)).values())
    positions = Positions(loader)
    return {
        task_id: (each, positions.of(each))
        for each in positions.changes
        if not is_only_answer(each)
        for part in each.parts
        for task_id in part.task_ids
        if task_id in request
    }


def is_only_answer(loaded: Loaded) -> bool:
    """Return True if a task has ended with nothing to land, and no person had to accept that."""
    change = loaded.change
    return loaded.row.state == DONE and change.ending in (None, Ending.UNCHANGED) and not change.accepted_by


def _work(tx: Transaction, loaded: Loaded, maker: CardMaker) -> Work | None:
    """Return the agent's latest output. A worker that reports no rounds has only its task's result."""
    outputs = [each.output for part in loaded.parts for each in maker.rounds(part)]
    if work := next(filter(None, map(work_in, reversed(outputs))), None):
        return work
    results = by_serial(tx, "last_outputs", [loaded.row.serial] if loaded.row.state == DONE else [])
    return next((work_in(row.text) for row in results.values()), None)
