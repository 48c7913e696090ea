"""The `tessera wake` commands that list endpoints and prompts, and show how a delivery went.

A wake is a prompt for an idle agent, which the service calls a message. An endpoint is a registered
destination, such as an agent's terminal.

The decorators from `common` pass a command the wake service's `client`, and `emit(document, text)`, which
prints the document with `--json` and otherwise the text.
"""

from __future__ import annotations

from typing import Any

import click

from tessera.cli.wake import common
from tessera.core.text.safe_text import visible
from tessera.wake.client import Client
from tessera.wake.delay_reasons import SENTENCES, explained, why, word

STATES = ["pending", "awaiting_ack", "injected", "acknowledged", "failed"]


@click.command()
@click.option("--repo", metavar="REPO", help="Only endpoints for this repository.")
@click.option("--all", "everything", is_flag=True, help="Include endpoints that have ended.")
@common.prints
@common.takes_socket
def endpoints(client: Client, emit: Any, repo: str | None, everything: bool) -> None:
    """List the registered destinations for wake-up prompts.

    A destination, or endpoint, is an agent session, a terminal, a file to append to, or a command to run.

    \b
    Example:
      tessera wake endpoints --repo api
    """
    response = client.call("endpoints", repo=repo)
    if not everything:
        response["endpoints"] = [item for item in response["endpoints"] if item["state"] in ("live", "stale")]
    rows = (
        (
            item["endpoint_id"],
            ", ".join([*item.get("aliases", ()), item["name"]]),
            item["kind"],
            item["state"],
            item["live_reason"],
            item["activity"],
            ", ".join(item["repos"]),
            item["pending"],
        )
        for item in response["endpoints"]
    )
    columns = "endpoint, name, kind, state, reason, agent, repositories, waiting"
    emit(
        response,
        lambda: common.table(
            columns, rows, "No endpoints. Start one with: tessera wake run --repo REPO -- CMD"
        ),
    )


@click.command()
@click.option("--repo", "target_repo", metavar="REPO", help="Only wakes for this repository.")
@click.option(
    "--state",
    "states",
    multiple=True,
    type=click.Choice(STATES),
    help="Only wakes in this state. Repeatable.",
)
@click.option("--after", type=int, metavar="SEQ", help="Only wakes after this sequence number.")
@click.option(
    "--limit",
    type=click.IntRange(1, 200),
    default=50,
    show_default=True,
    help="Maximum number of wakes to list.",
)
@click.option("--oldest-first", is_flag=True, help="List the oldest wakes first.")
@common.prints
@common.takes_socket
def history(client: Client, emit: Any, states: tuple[str, ...], oldest_first: bool, **filters: Any) -> None:
    """List wake-up prompts and their delivery status.

    \b
    Example:
      tessera wake history --repo api --state failed
    """
    response = client.call("history", state=list(states), order="asc" if oldest_first else "desc", **filters)
    rows = (
        (
            item["seq"],
            item["message_id"],
            item["target_repo"],
            item["sender_repo"],
            item["state"],
            f"{item['attempt_count']}/{item['max_attempts']}",
            why(item),
            common.moment(item["created_at"]),
        )
        for item in response["messages"]
    )
    columns = "seq, wake, for, from, state, attempts, reason, created"
    emit(response, lambda: common.table(columns, rows, "No wakes yet.") + _legend(response["messages"]))


def _legend(messages: list[dict[str, Any]]) -> str:
    """Explain the codes in the `reason` column of `tessera wake history`, one sentence per code.

    Each code says why a prompt has not been delivered. The text is printed below the table.
    """
    codes = dict.fromkeys(word(reason) for item in messages if (reason := why(item)) is not None)
    lines = [f"{name}: {SENTENCES[name]}" for name in codes if name in SENTENCES]
    return "\n\n" + "\n".join(lines) if lines else ""


@click.command()
@click.argument("message_id", metavar="ID")
@common.prints
@common.takes_socket
def show(client: Client, emit: Any, message_id: str) -> None:
    """Show a wake-up prompt's text and delivery attempts.

    \b
    Example:
      tessera wake show m_0123456789abcdef
    """
    message = client.call("message", message_id=message_id)["message"]
    emit(message, lambda: _format_wake(message))


def _format_wake(message: dict[str, Any]) -> str:

    reason_fields = ("deferred_reason", "last_failure_reason")
    values = message | {name: explained(message[name]) for name in reason_fields if message[name]}
    fields = (
        "state",
        "endpoint_id",
        "sender_repo",
        "target_repo",
        "correlation_id",
        "deferred_reason",
        "last_failure_reason",
        "ack_source",
        "ack_by",
        "ack_note",
    )
    lines = [message["message_id"]]
    lines += [f"  {name:20} {visible(str(values[name]))}" for name in fields if values[name] is not None]
    lines += [f"  attempt {item['n']}: {_format_attempt(item)}" for item in message["attempts"]]
    return "\n".join([*lines, "", visible(message["body"])])


def _format_attempt(item: dict[str, Any]) -> str:

    reason = f" ({visible(explained(item['reason']))})" if item["reason"] else ""
    return f"{item['outcome'] or 'in progress'}{reason} at {common.moment(item['started_at'])}"
