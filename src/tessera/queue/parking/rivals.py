"""Apply the outcome of a contest between coding tasks to answers, retries and dependencies.

Of several competing *attempts*, the user picks one by approving it, and the others are then *dropped*.
`changes/contests.py` stores that outcome. A task's *serial* is its row number.

Why: docs/decisions/team.md#attempts-compete
"""

from __future__ import annotations

from typing import Final

from tessera.core.documents import lenient
from tessera.core.errors import InvalidState
from tessera.queue.rows import TaskRow
from tessera.queue.state import lineages
from tessera.storage.port import Transaction

NOT_RETRIED: Final = (
    "it was dropped, because the user has picked another attempt. Continue that one, or delegate a new change"
)


def is_approval(answer: str | None) -> bool:
    """Return True if an answer to a review, given as JSON, approves the work."""
    return (lenient.decode(answer, dict) or {}).get("decision") == "approve"


def picked_rival(tx: Transaction, task: TaskRow) -> str | None:
    """Return the id of the rival that has landed in place of a task, or is about to."""
    row = tx.one("picked_rival", serial=task.serial)
    return row and row.value


def refuse_late_pick(tx: Transaction, task: TaskRow, answer: str) -> None:
    """Raise `InvalidState` if an answer to a review picks an attempt, although another is final."""
    rival = picked_rival(tx, lineages.current(tx, task)) if is_approval(answer) else None
    if rival:
        raise InvalidState(
            f"it is too late to pick this attempt, because {rival} is landing or has landed. To use this one"
            " instead, revert that commit and delegate the change again"
        )
