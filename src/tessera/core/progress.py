"""The progress callback for long-running operations."""

from __future__ import annotations

from collections.abc import Callable

Tell = Callable[[str, int, int], None]  # arguments: current step, amount done, total amount


def quietly(what: str, done: int, of: int) -> None:
    """Ignore a progress report. This is the default callback."""
