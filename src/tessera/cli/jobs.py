"""`tessera jobs`: record the LLM calls made for a task, with their usage and cost.

Each call is recorded as a job. The decorators from `options` pass each command the open `store` and `emit`,
which prints a result as text or JSON.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera.library import Tessera

# The statuses that a caller can set. Only Tessera sets `cancel_requested`.
STATUSES: Final = ("queued", "in_progress", "completed", "failed", "cancelled", "incomplete")

job = click.argument("job_id", metavar="JOB_ID")


@click.group()
def jobs() -> None:
    """Record and list a task's LLM calls and their costs.

    Here, a job is the record of one LLM call or agent run. For the totals, use `tessera costs`. For the jobs
    of a team, which are the tasks that a lead has delegated, use `tessera status`.

    \b
    Example:
      tessera jobs register t_0198c2 1 resp_68af --model muse-large
    """


@jobs.command()
@options.lease
@job
@click.option("--model", required=True, metavar="NAME", help="The model that runs the job.")
@options.prints
@options.takes_store
def register(store: Tessera, emit: Any, task_id: str, fencing_token: int, job_id: str, model: str) -> None:
    """Record an LLM call that was made for a claimed task.

    Repeating the command with the same arguments changes nothing.

    \b
    Example:
      tessera jobs register t_0198c2 1 resp_68af --model muse-large
    """
    emit(store.register_job(task_id, fencing_token, job_id, model))


@jobs.command()
@job
@click.option("--status", type=click.Choice(STATUSES), help="The job's status at the model provider.")
@click.option(
    "--usage",
    type=options.DOCUMENT,
    metavar="JSON",
    help="Usage, such as token counts, as a JSON object. Accepts @FILE or -.",
)
@click.option("--cost-usd", type=options.Dollars(min=0), metavar="USD", help="The cost in US dollars.")
@options.prints
@options.takes_store
def update(store: Tessera, emit: Any, job_id: str, **changes: Any) -> None:
    """Update the status, usage or cost of a job (a recorded LLM call).

    Values that you omit stay the same.

    If the output shows the status `cancel_requested`, cancel the call at your LLM provider. Tessera sets that
    status when, for example, the task is cancelled or its lease expires. If the job then gets no update for
    an hour, it becomes `incomplete`. You can still record its cost after that.

    Setting --status cancelled while a worker still holds the job's task also fails that worker's attempt, as
    `tessera submit --failed` would.

    \b
    Example:
      tessera jobs update resp_68af --status completed --usage '{"output_tokens": 812}' --cost-usd 0.0153
    """
    given = options.given(**changes)
    if not given:
        ctx = click.get_current_context()
        raise click.UsageError("nothing to update; specify --status, --usage or --cost-usd", ctx)
    emit(store.update_job(job_id, **given))


@jobs.command("list")
@click.argument("task_id", metavar="[TASK]", required=False, type=options.TASK_ID)
@options.paged("job", "JOB_ID")
@options.prints
@options.takes_store
def list_(store: Tessera, emit: Any, task_id: str | None, limit: int, after: str | None) -> None:
    """List the LLM calls of one task or of all tasks, oldest first.

    \b
    Example:
      tessera jobs list t_0198c2 --json
    """
    emit(store.jobs(task_id, limit=limit, after=after))
