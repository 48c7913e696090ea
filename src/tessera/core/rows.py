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

    A store issues event numbers, fencing tokens, result numbers, feed cursors and epochs. `highest` is the
    largest of them all. The other fields describe the store's latest timestamp and latest event.
    """

    highest: int
    last_instant: int
    last_seq: int
    last_event_at: int | None
