"""The `tessera lite` commands for workspaces and verifiable claims. Subcommands are imported lazily."""

from __future__ import annotations

from typing import Final

import click

from tessera.cli.command_table import Headings, Table

COMMANDS: Final[Headings] = {
    "Commands": {
        "workspace": ("lite.define", "Create, list and show workspaces."),
        "role": ("lite.define", "Create and update a workspace's roles."),
        "queue": ("lite.define", "Assign a queue to a workspace."),
        "agent": ("lite.define", "Create and update a workspace's agents."),
        "task": ("lite.define", "Add a task to a workspace's queue."),
        "claim-next": ("lite.claims", "Claim the next task in a workspace's queue."),
        "claim": ("lite.claims", "Try to claim a specific task."),
        "claims": ("lite.claims", "List claims, oldest first."),
        "verify": ("lite.verify", "Verify all claims against the ordered log."),
        "export": ("lite.verify", "Export the messages in a role's topic as JSON Lines."),
        "verifier": ("lite.verify", "Print a standalone script that verifies exported messages."),
        "secret": ("lite.verify", "Print the secret that hides a workspace's ids in the log."),
        "topic": ("lite.verify", "Create a topic on the configured Hedera network."),
        "recover": ("lite.claims", "Finish claims that were interrupted."),
    },
}


@click.group(cls=Table, headings=COMMANDS)
def lite() -> None:
    """Manage workspaces, where anyone can verify task claims.

    A workspace is a tenant with its own roles, agents and queues. An agent claims a task by appending a
    message to an ordered log. If several agents claim the same task, the first valid message wins the task.

    \b
    Example:
      tessera lite workspace define ws_acme --name Acme
      tessera lite claim-next drafts --agent agt_ann --idempotency-key first
    """
