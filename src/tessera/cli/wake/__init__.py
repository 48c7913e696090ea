"""The `tessera wake` command group. Each command's module is imported only when the command runs."""

from __future__ import annotations

from typing import Final

import click

from tessera.cli.command_table import Headings, Table

COMMANDS: Final[Headings] = {
    "Commands": {
        "serve": ("wake.serving", "Run the service that delivers wakes."),
        "attach": ("wake.endpoints", "Register a tmux pane, file or command as an endpoint."),
        "run": ("wake.endpoints", "Run an agent in a terminal that can receive wakes."),
        "endpoints": ("wake.queries", "List the endpoints that can receive wakes."),
        "detach": ("wake.endpoints", "Detach an endpoint, keeping its undelivered wakes."),
        "send": ("wake.sending", "Send a wake to the agent working in a repository."),
        "ack": ("wake.sending", "Acknowledge receipt of wakes."),
        "retry": ("wake.sending", "Retry a failed wake."),
        "history": ("wake.queries", "List wakes and their delivery status."),
        "show": ("wake.queries", "Show a wake's text and delivery attempts."),
        "replay": ("wake.sending", "Resend the wakes in a capture file."),
        "hook": ("wake.hooks", "Forward an agent's hook event from stdin to the service."),
        "install-hooks": ("wake.hooks", "Install or remove wake hooks in an agent's settings."),
        "mcp": ("wake.hooks", "Run an MCP server for acknowledging wakes."),
        "bridge": ("wake.bridge", "Wake agents when a store's events match your rules."),
        "doctor": ("wake.serving", "Diagnose problems with wake delivery."),
    }
}


@click.group(cls=Table, headings=COMMANDS)
def wake() -> None:
    """Send prompts to running agents and track their delivery.

    A wake is a prompt that starts an idle agent's next turn. An endpoint is an agent session, terminal, file
    or command that receives wakes.

    \b
    Example:
      tessera wake serve &
      tessera wake run --repo api --harness claude -- claude
      tessera wake send api -m "Task t_1 is ready: tessera claim review"
    """
