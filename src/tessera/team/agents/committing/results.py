"""Commit an agent's finished work, push it for other machines, and build the task's output.

`saved` is the attempt's checkpoint, and `saved.worktree` has the task's branch and the commit that it started
from (`base`).
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from tessera.changes.assignments import Delivery
from tessera.changes.change import Work
from tessera.changes.events import Submitted
from tessera.changes.problems import Kind
from tessera.changes.stored import INTENDED_FAILURE, MERGES_BASE, REMOVES_FILES, WARNINGS
from tessera.changes.usage import used_by
from tessera.core.limits import CHECKPOINT_BYTES_MAX
from tessera.core.text.safe_text import visible
from tessera.landing.dependencies import round_start
from tessera.landing.gates.inspection import Inspection
from tessera.landing.lifecycle import commit_message, delivery, held_change, other_clones
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint, Committed, Query, Reported, Working
from tessera.landing.lifecycle.commit_message import (
    INTERIM_SUBJECTS,
    subjects_in,
    trailers_of,
    with_trailers,
    without_ci_markers,
)
from tessera.landing.lifecycle.held_change import change_of, held
from tessera.landing.lifecycle.origin import origin_in
from tessera.landing.lifecycle.team_tasks import leased_title
from tessera.landing.lifecycle.work import fitted, output_for, shortened_answer, work_in
from tessera.landing.merging import merged_bases
from tessera.plans.identity import source_in
from tessera.repository import blockers, transcript
from tessera.repository.blockers import Blocked
from tessera.repository.git import branches, large_files, markerless_conflicts, replays, submodules
from tessera.repository.git.checkout import HEADS, TASK_BRANCHES
from tessera.repository.git.checkout_files import changes_between
from tessera.repository.git.clone import content_of
from tessera.repository.git.command import GitError
from tessera.repository.git.large_files import MEGABYTE, Sizes
from tessera.repository.git.provenance import automatic_merge_message
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import TaskBranch
from tessera.team.agents.committing import attached_copies, ignored_files, path_locks
from tessera.team.agents.committing.commit_hooks import CommitHooks, Rejected, RunCommand
from tessera.worker import Context, Failed
from tessera.worker.outcomes import HandOn

WARNINGS_MAX: Final = 4
WARNING_BYTES_MAX: Final = 1_000
# Room in the checkpoint for the fields that finishing adds.
CHECKPOINT_RESERVE_BYTES: Final = 1_000 + WARNINGS_MAX * WARNING_BYTES_MAX
FILES_SHOWN_MAX: Final = 20
SUBJECTS_TRIED_MAX: Final = 10
# Tessera and CI act on these, so an agent's commit must not supply them.
_OWN_TRAILERS: Final = re.compile(
    "Task|Agent|Model|Continued-By|Repaired-By|Source-Commit|Merged-Tree|Behavior-Change|Dropped|Evidence"
    "|Proof|skip-checks",
    re.IGNORECASE,
)


def finish(
    repository: Repository,
    worktree: Worktree,
    context: Context,
    saved: Checkpoint,
    result: Reported,
    run: RunCommand,
    say: Callable[[str], object],
) -> None:
    """Commit a finished agent's changes, and copy the commit to a branch in the user's repository.

    The attempt in `saved` then is `Committed`. If other machines need the commit, it is also pushed. If git
    ignores files that look like source, the attempt returns to `Working`, once, with a query about them.

    Raise `Failed` if the changes are rejected. Raise `Blocked` for a problem on this
    machine, such as a full disk.
    """
    title = leased_title(context)
    change = change_of(context)
    repository = repository.toward(change.assignment.merge)
    answer = result.answer
    saved.phase = Working()  # the size below leaves out the result
    bytes_per_text = (
        max(0, CHECKPOINT_BYTES_MAX - CHECKPOINT_RESERVE_BYTES - len(msgspec.json.encode(saved))) // 2
    )
    task_branch = saved.worktree
    saved.phase = result = replace(result, answer=fitted(answer, bytes_per_text))  # half is for the message
    saved.save(context)  # whatever happens next, the agent is not paid again for this attempt
    warn = partial(_warn, context, saved, title, say)
    ignored = None
    removes_files = False
    try:
        if change.assignment.is_read_only:
            message = commit_message.message_for(context, saved, title, answer)
            worktree.repair_link()
            worktree.git.run("reset", "--quiet", "--hard", task_branch.base)
            worktree.git.run("clean", "--quiet", "-ffd")
        else:
            left_out = _stage_work(repository, worktree, task_branch)
            ignored = ignored_files.IgnoredFiles(worktree, task_branch.base)
            if not (saved.query or left_out) and (request := ignored.request()):
                claim = replace(result, answer=fitted(answer, bytes_per_text // 2))
                saved.query = Query(fitted(request, bytes_per_text // 2), claim)
                saved.phase = Working()
                saved.save(context)
                say(f"sent back to its agent: {title}: git ignores files that look like source")
                return
            if _is_reply(repository, worktree, context, task_branch.base):
                saved.phase = result = replace(result, is_reply=True)
                saved.save(context)
            message = commit_message.message_for(context, saved, title, answer)
            message = _commit_work(repository, worktree, saved, context, message, left_out, run, warn)
        commit = worktree.head()
        is_settled = saved.includes or commit == task_branch.base
        if not is_settled and repository.checkout.git.is_ancestor(commit, HEADS + repository.branch):
            commit = task_branch.base  # the agent has only pulled in what others landed meanwhile
        if commit != task_branch.base:
            saved.worktree = replace(
                task_branch, branch=repository.branches.publish(task_branch.branch, commit)
            )
            changes = changes_between(repository.clone.git, task_branch.base, commit)
            removes_files = ignored_files.removes_files(worktree, changes)
    except Rejected:
        if ignored and (warning := ignored.warning(has_commit=True)):  # the next attempt gets a new worktree
            warn(warning, is_routine=ignored.is_only_output)
        saved.rejected = worktree.head()
        saved.save(context)
        raise
    except (GitError, OSError) as error:
        if repository.is_disk_full(error):
            raise Blocked(Kind.SETUP, repository.explain_worktree_error(error)) from error
        raise
    blockers.resolve(context)
    if commit != task_branch.base:
        _share(repository, context, task_branch.base, commit, title, say)
    if ignored and (warning := ignored.warning(has_commit=commit != task_branch.base)):
        warn(warning, is_routine=ignored.is_only_output and commit != task_branch.base)
    committed = Committed(
        result.answer, commit, fitted(message, bytes_per_text), result.outcome, result.is_reply, removes_files
    )
    saved.phase = committed
    saved.save(context)
    saved.phase = replace(committed, answer=shortened_answer(answer), message=message)  # for the output


def _is_reply(repository: Repository, worktree: Worktree, context: Context, base: str) -> bool:
    """Return True if a further round has staged exactly the files with which it started."""
    found = held(context)
    merge = round_start.merge_for(context, repository, found.task, base)
    if merge is None:
        return False
    start = replays.replay(repository.clone.git, merge)
    return round_start.adds_nothing(found.change, start, worktree.git.text("write-tree"))


def submission(
    repository: Repository, context: Context, saved: Checkpoint, author: str | None, *, can_land: bool
) -> HandOn:
    """Return the outcome that submits a finished attempt, with the agent's answer, branch, commit and diff.

    Unless the worker `can_land`, the commits stay on the agent's branch.
    """
    assert saved.finished is not None
    finished = saved.finished
    change = change_of(context)
    lands = can_land and change.assignment.delivery in (Delivery.MERGE, Delivery.FILES)
    # The merge worker must conclude a pull request, even if nothing is left of its work.
    has_pull_request = lands and change.returned is not None and change.returned.pull_request is not None
    if finished.commit == saved.worktree.base and not has_pull_request:
        work = None
        output: dict[str, Any] = {"answer": finished.answer, "branch": None, "outcome": finished.outcome}
        lands = lands and _needs_merge_worker(repository, context, saved, finished)
    else:
        work = _work(repository, saved, finished)
        redact = transcript.of(context).redact if repository.landing.gates else str
        output = output_for(repository.clone.git, work, finished.answer, redact)
        target = repository.toward(change.assignment.merge)
        details = {
            "justification": saved.justification,
            INTENDED_FAILURE: saved.intended_failure,
            REMOVES_FILES: finished.removes_files,
            MERGES_BASE: lands and bool(merged_bases.in_work(target, work, saved.worktree.base)),
        }
        output |= {name: value for name, value in details.items() if value}
    if saved.warnings:
        output[WARNINGS] = saved.warnings
    if change.assignment.keeps_branch:
        used = used_by(context.store, context.lease.task_id)
        output |= {"task": context.lease.task_id, "cost_usd": used.usd, "unpriced": used.unpriced}
    return held_change.report(Submitted(work, lands, author), output)


def _work(repository: Repository, saved: Checkpoint, finished: Committed) -> Work:
    git = repository.clone.git
    includes = tuple(commit for commit in saved.includes if git.is_ancestor(commit, finished.commit))
    place = saved.worktree
    return Work(
        place.branch, finished.commit, place.base, tuple(saved.other_bases), includes, finished.message
    )


def _needs_merge_worker(
    repository: Repository, context: Context, saved: Checkpoint, finished: Committed
) -> bool:
    """Return True if a result without a commit must be proved, ticked, compared or accepted."""
    if change_of(context).assignment.proof:
        return True
    brief = context.lease.brief
    if repository.landing.tick and source_in(brief):
        return True
    found = held(context)
    if any(work_in(each.output) for each in found.rounds):  # it may have lost that work in a conflict
        return True
    if not (finished.outcome == "done" or found.change.returned or origin_in(brief)):
        return False
    return not delivery.is_exempt(context.store, found.task, found.change, exit_decides=saved.exit_decides)


def _warn(
    context: Context,
    saved: Checkpoint,
    title: str,
    say: Callable[[str], object],
    text: str,
    *,
    is_routine: bool = False,
) -> None:
    """Add a warning to the task's result. Unless it `is_routine`, also print it, and leave it as a note."""
    text = transcript.of(context).redact(text)
    short = fitted(text, WARNING_BYTES_MAX)
    saved.warnings = [*(warning for warning in saved.warnings if warning != short), short][-WARNINGS_MAX:]
    if not is_routine:
        say(f"warning: {title}: {text}")
        context.note(short)


def _share(
    repository: Repository, context: Context, base: str, commit: str, title: str, say: Callable[[str], object]
) -> None:
    """Push `commit` to the configured remote if other machines need it, unless the gates find a secret.

    A failed push only prints a warning, because this machine can still merge the commit.
    """
    if repository.remote is not None:
        store = context.store
        lease = context.lease
        push = repository.lands_elsewhere or other_clones.has_other_machines(store, repository, [lease.queue])
        gates = Inspection(repository.clone.git, transcript.of(context).redactor)
        if repository.landing.gates and gates.secrets(base, commit):
            if push:
                say(
                    f"warning: only this machine can land '{title}', because its commits may contain a secret"
                )
            return
        try:
            other_clones.offer_commit(repository, lease.task_id, commit, push=push)
        except GitError as error:
            say(
                f"warning: only this machine can land '{title}', because the push of its work failed: {error}"
            )


def _stage_work(repository: Repository, worktree: Worktree, task_branch: TaskBranch) -> Sizes:
    """Stage the agent's changes, and return the files that are too large for that.

    Raise `Failed` if the agent has left conflicts or a rebase unfinished.
    """
    worktree.size_limit.change(repository.landing.max_file_mb)
    _require_finished(repository, worktree, task_branch)
    if undecided := markerless_conflicts.undecided(worktree):
        raise Failed(
            f"conflicts without markers are left undecided in {_listed(undecided)}. The agent must edit,"
            " replace or delete each file, or run `touch` or `git add` on it to keep it as it is"
        )
    left_out = worktree.stage()
    if marked := worktree.files_with_conflict_markers(task_branch.base):
        raise Failed(f"conflict markers are left in {_listed(marked)}")
    return left_out


def _commit_work(
    repository: Repository,
    worktree: Worktree,
    saved: Checkpoint,
    context: Context,
    message: str,
    left_out: Sizes,
    run: RunCommand,
    warn: Callable[[str], object],
) -> str:
    """Commit what `_stage_work` has staged, and run the commit checks. `left_out` is its result.

    Returns:
        The final commit message: `message`, with any edits by git hooks.

    Raises:
        Failed: The agent has changed files that its task may not change, or left its work elsewhere.
        Rejected: A hook rejected the work, or it adds a very large file or a private file such as `.env`.
        Blocked: A hook is broken.
    """
    task_branch = saved.worktree
    lease = context.lease
    files = [] if worktree.is_merging() else worktree.staged_files()
    if why := path_locks.refusal(context.store, lease.queue, lease.task_id, files, at_end=True):
        raise Failed(f"the agent changed files that this task may not change: {why}")
    if side_work := list(branches.save_side_work(worktree, task_branch.branch, repository.branches)):
        where = "; ".join(map(_describe_side_work, side_work))
        if branches.is_untouched(worktree, task_branch.branch):
            raise Failed(
                f"the agent changed nothing on the task's branch, and left its work {where}."
                " The agent must not switch branches or use `git stash`"
            )
        warn(f"the result does not include the work that the agent left {where}")
    hooks = CommitHooks(repository, worktree, task_branch, run)
    earlier = _earlier_messages(worktree, saved, context)
    subjects = [text.partition("\n")[0] for text in earlier[:SUBJECTS_TRIED_MAX]]
    assert isinstance(saved.phase, Reported)
    subjects += subjects_in(saved.phase.answer)[-1:]
    message = without_ci_markers(with_trailers(message, _users_trailers(repository, message, earlier)))
    has_committed = worktree.commit(message, sign=repository.signs, is_staged=bool(files))
    if large := left_out | worktree.size_limit.committed():  # side work may have added some
        raise _too_large(large, repository.landing.max_file_mb)
    if worktree.head() == task_branch.base:
        return message
    is_squashed = _squash_unchecked_commits(repository, worktree, saved, hooks.runs("pre-commit"))
    own_commits = ["--ignore-missing", "HEAD", "--not", task_branch.base, *saved.other_bases]
    own_commits += merged_bases.tips(repository)
    _reject_copied_files(worktree, own_commits)
    _reject_attachments(worktree, own_commits, task_branch.base)
    _reject_large_files(worktree, own_commits, task_branch.base, repository.landing.max_file_mb)
    final = hooks.run(message, subjects)
    if is_squashed or final != message or (hooks.has_any() and worktree.staged_files()):
        worktree.commit(final, sign=repository.signs, amend=has_committed or is_squashed)
    return final


def _earlier_messages(worktree: Worktree, saved: Checkpoint, context: Context) -> list[str]:
    """Return the commit messages that agents have given this change, starting with its earlier round's."""
    options = ("-z", "--reverse", "--ignore-missing", "--no-merges", "--first-parent", "--format=%B")
    excluded = (f"^{commit}" for commit in (saved.worktree.base, *saved.includes, *saved.other_bases))
    from_commits = worktree.git.fields("log", *options, "HEAD", *excluded, "--")
    messages = (commit_message.earlier_message(context, saved), *from_commits)
    return [message for message in messages if message and not message.startswith(INTERIM_SUBJECTS)]


def _users_trailers(repository: Repository, message: str, earlier: list[str]) -> list[tuple[str, str]]:
    """Return the trailers of the `earlier` messages, and a sign-off if the user's git settings add one."""
    trailers = [
        trailer
        for text in earlier
        for trailer in trailers_of(text)
        if not _OWN_TRAILERS.fullmatch(trailer[0])
    ]
    change_ids = [trailer for trailer in (*trailers_of(message), *trailers) if trailer[0] == "Change-Id"]
    trailers = [
        trailer for trailer in trailers if trailer not in change_ids or trailer == change_ids[0]
    ]  # a change has only one
    clone = repository.clone
    settings = dict(clone.user_settings)
    template = content_of(repository.root / os.path.expanduser(settings.get("commit.template") or ""))
    signs_off = "format.signoff" in settings and repository.checkout.git.is_enabled("format.signOff")
    if signs_off or re.search(rb"(?m)^Signed-off-by:", template):
        env = clone.git.env
        trailers.append(("Signed-off-by", f"{env['GIT_COMMITTER_NAME']} <{env['GIT_COMMITTER_EMAIL']}>"))
    return trailers


def _require_finished(repository: Repository, worktree: Worktree, task_branch: TaskBranch) -> None:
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
    if branch != task_branch.branch:
        _return_to_branch(repository, worktree, task_branch, branch)
    if not worktree.git.is_ancestor(task_branch.base, worktree.git.resolve("HEAD") or "HEAD"):
        raise Failed(
            f"the task's starting commit {task_branch.base[:12]} is no longer on its branch, because the"
            " agent amended, rebased or reset it. The agent must not rewrite existing commits. If it needs to"
            " undo one, it can use `git revert`"
        )
    if why := submodules.why_files_cannot_land(worktree):
        raise Failed(why)


def _return_to_branch(
    repository: Repository, worktree: Worktree, task_branch: TaskBranch, other: str | None
) -> None:
    """Move the task's branch to HEAD and check it out. `other` is the branch that the agent switched to."""
    git = worktree.git
    ref = HEADS + task_branch.branch
    task_tip = git.resolve(ref) or task_branch.base
    if not git.is_ancestor(task_tip, "HEAD"):
        raise Failed(
            f"the agent switched away from the task's branch {task_branch.branch} and left some commits"
            " behind. The agent must not switch branches"
        )
    users_tip = repository.checkout.git.resolve(HEADS + other) if other else None
    is_earlier_attempt = (other or "").rpartition("/")[0] == task_branch.branch.rpartition("/")[0]
    if users_tip is not None and not is_earlier_attempt and not git.is_ancestor(users_tip, task_tip):
        raise Failed(
            f"the agent switched to {other}, which has commits that are not part of this task, so its work"
            " cannot be merged. The agent must not switch branches"
        )
    git.run("update-ref", ref, worktree.head())
    git.run("symbolic-ref", "HEAD", ref)
    if other and users_tip is None and not repository.branches.is_task_branch(other):
        worktree.agent.delete_branch(other)  # the next agent may choose the same name


def _describe_side_work(work: branches.SideWork) -> str:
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


def _reject_attachments(worktree: Worktree, revisions: list[str], base: str) -> None:
    if copies := attached_copies.among_commits(worktree, revisions, base):
        raise Rejected(
            f"the change adds copies of attached files, which are never committed: {_listed(copies)}. Delete"
            " them. If a test needs such data, write a small example of your own"
        )


def _reject_large_files(worktree: Worktree, revisions: list[str], base: str, limit_mb: float) -> None:
    """Raise `Rejected` if a commit in `revisions` has a file larger than `limit_mb`.

    Staging keeps new ones out, so this finds those that the clone already had, for example on another branch.
    Files that were already over the limit in `base` are allowed.
    """
    git = worktree.git
    limit = limit_mb * MEGABYTE
    objects = git.run("rev-list", "--objects", *revisions, "--")
    lines = git.text("cat-file", "--batch-check=%(objecttype) %(objectsize) %(rest)", stdin=objects)
    large = {
        name: int(size)
        for kind, size, name in (line.split(" ", 2) for line in lines.split("\n") if line)
        if kind == "blob"
        and int(size) > limit
        and int(git.text("cat-file", "-s", f"{base}:{name}", exit_codes=(0, 128)) or 0) <= limit
    }
    if large:
        raise _too_large(large, limit_mb)


def _too_large(files: Sizes, limit_mb: float) -> Rejected:
    return Rejected(
        f"the change adds files over the limit of {limit_mb:g} MB: {large_files.described(files)}."
        " Finish it without them, or ask a person to raise `max_file_mb` under [landing]"
    )


def _listed(names: Iterable[str]) -> str:
    """Return the first few file names, comma-separated, with any invalid UTF-8 replaced."""
    return os.fsencode(", ".join(sorted(names)[:FILES_SHOWN_MAX])).decode(errors="replace")


def _squash_unchecked_commits(
    repository: Repository, worktree: Worktree, saved: Checkpoint, has_hook: bool
) -> bool:
    """Squash a task's commits that the `pre-commit` hook may not have checked.

    With the `squash` merge strategy, all commits made for this task are squashed. With other strategies,
    squashing starts at Tessera's first work-in-progress commit, and happens only if `has_hook` is True.

    Return True if anything was squashed. The new commit has a placeholder message.

    Tessera runs the repository's `pre-commit` hook once, on the task's combined diff. The hook would miss a
    secret that one commit adds and a later commit deletes. Squashing those commits removes the secret.
    """
    squash_all = repository.landing.strategy == "squash"
    if not (squash_all or has_hook):
        return False
    replaced: dict[str, list[str]] = {}  # the parents of each commit
    for commit, tree, parents, message in _own_commits(repository, worktree, saved):
        # An automatic merge of other tasks' work stays, because landing needs it as a merge base.
        is_automatic = message.rstrip() == automatic_merge_message(message.partition("\n")[0], tree)
        is_unchecked = (squash_all and not is_automatic) or message.startswith(INTERIM_SUBJECTS)
        if is_unchecked or replaced.keys() & parents:
            replaced[commit] = parents
    if len(replaced) < 2:
        return False
    git = worktree.git
    branch = saved.worktree.branch
    kept = [parent for parents in replaced.values() for parent in parents if parent not in replaced]
    options = [f"-p{parent}" for parent in git.text("merge-base", "--independent", *kept).split()]
    squashed = git.text("commit-tree", "--no-gpg-sign", *options, "-m", "Unfinished: squashed", "HEAD^{tree}")
    git.run("update-ref", "HEAD", squashed)
    for earlier, commit in repository.branches.of_task(branch.split("/")[-2]).items():
        if earlier != branch and commit in replaced:  # landing would no longer recognize it as merged
            repository.branches.delete(earlier, if_part_of=commit)
    return True


def _own_commits(
    repository: Repository, worktree: Worktree, saved: Checkpoint
) -> Iterator[tuple[str, str, list[str], str]]:
    """Yield the id, tree, parents and message of each commit that this task made, oldest first."""
    refs = repository.checkout.git.refs("refs/heads", "refs/remotes")
    users_commits = (commit for ref, commit in refs.items() if not ref.startswith(TASK_BRANCHES))
    excluded = "".join(
        f"^{commit}\n"
        for commit in (saved.worktree.base, *saved.other_bases, *saved.includes, *users_commits)
    )
    options = ("-z", "--reverse", "--topo-order", "--format=%H %T %P%n%B", "--ignore-missing", "--stdin")
    for entry in worktree.git.fields("log", *options, "HEAD", "--", stdin=excluded.encode()):
        ids, _, message = entry.partition("\n")
        commit, tree, *parents = ids.split()
        yield commit, tree, parents, message
