"""The base class for database rows, and generic row types that any statement can use."""

from __future__ import annotations

from msgspec import Struct


class Row(Struct, frozen=True, gc=False):
    """A row returned by a SQL statement."""


class Scalar(Row, frozen=True):
    """A row with a single integer column, which may be NULL."""

    value: int | None


class Text(Row, frozen=True):
    """A row with a single text column."""

    value: str


class OptionalText(Row, frozen=True):
    """A row with a single text column, which may be NULL."""

    value: str | None


class Numbers(Row, frozen=True):
    """The latest values of a store's counters and clock.

    Attributes:
        highest: The largest number issued by any counter, such as an event number or a fencing token.
        last_instant: The latest timestamp in the store.
        last_seq: The number of the latest event.
        last_event_at: The time of the latest event, or None if there are no events.
    """

    highest: int
    last_instant: int
    last_seq: int
    last_event_at: int | None
