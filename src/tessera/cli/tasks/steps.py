"""`tessera steps`: the durable steps that a task has recorded."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera


@click.command()
@options.task
@click.option(
    "--all", "with_internal", is_flag=True, help="Also show the steps that Tessera records for itself."
)
@options.prints
@options.takes_store
def steps(store: Tessera, emit: Any, task_id: str, with_internal: bool) -> None:
    """Show a task's steps, with their duration, model, tokens and cost.

    A step is a call inside a Python task function whose result is recorded, so that a retry does not repeat
    the call. With --json, the results are included. A step is marked as inherited if it was copied from the
    failed task that this task replaced.

    \b
    Example:
      tessera steps t_0198c2
      tessera steps t_0198c2 --json
    """
    from tessera.cli.tasks import step_views

    recorded = step_views.read(store, task_id, with_internal=with_internal)
    emit(recorded)
    if (latest := store.task(task_id, follow=True).task_id) != task_id:
        options.hint(f"The task was requeued: tessera steps {latest}")
