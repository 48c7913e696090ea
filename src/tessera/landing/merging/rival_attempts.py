"""Let only the attempt that the user has picked be merged, of several that compete at the same task.

The other attempts are its *rivals*. The store has the pick. It shares no transaction with git, so the target
branch is also searched for a rival whose worker has crashed before it could report its landing.

Why: docs/decisions/team.md#attempts-compete
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from tessera.changes import picks, steering
from tessera.changes.change import DROPPED_REASON, Ending
from tessera.changes.reviews.verdicts import CHECKPOINT_KEY, AwaitsPerson
from tessera.changes.stored import Advance
from tessera.core.documents import lenient
from tessera.core.errors import StaleLease
from tessera.landing.lifecycle import checkpoint
from tessera.landing.lifecycle.outcomes import NeedsApproval, Postponed, needs_review
from tessera.landing.merging.candidate import Candidate
from tessera.repository.git.command import Git

RIVAL_SECONDS: Final = 2  # until an attempt looks again whether a rival has landed


def drop_if_overtaken(git: Git, candidate: Candidate, base: str) -> Postponed | None:
    """Return None unless a rival has landed, or is in the target's commit `base`. Then drop the branch."""
    store = candidate.context.store
    for rival in picks.rivals(store, candidate.change):
        rounds = store.code_change(rival.task.task_id).rounds
        checkpoints = (rival.checkpoint, *(each.landing for each in rounds))
        advances = filter(None, (lenient.convert(saved, Advance, key="advance") for saved in checkpoints))
        if rival.change.landed or any(git.is_ancestor(advance.commit, base) for advance in advances):
            steering.stop(store, candidate.change.change_id, Ending.DROPPED, DROPPED_REASON)
            return Postponed()
    return None


def confirm_pick(candidate: Candidate) -> NeedsApproval | Postponed | None:
    """Return None if the branch may land. Call this last before moving the target.

    If the user has since approved a rival, the branch asks for their review again, so that they can return to
    it.
    """
    if not candidate.change.contest:
        return None
    context = candidate.context
    try:
        picked = context.store.pick_attempt(context.lease.task_id, context.lease.fencing_token).change_id
    except StaleLease:
        return Postponed()
    if picked == candidate.change.change_id:
        return None
    review = candidate.saved_review()
    if review is None:
        return Postponed(RIVAL_SECONDS)
    review = replace(review, phase=AwaitsPerson())
    checkpoint.save(context, CHECKPOINT_KEY, review)
    notice = f"not landed, because {picked} was picked later: {candidate.title}"
    return needs_review(review, notice)
