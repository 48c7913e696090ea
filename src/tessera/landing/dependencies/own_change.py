"""Separate a task's own change from the history on which it was made.

Git merges by ancestry. If the user has amended, rebased or dropped a commit from which a task started, an
ordinary merge of the task's branch brings that commit back. Every merge of a task's work therefore first
records such commits as merged, without their changes.

Why: docs/decisions/coding-agents.md#a-task-is-a-change
"""

from __future__ import annotations

from tessera.landing.dependencies import dropped
from tessera.landing.lifecycle.work import Work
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
    former += dropped._dropped_commits(store, repository, task, work, tip)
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
