"""Commands that inspect, wait for, cancel, requeue and erase individual tasks.

The API calls a retry `requeue`. It creates a new task, and `follow` selects the latest such task instead of
the named one.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result as text or
JSON.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click

from tessera import models
from tessera.cli.common import answers, options
from tessera.cli.common.command_lines import command
from tessera.cli.common.unknown_names import expand_task_id
from tessera.cli.data import erasing
from tessera.cli.tasks import attention, bulk, logs, retries, search
from tessera.cli.tasks.waiting_hints import (
    BLOCKAGE_SECONDS,
    blocking_question,
    describe_blockage,
    hint_at_task,
)
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US, WAIT_SECONDS_MAX
from tessera.core.names import DEFAULT_MAILBOX
from tessera.core.states import ENDED_STATES

if TYPE_CHECKING:
    from tessera.changes.models import StoredChange
    from tessera.library import Tessera

_follow = click.option("--follow", is_flag=True, help="If the task was retried, use only its latest retry.")
_LISTED: Final = 5  # names shown in the summary of an erasure


@click.group()
def tasks() -> None:
    """List, show, edit and cancel tasks.

    \b
    Example:
      tessera tasks list --queue builds --state waiting
    """


@tasks.command("list")
@options.task_filters
@options.paged("task", "ID")
@options.prints
@options.takes_store
def list_(store: Tessera, emit: Any, **filters: Any) -> None:
    """List tasks, oldest first.

    A retried task has one row, under its newest id. --json also lists the earlier tries.

    Unless you filter by state, kind or label, a coding task is shown with its stage, commit and cost.

    \b
    Example:
      tessera tasks list --queue builds --state failed --json
    """
    if options.wants_json():
        emit(store.tasks(**filters))
        return
    from tessera.cli.tasks import task_list

    task_list.show(store, **filters)
    if filters["state"] == "waiting" and any(
        queue.suspended for name, queue in store.health().queues.items() if filters["queue"] in (None, name)
    ):
        options.hint("Some waiting tasks are missing. See all: tessera search --state waiting --as-shown")


@tasks.command()
@options.task_filters
@options.paged("task", "ID")
@options.prints
@options.takes_store
def overview(store: Tessera, emit: Any, **filters: Any) -> None:
    """List tasks with their workers and progress.

    \b
    Example:
      tessera tasks overview --queue builds --state running
    """
    if options.wants_json():
        emit(store.overview(**filters))
        return
    from tessera.cli.tasks import task_list

    task_list.show_overview(store, **filters)


@tasks.command()
@options.task
@options.prints
@options.takes_store
def handover(store: Tessera, emit: Any, task_id: str) -> None:
    """Show a task's notes, answers and checkpoint.

    \b
    Example:
      tessera tasks handover t_0198c2
    """
    emit(store.handover(task_id))


@tasks.command()
@click.argument("task_id", metavar="TASK", type=options.TASK_ID)
@options.paged("task", "ID")
@options.prints
@options.takes_store
def waits(store: Tessera, emit: Any, task_id: str, limit: int, after: str | None) -> None:
    """List what a task and its children wait for.

    Also lists the parts that its agent has delegated.

    \b
    Example:
      tessera tasks waits t_0198c2
    """
    from tessera.cli.monitoring.job_rows import show_parts

    page = store.workflow_waits(task_id, limit=limit, after=after)
    if not show_parts(store, task_id) or page.waits:
        emit(page)


@tasks.command("show")
@options.task
@_follow
@options.prints
@options.takes_store
def show_(store: Tessera, emit: Any, task_id: str, follow: bool) -> None:
    """Show a task's state, input, result and newest messages.

    The output also suggests commands to run next, and shows the stage of a coding task and the job of a
    delegated one.

    \b
    Example:
      tessera tasks show t_0198c2
    """
    from tessera.changes.lookups import find_change
    from tessera.cli.monitoring.job_rows import show_job
    from tessera.cli.tasks.steps import show_doubts, show_messages

    named = store.task(task_id, follow=follow)
    task = retries.current(store, named)
    is_retried = task.task_id != named.task_id and named.state in retries.RETRYABLE
    found = None if options.wants_json() else find_change(store, task.task_id)
    emit(_with_change(store, found) if found else task, wire=named if is_retried else task)
    _show_result(store, task, "Result")
    show_messages(store, emit, task.task_id)
    show_doubts(store, emit, task.task_id)
    show_job(store, task.task_id)
    if not options.wants_json():
        hint_at_task(store, task)
    if is_retried:
        advice = " Add --follow to use that task." if options.wants_json() else ""
        click.echo(f"The task was retried as {task.task_id}.{advice}", err=True)


@tasks.command()
@options.task
@_follow
@options.prints
@options.takes_store
def results(store: Tessera, emit: Any, task_id: str, follow: bool) -> None:
    """List the results of a task's attempts, oldest first.

    \b
    Example:
      tessera tasks results t_0198c2 --json
    """
    if follow:
        task_ids = [store.task(task_id, follow=True).task_id]
    elif options.wants_json():
        task_ids = [task_id]
    else:
        from tessera.cli.tasks.timeline import HistoryReader

        task_ids = [task.task_id for task in HistoryReader(store, task_id).lineage()]
    emit(models.Results([result for attempt_id in task_ids for result in store.results(attempt_id)]))


@tasks.command()
@options.task
@click.option("--after", type=int, default=0, metavar="CURSOR", help="Start after this cursor.")
@click.option("--limit", type=int, default=100, metavar="N", help="Page size, at most 1000. Default: 100.")
@options.prints
@options.takes_store
def children(store: Tessera, emit: Any, task_id: str, after: int, limit: int) -> None:
    """List a task's children with their outputs or errors.

    \b
    Example:
      tessera tasks children t_0198c2 --json
    """
    emit(store.child_results(task_id, after, limit))


@tasks.command()
@click.argument("task_ids", metavar="TASK...", nargs=-1, required=True, type=options.TASK_ID)
@click.option(
    "--timeout", type=options.SECONDS, metavar="SECONDS", help="The longest time to wait. Default: unlimited."
)
@_follow
@options.prints
@options.takes_store
def wait(store: Tessera, emit: Any, task_ids: tuple[str, ...], timeout: float | None, follow: bool) -> None:
    """Wait until tasks have ended, and print their results.

    Exits 0 if all are done, and 1 otherwise, on timeout, or if one needs a failed task. A retry counts only
    with --follow. A coding task is done once its work is delivered, and its retries always count.

    \b
    Example:
      tessera tasks wait t_0198c2 t_0198c3 --timeout 600
    """
    from tessera.core.runtime import real_runtime

    elapsed_us = real_runtime().elapsed_us
    until_us = math.inf if timeout is None else elapsed_us() + timeout * SECOND_US
    seen = {
        task_id: _ended(store, task_id, lambda: (until_us - elapsed_us()) / SECOND_US, follow)
        for task_id in task_ids
    }
    unfinished = sum(task.state not in ENDED_STATES for task in seen.values())
    latest = {task_id: retries.current(store, task) for task_id, task in seen.items()}
    shown = {task.task_id: task for task in latest.values()}
    emit(models.Tasks(list(shown.values()), next=None), wire=models.Tasks(list(seen.values()), next=None))
    for task in shown.values():
        _show_result(store, task, "Result" if len(shown) == 1 else f"Result of {task.task_id}")
    for task_id, task in latest.items():
        if task.task_id != seen[task_id].task_id:
            click.echo(
                "The exit code is that of a try that has since been retried.\n"
                f"Follow the retry: {command('tasks', 'wait', task_id, '--follow')}",
                err=True,
            )
    if unfinished and timeout is not None and elapsed_us() >= until_us:
        click.echo(f"{unfinished} of {len(seen)} tasks had not ended after {timeout:g} s.", err=True)
    if not all(_is_success(store, task) for task in seen.values()):
        raise click.exceptions.Exit(1)


@tasks.command()
@options.task
@click.argument("value", type=answers.ANSWER)
@click.option(
    "--mailbox",
    default=DEFAULT_MAILBOX,
    metavar="NAME",
    help=f"The task's mailbox. Default: {DEFAULT_MAILBOX}.",
)
@click.option("--key", metavar="KEY", help="An idempotency key: sending the message again adds nothing.")
@options.prints
@options.takes_store
def send(store: Tessera, emit: Any, task_id: str, value: Any, mailbox: str, key: str | None) -> None:
    """Send a message to a Python task.

    The task gets it from `context.receive`. VALUE is JSON, @FILE, or - for standard input. Other text is sent
    as a string. `tessera tell` sends text to any kind of task.

    \b
    Example:
      tessera tasks send t_0198c2 "And in French?"
      tessera tasks send t_0198c2 '{"paid": true}' --mailbox payments --key evt_42
    """
    emit(store.send_message(task_id, answers.text_or_json(value), mailbox=mailbox, key=key))


def _with_change(store: Tessera, found: StoredChange) -> Any:
    from tessera.cli.tasks.change_views import with_stage

    return with_stage(store, found)


def _is_success(store: Tessera, task: models.TaskView) -> bool:
    """Return True if a task is done. An old release also stored rejected work as done."""
    from tessera.changes.state import FINISHED, final_status

    if task.state != "done":
        return False
    found = retries.ended_change(store, task)
    return found is None or final_status(found.change, found.task.state) in FINISHED


def _show_result(store: Tessera, task: models.TaskView, heading: str) -> None:
    """Print the whole output of a task that is done, unless the command was given `--json`."""
    if task.state != "done" or options.wants_json():
        return
    from tessera.cli.common import text_layout
    from tessera.cli.tasks.views import section

    try:
        submitted = store.results(task.task_id)
    except TesseraError as error:  # the exit code reports only the task's state
        options.hint(f"Could not read the result of {task.task_id}: {error.detail}")
        return
    if submitted and submitted[-1].output is not None:
        text_layout.write(section(heading, submitted[-1].output))


def _ended(store: Tessera, task_id: str, seconds_left: Callable[[], float], follow: bool) -> models.TaskView:
    """Return a task once it has ended, is blocked by a failed dependency, or the time is up."""
    longest = BLOCKAGE_SECONDS
    while True:
        seconds = min(longest, max(0.0, seconds_left()))
        task = store.task(task_id, wait_seconds=seconds, follow=follow)
        found = retries.ended_change(store, task)
        if found and found.task.task_id != task.task_id:
            task = found.task
            task_id = task.task_id
        if task.state in ENDED_STATES or not seconds:
            return task
        if question := blocking_question(store, task):
            click.echo(describe_blockage(question), err=True)
            return task
        longest = BLOCKAGE_SECONDS if task.depends_on and not task.attempts else WAIT_SECONDS_MAX


@click.command()
@options.task
@click.argument("reason", metavar="[REASON]", required=False)
@click.option("--reason", "reason_option", metavar="TEXT", help="Another way to give REASON.")
@options.prints
@options.takes_store
def cancel(store: Tessera, emit: Any, task_id: str, reason: str | None, reason_option: str | None) -> None:
    """Cancel a task and its unfinished child tasks, at any depth.

    A running task stops at its worker's next heartbeat. A task that needs it is blocked, and one that was
    added with --after starts. A coding agent's task can be cancelled until it lands. To cancel many tasks, or
    to be able to undo, use `tessera tasks cancel`.

    \b
    Example:
      tessera cancel t_0198c2
      tessera cancel t_0198c2 "no longer needed"
    """
    from tessera.changes.cancelling import cancel as cancel_task
    from tessera.changes.lookups import find_change

    reasons = [text for text in (reason, reason_option) if text is not None]
    if len(reasons) > 1:
        raise click.UsageError('give one reason, as in: tessera cancel TASK "no longer needed"')
    task_id = retries.latest_id(store, task_id)
    cancelled = cancel_task(store, task_id, reasons[0] if reasons else bulk.DEFAULT_REASON)
    if options.wants_json() or find_change(store, task_id) is None:
        emit(cancelled)
    else:
        click.echo(f"{task_id}: cancelled")
    if reason and re.fullmatch("t_[0-9a-f]+", reason):
        options.hint(f"The second id was taken as the reason. Cancel it too: {command('cancel', reason)}")


@click.command()
@options.task
@bulk.requeue_options
@options.prints
@options.takes_store
def requeue(
    store: Tessera,
    emit: Any,
    task_id: str,
    downstream: bool,
    from_scratch: bool,
    from_failure: bool,
    on_change: Any,
) -> None:
    """Run one failed task again, and print the new task's id.

    This is a lower-level form of `tessera retry`, meant for scripts that need the new id.

    A new task, called the successor, replaces the failed task. It inherits the failed task's dependencies,
    finished children and checkpoint, and any input given with `tessera answer`. Tasks that were still waiting
    for the failed task wait for the successor instead.

    \b
    Example:
      tessera requeue t_0198c2
      tessera requeue t_0198c2 --downstream
    """
    if not from_scratch:
        retries.announce_handled_failures(
            store, [task_id], downstream=downstream, from_failure=from_failure, asks=False
        )
    new_id = store.requeue(
        task_id,
        downstream=downstream,
        from_scratch=from_scratch,
        from_failure=from_failure,
        on_change=on_change,
    )
    emit(models.Enqueued(new_id))


@click.command()
@click.argument("task_ids", metavar="[TASK]...", nargs=-1)
@options.label_filter
@erasing.flags
@options.prints
@options.takes_store
def erase(
    store: Tessera, emit: Any, task_ids: Sequence[str], labels: dict[str, str] | None, **flags: bool
) -> None:
    """Permanently erase finished tasks, by id or by label.

    Their children, retries, reruns and clean-up tasks are erased too. Only ids, receipts and costs remain.
    Nothing is erased if unfinished work needs one of the tasks. If the command is interrupted, run it again.

    With --yes, ids must be complete.

    \b
    Example:
      tessera tasks erase --label tenant=acme --dry-run
      tessera tasks erase t_0198c2
    """
    if bool(task_ids) == bool(labels):
        raise click.UsageError("Specify either task ids or --label.")
    if not flags["yes"]:
        task_ids = [expand_task_id(store, task_id) for task_id in task_ids]
    erasing.run(
        emit, partial(store.erase_tasks, task_ids or None, labels=labels or None), _describe_erasure, **flags
    )


def _describe_erasure(response: models.ErasedTasks) -> str:
    count = response.erased or response.total
    if count:
        lines = [f"{count:,} task{'' if count == 1 else 's'}:", *_listed(response.sample, count)]
    else:
        lines = ["nothing: no task matches, or all that did are already erased."]
    if response.schedules:
        lines.append("These schedules have the label and stay. Remove them, and then erase again:")
        lines += _listed(response.schedules, len(response.schedules))
    if response.related:
        lines.append("These parents and dependents stay, and may hold copies of inputs or results:")
        lines += _listed(response.related, response.related_total)
    return "\n".join(lines)


def _listed(names: Sequence[str], total: int) -> list[str]:
    lines = [f"  {name}" for name in names[:_LISTED]]
    if total > len(lines):
        lines.append(f"  and {total - len(lines):,} more")
    return lines


for _command in (
    logs.logs,
    attention.unread,
    attention.doubts,
    search.find,
    search.failures,
    bulk.requeue_many,
    bulk.cancel_many,
    bulk.dismiss,
    bulk.edit,
    bulk.undo,
    erase,
):
    tasks.add_command(_command)
