"""Row types for the waits and messages of durable tasks, returned by the statements in `statements.sql`.

A `serial` is a task's row number. A *suspension* ends a task's lease while it waits. A task's *lineage* is
the chain of its retries.
"""

from __future__ import annotations

from tessera.core.rows import Row
from tessera.queue.rows import QuestionColumns


class WaitsRow(Row, frozen=True):
    """A task that uses `update_waits`. `is_suspended` is 1 if its last lease ended with a suspension."""

    serial: int
    is_suspended: int
    needs_cleanup: int
    awaited: str | None  # see `suspensions.mailboxes_of`


class MemberRow(Row, frozen=True):
    """A child in the group `name`. `origin` is the first task of its lineage, and `child` the current one."""

    origin: int
    name: str
    child: int
    state: int
    updated_at: int


class KeyedQuestion(QuestionColumns, frozen=True):
    """A question that was asked with `update_waits`."""

    question: int
    wait_key: str
    park: int


class MessageRow(Row, frozen=True):
    """A message that was sent to a task."""

    number: int
    mailbox: str
    sent_at: int
    value: str


class ListedMessage(MessageRow, frozen=True):
    """A message, and whether its task has received it."""

    is_received: int


class MessageCounts(Row, frozen=True):
    """The number of a task's last message, and of its unread ones in all mailboxes and in one."""

    last: int
    unread: int
    unread_here: int
