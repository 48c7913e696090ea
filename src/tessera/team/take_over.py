"""Give a task's branch to a person, and return it to the merge queue.

Each of the two steps starts a new *round*: a task that continues the earlier one's work. A round's `returned`
says why it was started, and on which branch. Only a new branch is added to the user's repository: its files,
index and HEAD are never touched.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from tessera.changes.calls import call_in
from tessera.changes.names import Cause
from tessera.changes.rounds import UNKNOWN_COMMIT, Round
from tessera.core.errors import InvalidState
from tessera.landing.dependencies import earlier_work
from tessera.landing.lifecycle import agent_checkpoint
from tessera.landing.lifecycle.work import work_in
from tessera.repository.git.checkout import HEADS, TAKE_OVER_PREFIX
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktrees import name_of

STOP_SECONDS: Final = 30  # after which the agent's worker is taken to be gone
POLL_SECONDS: Final = 0.2


def start_take_over(current: Round, repository: Repository) -> str:
    """Stop a task's agent or landing, put its work on a new branch, and return the branch's name.

    If this is interrupted, calling it again completes it.
    """
    was_running = current.task.state == "leased"
    if not current.is_taken_over:
        current = _start_round(current, repository)
    current.end_earlier()
    branch = str(current.returned["branch"])
    git = repository.checkout.git
    if git.resolve(HEADS + branch) is None:
        task = next(earlier for earlier in reversed(current.earlier) if earlier.queue == current.task.queue)
        saved = agent_checkpoint.read(current.checkpoint(task))
        commit = current.returned["start"]
        if saved is not None:
            _save_worktree(repository, saved, STOP_SECONDS if was_running else 0)
            commit = git.resolve(HEADS + saved.worktree.branch) or commit
        repository.obtain(commit)
        repository.branches.publish(branch, commit)
    return branch


def hand_back(current: Round, repository: Repository, name: str) -> str:
    """Submit the branch that the person `name` has taken over to the merge queue, and return its name."""
    if not current.is_taken_over:
        raise InvalidState(
            f"{current.original_id} is not taken over. To start: tessera take-over {current.original_id}"
        )
    branch = str(current.returned["branch"])
    commit = earlier_work.committed_tip(repository, branch)
    why = f"{name} finished this task by hand. Keep that work, and fix only what keeps it from landing."
    current.start_next(Cause.HAND_BACK, why, current.unlanded_work() | {"commit": commit})
    return branch


def _start_round(current: Round, repository: Repository) -> Round:
    """Start the round that waits for the person. Raise `InvalidState` if the task cannot be taken over."""
    task = current.task
    task_id = current.original_id
    work = current.unlanded_work()
    saved = None if task.state == "done" else agent_checkpoint.read(current.checkpoint(task))
    if (change := call_in(task.brief).change) and change.is_uncommitted:
        raise InvalidState(
            f"{task_id} continues your uncommitted files, so a branch would commit those too. To work on a"
            f" copy, run: tessera try {task_id}"
        )
    if task.pending_children or (task.parent_id and task.state != "done"):
        raise InvalidState(
            f"{task_id} is an unfinished part of a split task. Steer it with `tessera tell`, or take it over"
            " once its agent has finished"
        )
    if saved is not None:
        if Path(saved.worktree.path).parents[1] not in repository.clone.areas:
            raise InvalidState(f"the work on {task_id} is in another clone: run this command there")
        work |= {"base": saved.worktree.base, "other_bases": saved.other_bases, "includes": saved.includes}
    elif task.state != "done" and not current.returned:
        raise InvalidState(f"no agent has started {task_id}, so there is no branch to take over")
    if finished_work := work_in(work):
        finished_work = earlier_work.pinned(repository, finished_work)
        if not repository.obtain(finished_work.commit):
            raise InvalidState(earlier_work.missing(repository, finished_work))
    start = finished_work.commit if finished_work else work.get("base") or repository.local_target()
    branch = f"{TAKE_OVER_PREFIX}{name_of(task_id)}-{current.returned.get('times', 0) + 1}"
    if repository.checkout.git.resolve(HEADS + branch):
        raise InvalidState(f"the branch {branch} already exists: rename or delete it, and try again")
    why = "A person worked on this task by hand. Keep that work, and fix only what keeps it from landing."
    return current.start_next(
        Cause.TAKE_OVER, why, work | {"branch": branch, "commit": UNKNOWN_COMMIT, "start": start}
    )


def _save_worktree(repository: Repository, saved: agent_checkpoint.Checkpoint, seconds: float) -> None:
    """Wait for a cancelled attempt's worker to commit its files. If it does not, commit them here."""
    for remaining in range(int(seconds / POLL_SECONDS), -1, -1):
        worktree = repository.worktrees.find(Path(saved.worktree.path).name)
        if worktree is None or repository.worktrees.branch_of(worktree) != saved.worktree.branch:
            return
        if not remaining:
            repository.worktrees.save(worktree, "Unfinished work before a take-over")
        repository.runtime.sleep(POLL_SECONDS)
