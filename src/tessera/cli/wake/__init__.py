"""The `tessera wake` command group. Each command's module is imported only when the command runs."""

from __future__ import annotations

from typing import Final

import click

from tessera.cli.command_table import Headings, Table

COMMANDS: Final[Headings] = {
    "Commands": {
        "serve": ("wake.serving", "Run the service that delivers wake-up prompts."),
        "attach": ("wake.endpoints", "Register a tmux pane, file or command to receive prompts."),
        "run": ("wake.endpoints", "Run an agent so that it can receive prompts."),
        "endpoints": ("wake.queries", "List the agent sessions that can receive prompts."),
        "alias": ("wake.endpoints", "Give an agent a name, such as its mail address."),
        "detach": ("wake.endpoints", "Stop sending prompts to a registered session."),
        "send": ("wake.prompts", "Send a prompt to the agent working in a repository."),
        "ack": ("wake.prompts", "Acknowledge receipt of prompts."),
        "retry": ("wake.prompts", "Retry a prompt that could not be delivered."),
        "withdraw": ("wake.prompts", "Cancel the delivery of a prompt."),
        "history": ("wake.queries", "List prompts and their delivery status."),
        "show": ("wake.queries", "Show a prompt's text and delivery attempts."),
        "replay": ("wake.prompts", "Resend the prompts recorded in a log file."),
        "hook": ("wake.hooks", "Forward an agent's hook event from stdin to the service."),
        "install-hooks": ("wake.hooks", "Install or remove wake hooks in an agent's settings."),
        "mcp": ("wake.hooks", "Run an MCP server for acknowledging prompts."),
        "bridge": ("wake.serving", "Wake idle agents while a queue has tasks to claim."),
        "doctor": ("wake.serving", "Diagnose problems with the delivery of prompts."),
    }
}


@click.group(cls=Table, headings=COMMANDS)
def wake() -> None:
    """Send prompts to running agents and track their delivery.

    A "wake" is a wake-up prompt, which starts an idle agent's next turn. An "endpoint" is an agent session,
    terminal, file or command that is registered to receive these prompts.

    \b
    Example:
      tessera wake serve &
      tessera wake run --repo api --harness claude -- claude
      tessera wake send api -m "Task t_1 is ready: tessera claim review"
    """
