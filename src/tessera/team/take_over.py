"""Give a task's branch to a person, and return it to the merge queue.

Each of the two steps starts a new *round* of the change, whose `returned` says why, and on which branch. Only
a new branch is added to the user's repository: its files, index and HEAD are never touched.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tessera.changes import steering
from tessera.changes.assignments import Delivery
from tessera.changes.change import NO_WORK, UNKNOWN_COMMIT, Cause, Phase, Returned, Work
from tessera.changes.events import Redirected
from tessera.changes.models import StoredChange
from tessera.core.errors import InvalidState
from tessera.landing.dependencies import earlier_work
from tessera.landing.lifecycle import agent_checkpoint
from tessera.library import Tessera
from tessera.repository.git.checkout import HEADS, TAKE_OVER_PREFIX
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktrees import name_of

STOP_SECONDS: Final = 30  # after which the agent's worker is taken to be gone
POLL_SECONDS: Final = 0.2


def taken_over(found: StoredChange) -> Returned | None:
    """Return the branch that a person has taken over, or None if there is none."""
    is_taken_over = found.change.phase is Phase.TAKEN_OVER and found.task.state != "done"
    return found.change.returned if is_taken_over else None


def start_take_over(store: Tessera, found: StoredChange, repository: Repository) -> tuple[str, str]:
    """Stop a change's agent or landing, and put its work on a new branch. Return its id and that branch.

    A delivered change gets a follow-up, which has a new id. If this is interrupted, calling it again
    completes it.
    """
    was_running = found.task.state == "leased"
    if not taken_over(found):
        found = store.code_change(steering.redirect(store, found, _take_over_event(found, repository)))
    change = found.change
    assert change.returned is not None
    branch = change.returned.branch
    git = repository.checkout.git
    if git.resolve(HEADS + branch) is None:
        commit = change.returned.start or repository.local_target()
        previous = next((each.agent for each in found.rounds if each.number == change.round - 1), None)
        if saved := agent_checkpoint.read(previous):
            _save_worktree(repository, saved, STOP_SECONDS if was_running else 0)
            commit = git.resolve(HEADS + saved.worktree.branch) or commit
        repository.obtain(commit)
        repository.branches.publish(branch, commit)
    return change.change_id, branch


def hand_back(store: Tessera, found: StoredChange, repository: Repository, name: str) -> str:
    """Submit the branch that the person `name` has taken over to the merge queue, and return its name."""
    taken = taken_over(found)
    if taken is None:
        task_id = found.change.change_id
        raise InvalidState(f"{task_id} is not taken over. To start: tessera take-over {task_id}")
    work = _on_branch(taken, taken.branch, earlier_work.committed_tip(repository, taken.branch))
    why = f"{name} finished this task by hand. Keep that work, and fix only what keeps it from landing."
    steering.redirect(store, found, Redirected(why, Cause.HAND_BACK, work))
    return taken.branch


def _take_over_event(found: StoredChange, repository: Repository) -> Redirected:
    """Describe the round that waits for the person. Raise `InvalidState` if there can be none."""
    change = found.change
    task = found.task
    task_id = change.change_id
    is_with_agent = change.phase is Phase.WORKING and task.state != "done"
    if change.assignment.delivery is Delivery.FILES:
        raise InvalidState(
            f"{task_id} continues your uncommitted files, so a branch would commit those too. To work on a"
            f" copy, run: tessera try {task_id}"
        )
    if task.pending_children or (task.parent_id and is_with_agent):
        raise InvalidState(
            f"{task_id} is an unfinished part of a split task. Steer it with `tessera tell`, or take it over"
            " once its agent has finished"
        )
    work = change.unlanded_work or NO_WORK
    saved = agent_checkpoint.read(found.checkpoint) if is_with_agent else None
    if saved is not None:
        if Path(saved.worktree.path).parents[1] not in repository.clone.areas:
            raise InvalidState(f"the work on {task_id} is in another clone: run this command there")
        work = replace(work, base=saved.worktree.base, other_bases=saved.other_bases, includes=saved.includes)
    elif is_with_agent and not change.returned:
        raise InvalidState(f"no agent has started {task_id}, so there is no branch to take over")
    start = _start_of(work, repository)
    branch = f"{TAKE_OVER_PREFIX}{name_of(task_id)}-{change.round + 1}"
    if repository.checkout.git.resolve(HEADS + branch):
        raise InvalidState(f"the branch {branch} already exists: rename or delete it, and try again")
    why = "A person worked on this task by hand. Keep that work, and fix only what keeps it from landing."
    return Redirected(why, Cause.TAKE_OVER, _on_branch(work, branch, UNKNOWN_COMMIT), start)


def _start_of(work: Work, repository: Repository) -> str:
    if not work.branch:
        return work.base or repository.local_target()
    finished = earlier_work.pinned(repository, work)
    if not repository.obtain(finished.commit):
        raise InvalidState(earlier_work.missing(repository, finished))
    return finished.commit


def _on_branch(work: Work, branch: str, commit: str) -> Work:
    return Work(branch, commit, work.base, work.other_bases, work.includes)


def _save_worktree(repository: Repository, saved: agent_checkpoint.Checkpoint, seconds: float) -> None:
    """Wait for a stopped attempt's worker to commit its files. If it does not, commit them here."""
    for remaining in range(int(seconds / POLL_SECONDS), -1, -1):
        worktree = repository.worktrees.find(Path(saved.worktree.path).name)
        if worktree is None or repository.worktrees.branch_of(worktree) != saved.worktree.branch:
            return
        if not remaining:
            repository.worktrees.save(worktree, "Unfinished work before a take-over")
        repository.runtime.sleep(POLL_SECONDS)
