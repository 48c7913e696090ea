"""Merge the commits that a task builds on into its new worktree.

These commits come from the task's dependencies, its subtasks, an interrupted attempt, or a branch that was
returned to the agent for changes.

A change with its own target branch is held back while that branch lacks the work of a change that it needs.
The user may reset or revert a commit at any time, so this is checked before the agent starts, and again
before its work *lands*, which means that it is merged into the target branch.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from msgspec import structs

from tessera.api.prompt_sections import bullets
from tessera.changes.change import UNKNOWN_COMMIT, Work
from tessera.changes.git_history import landed
from tessera.changes.git_history.reader import Unreadable
from tessera.changes.problems import Kind, kind_of
from tessera.changes.stored import Landed
from tessera.core.errors import InvalidState
from tessera.core.needs import RUN
from tessera.core.text.safe_text import visible
from tessera.landing import uncommitted
from tessera.landing.dependencies import needed_tasks, own_change
from tessera.landing.lifecycle import team_tasks
from tessera.landing.lifecycle.held_change import change_of, held
from tessera.landing.lifecycle.team_tasks import read_title
from tessera.landing.lifecycle.work import work_in
from tessera.repository.blockers import Blocked
from tessera.repository.git import markerless_conflicts, provenance
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.git.target_branch import TargetBranch
from tessera.repository.git.worktree import Worktree
from tessera.worker import Context, Failed

MERGE_SUBJECT: Final = "Begin with"


@dataclass
class Merged:
    """The result of merging earlier work, such as the branches of dependencies, into a task's worktree."""

    situation: list[str] = field(default_factory=list)  # paragraphs for the agent's prompt
    other_bases: list[str] = field(default_factory=list)
    includes: list[str] = field(default_factory=list)


def starting_point(repository: Repository) -> str:
    """Fetch, and return the commit from which a new task starts. Raise `Blocked` if the fetch fails."""
    try:
        if repository.is_uncommitted:
            uncommitted.update_target(repository)
        return repository.starting_point()
    except GitError as error:
        raise Blocked(Kind.REMOTE, f"cannot fetch {repository.target}: {error}") from error


def catch_up_with_base(context: Context, repository: Repository) -> None:
    """Move a target without own commits to its base's tip, if the task has waited for others."""
    base_name = change_of(context).assignment.merge.base
    if not (base_name and context.lease.dependencies):
        return
    checkout = repository.checkout
    tip = repository.local_target()
    base = checkout.git.resolve(HEADS + base_name)
    if base and base != tip and checkout.git.is_ancestor(tip, base) and repository.clone.import_commit(base):
        target = TargetBranch(checkout, repository.clone, repository.branch, repository.runtime)
        target.fast_forward(tip, base, agreed=team_tasks.replaceable_files(context, checkout.git, tip, base))


def reviewed_commit(context: Context, repository: Repository) -> str | None:
    """Fetch and return the commit of the work that a read-only task looks at, or None if there is none."""
    assignment = change_of(context).assignment
    work = work_in(assignment.after) if assignment.is_read_only else None
    if work and repository.obtain(work.commit):
        return work.commit
    if assignment.snapshot:
        raise Failed("the copy of the sender's files no longer exists: delegate the task again", retry=False)
    return None


def needed_by(context: Context, repository: Repository, base: str) -> tuple[list[Work], list[str]]:
    """Fetch the branches of other tasks that this task builds on. Return them, and notes for the prompt.

    A branch is omitted if `base` already contains it, or if it was dropped from the target branch after it
    landed. Raise `Blocked` if a branch's commit cannot be fetched, or if the target lacks needed work.
    """
    lease = context.lease
    change = change_of(context)
    returned = change.returned
    # Such a change starts only from what has landed, so that no work reaches another branch.
    has_own_target = bool(change.assignment.merge.target)
    git = repository.clone.git

    def is_absent(work: Work) -> bool:
        return not provenance.landed_as(git, work.commit, base, *work.bases)

    require_needed_work(context, repository)
    needed = []
    notes = []
    for task in needed_tasks.read(context.store, [*lease.dependencies, *lease.children]):
        work = task.work
        landed = task.landed
        if work is None or (returned and work.commit in returned.includes):
            continue
        if (landed and git.is_ancestor(landed.landed, base)) or not is_absent(work):
            continue
        if landed and (has_own_target or _was_dropped(repository, work, landed)):
            notes.append(
                f"The work of {task.task_id} landed, but {repository.target} does not have that commit."
                " Do not restore any of that work that your worktree lacks."
            )
        elif not has_own_target:
            needed.append(work)
    if not returned and (after := work_in(change.assignment.after)) and is_absent(after):
        needed.append(after)
    if returned and (returned.branch or returned.commit != UNKNOWN_COMMIT):
        try:
            returned_works = [pinned(repository, returned)]
        except InvalidState as error:
            raise Blocked(Kind.CHECKOUT, error.detail) from error
        record = returned.pull_request
        if record and record.head and record.head != returned.commit:
            returned_works.append(
                Work(record.branch, record.head, returned.base)
            )  # people may have pushed to it
        needed += filter(is_absent, returned_works)
    for work in needed:
        if not repository.obtain(work.commit):
            raise Blocked(Kind.REMOTE, missing(repository, work))
    return needed, notes


def pinned(repository: Repository, work: Work) -> Work:
    """Return `work`. If it only names a branch that a person has taken over, add that branch's tip."""
    is_known = work.commit != UNKNOWN_COMMIT
    return work if is_known else structs.replace(work, commit=committed_tip(repository, work.branch))


def committed_tip(repository: Repository, branch: str) -> str:
    """Return the tip of a person's branch. Raise `InvalidState` if it is gone or has uncommitted changes."""
    checkout = repository.checkout
    commit = checkout.git.resolve(HEADS + branch)
    if commit is None:
        raise InvalidState(f"the branch {branch} is not in {checkout.root}: create it with `git branch`")
    path = checkout.checked_out_in(branch)
    if path and checkout.git_in(path).text("--no-optional-locks", "status", "--porcelain", "-uno"):
        raise InvalidState(f"{branch} has uncommitted changes in {path}: commit or discard them")
    return commit


def _was_dropped(repository: Repository, work: Work, landed: Landed) -> bool:
    """Return True if `work` has landed in this repository, in a branch that no longer contains it.

    The target is read again, because the work may have landed just after the task chose its base.
    """
    # Without a remote, a commit that this clone lacks has landed in another clone.
    is_visible = repository.remote is not None if landed.pushed_to else repository.obtain(work.commit)
    if not is_visible or own_change.has_landed_elsewhere(repository, landed):
        return False
    tip = starting_point(repository) if landed.pushed_to else repository.local_target()
    return not repository.clone.git.is_ancestor(landed.landed, tip)


def missing(repository: Repository, work: Work) -> str:
    """Return an error message that says a task's commit is missing from this clone, and how to get it."""
    problem = f"{work.branch} ({work.commit[:12]}) is not in {repository.root}"
    if repository.remote is None:
        return f'{problem}. If it is in another clone, set push = "origin" under [landing] in every clone.'
    return f"{problem} or on {repository.remote.label}. Run `tessera up` in the clone that has it."


def merge(
    context: Context,
    repository: Repository,
    worktree: Worktree,
    base: str,
    works: Sequence[Work],
    rejected: Work | None,
) -> Merged:
    """Merge the branches that a task builds on, `works`, into `worktree`. Stop at the first conflict.

    `rejected` is the task's previous commit, if a check such as a git hook refused it. Its changes are
    applied last, so that the agent can fix them. Its history is left out, because it may contain a secret or
    a huge file.
    """
    git = worktree.git
    merged = Merged()
    if rejected and not repository.clone.import_commit(rejected.commit):
        rejected = None
    sources = [work for work in (*works, rejected) if work]
    bases = {commit for work in sources for commit in work.bases}
    merged.other_bases = sorted(commit for commit in bases if not git.is_ancestor(commit, base))
    includes = [commit for work in works for commit in (*work.includes, work.commit)]
    merged.includes = list(dict.fromkeys([*(rejected.includes if rejected else ()), *includes]))
    excluded: list[str] = []
    for work in sources:
        excluded += own_change.excluded_commits(context.store, repository, held(context).task, work, base)
    _mark_as_merged(repository, worktree, excluded)
    remaining = list(works)
    conflicts: list[str] = []
    incoming = ""
    while remaining and not conflicts:
        work = remaining.pop(0)
        incoming = work.branch or work.commit[:12]
        conflicts = worktree.merge(work.commit, "--ff")
        if not conflicts:
            _commit_merge(repository, worktree, work.branch, is_merge_base=bool(excluded))
    if rejected:
        if conflicts:
            merged.situation.append(
                "The last attempt was rejected. Take its files with"
                f" `git checkout {rejected.commit[:12]} -- FILE` and fix them, but do not merge that commit."
            )
        else:
            conflicts = worktree.merge(rejected.commit, "--squash", "--ff")
            incoming = "the last attempt"
            (worktree.git_dir / "SQUASH_MSG").unlink(missing_ok=True)
            merged.situation.append(
                "Your worktree has the changes of the last attempt. Fix what was rejected."
            )
    if conflicts:
        markerless = markerless_conflicts.record(worktree)
        merged.situation.append(_conflict_instructions(conflicts, markerless, incoming))
    if remaining:
        merged.situation.append(
            "Then commit, and `git merge` the other work that this task needs:\n"
            + bullets(work.commit for work in remaining)
        )
    return merged


def _conflict_instructions(conflicts: Sequence[str], markerless: Mapping[str, str], incoming: str) -> str:
    """Tell the agent how to resolve `conflicts`. `markerless` describes those that have no markers."""
    text = "A merge in your worktree has conflicts. Resolve them first, keeping the intent of both sides"
    if marked := [visible(name) for name in conflicts if name not in markerless]:
        text += f", and remove the conflict markers (<<<<<<<, =======, >>>>>>>) in:\n{bullets(marked)}"
    if markerless:
        text += "\n\n" if marked else ". "
        text += (
            "The following conflicts have no markers. Choose a side for each file, or edit it. The attempt"
            f" fails if you leave one untouched. The incoming side is the work of {incoming}, and the current"
            " side is what your worktree had before the merge.\n"
        ) + bullets(visible(f"{name}: {description}") for name, description in markerless.items())
    return text


def _mark_as_merged(repository: Repository, worktree: Worktree, commits: Sequence[str]) -> None:
    """Record `commits` as merged without changing any files."""
    for commit in commits:
        worktree.merge(commit, "--no-ff", "--strategy=ours")
        _commit_merge(repository, worktree, commit[:12] + provenance.LANDED_SUFFIX, is_merge_base=True)


def _commit_merge(repository: Repository, worktree: Worktree, what: str, *, is_merge_base: bool) -> None:
    message = f"{MERGE_SUBJECT} {what}"
    if is_merge_base:  # git cannot reproduce this merge, so later merges need it as their base
        message = provenance.automatic_merge_message(message, worktree.git.text("write-tree"))
    worktree.commit(message, sign=repository.signs)


def require_needed_work(context: Context, repository: Repository) -> None:
    """Raise `Blocked` if the target lacks work that the held change needs, unless it may run without that."""
    store = context.store
    assignment = change_of(context).assignment
    if not assignment.merge.target or assignment.runs_after_failures:
        return
    tasks = needed_tasks.read(store, context.lease.dependencies)
    needed = {
        tuple(task.stored.task_ids if task.stored else [task.task_id]): task.landed
        for task in tasks
        if task.landed
    }
    verdicts = {}
    with suppress(Unreadable):  # the next git command reports that
        if needed:
            git_dir = repository.checkout.git_dir
            verdicts = landed.in_branch(
                git_dir, repository.branch, needed, in_files=repository.is_uncommitted
            )
    absent = [(ids[-1], each) for ids, each in verdicts.items() if not (each.commit or each.may_be_edited)]
    if absent and not _may_run(context):
        task_id, verdict = absent[0]
        raise Blocked(
            Kind.MISSING_WORK,
            f'{repository.target} lacks the work of "{read_title(store, task_id)}", which this task needs. It'
            f' {verdict.detail}. Restore that work, or answer "{RUN}" to continue without it, or cancel this'
            " task.",
        )


def _may_run(context: Context) -> bool:
    """Return True if a person has allowed the change, in any round or phase, to run without the work."""
    questions = context.store.handover(context.lease.task_id).questions
    return any(kind_of(asked) is Kind.MISSING_WORK and asked.answer == RUN for asked in questions)
