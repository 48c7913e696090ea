"""Turn the files that an agent leaves in its worktree into a commit that is ready to merge."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable
from typing import Final

from tessera.core.text.safe_text import visible
from tessera.landing.lifecycle import commit_message
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint
from tessera.landing.lifecycle.commit_message import (
    INTERIM_SUBJECTS,
    subjects_in,
    trailers_of,
    with_trailers,
    without_ci_markers,
)
from tessera.repository.git import markerless_conflicts, side_work, submodules
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.clone import content_of
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import TaskBranch
from tessera.team.agents.committing import path_locks, squashing
from tessera.team.agents.committing.commit_hooks import CommitHooks, Rejected, RunCommand
from tessera.worker import Context, Failed

MEGABYTE: Final = 1_000_000
FILES_SHOWN_MAX: Final = 20
SUBJECTS_TRIED_MAX: Final = 10
# Tessera and CI act on these, so an agent's commit must not supply them.
_OWN_TRAILERS: Final = re.compile(
    "Task|Agent|Model|Continued-By|Repaired-By|Source-Commit|Merged-Tree|Behavior-Change|skip-checks",
    re.IGNORECASE,
)


def _stage_work(repository: Repository, worktree: Worktree, place: TaskBranch) -> None:
    """Stage the agent's changes. Raise `Failed` if it has left conflicts or a rebase unfinished."""
    _require_finished(repository, worktree, place)
    if undecided := markerless_conflicts.undecided(worktree):
        raise Failed(
            f"conflicts without markers are left undecided in {_listed(undecided)}. The agent must edit,"
            " replace or delete each file, or run `touch` or `git add` on it to keep it as it is"
        )
    worktree.stage()
    if marked := worktree.files_with_conflict_markers(place.base):
        raise Failed(f"conflict markers are left in {_listed(marked)}")


def _commit_work(
    repository: Repository,
    worktree: Worktree,
    saved: Checkpoint,
    context: Context,
    message: str,
    run: RunCommand,
    warn: Callable[[str], object],
) -> str:
    """Commit what `_stage_work` has staged, and run the commit checks.

    Returns:
        The final commit message: `message`, with any edits by git hooks.

    Raises:
        Failed: The agent has changed files that its task may not change, or left its work elsewhere.
        Rejected: A hook rejected the work, or it adds a very large file or a private file such as `.env`.
        Blocked: A hook is broken.
    """
    place = saved.worktree
    lease = context.lease
    files = [] if worktree.is_merging() else worktree.staged_files()
    if why := path_locks.refusal(context.store, lease.queue, lease.task_id, files, at_end=True):
        raise Failed(f"the agent changed files that this task may not change: {why}")
    if left := list(side_work.save(worktree, place.branch, repository.branches)):
        where = "; ".join(map(_describe_side_work, left))
        if side_work.is_unchanged(worktree, place.branch):
            raise Failed(
                f"the agent changed nothing on the task's branch, and left its work {where}."
                " The agent must not switch branches or use `git stash`"
            )
        warn(f"the result does not include the work that the agent left {where}")
    hooks = CommitHooks(repository, worktree, place, run)
    earlier = _earlier_messages(worktree, saved, context)
    subjects = [each.partition("\n")[0] for each in earlier[:SUBJECTS_TRIED_MAX]]
    subjects += subjects_in(saved.answer or "")[-1:]
    message = without_ci_markers(with_trailers(message, _users_trailers(repository, message, earlier)))
    has_committed = worktree.commit(message, sign=repository.signs, is_staged=bool(files))
    if worktree.head() == place.base:
        return message
    is_squashed = squashing._squash_unchecked_commits(repository, worktree, saved, hooks.runs("pre-commit"))
    own_commits = ["--ignore-missing", "HEAD", "--not", place.base, *saved.other_bases]
    _reject_copied_files(worktree, own_commits)
    _reject_large_files(worktree, own_commits, place.base, repository.landing.max_file_mb)
    final = hooks.run(message, subjects)
    if is_squashed or final != message or (hooks.has_any() and worktree.staged_files()):
        worktree.commit(final, sign=repository.signs, amend=has_committed or is_squashed)
    return final


def _earlier_messages(worktree: Worktree, saved: Checkpoint, context: Context) -> list[str]:
    """Return the commit messages that agents have given this change, starting with its earlier round's."""
    options = ("-z", "--reverse", "--ignore-missing", "--no-merges", "--first-parent", "--format=%B")
    excluded = (f"^{commit}" for commit in (saved.worktree.base, *saved.includes, *saved.other_bases))
    own = worktree.git.fields("log", *options, "HEAD", *excluded, "--")
    messages = (commit_message.earlier_message(context, saved), *own)
    return [each for each in messages if each and not each.startswith(INTERIM_SUBJECTS)]


def _users_trailers(repository: Repository, message: str, earlier: list[str]) -> list[tuple[str, str]]:
    """Return the trailers of the `earlier` messages, and a sign-off if the user's git settings add one."""
    trailers = [
        each for text in earlier for each in trailers_of(text) if not _OWN_TRAILERS.fullmatch(each[0])
    ]
    ids = [each for each in (*trailers_of(message), *trailers) if each[0] == "Change-Id"]
    trailers = [each for each in trailers if each not in ids or each == ids[0]]  # a change has only one
    clone = repository.clone
    settings = dict(clone.user_settings)
    template = content_of(repository.root / os.path.expanduser(settings.get("commit.template") or ""))
    is_set = "format.signoff" in settings and repository.checkout.git.is_enabled("format.signOff")
    if is_set or re.search(rb"(?m)^Signed-off-by:", template):
        env = clone.git.env
        trailers.append(("Signed-off-by", f"{env['GIT_COMMITTER_NAME']} <{env['GIT_COMMITTER_EMAIL']}>"))
    return trailers


def _require_finished(repository: Repository, worktree: Worktree, place: TaskBranch) -> None:
    """Raise `Failed` if the agent left its worktree in a state that cannot be committed.

    Examples are an unfinished rebase, a rewritten starting commit, or a switch to an unrelated branch.
    """
    if worktree.is_empty():
        raise Failed("the agent deleted its whole worktree, so there is nothing to commit")
    worktree.repair_link()
    worktree.recover_head()
    if operation := worktree.unfinished_operation():
        raise Failed(
            f"the agent stopped in the middle of a git {operation}, so its work cannot be committed."
            f" The agent must finish or abort the {operation} before it ends its turn"
        )
    branch = worktree.branch()
    if branch != place.branch:
        _return_to_branch(repository, worktree, place, branch)
    if not worktree.git.is_ancestor(place.base, worktree.git.resolve("HEAD") or "HEAD"):
        raise Failed(
            f"the task's starting commit {place.base[:12]} is no longer on its branch, because the agent"
            " amended, rebased or reset it. The agent must not rewrite existing commits. If it needs to"
            " undo one, it can use `git revert`"
        )
    if why := submodules.why_files_cannot_land(worktree):
        raise Failed(why)


def _return_to_branch(
    repository: Repository, worktree: Worktree, place: TaskBranch, other: str | None
) -> None:
    """Move the task's branch to HEAD and check it out. `other` is the branch that the agent switched to."""
    git = worktree.git
    ref = HEADS + place.branch
    own = git.resolve(ref) or place.base
    if not git.is_ancestor(own, "HEAD"):
        raise Failed(
            f"the agent switched away from the task's branch {place.branch} and left some commits"
            " behind. The agent must not switch branches"
        )
    users = repository.checkout.git.resolve(HEADS + other) if other else None
    is_earlier_attempt = (other or "").rpartition("/")[0] == place.branch.rpartition("/")[0]
    if users is not None and not is_earlier_attempt and not git.is_ancestor(users, own):
        raise Failed(
            f"the agent switched to {other}, which has commits that are not part of this task, so its work"
            " cannot be merged. The agent must not switch branches"
        )
    git.run("update-ref", ref, worktree.head())
    git.run("symbolic-ref", "HEAD", ref)
    if other and users is None and not repository.branches.is_task_branch(other):
        worktree.agent.delete_branch(other)  # the next agent may choose the same name


def _describe_side_work(work: side_work.SideWork) -> str:
    """Say where an agent left some work, where it is saved, and how to restore it."""
    place = f"on the branch {work.branch}" if work.branch else "in the stash"
    # A short hash may have only digits, which `git stash` takes for a position in the stash.
    command = f"merge {work.commit[:12]}" if work.branch else f"stash apply {work.commit}"
    return visible(f"{place} (saved as {work.saved_as}; `git {command}` restores it)")


def _reject_copied_files(worktree: Worktree, revisions: list[str]) -> None:
    """Raise `Rejected` if the agent committed one of the user's local files, such as `.env`.

    Tessera copies these files into each worktree, and they may contain secrets.
    """
    if copied := worktree.copied_files():
        options = ("-z", "--format=", "--name-only", "--no-renames", "--diff-filter=A", "-c")
        if added := copied.intersection(worktree.git.fields("log", *options, *revisions, "--")):
            raise Rejected(
                "the change adds files that may contain secrets, which Tessera copied from the user's"
                f" checkout: {_listed(added)}. Take them out of the change with `git rm --cached`"
            )


def _reject_large_files(worktree: Worktree, revisions: list[str], base: str, limit_mb: float) -> None:
    """Raise `Rejected` if a commit in `revisions` has a file larger than `limit_mb`.

    Files that were already over the limit in `base` are allowed.
    """
    git = worktree.git
    limit = limit_mb * MEGABYTE
    objects = git.run("rev-list", "--objects", *revisions, "--")
    lines = git.text("cat-file", "--batch-check=%(objecttype) %(objectsize) %(rest)", stdin=objects)
    large = [
        f"{name} ({int(size) / MEGABYTE:.1f} MB)"
        for kind, size, name in (line.split(" ", 2) for line in lines.split("\n") if line)
        if kind == "blob"
        and int(size) > limit
        and int(git.text("cat-file", "-s", f"{base}:{name}", exit_codes=(0, 128)) or 0) <= limit
    ]
    if large:
        raise Rejected(
            f"the change adds files over the limit of {limit_mb:g} MB: {_listed(large)}."
            " Remove them, or ask a person to raise `max_file_mb` under [landing]"
        )


def _listed(names: Iterable[str]) -> str:
    """Return the first few file names, comma-separated, with any invalid UTF-8 replaced."""
    return os.fsencode(", ".join(sorted(names)[:FILES_SHOWN_MAX])).decode(errors="replace")
