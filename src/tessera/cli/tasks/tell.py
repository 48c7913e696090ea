"""`tessera tell`: send text to any kind of task."""

from __future__ import annotations

import os
from typing import Any

import click

from tessera.changes import steering
from tessera.changes.rounds import Round
from tessera.cli.common import options
from tessera.cli.workers.steering import person
from tessera.core.errors import InvalidState
from tessera.core.names import DEFAULT_MAILBOX
from tessera.core.system.identity import user_name
from tessera.library import Tessera
from tessera.monitoring.agent_reasons import unseen_note


@click.command()
@options.task
@click.argument("text", type=options.TEXT)
@click.option("--mailbox", metavar="NAME", help=f"A Python task's mailbox. Default: {DEFAULT_MAILBOX}.")
@click.option("--idempotency-key", "key", metavar="KEY", help="A Python task receives one message per key.")
@options.takes_team_store
def tell(store: Tessera, task_id: str, text: str, mailbox: str | None, key: str | None) -> None:
    """Send text to an unfinished task.

    A coding agent is interrupted, and continues its conversation with your text. If the agent is a plain
    command, it runs again once it has exited. The task does not finish until its agent has received the text.

    A Python task gets a message from `context.receive`. JSON is parsed, and other text is sent as a string.

    Any other task gets a note, which comes with its next claim. `tessera work` adds it to the input of an
    agent program, and with --context to that of any command. A command that is already running does not
    get it. A joined agent that is working on the task sees the note before it can submit, and is woken if it
    is idle. The task also gets the message, because it may be a Python task that has not recorded a step yet.

    TEXT may be @FILE, or - for standard input.

    \b
    Example:
      tessera tell do-3f9c2a61b07e "Use tabs, and leave the parser alone."
      tessera tell t_0198c2 '{"paid": true}' --mailbox payments --idempotency-key evt_42
    """
    task = store.task(task_id, follow=True)
    addressing = options.given(mailbox=mailbox, key=key)
    is_receiving = task.wait_reason == "messages"
    if not is_receiving and _is_coding_task(store, task_id):
        if addressing:
            raise click.UsageError(f"{task_id} is a coding task, so omit --mailbox and --idempotency-key")
        click.echo(f"Sent. {steering.tell(store, task_id, text, person())}")
    elif is_receiving or addressing or store.steps(task.task_id, limit=1).steps:
        click.echo(f"Sent message {store.send_message(task_id, _value(text), **addressing).number}.")
    else:
        note = steering.checked(text)
        store.send_message(task_id, _value(text))
        store.note(note, task.task_id, worker=os.environ.get("TESSERA_WORKER") or user_name())
        task = store.task(task.task_id)  # a worker may have claimed it before the note was stored
        caveat = unseen_note(store, task)
        click.echo(
            f"Saved as a message for a Python task's `context.receive`, and as a note.\n{caveat}"
            if caveat
            else f"Sent to {task.worker}."
        )


def _is_coding_task(store: Tessera, task_id: str) -> bool:
    """Return True for a coding task. Store errors propagate, so that an outage cannot misdirect the text."""
    try:
        return bool(Round.newest(store, task_id))
    except InvalidState:
        return False


def _value(text: str) -> Any:
    from tessera.core.documents.exact_json import document

    try:
        return document(text)
    except (ValueError, RecursionError):
        return text
