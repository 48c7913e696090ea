"""The `tessera lite` commands that claim tasks, list claims and recover from crashes.

In a "lite" queue, every claim is written to an append-only log, so that outsiders can check which agent asked
for a task first.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from tessera.cli.common import options

if TYPE_CHECKING:
    from tessera import models
    from tessera.library import Tessera

_claim_options = options.combined(
    click.option(
        "--agent", "agent_id", required=True, metavar="AGENT", help="The agent that claims the task."
    ),
    click.option(
        "--idempotency-key",
        required=True,
        metavar="KEY",
        help="A unique key for this claim. Retrying with the same key returns the original response.",
    ),
    click.option(
        "--role",
        "role_ids",
        multiple=True,
        metavar="ROLE",
        help="Claim only in this role. Can be repeated. Default: all of the agent's roles.",
    ),
    click.option(
        "--lease-seconds",
        type=options.WHOLE_SECONDS,
        help="Lease duration in seconds (1 to 3600). Default: the role's setting.",
    ),
)


@click.command()
@options.queue
@_claim_options
@options.prints
@options.takes_store
def claim_next(store: Tessera, emit: Any, queue: str, **attempt: Any) -> None:
    """Claim the next task, and record the claim in an audit log.

    QUEUE must have been assigned to a tenant with `tessera lite queue assign`. The log is append-only, so an
    auditor can check that the task went to the first agent that asked for it. Prints the task, its lease and
    the log entry.

    Exits with status 1 if the claim is rejected, and with status 0 if there are no tasks.

    \b
    Example:
      tessera lite claim-next drafts --agent agt_ann --idempotency-key first
    """
    _print_claim(emit, store.claim_next(queue, **options.given(**attempt)))


@click.command()
@options.task
@_claim_options
@options.prints
@options.takes_store
def claim(store: Tessera, emit: Any, task_id: str, **attempt: Any) -> None:
    """Try to claim a specific lite task.

    If several agents ask for the same task, only the first one gets it. Exits with status 1 if the claim is
    rejected.

    \b
    Example:
      tessera lite claim task_0198c2 --agent agt_ann --idempotency-key first
    """
    _print_claim(emit, store.claim_task(task_id, **options.given(**attempt)))


def _print_claim(emit: Any, response: models.ClaimAnswer) -> None:
    emit(response)
    if response.status == "rejected":
        raise click.exceptions.Exit(1)


@click.command()
@click.option("--workspace", "workspace_id", metavar="WS", help="Only claims in this workspace.")
@click.option("--topic", "topic_id", metavar="TOPIC", help="Only claims on this topic.")
@click.option("--task", "task_id", metavar="TASK", help="Only claims for this task.")
@click.option(
    "--state", type=click.Choice(("reserved", "claimed", "missed", "void")), help="Only claims in this state."
)
@options.paged("claim", "ID")
@options.prints
@options.takes_store
def claims(store: Tessera, emit: Any, **filters: Any) -> None:
    """List agents' attempts to claim tasks, oldest first.

    \b
    Example:
      tessera lite claims --workspace ws_acme --state claimed
    """
    emit(store.claims(**filters))


@click.command()
@options.prints
@options.takes_store
def recover(store: Tessera, emit: Any) -> None:
    """Finish task claims that were interrupted, for example by a crash.

    A claim made with `tessera lite` is first written to an append-only log, whose order decides which agent
    gets the task. This command reads the log and completes each unfinished claim. A running service does this
    automatically.

    \b
    Example:
      tessera lite recover
    """
    emit(store.recover_claims())
