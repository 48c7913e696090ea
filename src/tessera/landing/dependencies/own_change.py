"""Separate a task's own change from the history on which it was made.

Git merges by ancestry. If the user has amended, rebased or dropped a commit from which a task started, an
ordinary merge of the task's branch brings that commit back. Every merge of a task's work therefore first
records such commits as merged, without their changes.

The *target* is the branch into which work is merged, or *lands*. A `Work` is a task's branch: its `bases` are
the commits from which it started, and its `includes` are other tasks' commits that were merged into it.

Why: docs/decisions/coding-agents.md#a-task-is-a-change
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from tessera.changes.calls import call_in
from tessera.changes.git_history.landed import fetched_ref
from tessera.changes.stored import Landed
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.landing.lifecycle import resolution, team_tasks
from tessera.landing.lifecycle.work import Work, stored_output, work_in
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
    return [
        part.commit
        for dependency, part in _absent_parts(store, repository, task, work, tip)
        if dependency.landed and _is_gone(repository, dependency.landed, tip)
    ]


def possibly_dropped_branches(
    store: Tessera, repository: Repository, task: TaskView, work: Work, tip: str
) -> list[str]:
    """Return the branches in `work` that may have been dropped: retention has removed how they ended.

    A branch is omitted if `tip` still has its version of each file, as after a reworded commit.
    """
    branches = {
        part.branch
        for dependency, part in _absent_parts(store, repository, task, work, tip)
        if dependency.has_expired and not dependency.landed and _differs(repository.clone.git, part, tip)
    }
    return sorted(branches)


def _absent_parts(
    store: Tessera, repository: Repository, task: TaskView, work: Work, tip: str
) -> Iterator[tuple[resolution.Dependency, Work]]:
    """Yield each branch of another task that `work` includes and `tip` does not."""
    git = repository.clone.git
    absent = {commit for commit in work.includes if not provenance.landed_as(git, commit, tip, *work.bases)}
    for dependency, parts in _sources(store, task, work) if absent else ():
        yield from ((dependency, part) for part in parts if part.commit in absent)


def _sources(
    store: Tessera, task: TaskView, work: Work
) -> Iterator[tuple[resolution.Dependency, list[Work]]]:
    """Yield each task on which `task` builds, directly or not, with its branches in `work`."""
    to_visit = team_tasks.lineage_of(store, task)
    seen = set[str]()
    while to_visit:
        dependent = to_visit.pop()
        for task_id in {*dependent.depends_on, *dependent.children, *call_in(dependent.brief).earlier} - seen:
            seen.add(task_id)
            with suppress(Forbidden, NotFound, ScopeDenied):
                dependency = resolution.resolve(store, task_id)
                if dependency and dependency.task:
                    rounds = team_tasks.lineage_of(store, dependency.task)
                    works = (work_in(stored_output(store, each.task_id)) for each in rounds)
                    parts = [part for part in works if part and part.commit in (*work.includes, work.commit)]
                    if parts or resolution.is_join(dependency):
                        to_visit += rounds
                        yield dependency, parts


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


def _differs(git: Git, work: Work, tip: str) -> bool:
    """Return True if a file that `work` changed has other content in `tip`."""
    changed = git.changed_files(work.base or tip, work.commit)
    return not set(changed).isdisjoint(git.changed_files(tip, work.commit))
