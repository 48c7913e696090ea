"""Commands that inspect, wait for, cancel and requeue individual tasks."""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import click

from tessera import models
from tessera.cli.common import answers, options
from tessera.cli.tasks import bulk, erase, handled_failures, landing_hints, logs, search
from tessera.cli.tasks.swarm_queues import swarm_queues
from tessera.core.errors import InvalidState, TesseraError
from tessera.core.limits import SECOND_US, WAIT_SECONDS_MAX
from tessera.core.names import DEFAULT_MAILBOX
from tessera.core.states import ENDED_STATES, state_word

if TYPE_CHECKING:
    from tessera.library import Tessera

_follow = click.option("--follow", is_flag=True, help="If the task was requeued, use its latest successor.")


class _TaskCommands(click.Group):
    """The `tasks` command group. It also accepts command aliases that the help does not list."""

    _ALIASES: Final = {"retry": "requeue", "search": "find", "ls": "list", "get": "show"}

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        return super().get_command(ctx, self._ALIASES.get(cmd_name, cmd_name))


@click.group(cls=_TaskCommands)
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

    A swarm's task has one row, with its commit and cost. To list its rounds and landings as they are stored,
    use --json, filter by state, kind or label, or name the merge queue.

    \b
    Example:
      tessera tasks list --queue builds --state failed --json
    """
    page = store.tasks(**filters)
    if options.wants_json():
        emit(page)
        return
    from tessera.cli.tasks.views import TitledTasks
    from tessera.features.user_tasks.names import helper_queues

    titles = {task.task_id: task.title for task in store.overview(**filters).tasks}
    is_filtered = filters["state"] or filters["kind"] or filters["labels"]
    swarms = [] if is_filtered else swarm_queues(store, filters["queue"])
    folded = {*swarms, *helper_queues(swarms)}
    plain = [task for task in page.tasks if task.queue not in folded]
    swarm_table = None
    if len(plain) < len(page.tasks):
        from tessera.cli.tasks import user_tasks

        swarm_table = user_tasks.table(store, swarms, {task.task_id for task in page.tasks})
    emit(TitledTasks(plain, page.next, titles, swarm_table))
    if filters["state"] == "waiting" and any(
        queue.suspended for name, queue in store.health().queues.items() if filters["queue"] in (None, name)
    ):
        options.hint("Some waiting tasks are missing. See all: tessera tasks find --state waiting --as-shown")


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
    emit(store.overview(**filters))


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

    \b
    Example:
      tessera tasks waits t_0198c2
    """
    emit(store.workflow_waits(task_id, limit=limit, after=after))


@tasks.command("show")
@options.task
@_follow
@options.prints
@options.takes_store
def show_(store: Tessera, emit: Any, task_id: str, follow: bool) -> None:
    """Show a task's state, lease, input and newest messages.

    The output also suggests commands to run next.

    \b
    Example:
      tessera tasks show t_0198c2
    """
    from tessera.cli.tasks.message_views import show_messages
    from tessera.cli.tasks.step_views import show_doubts

    task = store.task(task_id, follow=follow)
    emit(task)
    show_messages(store, emit, task.task_id)
    show_doubts(store, emit, task.task_id)
    if task.depends_on and task.attempts > task.failures + 1 and swarm_queues(store, task.queue):
        options.hint(
            "Its attempts include the checks of whether its dependencies had landed, which ran no agent."
        )
    _mention_successor(store, task)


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
    emit(models.Results(store.results(store.task(task_id, follow=True).task_id if follow else task_id)))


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
    """Wait until tasks are done, failed or cancelled.

    Exits 0 if all are done, and 1 otherwise or on timeout.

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
    emit(models.Tasks(list(seen.values()), next=None))
    for task in seen.values():
        _mention_successor(store, task)
    if unfinished:
        click.echo(f"{unfinished} of {len(seen)} tasks had not ended after {timeout:g} s.", err=True)
    if any(task.state != "done" for task in seen.values()):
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
    as a string.

    \b
    Example:
      tessera tasks send t_0198c2 "And in French?"
      tessera tasks send t_0198c2 '{"paid": true}' --mailbox payments --key evt_42
    """
    emit(store.send_message(task_id, answers.text_or_json(value), mailbox=mailbox, key=key))


def _mention_successor(store: Tessera, task: models.TaskView) -> None:
    """Point out on standard error that a failed task was requeued."""
    if task.state not in ("dead", "cancelled"):
        return
    with suppress(TesseraError):  # the successor may be in a queue that this key cannot read
        current = store.task(task.task_id, follow=True)
        if current.task_id != task.task_id:
            state = "waiting" if current.wait_reason else state_word(current.state)
            note = f"{task.task_id} was requeued as {current.task_id}, which is {state}."
            click.echo(f"{note} Add --follow to use that task.", err=True)


def _ended(store: Tessera, task_id: str, left: Callable[[], float], follow: bool) -> models.TaskView:
    """Wait until a task has ended, and return the task. On timeout, return it unfinished."""
    while True:
        seconds = min(WAIT_SECONDS_MAX, max(0.0, left()))
        task = store.task(task_id, wait_seconds=seconds, follow=follow)
        if task.state in ENDED_STATES or not seconds:
            return task


@click.command()
@options.task
@click.argument("reason", metavar="REASON", required=False)
@click.option("--reason", "reason_option", metavar="TEXT", help="Another way to give REASON.")
@options.prints
@options.takes_store
def cancel(store: Tessera, emit: Any, task_id: str, reason: str | None, reason_option: str | None) -> None:
    """Cancel a task and its unfinished child tasks, at any depth.

    A running task stops at its worker's next heartbeat. Tasks that depend on the cancelled task stop waiting
    for it. A coding agent's task can be cancelled until it lands. To cancel many tasks, or to be able to
    undo, use `tessera tasks cancel`.

    \b
    Example:
      tessera cancel t_0198c2 "no longer needed"
    """
    from tessera.library.user_tasks.cancelling import Canceller

    if (reason is None) == (reason_option is None):
        raise click.UsageError('give one reason, as in: tessera cancel TASK "no longer needed"')
    try:
        emit(Canceller(store, reason or reason_option or "").cancel(task_id))
    except InvalidState as error:
        if advice := landing_hints.next_step(store, task_id, "cancel"):
            raise InvalidState(f"{error.detail}. {advice}", **error.extra) from None
        raise


@click.command()
@options.task
@bulk.requeue_options
@options.prints
@options.takes_store
def requeue(
    store: Tessera, emit: Any, task_id: str, downstream: bool, from_scratch: bool, from_failure: bool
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
        handled_failures.announce(
            store, [task_id], downstream=downstream, from_failure=from_failure, asks=False
        )
    new_id = store.requeue(
        task_id, downstream=downstream, from_scratch=from_scratch, from_failure=from_failure
    )
    emit(models.Enqueued(new_id))


for _command in (
    logs.logs,
    search.find,
    search.failures,
    bulk.requeue_many,
    bulk.cancel_many,
    bulk.dismiss,
    bulk.edit,
    bulk.undo,
    erase.erase,
):
    tasks.add_command(_command)
