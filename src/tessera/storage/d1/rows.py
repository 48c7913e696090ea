"""Row types for the D1 engine's own statements."""

from __future__ import annotations

from tessera.core.rows import OptionalText, Row, Scalar

__all__ = ["Opening", "OptionalText", "Scalar"]


class Opening(Row, frozen=True):
    """The database's current time and commit count, which are read at the start of each round trip."""

    now: int  # the database's clock
    last: int  # the latest stored timestamp
    commits: int  # changes with every batch that writes
