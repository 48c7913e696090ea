"""Suggest what to run next for a task that has ended, or whose children have failed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from tessera.cli.common import options
from tessera.core.errors import TesseraError
from tessera.core.states import state_word

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.queue.models import TaskView

IDS_SHOWN: Final = 20


def superseded_tasks(store: Tessera, task_ids: Sequence[str]) -> dict[str, str]:
    """Return why tasks must not be retried, by id, if their issues have newer tasks."""
    from tessera.changes.names import POLLING_QUEUE_SUFFIX

    found = {}
    with suppress(TesseraError):  # the command reports its own result
        if any(queue.name.endswith(POLLING_QUEUE_SUFFIX) for queue in store.queues()):
            from tessera.landing.lifecycle.origin import replacement_of

            for task_id in task_ids:
                if newer := replacement_of(store, task_id):
                    found[task_id] = f"its issue has a newer task, {newer}: follow or retry that one"
    return found


def failed_parts(store: Tessera, task_ids: Iterable[str]) -> dict[str, str]:
    """Return the id of the later round or landing at which each coding task has stopped, if there is one."""
    from tessera.changes.names import with_landings
    from tessera.landing.lifecycle.resolution import State, resolve

    found = {}
    with suppress(TesseraError):  # the command reports its own result
        teams = with_landings({queue.name for queue in store.queues()})
        for task_id in task_ids if teams else ():
            work = resolve(store, task_id)
            has_stopped = work and work.task and work.task.queue in teams and work.state is State.FAILED
            # A script may repeat the retry of a task that has failed itself, and expects no further run.
            if work and has_stopped and store.task(task_id).state == "done":
                found[task_id] = work.retry_id
    return {task_id: part for task_id, part in found.items() if part and part != task_id}


def own_id(store: Tessera, task_id: str, dead: str) -> str:
    """Return the user's own id for `task_id` if retrying that retries the task `dead`, or else `dead`."""
    from tessera.changes.names import original_id

    own = original_id(task_id)
    return own if own != dead and failed_parts(store, [own]).get(own) == dead else dead


def is_internal(task: TaskView) -> bool:
    """Return True if a team has written a task's input, which then means little to its user."""
    from tessera.changes.names import LANDING_QUEUE_SUFFIX, PLAN_ID_PREFIX, original_id

    is_round = original_id(task.task_id) != task.task_id
    return is_round or task.queue.endswith(LANDING_QUEUE_SUFFIX) or task.task_id.startswith(PLAN_ID_PREFIX)


def hint_at_redo(store: Tessera, dead: Iterable[str]) -> None:
    """Suggest `tessera retry TASK -m COMMENT` for the first of some dead tasks that is a coding agent's."""
    from tessera.changes.steering import is_coding_task

    if task_id := next((each for each in dead if is_coding_task(store, each)), None):
        options.hint(f'To tell the agent what to do differently: tessera retry {task_id} -m "COMMENT"')


def advice_for_skipped(store: Tessera, task_id: str, action: str) -> str | None:
    """Return advice for a done task that `action`, "cancel" or "retry", has skipped.

    Return None if there is nothing to suggest, or the task cannot be read.
    """
    from tessera.changes.steering import is_coding_task
    from tessera.core.names import LANDING_KIND
    from tessera.landing.lifecycle.pull_request_state import link_of
    from tessera.landing.lifecycle.resolution import State, resolve

    try:
        task = store.task(task_id, follow=True)
        if task.state != "done":
            return None
        is_landing = task.kind == LANDING_KIND and isinstance(task.brief, dict)
        work = resolve(store, str(task.brief.get("task")) if is_landing else task_id)
    except TesseraError:  # the command reports its own result
        return None
    rerun = (
        f"To run it again as a new task: tessera retry {task.task_id} --copy" if action == "retry" else None
    )
    if work is None or work.deciding is None:
        return rerun
    redo = f'To have it done again: tessera retry {task_id} -m "COMMENT"'
    if work.state in (State.LANDED, State.DONE):
        return redo if action == "retry" and is_coding_task(store, task_id) else rerun
    if work.state is not State.FAILED:
        return f"The work of {task_id} has not landed yet" if action == "retry" else None
    if work.retry_id is None and (link := link_of(store, work.deciding)):
        return f"The pull request of {task_id} is closed. To continue, reopen {link.url}. {redo}"
    if work.retry_id is None:
        return f"The work of {task_id} was rejected, and will not land. {redo}"
    if action == "cancel":
        return f"The work of {task_id} will not land unless you retry it"
    return f"The work of {task_id} did not land. To try again: tessera retry {work.retry_id}"


def hint_at_children(store: Tessera, task_id: str) -> None:
    """Print how many of a task's children are in each state.

    If the task is still waiting and some children have failed, also print the command that retries them.
    """
    if options.wants_json():
        return
    states: Counter[str] = Counter()
    dead: list[str] = []
    try:
        task = store.task(task_id, follow=True)
        cursor = 0
        more = bool(task.children)
        while more:
            page = store.child_results(task.task_id, cursor)
            states.update(
                "waiting" if child.task_id in (page.suspended or ()) else child.state
                for child in page.children
            )
            dead += [child.task_id for child in page.children if child.state == "dead"]
            cursor = page.cursor
            more = page.more
    except TesseraError:  # the command has already printed its result
        return
    if states:
        counts = ", ".join(f"{number:,} {state_word(state)}" for state, number in states.most_common())
        options.hint(f"Children: {counts}. List them: tessera tasks children {task.task_id}")
    if dead and task.state == "waiting":
        which = "the failed children" if len(dead) <= IDS_SHOWN else f"the first {IDS_SHOWN} failed children"
        options.hint(f"Retry {which}: tessera retry {' '.join(dead[:IDS_SHOWN])}")
