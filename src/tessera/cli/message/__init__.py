"""The `tessera mail` command group, for mail between agents. Each command's module is imported lazily."""

from __future__ import annotations

from typing import Final

import click

from tessera.cli.command_table import Headings, Table

COMMANDS: Final[Headings] = {
    "Mail": {
        "log": ("message.team", "Print what the agents have written to each other."),
        "send": ("message.mail", "Send a message."),
        "reply": ("message.mail", "Reply to a message in your inbox or archive."),
        "unread": ("message.team", "Print your own unread mail, and archive it."),
        "ls": ("message.mail", "List an agent's inbox or archive, oldest first."),
        "read": ("message.mail", "Show a message from the inbox or archive."),
        "archive": ("message.mail", "Move a message from the inbox to the archive."),
        "thread": ("message.mail", "Show the conversation that a message belongs to."),
    },
    "Ledgers": {
        "sent": ("message.mail", "List the messages that an agent has sent."),
        "verify": ("message.maintenance", "Check agents' records of sent messages for damage."),
        "abandon": ("message.maintenance", "Abandon an interrupted send whose recipient is gone."),
    },
    "Agents": {
        "agents": ("message.maintenance", "Add, list, show, move and retire agents."),
        "migrate-ids": ("message.maintenance", "Assign a permanent id to each agent that lacks one."),
    },
}


@click.group("mail", cls=Table, headings=COMMANDS)
def message() -> None:
    """Send, read and verify mail between agents.

    Messages are stored as files in a directory called the catalog. Each sender keeps a verifiable ledger of
    the messages it has sent. The name of an agent in your team can be shortened, as in `codex-1`.

    `tessera message` is an alias.

    \b
    Example:
      tessera mail log
      tessera mail send codex-1 'Leave tax.py alone'
      tessera mail unread
      tessera mail agents add dev3.builder
      tessera mail agents add dev4.reviewer
      tessera mail send dev4.reviewer --as dev3.builder -m 'please look'
      tessera mail ls dev4.reviewer
    """
