"""Load one task's details for the team board: its prompt, the agent's output and each merge's result."""

from __future__ import annotations

from msgspec import Struct

from tessera.access.grants import Caller
from tessera.changes import stored
from tessera.changes.cards import Card, CardMaker
from tessera.changes.loading import Loader, by_serial
from tessera.changes.reviews.verdicts import Review
from tessera.changes.stages import Stages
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

    `output` is the JSON output of the agent's latest finished run on the task.
    """

    card: Card
    text: str
    created_at: int
    output: bytes | None
    landings: list[Landing]


def details(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskRef) -> Details:
    """Return the detailed view of a task on the team's kanban board.

    The request may also name one of the task's retries or merge tasks. Raise `NotFound` if the task is not on
    the board.
    """
    loader = Loader(tx, caller)
    row = tasks.readable_task(tx, caller, request.task_id)
    loader.add([row])
    stages = Stages(loader)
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
    outputs = by_serial(tx, "last_outputs", [each for each in chain.tasks if each.row.state == DONE][-1:])
    briefs = by_serial(tx, "short_briefs_of_tasks", [first], chars=10 * SHOWN_CHARS_MAX)
    brief = next((lenient.decode(each.text, dict) for each in briefs.values()), None) or {}
    return Details(
        card=card,
        text=text if isinstance(text := brief.get("do"), str) else "",
        created_at=first.row.created_at,
        output=next((each.text for each in outputs.values()), None),
        landings=[
            _landing(each.task_id, loader.outcomes.get(each.task_id), maker.checkpoints.get(each.row.serial))
            for each in chain.landings
        ],
    )


def _landing(task_id: str, outcome: stored.Outcome | None, saved: stored.Checkpoint | None) -> Landing:
    saved = saved or stored.Checkpoint()
    checks = outcome.checked if isinstance(outcome, stored.Landed) else ()
    if not checks and saved.pull_request and saved.pull_request.checked:
        checks = (saved.pull_request.checked,)
    if not checks and saved.advance and saved.advance.check:
        tested = saved.advance.tested
        checks = (stored.Checked(saved.advance.check, saved.advance.tip, tested.result, tested=tested),)
    return Landing(task_id, outcome, saved.review, checks)
