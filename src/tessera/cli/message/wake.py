"""Announce new mail to its recipient with a wake-up prompt.

The message stays in the recipient's inbox whether or not the prompt arrives.

The wake service delivers the prompt to an endpoint, which is a registered session of the recipient.
"""

from __future__ import annotations

import shlex
from contextlib import suppress
from pathlib import Path
from typing import Final

import click

from tessera.core.text.safe_text import visible
from tessera.messages import Mail
from tessera.wake import paths
from tessera.wake.client import Client, find_endpoint
from tessera.wake.errors import Unavailable, WakeError
from tessera.wake.presence import Member, Presence

CLIENT_ID: Final = "message"


def announce(mail: Mail, recipient: str, filename: str) -> None:
    """Wake the endpoint whose name or alias is the recipient's address. Print a warning if that fails."""
    address = mail.shown(recipient)
    message = mail.read(recipient, filename).row
    if any(member.name == address for member in Presence(paths.state_directory()).running(Member)):
        return  # a joined agent's MCP server wakes it for all mail
    catalog_flag = f"--catalog {shlex.quote(str(Path(mail.catalog.path).absolute()))}"
    subject = f": {message.subject}" if message.subject else ""
    try:
        client = Client()
        endpoint = find_endpoint(client, address)
        if endpoint is None:
            raise Unavailable(
                f"no running agent is named {address}: run `tessera wake alias {address}` in its repository"
            )
        client.call(
            "send",
            client_id=CLIENT_ID,
            idempotency_key=filename,
            sender_repo="cli",
            provenance="message",
            target_repo=endpoint["repos"][0],
            endpoint_id=endpoint["endpoint_id"],
            # The recipient's permission rules may allow only the name `message`, which st2 also uses.
            body=f"Mail from {message.from_}{subject}. "
            f"Read it with: tessera message read {address} {filename} {catalog_flag}\n"
            f"To answer it: tessera message reply {filename} --as {address} {catalog_flag} --wake -m TEXT",
        )
    except (WakeError, OSError) as error:
        click.echo(visible(f"message sent, but the wake failed: {error}"), err=True)


def withdraw(filename: str) -> None:
    """Withdraw a message's wake, if there is a wake service and it has not delivered the wake yet."""
    with suppress(WakeError, OSError):
        Client().call("withdraw", client_id=CLIENT_ID, idempotency_key=filename)
