"""JSON output types for sent and received messages.

A field set to `UNSET` is omitted from the JSON, whereas None is written as null.
"""

from __future__ import annotations

from typing import TypeAlias

from msgspec import UNSET, Struct, UnsetType


class Unavailable(Struct, frozen=True, tag_field="_tag", tag="unavailable"):
    """Indicates that an agent's history of sent messages is not available."""


class Since(Struct, frozen=True, tag_field="_tag", tag="since"):
    """Indicates that every message an agent has sent since `since` (Unix milliseconds) is listed."""

    since: int


class Partial(Struct, frozen=True, tag_field="_tag", tag="partial"):
    """Indicates that an agent's history of sent messages may be incomplete.

    `pending` is the number of sends that have not finished. `since` is when the history begins.
    """

    since: int
    pending: int


Coverage: TypeAlias = Unavailable | Since | Partial

_NAMES = {
    "in_reply_to": "inReplyTo", "idempotency_key": "idempotencyKey", "to_address": "toAddress",
    "to_kind": "toKind", "from_": "from", "from_id": "fromId", "event_id": "eventId",
    "event_key": "eventKey",
}  # fmt: skip


class SentMessageRow(Struct, frozen=True, rename=_NAMES):
    """A sent message. The sender is implied, so there is no `from` field."""

    filename: str
    ts: int
    to: str
    subject: str | None
    in_reply_to: str | None
    tags: list[str]
    priority: str | None
    idempotency_key: str | UnsetType = UNSET
    body: str | UnsetType = UNSET
    to_address: str | UnsetType | None = UNSET
    to_kind: str | UnsetType | None = UNSET


class SentMessages(Struct, frozen=True):
    """The output of `sent --json`: an agent's sent messages.

    `coverage` says when the recording of sent messages began, and whether an unfinished send may be missing
    from the list.
    """

    coverage: Coverage
    messages: list[SentMessageRow]


class MessageRow(Struct, frozen=True, rename=_NAMES):
    """A received message."""

    filename: str
    ts: int
    from_: str | None
    subject: str | None
    in_reply_to: str | None
    tags: list[str]
    priority: str | None
    from_id: str | UnsetType = UNSET
    idempotency_key: str | UnsetType = UNSET
    stream: str | UnsetType = UNSET
    event_id: str | UnsetType = UNSET
    event_key: str | UnsetType = UNSET
    body: str | UnsetType = UNSET
