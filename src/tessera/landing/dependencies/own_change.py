"""Separate a task's own change from the history on which it was made.

Git merges by ancestry. If the user has amended, rebased or dropped a commit from which a task started, an
ordinary merge of the task's branch brings that commit back. Every merge of a task's work therefore first
records such commits as merged, without their changes.

The *target* is the branch into which work is merged, or *lands*. A `Work` is a task's branch: its `bases` are
the commits from which it started, and its `includes` are other tasks' commits that were merged into it.

Why: docs/decisions/coding-agents.md#only-a-tasks-own-edits-are-merged
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from tessera.changes.assignments import assignment_in
from tessera.changes.change import Phase, Work
from tessera.changes.git_history.landed import fetched_ref
from tessera.changes.lookups import find_change
from tessera.changes.models import StoredChange
from tessera.changes.stored import Landed
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.landing.lifecycle import workflow_steps
from tessera.landing.lifecycle.work import work_in
from tessera.library import Tessera
from tessera.queue.models import TaskView
from tessera.repository.git import provenance
from tessera.repository.git.checkout import HEADS, TASK_BRANCHES
from tessera.repository.git.command import Git
from tessera.repository.git.repository import Repository


def excluded_commits(
    store: Tessera, repository: Repository, task: TaskView, work: Work, tip: str
) -> list[str]:
    """Return the ancestors of `work` that the target's `tip` lacks, and whose changes must not be applied.

    The target has had all of these changes, so its present content decides what remains of them. `task` has
    made `work`, or builds on it.
    """
    git = repository.clone.git
    replaced = provenance.replacements(git, tip, work.commit) if work.includes else {}
    former = _shared(
        git, work.commit, [base for base in work.bases if _has_left_target(repository, base, tip)]
    )
    former += [commit for commit in work.includes if commit in replaced]
    former += _dropped_commits(store, repository, task, work, tip)
    excluded = [commit for commit in former if git.is_ancestor(commit, work.commit)]
    if work.includes or work.other_bases:
        excluded += provenance.automatic_merges(git, work.commit, tip, excluded)
    return excluded


def _shared(git: Git, commit: str, bases: list[str]) -> list[str]:
    """Return the newest commits that `commit` shares with each of `bases`.

    That is the base itself, except for rejected work, which keeps its commit when a later attempt starts.
    """
    outputs = (
        git.text("merge-base", "--all", commit, base, exit_codes=(0, 1))
        for base in bases
        if git.resolve(base)
    )
    return [shared for output in outputs for shared in output.split()]


def _has_left_target(repository: Repository, base: str, tip: str) -> bool:
    """Return True if `tip` lacks `base`, unless that commit awaits a push or belongs to another branch."""
    git = repository.checkout.git
    remote = repository.remote
    target = repository.target
    if repository.clone.git.is_ancestor(base, tip):
        return False
    if git.resolve(base) is None or (remote and remote.last_dropped_commit(target, base, tip)):
        return True
    holders = [ref for ref in git.refs(f"--contains={base}", HEADS) if not ref.startswith(TASK_BRANCHES)]
    if HEADS + target in holders:
        return False
    return not holders or repository.was_in_target(base)


def _dropped_commits(
    store: Tessera, repository: Repository, task: TaskView, work: Work, tip: str
) -> list[str]:
    """Return the commits of other tasks in `work` that have landed, and have since left the target.

    After a reset or a force-push, the target's history cannot distinguish such work from work that has yet to
    land, so a dependent task would bring it back. The outcome of the dependency's landing can.
    """
    earlier = assignment_in(task.brief, task.kind).earlier
    task_ids = (*task.depends_on, *task.children, *earlier)
    return [
        part.commit
        for found, part in _absent_parts(store, repository.clone.git, task_ids, work, tip)
        if found.change.landed and _is_gone(repository, found.change.landed, tip)
    ]


def cancelled_branches(store: Tessera, git: Git, task: TaskView, work: Work, tip: str) -> list[str]:
    """Return the branches of dependencies and subtasks in `work` whose landing was cancelled or rejected."""
    return [
        part.branch
        for found, part in _absent_parts(store, git, (*task.depends_on, *task.children), work, tip)
        if found.change.phase is Phase.LANDING and found.task.state == "cancelled"
    ]


def _absent_parts(
    store: Tessera, git: Git, task_ids: Sequence[str], work: Work, tip: str
) -> Iterator[tuple[StoredChange, Work]]:
    """Yield each branch of these tasks, or of those they build on, that `work` includes and `tip` does not.

    It comes with the change that says what has become of it.
    """
    absent = {commit for commit in work.includes if not provenance.landed_as(git, commit, tip, *work.bases)}
    to_visit = list(task_ids) if absent else []
    seen = set[str]()
    while to_visit:
        task_id = to_visit.pop()
        if task_id in seen:
            continue
        seen.add(task_id)
        found = find_change(store, task_id)
        if found is None:  # a join only groups other tasks
            with suppress(Forbidden, NotFound, ScopeDenied):
                to_visit += store.task(task_id).depends_on
            continue
        works = filter(None, (work_in(each.output) for each in found.rounds))
        parts = [part for part in works if part.commit in (*work.includes, work.commit)]
        if parts:
            to_visit += [*found.task.depends_on, *found.task.children, *found.change.assignment.earlier]
            newest = workflow_steps.newest(store, task_id) or found
            yield from ((newest, part) for part in parts if part.commit in absent)


def has_landed_elsewhere(repository: Repository, landed: Landed) -> bool:
    """Return True if work has landed in a branch other than the target, which still has it."""
    if landed.into == repository.target:
        return False
    refs = [HEADS + landed.into]
    if repository.remote and landed.pushed_to:
        refs.append(fetched_ref(repository.remote.name, landed.into))
    return any(repository.checkout.git.is_ancestor(landed.landed, ref) for ref in refs)


def _is_gone(repository: Repository, landed: Landed, tip: str) -> bool:
    """Return True if a landed commit is neither in `tip` nor in another branch in which it landed."""
    git = repository.clone.git
    if has_landed_elsewhere(repository, landed) or git.is_ancestor(landed.landed, tip):
        return False
    # It may have landed just after `tip` was read.
    return not git.is_ancestor(landed.landed, repository.starting_point())
