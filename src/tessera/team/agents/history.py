"""Look up what a held change continues."""

from __future__ import annotations

from tessera.changes.lookups import continued_changes
from tessera.changes.models import Round, StoredChange
from tessera.landing.lifecycle.held_change import change_of, held
from tessera.worker import Context


def earlier_changes(context: Context) -> list[StoredChange]:
    """Return the changes that the held one follows up, oldest first, unless retention has removed them."""
    return continued_changes(context.store, change_of(context))


def earlier_rounds(context: Context) -> list[Round]:
    """Return the rounds before the current one, including those of the earlier changes, oldest first."""
    found = held(context)
    own = [each for each in found.rounds if each.number < found.change.round]
    return [each for earlier in earlier_changes(context) for each in earlier.rounds] + own


def task_ids(context: Context) -> list[str]:
    """Return the ids of the held task, of those that it retries, and of the earlier changes' tasks."""
    return [task_id for each in (*earlier_changes(context), held(context)) for task_id in each.task_ids]
