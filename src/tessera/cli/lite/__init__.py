"""The `tessera lite` commands, for queues whose task assignments can be audited.

Subcommands are imported lazily.
"""

from __future__ import annotations

from typing import Final

import click

from tessera.cli.command_table import Headings, Table

COMMANDS: Final[Headings] = {
    "Commands": {
        "workspace": ("lite.define", "Create, list and show workspaces (tenants)."),
        "role": ("lite.define", "Create and update a workspace's roles."),
        "queue": ("lite.define", "Assign a queue to a workspace."),
        "agent": ("lite.define", "Create and update a workspace's agents."),
        "task": ("lite.define", "Add a task to a workspace's queue."),
        "claim-next": ("lite.claims", "Claim the next task in a workspace's queue."),
        "claim": ("lite.claims", "Try to claim a specific task."),
        "claims": ("lite.claims", "List agents' attempts to claim tasks, oldest first."),
        "verify": ("lite.claims", "Check that each task went to the agent that claimed it first."),
        "export": ("lite.claims", "Export a log of task claims as JSON Lines, for an audit."),
        "verifier": ("lite.claims", "Print a standalone script that verifies an exported log."),
        "secret": ("lite.claims", "Print the secret that hides a workspace's ids in the log."),
        "topic": ("lite.claims", "Create a log for task claims on the Hedera public ledger."),
        "recover": ("lite.claims", "Finish task claims that a crash interrupted."),
    },
}


@click.group(cls=Table, headings=COMMANDS)
def lite() -> None:
    """Manage queues where outsiders can verify which agent got each task.

    In a "lite" queue, an agent claims a task by appending a message to an ordered log. If several agents
    claim the same task, the first valid message wins, so anyone who can read the log can check the outcome.
    The log is kept in the store or on the Hedera public ledger.

    Each lite queue belongs to a workspace, which is a tenant with its own agents and roles.

    \b
    Example:
      tessera lite workspace define ws_acme --name Acme
      tessera lite claim-next drafts --agent agt_ann --idempotency-key first
    """
