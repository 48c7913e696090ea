"""Commit an agent's finished work, push it for other machines, and build the task's output."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

import msgspec

from tessera.changes.calls import call_in
from tessera.changes.stored import REMOVES_FILES, WARNINGS
from tessera.core.limits import CHECKPOINT_BYTES_MAX
from tessera.landing.gates.inspection import Inspection
from tessera.landing.lifecycle import commit_message, delivery, other_clones
from tessera.landing.lifecycle import tasks as landing_tasks
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint, Finished
from tessera.landing.lifecycle.origin import origin_in
from tessera.landing.lifecycle.work import (
    Returned,
    Work,
    fitted,
    output_for,
    shortened_answer,
    split_brief,
    stored_output,
    title_of,
    work_in,
)
from tessera.plans.identity import source_in
from tessera.repository import blockers
from tessera.repository.blockers import Blocked, Kind
from tessera.repository.git import side_work
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.checkout_files import changes_between
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree
from tessera.repository.transcript import recording
from tessera.team.agents.committing import finishing, ignored_files, path_locks
from tessera.team.agents.committing.commit_hooks import Rejected, RunCommand
from tessera.worker import Context

WARNINGS_MAX: Final = 4
WARNING_BYTES_MAX: Final = 1_000
CHECKPOINT_RESERVE_BYTES: Final = (
    1_000 + WARNINGS_MAX * WARNING_BYTES_MAX
)  # for the fields that finishing adds


def finish(
    repository: Repository,
    worktree: Worktree,
    context: Context,
    saved: Checkpoint,
    answer: str,
    run: RunCommand,
    say: Callable[[str], object],
) -> None:
    """Commit a finished agent's changes, and copy the commit to a branch in the user's repository.

    The commit and the agent's final `answer` are recorded in `saved`, the task's checkpoint. If other
    machines need it, the commit is also pushed. If git ignores files that look like source, `saved.finished`
    stays None, once, and `saved.request` asks the agent about them.

    Raise `Failed` if the changes are rejected. Raise `Blocked` for a problem on this
    machine, such as a full disk.
    """
    lease = context.lease
    title = title_of(context.handover.title, lease.brief) or lease.task_id
    call = call_in(lease.brief)
    repository = repository.toward(call.change)
    saved.answer = saved.report = None
    room = max(0, CHECKPOINT_BYTES_MAX - CHECKPOINT_RESERVE_BYTES - len(msgspec.json.encode(saved))) // 2
    place = saved.worktree
    saved.answer = fitted(answer, room)  # the message gets the other half
    saved.save(context)  # whatever happens next, the agent is not paid again for this attempt
    if call.change and split_brief(lease.brief)[1] and saved.outcome == "no_change":
        with suppress(GitError, OSError):  # committing reports that
            saved.is_reply = side_work.is_unchanged(worktree, place.branch) and not worktree.has_changes()
            saved.save(context)
    message = commit_message.message_for(context, saved, title, answer)
    warn = partial(_warn, context, saved, title, say)
    ignored = None
    try:
        if call.is_read_only:
            worktree.repair_link()
            worktree.git.run("reset", "--quiet", "--hard", place.base)
            worktree.git.run("clean", "--quiet", "-ffd")
        else:
            finishing._stage_work(repository, worktree, place)
            ignored = ignored_files.IgnoredFiles(worktree, place.base)
            if not saved.request and (request := ignored.request()):
                saved.request = fitted(request, room // 2)
                saved.claimed = fitted(answer, room // 2)
                saved.answer = None
                say(f"sent back to its agent: {title}: git ignores files that look like source")
                return
            message = finishing._commit_work(repository, worktree, saved, context, message, run, warn)
        commit = worktree.head()
        is_settled = saved.includes or commit == place.base
        if not is_settled and repository.checkout.git.is_ancestor(commit, HEADS + repository.branch):
            commit = place.base  # the agent has only pulled in what others landed meanwhile
        if commit != place.base:
            saved.worktree = msgspec.structs.replace(
                place, branch=repository.branches.publish(place.branch, commit)
            )
            changes = changes_between(repository.clone.git, place.base, commit)
            saved.removes_files = ignored_files.removes_files(worktree, changes)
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
    if commit != place.base:
        _share(repository, context, place.base, commit, title, say)
    if ignored and (warning := ignored.warning(has_commit=commit != place.base)):
        warn(warning, is_routine=ignored.is_only_output and commit != place.base)
    saved.finished = Finished(saved.answer, commit, fitted(message, room), saved.outcome)
    saved.answer = None
    saved.save(context)
    saved.finished = Finished(shortened_answer(answer), commit, message, saved.outcome)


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
    text = recording.of(context).redact(text)
    short = fitted(text, WARNING_BYTES_MAX)
    saved.warnings = [*(each for each in saved.warnings if each != short), short][-WARNINGS_MAX:]
    if not is_routine:
        say(f"warning: {title}: {text}")
        context.note(short)


def output(repository: Repository, context: Context, saved: Checkpoint, *, lands: bool) -> dict[str, Any]:
    """Build the output of a finished task: the agent's answer, branch, commit and diff.

    If `lands` is True, also enqueue a task that merges the branch, or has a task without changes accepted.
    """
    assert saved.finished is not None
    store = context.store
    lease = context.lease
    place = saved.worktree
    finished = saved.finished
    title = title_of(context.handover.title, lease.brief) or lease.task_id
    returned = split_brief(lease.brief)[1]
    warnings = {WARNINGS: saved.warnings} if saved.warnings else {}
    has_pull_request = lands and returned is not None and returned.pull_request is not None
    if finished.commit == place.base and not has_pull_request:  # a landing has to conclude a merged one
        ticks = repository.landing.tick and source_in(lease.brief)
        matters = finished.outcome == "done" or ticks or returned or origin_in(lease.brief)
        if lands and matters and not delivery.is_exempt(store, store.task(lease.task_id)):
            _enqueue_landing(context)
        elif lands and ticks:
            landing_tasks.enqueue_tick(store, lease.queue, lease.task_id, title, place.base)
        return {"answer": finished.answer, "branch": None, "outcome": finished.outcome, **warnings}
    git = repository.clone.git
    includes = tuple(commit for commit in saved.includes if git.is_ancestor(commit, finished.commit))
    work = Work(
        place.branch, finished.commit, place.base, tuple(saved.other_bases), includes, finished.message
    )
    if lands:
        _enqueue_landing(context)
    return (
        output_for(
            git, work, finished.answer, recording.of(context).redact if repository.landing.gates else str
        )
        | ({"justification": saved.justification} if saved.justification else {})
        | ({REMOVES_FILES: True} if saved.removes_files else {})
        | warnings
    )


def resubmit(context: Context, returned: Returned) -> dict[str, Any]:
    """Enqueue another landing for the latest work of an earlier round, and return that work's output."""
    store = context.store
    lease = context.lease
    earlier = reversed(landing_tasks.lineage_of(store, store.task(lease.task_id)))
    outputs = filter(work_in, (stored_output(store, task.task_id) for task in earlier))
    _enqueue_landing(context)
    work = {name: getattr(returned, name) for name in Work.__struct_fields__}
    return next(outputs, None) or {"answer": returned.summary, **work}


def _enqueue_landing(context: Context) -> None:
    store = context.store
    lease = context.lease
    title = title_of(context.handover.title, lease.brief) or lease.task_id
    landing_tasks.enqueue_landing(
        store, lease.queue, lease.task_id, title, path_locks.alone_of(store, lease.task_id)
    )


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
        gates = Inspection(repository.clone.git, recording.of(context).redactor)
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
