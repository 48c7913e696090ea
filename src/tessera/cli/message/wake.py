"""Support for `tessera message send --wake`, which notifies the recipient of new mail.

If the notification fails, the message still stays in the recipient's inbox.
"""

from __future__ import annotations

from typing import Any

import click

from tessera.core.safe_text import visible


def notify(recipient: str, sender: str, filename: str, subject: str | None) -> None:
    """Tell the recipient about new mail by sending a wake-up prompt to its running session.

    The session must be registered with the wake service under the name `recipient`. If the prompt cannot be
    sent, print a warning to stderr instead of raising an error.
    """
    from tessera.wake.client import Client
    from tessera.wake.errors import WakeError

    try:
        client = Client()
        client.call(
            "send", **_wake_request(_endpoint(client, recipient), recipient, sender, filename, subject)
        )
    except (WakeError, LookupError, OSError) as error:
        click.echo(visible(f"message sent, but the wake failed: {error}"), err=True)


def _endpoint(client: Any, recipient: str) -> dict[str, Any]:
    named: list[dict[str, Any]] = [
        endpoint
        for endpoint in client.call("endpoints", live=True)["endpoints"]
        if endpoint["name"] == recipient
    ]
    if len(named) != 1:
        number = len(named) or "none"
        raise LookupError(
            f"--wake needs exactly one live agent session named {recipient}, but found {number} "
            f"(to register one, run `tessera wake attach --name {recipient} …`)"
        )
    return named[0]


def _wake_request(
    endpoint: dict[str, Any], recipient: str, sender: str, filename: str, subject: str | None
) -> dict[str, Any]:
    about = f": {subject}" if subject else ""
    return {
        "client_id": "message",
        "idempotency_key": filename,
        "sender_repo": "cli",
        "provenance": "message",
        "target_repo": endpoint["repos"][0],
        "endpoint_id": endpoint["endpoint_id"],
        "body": f"Mail from {sender}{about}. Read it with: tessera message read {recipient} {filename}",
    }
