"""`tessera steps`, `stream` and `rerun`: inspect a task's durable steps, and run them again."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera

POLL_SECONDS: Final = 0.1


@click.command()
@options.task
@click.option(
    "--all", "with_internal", is_flag=True, help="Also show the steps that Tessera records for itself."
)
@click.option("--step", metavar="NAME_OR_KEY", help="Show the whole input and output of this step.")
@options.prints
@options.takes_store
def steps(store: Tessera, emit: Any, task_id: str, with_internal: bool, step: str | None) -> None:
    """Show a task's steps, with their inputs, outputs, durations and costs.

    A step is a call inside a Python task function whose result is recorded, so that a retry does not repeat
    the call. A step is marked as inherited if it was copied from an earlier task by `tessera retry` or
    `tessera retry --from-step`. The workflow's total includes the task's retries and children.

    \b
    Example:
      tessera steps t_0198c2
      tessera steps t_0198c2 --step summarize
      tessera steps t_0198c2 --json
    """
    from tessera.api.durable_tasks import step_key
    from tessera.cli.tasks import step_views

    report = step_views.step_report(store, task_id, with_internal=with_internal)
    if step is None:
        emit(report)
        step_views.show_messages(store, emit, task_id)
    else:
        key = step_key(store, task_id, step)
        emit(next(each for each in reversed(report.steps) if each.key == key))
    latest = store.task(task_id, follow=True).task_id
    if latest != task_id:
        options.hint(f"The task was retried: tessera steps {latest}")


@click.command()
@options.task
@click.option(
    "--after", metavar="ID", help="Start after this event (--json shows the ids), or at the `latest` reply."
)
@click.option("--children", is_flag=True, help="Include the task's children and their descendants.")
@click.option("--compact", is_flag=True, help="Join each step's text, and include the ends of steps.")
@options.prints
@options.takes_store
def stream(store: Tessera, emit: Any, task_id: str, after: str | None, **choices: bool) -> None:
    """Print the chunks that a task's steps emit, until the task ends.

    Text is printed as it arrives, and other values as lines of JSON. If a step runs again, a line marks the
    reset, which withdraws the step's earlier chunks. With --json, each event is printed on one line.

    Exits 1 if the task fails or is cancelled.

    \b
    Example:
      tessera stream t_0198c2
      tessera stream t_0198c2 --children --json
    """
    from tessera.cli.tasks.step_views import StreamPrinter
    from tessera.core.runtime import real_runtime

    printer = StreamPrinter(task_id)
    try:
        while not (page := store.stream(task_id, after, **choices)).ended:
            for event in page.events:
                (emit if options.wants_json() else printer.print)(event)
            if page.cursor == after:
                real_runtime().sleep(POLL_SECONDS)
            after = page.cursor
    except KeyboardInterrupt:
        return
    finally:
        printer.end_line()
    if page.ended != "done":
        options.hint(f"The task is {page.ended}. See why: tessera logs {task_id}")
        raise click.exceptions.Exit(1)


@click.command()
@options.task
@options.from_step
@options.prints
@options.takes_store
def rerun(store: Tessera, emit: Any, task_id: str, from_step: str | None) -> None:
    """Run a task again as a new task, and print the new task's id.

    The task may be in any state, and does not change. The new task has the same input, and repeats every
    step with its side effects, unless you use --from-step. To replace a failed task in its workflow, use
    `tessera retry` instead.

    \b
    Example:
      tessera rerun t_0198c2
      tessera rerun t_0198c2 --from-step summarize
    """
    run_copy(store, emit, task_id, from_step)


def run_copy(store: Tessera, emit: Any, task_id: str, from_step: str | None) -> None:
    """Enqueue a copy of a task that reuses its results before `from_step`, and print the copy's id."""
    from tessera.api.durable_tasks import step_key
    from tessera.queue.models import Enqueued

    key = None if from_step is None else step_key(store, task_id, from_step)
    emit(Enqueued(store.rerun(task_id, key)))
