"""Suggest what to run next for a task that has ended, or whose children have failed.

A coding task is stored as done once its agent has finished. Its work continues in internal tasks: a landing,
which checks and merges the branch, and a further round each time it is sent back to an agent. One of those
can fail although the user's task is done. `resolve` follows them to the overall state of the work.

`dead` is the API's name for a task that has failed permanently.
"""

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
    """Return a reason not to retry, by id, for each task whose forge issue now has a newer task."""
    from tessera.changes.names import POLLING_QUEUE_SUFFIX

    reasons = {}
    with suppress(TesseraError):  # the command reports its own result
        if any(queue.name.endswith(POLLING_QUEUE_SUFFIX) for queue in store.queues()):
            from tessera.landing.lifecycle.origin import replacement_of

            for task_id in task_ids:
                if newer := replacement_of(store, task_id):
                    reasons[task_id] = f"its issue has a newer task, {newer}: follow or retry that one"
    return reasons


def failed_parts(store: Tessera, task_ids: Iterable[str]) -> dict[str, str]:
    """Return the id of the later round or landing at which each coding task has stopped, if there is one."""
    from tessera.changes.names import with_landings
    from tessera.landing.lifecycle.resolution import State, resolve

    retry_ids = {}
    with suppress(TesseraError):  # the command reports its own result
        team_queues = with_landings({queue.name for queue in store.queues()})
        for task_id in task_ids if team_queues else ():
            work = resolve(store, task_id)
            has_stopped = work and work.task and work.task.queue in team_queues and work.state is State.FAILED
            # Only a done task is redirected: repeating the retry of a failed one must start nothing more.
            if work and has_stopped and store.task(task_id).state == "done":
                retry_ids[task_id] = work.retry_id
    return {task_id: retry_id for task_id, retry_id in retry_ids.items() if retry_id and retry_id != task_id}


def failed_retries(store: Tessera, task_ids: Iterable[str]) -> dict[str, str]:
    """Return the id of the latest retry of each task, if that has failed too."""
    latest = {}
    for task_id in task_ids:
        with suppress(TesseraError):  # the command reports its own result
            task = store.task(task_id, follow=True)
            if task.task_id != task_id and task.state == "dead":
                latest[task_id] = task.task_id
    return latest


def own_id(store: Tessera, task_id: str, dead: str) -> str:
    """Return the id to suggest for retrying the failed task `dead`, which belongs to the work of `task_id`.

    That is the user's original task if `tessera retry` would redirect from it to `dead`, and otherwise
    `dead`.
    """
    from tessera.changes.names import original_id

    original = original_id(task_id)
    if original == dead:
        return dead
    redirects_to = failed_parts(store, [original]).get(original)
    return original if redirects_to == dead else dead


def is_internal(task: TaskView) -> bool:
    """Return True for a round, a landing or a plan's task, whose generated input means little to the user."""
    from tessera.changes.names import LANDING_QUEUE_SUFFIX, PLAN_ID_PREFIX, original_id

    is_round = original_id(task.task_id) != task.task_id
    return is_round or task.queue.endswith(LANDING_QUEUE_SUFFIX) or task.task_id.startswith(PLAN_ID_PREFIX)


def hint_at_redo(store: Tessera, dead: Iterable[str]) -> None:
    """Suggest `tessera retry TASK -m COMMENT` for the first of some dead tasks that is a coding agent's."""
    from tessera.changes.steering import is_coding_task

    if task_id := next((dead_id for dead_id in dead if is_coding_task(store, dead_id)), None):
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
        # A landing's input (`brief`) names the task whose branch it merges.
        is_landing = task.kind == LANDING_KIND and isinstance(task.brief, dict)
        work = resolve(store, str(task.brief.get("task")) if is_landing else task_id)
    except TesseraError:  # the command reports its own result
        return None
    rerun = (
        f"To run it again as a new task: tessera retry {task.task_id} --copy" if action == "retry" else None
    )
    if work is None or work.deciding is None:  # neither the task nor a landing was found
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
    failed_ids: list[str] = []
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
            failed_ids += [child.task_id for child in page.children if child.state == "dead"]
            cursor = page.cursor
            more = page.more
    except TesseraError:  # the command has already printed its result
        return
    if states:
        counts = ", ".join(f"{number:,} {state_word(state)}" for state, number in states.most_common())
        options.hint(f"Children: {counts}. List them: tessera tasks children {task.task_id}")
    if failed_ids and task.state == "waiting":
        which = (
            "the failed children"
            if len(failed_ids) <= IDS_SHOWN
            else f"the first {IDS_SHOWN} failed children"
        )
        options.hint(f"Retry {which}: tessera retry {' '.join(failed_ids[:IDS_SHOWN])}")
