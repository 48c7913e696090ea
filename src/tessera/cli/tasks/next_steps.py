"""Suggest what to run next for a task that has ended, or whose children have failed.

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

IDS_SHOWN: Final = 20


def superseded_tasks(store: Tessera, task_ids: Sequence[str]) -> dict[str, str]:
    """Return a reason not to retry, by id, for each change that its issue or pull request has outdated."""
    from tessera.changes.change import Ending
    from tessera.changes.lookups import changes_among

    reasons: dict[str, str] = {}
    named = set(task_ids)
    with suppress(TesseraError):  # the command reports its own result
        for found in changes_among(store, task_ids):
            from tessera.landing.lifecycle.origin import replacement_of
            from tessera.landing.lifecycle.pull_request_state import link_of

            name = found.change.change_id
            reason = ""
            if newer := replacement_of(store, name):
                reason = f"its issue has a newer task, {newer}: follow or retry that one"
            elif found.change.ending is Ending.REJECTED and (link := link_of(found)):
                reason = f"The pull request of {name} is closed. To continue, reopen {link.url}"
            reasons |= dict.fromkeys(named.intersection(found.task_ids) if reason else (), reason)
    return reasons


def failed_retries(store: Tessera, task_ids: Iterable[str]) -> dict[str, str]:
    """Return the id of the latest retry of each task, if that has failed too.

    A change keeps its id through its retries, so a cancelled retry of one also counts.
    """
    from tessera.changes.lookups import find_change

    latest = {}
    for task_id in task_ids:
        with suppress(TesseraError):  # the command reports its own result
            found = find_change(store, task_id)
            task = found.task if found else store.task(task_id, follow=True)
            if task.task_id != task_id and task.state in (("dead", "cancelled") if found else ("dead",)):
                latest[task_id] = task.task_id
    return latest


def hint_at_redo(store: Tessera, dead: Iterable[str]) -> None:
    """Suggest `tessera retry TASK -m COMMENT` for the first of some dead tasks that is a change."""
    from tessera.changes.lookups import changes_among, is_part_of_workflow

    for found in changes_among(store, list(dead)):
        if not is_part_of_workflow(found.change):
            task_id = found.change.change_id
            options.hint(f'To tell the agent what to do differently: tessera retry {task_id} -m "COMMENT"')
            return


def advice_for_retry(store: Tessera, task_id: str) -> str | None:
    """Return advice for a task that a retry has skipped, or None if there is none."""
    from tessera.changes.lookups import find_change, is_part_of_workflow

    try:
        found = find_change(store, task_id)
        task = found.task if found else store.task(task_id, follow=True)
    except TesseraError:  # the command reports its own result
        return None
    if task.state != "done":
        return None
    if found and not is_part_of_workflow(found.change):
        return f'To have it done again: tessera retry {found.change.change_id} -m "COMMENT"'
    return f"To run it again as a new task: tessera retry {task.task_id} --copy"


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
