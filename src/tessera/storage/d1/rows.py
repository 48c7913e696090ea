"""What the engine's own statements answer with."""

from __future__ import annotations

from tessera.core.rows import OptionalText, Row, Scalar

__all__ = ["Opening", "OptionalText", "Scalar"]


class Opening(Row, frozen=True):
    """The state of the store that some reads see."""

    now: int  # the database's clock
    last: int  # the last instant that the store has written
    commits: int  # it is another one after every batch that wrote
