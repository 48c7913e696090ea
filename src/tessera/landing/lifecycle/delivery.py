"""Decide whether a task that delivered nothing counts as finished, or needs a person's acceptance.

Why: docs/decisions/coding-agents.md#a-task-that-delivers-nothing-needs-acceptance
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from tessera.changes import acceptance
from tessera.changes.change import DELIVERED, Change, Ending
from tessera.changes.lookups import find_change
from tessera.changes.stored import MERGES_BASE
from tessera.core.task_addresses import sender_of
from tessera.core.text.safe_text import shortened
from tessera.library import Tessera
from tessera.queue.models import TaskView

if TYPE_CHECKING:
    from tessera.changes.models import StoredChange

MESSAGE_CHARS_MAX: Final = 1_200


def is_empty(output: Any) -> bool:
    """Return True if an agent's output has no commit, or only commits that leave every file as it was.

    An output without a commit or an `outcome` is from a release that accepted all such tasks.
    """
    if isinstance(output, dict) and output.get(MERGES_BASE):
        return False
    match output:
        case {"answer": _, "branch": None, "outcome": _} | {"commit": _, "base": _, "files": []}:
            return True
    return False


def is_exempt(
    store: Tessera, task: TaskView, change: Change, *, exit_decides: bool, has_diff: bool = False
) -> bool:
    """Return True if a change need not deliver anything.

    That holds for a report, if subtasks did the work, and if the agent's exit decides and no round had
    a diff. It also holds without a diff if the task has a sender, who is notified.
    """
    if isinstance(task.brief, dict) and task.brief.get(acceptance.REPORT) is True:
        return True
    if sender_of(task.labels) and not has_diff:
        return True
    returned = change.returned
    if exit_decides and not (has_diff or (returned and returned.branch)):
        return True
    if returned:
        return False
    endings = {subtask.change.ending for subtask in subtasks(store, task)}
    return Ending.LANDED in endings and endings <= DELIVERED


def subtasks(store: Tessera, task: TaskView) -> Iterator[StoredChange]:
    """Yield the subtasks of `task`, and theirs if they were delivered without landing anything."""
    for subtask in filter(None, (find_change(store, child) for child in task.children)):
        yield subtask
        if subtask.change.ending in (Ending.UNCHANGED, Ending.KEPT):
            yield from subtasks(store, subtask.task)


def describe(title: str, output: Any, what: str = "") -> str:
    """Say that a task changed `what`, by default nothing, and quote the end of the agent's message."""
    message = str(output.get("answer") or "").strip() or "(none)"
    end = f"{'…' if len(message) > MESSAGE_CHARS_MAX else ''}{message[-MESSAGE_CHARS_MAX:]}"
    nothing = "nothing" if is_empty(output) else "nothing that the target branch does not already have"
    return f'"{shortened(title, 100)}" changed {what or nothing}. The agent\'s final message:\n{end}'
