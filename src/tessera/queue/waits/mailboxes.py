"""Send messages to a task, list them, and report the next ones to the worker that holds its lease.

A *mailbox* is a named, ordered list of the messages for one task. A durable task says through `update_waits`
which mailboxes it waits for. A message in `STOP_MAILBOX` asks it to stop its current reply.

Why: docs/decisions/applications.md#messages
"""

from __future__ import annotations

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Final

import msgspec
from msgspec import Raw

from tessera.access.grants import Caller, may_start, reject_workspace_queue
from tessera.core.canonical_json import canonical, json_text
from tessera.core.errors import IdempotencyConflict, InvalidRequest, InvalidState
from tessera.core.limits import INTEGER_MAX, MESSAGE_VALUE_BYTES_MAX
from tessera.core.models import raw
from tessera.core.names import STOP_MAILBOX
from tessera.core.runtime import Runtime
from tessera.core.states import DONE, ENDED, STATE_WORDS
from tessera.core.timestamps import rfc3339
from tessera.queue.parking import input_schema
from tessera.queue.rows import TaskRow
from tessera.queue.state import lineages, tasks
from tessera.queue.waits import suspensions
from tessera.queue.waits.models import (
    ListTaskMessages,
    MessageSent,
    SendMessage,
    TaskMessage,
    TaskMessages,
    WaitMailbox,
    WaitMessage,
)
from tessera.storage.port import Transaction

UNREAD_MESSAGES_MAX: Final = 1_000  # of one task


def send_message(tx: Transaction, runtime: Runtime, caller: Caller, request: SendMessage) -> MessageSent:
    """Add a message to a task's mailbox, and wake the task if it waits for one.

    Messages are kept in order until the task receives them, and go to its replacement if it is requeued. A
    message never answers a question. Repeating a request with the same `key` returns the first response.
    """
    value = accepted_value(request.value)
    current_id = lineages.current(tx, tasks.writable_task(tx, caller, request.task_id)).task_id
    task = tasks.writable_task(tx, caller, current_id)
    reject_workspace_queue(tasks.queue_of(tx, task).workspace_id)
    may_start(caller, task.effect)
    if request.key and (earlier := tx.one("message_keyed", serial=task.serial, key=request.key)):
        if earlier.mailbox != request.mailbox or canonical_value(earlier.value) != canonical_value(value):
            raise IdempotencyConflict("the key was already used for a different message: use a new key")
        return MessageSent(earlier.number, rfc3339(earlier.sent_at))
    if task.state in ENDED:
        advice = "" if task.state == DONE else ": retry it with `tessera retry`, then send the message again"
        raise InvalidState(
            f"the task cannot receive messages, because it has ended ({STATE_WORDS[task.state]}){advice}"
        )
    counts = tx.one("message_counts", serial=task.serial, mailbox=request.mailbox)
    if counts.unread >= UNREAD_MESSAGES_MAX and request.mailbox != STOP_MAILBOX:
        raise InvalidState(
            f"the task's mailbox is full, with {counts.unread:,} unread messages: send again when it has "
            "received some"
        )
    awaited = suspensions.mailboxes_of(suspensions.of_tasks(tx, [task.serial]).get(task.serial))
    schema = awaited.get(request.mailbox)
    if schema and not counts.unread_here:
        input_schema.validate_input(value, schema, "value")
    key = request.key or runtime.new_id("m_")
    number = counts.last + 1
    runtime.crash_point("send_message.read")

    columns = dict(serial=task.serial, number=number, mailbox=request.mailbox, key=key)
    tx.write("insert_message", **columns, sent_at=tx.now, value=value)
    data = json_text({"mailbox": request.mailbox, "number": number})
    tx.event("message_sent", task.queue, task.task_id, key_id=caller.key_id, data=data)
    if request.mailbox in awaited:
        suspensions.wake(tx, task, caller.key_id)
    runtime.crash_point("send_message.written")
    return MessageSent(number, rfc3339(tx.now))


def accepted_value(document: Raw) -> str:
    """Validate a message, and return it as compact JSON that keeps the order of its keys."""
    canonical(document, "value", MESSAGE_VALUE_BYTES_MAX)
    return msgspec.json.encode(msgspec.json.decode(document)).decode()


def canonical_value(value: str) -> str:
    """Return a stored message as canonical JSON."""
    return canonical(value.encode(), "value", MESSAGE_VALUE_BYTES_MAX)


def task_messages(
    tx: Transaction, runtime: Runtime, caller: Caller, request: ListTaskMessages
) -> TaskMessages:
    """List the messages that were sent to a task, or to its replacement, and whether it has received them."""
    current_id = lineages.current(tx, tasks.readable_task(tx, caller, request.task_id)).task_id
    serial = tasks.readable_task(tx, caller, current_id).serial
    counts = tx.one("message_counts", serial=serial, mailbox="")
    page = dict(serial=serial, after=request.after, unread=int(request.unread), limit=request.limit)
    messages = [
        TaskMessage(row.mailbox, row.number, raw(row.value), rfc3339(row.sent_at), bool(row.is_received))
        for row in (tx.all("messages_page", **page) if request.limit else ())
    ]
    return TaskMessages(messages, counts.last, counts.unread, bool(tx.one("stop_in_force", serial=serial)))


def mark_received(tx: Transaction, serial: int, mailbox: str, number: int) -> None:
    """Record that a task has received a message. Earlier requests to stop its reply then no longer apply."""
    ends = ((mailbox, number), (STOP_MAILBOX, INTEGER_MAX))
    tx.save_any(
        "mark_received", [SimpleNamespace(serial=serial, mailbox=name, after=end) for name, end in ends]
    )


class Mailboxes:
    """The mailboxes that a request of `update_waits` lists. The constructor only reads.

    Attributes:
        schemas: The schema of each mailbox's next message.
        messages: The next message of each mailbox that has one.
    """

    def __init__(self, tx: Transaction, task: TaskRow, listed: Sequence[WaitMailbox]) -> None:
        schemas = {
            mailbox.name: input_schema.stored_text(mailbox.schema, "mailboxes: schema") for mailbox in listed
        }
        if len(schemas) < len(listed):
            raise InvalidRequest("mailboxes: two mailboxes have the same name")
        for schema in filter(None, schemas.values()):
            input_schema.validate_schema(schema, "mailboxes: schema")
        self.schemas = schemas
        self._places = [
            SimpleNamespace(serial=task.serial, mailbox=mailbox.name, after=mailbox.after)
            for mailbox in listed
        ]
        rows = filter(None, (tx.one("next_message", **vars(place)) for place in self._places))
        self.messages = [
            WaitMessage(row.mailbox, row.number, raw(row.value), rfc3339(row.sent_at)) for row in rows
        ]

    def write(self, tx: Transaction) -> None:
        """Mark the messages that the task has received, so that they no longer fill its mailbox."""
        if received := [place for place in self._places if place.after]:
            tx.save_any("mark_received", received)
