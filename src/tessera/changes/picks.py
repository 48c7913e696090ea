"""Read the competing attempts at one request through a store's API.

Each *attempt* is a separate change, and the others are its *rivals*. Only one lands. `contests.py` decides
which, inside the store.

Why: docs/decisions/team.md#attempts-compete
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from tessera.changes.change import Change
from tessera.changes.models import StoredChange

if TYPE_CHECKING:
    from tessera.library import Tessera


def position_of(change: Change) -> str:
    """Return a text such as "2 of 3" for a competing attempt, or "" for any other change."""
    attempts = change.assignment.merge.attempts
    return f"{attempts.index(change.change_id) + 1} of {len(attempts)}" if change.contest else ""


def rivals(store: Tessera, change: Change) -> list[StoredChange]:
    """Return a change's rivals without their rounds, unless retention has removed them."""
    others = [each for each in change.assignment.merge.attempts if each != change.change_id]
    return store.code_changes(task_ids=others).changes if change.contest and others else []


def rivals_of(store: Tessera, change: Change) -> set[str]:
    """Return the ids of all tasks of a change's rivals, which are kept from its agent."""
    return {task_id for rival in rivals(store, change) for task_id in rival.task_ids}
