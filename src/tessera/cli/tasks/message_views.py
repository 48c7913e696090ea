"""A task's messages, as `tessera tasks show` and `tessera steps` print them."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from tessera.cli.common import options, text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.errors import Forbidden, NotFound
from tessera.core.limits import MESSAGES_PER_PAGE_MAX
from tessera.core.names import STOP_MAILBOX
from tessera.queue.waits.models import TaskMessages

if TYPE_CHECKING:
    from tessera.library import Tessera


def show_messages(store: Tessera, emit: Any, task_id: str) -> None:
    """Print a task's newest messages, unless it has none or the command was given `--json`."""
    with suppress(NotFound, Forbidden):  # a successor that this key cannot read
        if not options.wants_json() and (last := store.task_messages(task_id, limit=0).last):
            emit(store.task_messages(task_id, after=max(0, last - MESSAGES_PER_PAGE_MAX)))


@view
def _messages(answer: TaskMessages) -> Renderable:
    rows = (
        (each.number, text_layout.moment(each.sent_at), None, "stop requested", None)
        if each.mailbox == STOP_MAILBOX
        else (
            each.number,
            text_layout.moment(each.sent_at),
            each.mailbox,
            "received" if each.is_received else "unread",
            text_layout.compact(each.value),
        )
        for each in answer.messages
    )
    table = text_layout.table("message, sent, mailbox, status, value*", rows, none="")
    unread = (
        [Text(f"The task has not read {text_layout.counted(message=answer.unread)}.")]
        if answer.unread
        else []
    )
    return Group(Text(), table, *unread)
