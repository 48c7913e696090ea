"""Load one task's details for the team board: its prompt, the agent's output and each merge's result."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.changes import stored
from tessera.changes.cards import Card, CardMaker
from tessera.changes.chains import Chain
from tessera.changes.loading import CardTask, Loader, by_serial
from tessera.changes.reviews.verdicts import Review
from tessera.changes.stages import Position, Positions
from tessera.changes.work import Work, work_in
from tessera.core.documents import lenient
from tessera.core.errors import NotFound
from tessera.core.limits import SHOWN_CHARS_MAX
from tessera.core.runtime import Runtime
from tessera.core.states import DONE
from tessera.queue.models import TaskRef
from tessera.queue.state import tasks
from tessera.storage.port import Transaction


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
    row = tasks.readable_task(tx, caller, request.task_id)
    loader.add([row])
    stages = Positions(loader)
    step = loader.steps.get(row.serial)
    ids = {step.task_id, step.requeued_as} if step else set()
    chain = next(
        (each for each in stages.chains if any(one.task_id in ids for one in (*each.tasks, *each.landings))),
        None,
    )
    if chain is None:
        raise NotFound(
            "this task is not on the team board, which shows only the tasks that `tessera up` runs. "
            "Look for it on its queue's page instead"
        )
    maker = CardMaker(loader, stages, [chain])
    first = chain.tasks[0]
    (card,) = maker.cards([(chain, stages.position(chain))])
    briefs = by_serial(tx, "short_briefs_of_tasks", [first], chars=10 * SHOWN_CHARS_MAX)
    brief = next((lenient.decode(each.text, dict) for each in briefs.values()), None) or {}
    return Details(
        card=card,
        text=text if isinstance(text := brief.get("do"), str) else "",
        created_at=first.row.created_at,
        work=_work(tx, chain),
        landings=[
            _landing(each.task_id, loader.outcomes.get(each.task_id), maker.checkpoints.get(each.row.serial))
            for each in chain.landings
        ],
    )


def positions(
    tx: Transaction, runtime: Runtime, caller: Caller, request: Sequence[str]
) -> dict[str, tuple[Chain[CardTask], Position]]:
    """Return the change of each requested task, for the pages that would otherwise show it as done.

    Tasks that belong to no change, or that had nothing to land, are left out.
    """
    loader = Loader(tx, caller)
    loader.add(tasks.tasks_by_id(tx, list(request)).values())
    stages = Positions(loader)
    return {
        task.task_id: (chain, stages.position(chain))
        for chain in stages.chains
        if not chain.is_only_answer
        for task in (*chain.tasks, *chain.landings)
        if task.task_id in request
    }


def _work(tx: Transaction, chain: Chain[CardTask]) -> Work | None:
    finished = [each for each in chain.tasks if each.row.state == DONE]
    if not finished:
        return None
    author = chain.landed_round.task if chain.landed_round else finished[-1]
    outputs = by_serial(tx, "last_outputs", [author, finished[-1]])
    works = {serial: work_in(row.text) for serial, row in outputs.items()}
    changed = works.get(author.row.serial)
    latest = works.get(finished[-1].row.serial)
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
