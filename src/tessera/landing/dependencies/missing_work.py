"""Hold a lead's change back while its branch lacks the work of a change that it needs.

The user may reset or revert a commit at any time, so this is checked before the agent starts, and again
before its work is merged.
"""

from __future__ import annotations

from contextlib import suppress

from tessera.changes.calls import call_in
from tessera.changes.git_history import landed
from tessera.changes.git_history.reader import Unreadable
from tessera.changes.problems import Kind, kind_of
from tessera.changes.stored import Landed
from tessera.core.needs import RUN
from tessera.landing.lifecycle import tasks as landing_tasks
from tessera.landing.lifecycle.tasks import read_title
from tessera.queue.models import TaskView
from tessera.repository.blockers import Blocked
from tessera.repository.git.repository import Repository
from tessera.worker import Context


def require_needed_work(context: Context, repository: Repository, task: TaskView) -> None:
    """Raise `Blocked` if the target lacks work that `task` needs, unless it may run without that."""
    store = context.store
    call = call_in(task.brief)
    if call.change is None or call.runs_after_failures:
        return
    rounds = landing_tasks.lineage_of(store, task)
    needed: dict[landed.TaskIds, Landed] = {}
    for task_id in sorted({task_id for each in rounds for task_id in each.depends_on}):
        chain = landing_tasks.needed_chain(store, task_id)
        for outcome in [each.outcome for each in chain.landed_rounds] if chain else ():
            needed[outcome.landed, task_id] = outcome
    verdicts = {}
    with suppress(Unreadable):  # the next git command reports that
        verdicts = landed.in_branch(repository.checkout.git_dir, repository.branch, needed) if needed else {}
    for ids, outcome in needed.items():
        if outcome.is_uncommitted and not _has_part_of(repository, outcome.landed):
            verdicts[ids] = landed.Verdict(None, "was applied to uncommitted files, and is not there")
    missing = [(ids[-1], each) for ids, each in verdicts.items() if not (each.commit or each.may_be_edited)]
    if missing and not _may_run(context, rounds):
        task_id, verdict = missing[0]
        raise Blocked(
            Kind.MISSING_WORK,
            f'{repository.target} lacks the work of "{read_title(store, task_id)}", which this task needs. It'
            f' {verdict.detail}. Restore that work, or answer "{RUN}" to continue without it, or cancel this'
            " task.",
        )


def _has_part_of(repository: Repository, applied: str) -> bool:
    """Return False if the target has none of the files as a change to the user's files has left them.

    A file that has been edited since counts as having the change.
    """
    git = repository.clone.git
    tip = repository.local_target()
    if not repository.obtain(applied):  # git has collected it
        return True
    before = git.text("rev-parse", f"{applied}^")
    head = repository.checkout.commit_of(repository.branch)
    repository.obtain(head)
    committed = git.text("merge-base", before, head, exit_codes=(0, 1))
    files = set(git.changed_files(before, applied))
    edited = files.intersection(*(git.changed_files(each, tip) for each in filter(None, (before, committed))))
    return bool(edited or files.difference(git.changed_files(applied, tip)))


def _may_run(context: Context, rounds: list[TaskView]) -> bool:
    """Return True if any round of a task, or its landing, has been allowed to continue."""
    store = context.store
    chain = landing_tasks.chain_of(store, rounds[0].task_id)
    return any(
        kind_of(asked) is Kind.MISSING_WORK and asked.answer == RUN
        for step in (*rounds, *(chain.landings if chain else ()))
        for asked in store.handover(step.task_id).questions
    )
