"""Let only one of several competing attempts at the same task be merged.

The other attempts are its *rivals*. Each has a *landing*, the task that merges its branch. A landing first
records in its checkpoint that it is about to move the target branch, and only then reads its rivals'
checkpoints and the target. Of two that do so concurrently, at least one sees the other, and starts again.

Why: docs/decisions/team.md#attempts-compete
"""

from __future__ import annotations

from tessera.changes.calls import call_in
from tessera.changes.competing_attempts import Attempts, drop
from tessera.changes.stored import Checkpoint
from tessera.core.documents import lenient
from tessera.landing.lifecycle.outcomes import Postponed
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.destinations import Destination
from tessera.queue import cancel
from tessera.repository.git.command import Git


def group_of(candidate: Candidate) -> str:
    """Return what a branch has in common with its rivals, or "" if it is not an attempt."""
    change = call_in(candidate.task.brief).change
    return change.attempts[0] if change and change.attempts else ""


def drop_if_lost(candidate: Candidate) -> Postponed | None:
    """Return None unless a rival is known to have landed. In that case, cancel the branch's landing."""
    return _drop(candidate) if Attempts(candidate.context.store, candidate.task).has_lost else None


def drop_if_overtaken(git: Git, candidate: Candidate, base: str) -> Postponed | None:
    """Do as `drop_if_lost`, also if the target's commit `base` has a rival whose landing has not ended."""
    return _drop(candidate) if _is_overtaken(git, candidate, base) else None


def is_contested(git: Git, candidate: Candidate, destination: Destination) -> bool:
    """Return True if a rival is moving the target, or has moved it. Call this after announcing a move."""
    store = candidate.context.store
    attempts = Attempts(store, candidate.task)
    if not attempts.rivals:
        return False
    for landing in (rival.last for rival in attempts.rivals if rival.last.state == "leased"):
        move = cancel.move_in(store.handover(landing.task_id).checkpoint)
        if move and (move.task_id, move.attempt) == (landing.task_id, landing.attempts):
            return True
    destination.refresh()
    return _is_overtaken(git, candidate, destination.base().commit)


def _is_overtaken(git: Git, candidate: Candidate, base: str) -> bool:
    store = candidate.context.store
    attempts = Attempts(store, candidate.task)
    if attempts.has_won:
        return False
    for landing in (each for rival in attempts.rivals for each in rival.landings):
        saved = lenient.convert(store.handover(landing.task_id).checkpoint, Checkpoint)
        if saved and saved.advance and git.is_ancestor(saved.advance.commit, base):
            return True
    return attempts.has_lost


def _drop(candidate: Candidate) -> Postponed:
    drop(candidate.context.store, candidate.context.lease.task_id)
    return Postponed()
