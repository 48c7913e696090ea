"""Print hints about a parent task's children after `tessera logs` or `tessera retry`."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from tessera.cli.common import options
from tessera.core.errors import TesseraError
from tessera.core.states import state_word

if TYPE_CHECKING:
    from tessera.library import Tessera

IDS_SHOWN: Final = 20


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
