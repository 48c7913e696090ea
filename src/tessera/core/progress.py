"""The progress callback for long-running operations."""

from __future__ import annotations

from collections.abc import Callable

ProgressCallback = Callable[[str, int, int], None]  # arguments: current step, amount done, total amount


def ignore_progress(what: str, done: int, of: int) -> None:
    """Ignore a progress report. This is the default callback."""
