"""The files from which a further round starts: the last round's work, merged with the target branch.

The agent's worker and the merge worker both compare a round's result with them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from tessera.changes.change import UNKNOWN_COMMIT, Cause, Change
from tessera.landing.dependencies import own_change
from tessera.landing.lifecycle.held_change import change_of
from tessera.queue.models import TaskView
from tessera.repository.git import replays
from tessera.repository.git.replays import Merge, Replay
from tessera.repository.git.repository import Repository

if TYPE_CHECKING:
    from tessera.worker import Context


def merge_for(context: Context, repository: Repository, task: TaskView, base: str) -> Merge | None:
    """Return the merge that has begun the held change's round on the target's commit `base`, if any."""
    returned = change_of(context).returned
    if returned is None or returned.commit == UNKNOWN_COMMIT or not repository.obtain(returned.commit):
        return None
    excluded = own_change.excluded_commits(context.store, repository, task, returned, base)
    merge = replays.merge_of(repository.clone.git, base, returned.commit, excluded)
    return merge if merge.bases else None


def adds_nothing(change: Change, start: Replay, tree: str) -> bool:
    """Return True if a round that ends with the files of `tree` has changed none. Resolving is a change."""
    is_by_hand = change.returned is not None and change.returned.cause in (Cause.TAKE_OVER, Cause.HAND_BACK)
    return not is_by_hand and not start.conflicts and start.tree == tree
