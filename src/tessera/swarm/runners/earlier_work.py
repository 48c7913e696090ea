"""Merge into a new worktree the work that an attempt builds on.

That is the work of dependencies and subtasks, work that was sent back, and that of an interrupted attempt.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import dataclass, field
from typing import Final

from tessera.queue.models import Lease
from tessera.swarm.blockers import Blocked, Kind
from tessera.swarm.git import provenance
from tessera.swarm.git.command import Git
from tessera.swarm.git.repository import Repository
from tessera.swarm.git.worktree import Worktree
from tessera.swarm.runners.task_prompt import bullets
from tessera.swarm.runners.work import Work, split_brief, work_in

MERGE_SUBJECT: Final = "Begin with"


@dataclass
class Merged:
    """The result of merging earlier work."""

    situation: list[str] = field(default_factory=list)  # paragraphs for the agent's prompt
    other_bases: list[str] = field(default_factory=list)
    includes: list[str] = field(default_factory=list)


def needed_by(lease: Lease, repository: Repository, base: str) -> list[Work]:
    """Return the work of other tasks that this task builds on and that `base` lacks, and fetch it.

    Raise `Blocked` if some of it is not available on this machine.
    """
    works = [work_in(task.output) for task in (*lease.dependencies, *lease.children)]
    needed = [
        work
        for work in (*works, split_brief(lease.brief)[1])
        if work and not provenance.landed_as(repository.clone.git, work.commit, base, *work.bases)
    ]
    for work in needed:
        if not repository.obtain(work.commit):
            raise Blocked(Kind.REMOTE, missing(repository, work))
    return needed


def missing(repository: Repository, work: Work) -> str:
    """Explain that a task's commit is in another clone, and what to do about it."""
    problem = f"{work.branch} ({work.commit[:12]}) is not in {repository.root}"
    if repository.remote is None:
        return f'{problem}. If it is in another clone, set push = "origin" under [landing] in every clone.'
    return f"{problem} or on {repository.remote.label}. Run `tessera up` in the clone that has it."


def landed_parts(git: Git, work: Work, tip: str, replaced: Container[str]) -> list[str]:
    """Return the latest commits in the history of `work` that `tip` contains only as squashed copies.

    These must count as merged, or their changes would conflict with the copies. So must Tessera's own merges
    of them. Otherwise git finds two merge bases, which conflict with each other in the same way.
    """
    parts = [commit for commit in work.includes if commit in replaced and git.resolve(commit)]
    if not parts:
        return []
    log = ("log", "-z", "--reverse", "--topo-order", "--format=%H %P%n%s")
    unlanded: set[str] = set()
    for entry in git.fields(*log, work.commit, "--not", tip, *parts, "--"):
        ids, _, subject = entry.partition("\n")
        commit, *parents = ids.split()
        if len(parents) > 1 and subject.startswith(MERGE_SUBJECT) and unlanded.isdisjoint(parents):
            parts.append(commit)
        else:
            unlanded.add(commit)
    return git.text("merge-base", "--independent", *parts).split()


def merge(
    repository: Repository, worktree: Worktree, base: str, works: Sequence[Work], rejected: str | None
) -> Merged:
    """Merge each of `works` until one conflicts.

    The changes of the commit `rejected` are then applied without its history, so that whatever got it
    rejected, such as a secret, does not land as part of an old commit.
    """
    git, merged = worktree.git, Merged()
    bases = {commit for work in works for commit in work.bases}
    merged.other_bases = sorted(commit for commit in bases if not git.is_ancestor(commit, base))
    merged.includes = list(
        dict.fromkeys(commit for work in works for commit in (*work.includes, work.commit))
    )
    remaining = list(works)
    conflicts: list[str] = []
    while remaining and not conflicts:
        work = remaining.pop(0)
        replaced = provenance.replacements(git, base, *work.bases) if work.includes else {}
        for commit in landed_parts(git, work, base, replaced):
            worktree.merge(commit, "--no-ff", "--strategy=ours")
            worktree.commit(f"{MERGE_SUBJECT} {commit[:12]}, which has landed", sign=repository.signs)
        if not (conflicts := worktree.merge(work.commit, "--ff")):
            worktree.commit(f"{MERGE_SUBJECT} {work.branch}", sign=repository.signs)
    if rejected and repository.clone.import_commit(rejected):
        if conflicts:
            merged.situation.append(
                f"The last attempt was rejected. Take its files with `git checkout {rejected[:12]} -- FILE`"
                " and fix them, but do not merge that commit."
            )
        else:
            conflicts = worktree.merge(rejected, "--squash", "--ff")
            (worktree.git_dir / "SQUASH_MSG").unlink(missing_ok=True)
            merged.situation.append(
                "Your worktree has the changes of the last attempt. Fix what was rejected."
            )
    if conflicts:
        merged.situation.append(
            "A merge in your worktree has conflicts. Resolve them first, keeping the intent of both sides,"
            " and remove the conflict markers (<<<<<<<, =======, >>>>>>>) in:\n" + bullets(conflicts)
        )
    if remaining:
        merged.situation.append(
            "Then commit, and `git merge` the other work that this task needs:\n"
            + bullets(work.commit for work in remaining)
        )
    return merged
