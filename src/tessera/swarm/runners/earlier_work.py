"""Merge the commits that a task builds on into its new worktree.

These commits come from the task's dependencies, its subtasks, an interrupted attempt, or a branch that was
returned to the agent for changes.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from tessera.core.safe_text import visible
from tessera.library import Tessera
from tessera.swarm.blockers import Blocked, Kind
from tessera.swarm.dependencies import resolution
from tessera.swarm.git import provenance
from tessera.swarm.git.repository import Repository
from tessera.swarm.git.worktree import Worktree
from tessera.swarm.runners.task_prompt import bullets
from tessera.swarm.runners.work import Work, output_of, split_brief, work_in
from tessera.worker import Context

MERGE_SUBJECT: Final = "Begin with"


@dataclass
class Merged:
    """The result of merging earlier work, such as the branches of dependencies, into a task's worktree."""

    situation: list[str] = field(default_factory=list)  # paragraphs for the agent's prompt
    other_bases: list[str] = field(default_factory=list)
    includes: list[str] = field(default_factory=list)


def needed_by(context: Context, repository: Repository, base: str) -> list[Work]:
    """Fetch and return the branches of other tasks that this task builds on.

    Branches that are already merged into `base` are omitted. Raise `Blocked` if a branch's commit cannot be
    fetched.
    """
    lease = context.lease
    tasks = (*resolution.results(context.store, lease), *lease.children)
    works = [
        work_in(output_of(context.store, task))
        for task in tasks
        if not _is_settled(context.store, repository, task.task_id, base)
    ]
    returned = split_brief(lease.brief)[1]
    works.append(returned)
    if returned and (record := returned.pull_request) and record.head and record.head != returned.commit:
        works.append(Work(record.branch, record.head, returned.base))  # people may have pushed to it
    needed = [
        work
        for work in works
        if work and not provenance.landed_as(repository.clone.git, work.commit, base, *work.bases)
    ]
    for work in needed:
        if not repository.obtain(work.commit):
            raise Blocked(Kind.REMOTE, missing(repository, work))
    return needed


def _is_settled(store: Tessera, repository: Repository, task_id: str, base: str) -> bool:
    """Return True if dependent tasks do not need the branch of the task `task_id`.

    That is the case if commit `base` already contains the task's merged pull request, or if the pull request
    will never be merged.
    """
    dependency = resolution.resolve(store, task_id) if repository.uses_pull_requests else None
    if dependency is None or dependency.state is resolution.State.FAILED:
        return dependency is not None
    commit = resolution.merge_commit_of(store, dependency)
    return commit is not None and repository.clone.git.is_ancestor(commit, base)


def missing(repository: Repository, work: Work) -> str:
    """Return an error message that says a task's commit is missing from this clone, and how to get it."""
    problem = f"{work.branch} ({work.commit[:12]}) is not in {repository.root}"
    if repository.remote is None:
        return f'{problem}. If it is in another clone, set push = "origin" under [landing] in every clone.'
    return f"{problem} or on {repository.remote.label}. Run `tessera up` in the clone that has it."


def merge(
    repository: Repository, worktree: Worktree, base: str, works: Sequence[Work], rejected: Work | None
) -> Merged:
    """Merge the branches that a task builds on, `works`, into `worktree`. Stop at the first conflict.

    `rejected` is the task's previous commit, if a check such as a git hook refused it. Its changes are
    applied last, so that the agent can fix them. Its history is left out, because it may contain a secret or
    a huge file.
    """
    git, merged = worktree.git, Merged()
    bases = {commit for work in (*works, rejected) if work for commit in work.bases}
    merged.other_bases = sorted(commit for commit in bases if not git.is_ancestor(commit, base))
    includes = [commit for work in works for commit in (*work.includes, work.commit)]
    merged.includes = list(dict.fromkeys([*(rejected.includes if rejected else ()), *includes]))
    remaining = list(works)
    conflicts: list[str] = []
    has_squashed = False
    while remaining and not conflicts:
        work = remaining.pop(0)
        parts = provenance.squashed_parts(git, work.commit, work.includes, base, *work.bases)
        _mark_as_merged(repository, worktree, parts)
        has_squashed |= bool(parts)
        if not (conflicts := worktree.merge(work.commit, "--ff")):
            _commit_merge(repository, worktree, work.branch, has_squashed=has_squashed)
    if rejected and repository.clone.import_commit(rejected.commit):
        if conflicts:
            merged.situation.append(
                "The last attempt was rejected. Take its files with"
                f" `git checkout {rejected.commit[:12]} -- FILE` and fix them, but do not merge that commit."
            )
        else:
            parts = provenance.squashed_parts(git, rejected.commit, rejected.includes, base)
            _mark_as_merged(repository, worktree, parts)
            conflicts = worktree.merge(rejected.commit, "--squash", "--ff")
            (worktree.git_dir / "SQUASH_MSG").unlink(missing_ok=True)
            merged.situation.append(
                "Your worktree has the changes of the last attempt. Fix what was rejected."
            )
    if conflicts:
        merged.situation.append(
            "A merge in your worktree has conflicts. Resolve them first, keeping the intent of both sides,"
            " and remove the conflict markers (<<<<<<<, =======, >>>>>>>) in:\n"
            + bullets(map(visible, conflicts))
        )
    if remaining:
        merged.situation.append(
            "Then commit, and `git merge` the other work that this task needs:\n"
            + bullets(work.commit for work in remaining)
        )
    return merged


def _mark_as_merged(repository: Repository, worktree: Worktree, commits: Sequence[str]) -> None:
    """Record `commits` as merged without changing any files. The worktree already has their changes."""
    for commit in commits:
        worktree.merge(commit, "--no-ff", "--strategy=ours")
        _commit_merge(repository, worktree, commit[:12] + provenance.LANDED_SUFFIX, has_squashed=True)


def _commit_merge(repository: Repository, worktree: Worktree, what: str, *, has_squashed: bool) -> None:
    message = f"{MERGE_SUBJECT} {what}"
    if has_squashed:  # git cannot repeat this merge by itself, so later merges need it as their base
        message = provenance.automatic_merge_message(message, worktree.git.text("write-tree"))
    worktree.commit(message, sign=repository.signs)
