"""Let only one of several competing attempts land.

A landing saves its commit before it moves the target, and moves it only from the commit that it has read. A
rival that reads the target therefore either sees that commit, or fails to move the target and reads it again.

Why: docs/decisions/team.md#attempts-compete
"""

from __future__ import annotations

from tessera.core.documents import lenient
from tessera.features.user_tasks.calls import call_in
from tessera.features.user_tasks.stored import Checkpoint
from tessera.library.user_tasks.attempts import Attempts, drop
from tessera.swarm.git.command import Git
from tessera.swarm.landing.candidate import Candidate
from tessera.swarm.lifecycle.outcomes import Postponed


def group_of(candidate: Candidate) -> str:
    """Return what a branch has in common with its rivals, or "" if it is not an attempt."""
    change = call_in(candidate.task.brief).change
    return change.attempts[0] if change and change.attempts else ""


def drop_if_lost(candidate: Candidate) -> Postponed | None:
    """Return None unless a rival is known to have landed. In that case, cancel the branch's landing."""
    return _drop(candidate) if Attempts(candidate.context.store, candidate.task).has_lost else None


def drop_if_overtaken(git: Git, candidate: Candidate, base: str) -> Postponed | None:
    """Do as `drop_if_lost`, also if the target's commit `base` has a rival whose landing has not ended."""
    store = candidate.context.store
    attempts = Attempts(store, candidate.task)
    if attempts.has_won:
        return None
    for landing in (each for rival in attempts.rivals for each in rival.landings):
        saved = lenient.convert(store.handover(landing.task_id).checkpoint, Checkpoint)
        if saved and saved.advance and git.is_ancestor(saved.advance.commit, base):
            return _drop(candidate)
    return _drop(candidate) if attempts.has_lost else None


def _drop(candidate: Candidate) -> Postponed:
    drop(candidate.context.store, candidate.context.lease.task_id)
    return Postponed()
