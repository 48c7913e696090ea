"""Encodes commit summaries as NOTIFY payloads for other processes.

Why: docs/decisions/postgres.md#the-event-log-has-no-gaps
"""

from __future__ import annotations

from typing import Final

import msgspec

from tessera.core.names import ENDING_EVENTS
from tessera.storage.port import CommitSummary, IdleWorker

NOTIFY_BYTES_MAX: Final = 7_900  # payload of one NOTIFY; PostgreSQL requires less than 8,000 bytes

EVERYTHING = CommitSummary(foreign=True)  # anything may have changed


class Notice(msgspec.Struct, frozen=True, omit_defaults=True):
    """The payload of a commit notification."""

    node: str  # the sender, or empty if it wants to receive the notice too
    ready: list[str] = []
    events: list[tuple[str, str | None]] = []  # distinct types, with task ids for events that may end a task
    everything: bool = False  # the details did not fit
    tasks: int = 0
    called: str | None = None  # sent by the statements that call a task in a limit's line
    idle: IdleWorker | None = None


def encoded(summary: CommitSummary, node: str) -> str | None:
    """Encode a commit summary as a NOTIFY payload within PostgreSQL's size limit.

    Return None if there is nothing to report.
    """
    if not (summary.ready or summary.events):
        return None
    events = {(type_, task_id if type_ in ENDING_EVENTS else None) for type_, task_id in summary.events}
    notice = Notice(node, sorted(summary.ready), sorted(events, key=str), tasks=summary.tasks)
    text = msgspec.json.encode(notice)
    if len(text) > NOTIFY_BYTES_MAX:
        text = msgspec.json.encode(Notice(node, everything=True))
    return text.decode()


def encoded_idle(idle: IdleWorker) -> str:
    """Encode a worker's state as a NOTIFY payload for all processes, including its own."""
    return msgspec.json.encode(Notice("", idle=idle)).decode()


def decoded(text: str, node: str) -> CommitSummary | None:
    """Decode a NOTIFY payload. Return None if the sender is `node`, which identifies this process."""
    try:
        notice = msgspec.json.decode(text, type=Notice)
    except msgspec.MsgspecError:
        return EVERYTHING  # sent by another version
    if notice.node == node:
        return None
    if notice.everything:
        return EVERYTHING
    return CommitSummary(
        frozenset(notice.ready), notice.events, tasks=notice.tasks, called=notice.called, idle=notice.idle
    )
