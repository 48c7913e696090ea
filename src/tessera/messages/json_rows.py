"""JSON output types for sent and received messages.

A field set to `UNSET` is omitted from the JSON, whereas None is written as null.
"""

from __future__ import annotations

from typing import TypeAlias

from msgspec import UNSET, Struct, UnsetType


class Unavailable(Struct, frozen=True, tag_field="_tag", tag="unavailable"):
    """The `coverage` value for an agent whose sent messages have never been recorded."""


class Since(Struct, frozen=True, tag_field="_tag", tag="since"):
    """Marks a list of sent messages as complete from the time `since` onward.

    `since` is a Unix time in milliseconds.
    """

    since: int


class Partial(Struct, frozen=True, tag_field="_tag", tag="partial"):
    """Marks a list of sent messages as possibly incomplete, because a send has not finished.

    `pending` is the number of unfinished sends. All other messages from the time `since` onward are listed.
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

    `coverage` says when recording began, since earlier messages are not listed, and whether a send is
    unfinished.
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
