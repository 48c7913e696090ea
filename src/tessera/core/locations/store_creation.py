"""Notify the command line when this process creates a SQLite store.

The storage engine is the only place that knows for certain, but the library must print nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

_listeners: list[Callable[[str], None]] = []  # not per thread: a server may open its store in another one


@contextmanager
def listening(listener: Callable[[str], None]) -> Iterator[None]:
    """Call `listener` with the path of each store that is created until the `with` block ends.

    If blocks are nested, only the innermost listener is called.
    """
    _listeners.append(listener)
    try:
        yield
    finally:
        _listeners.remove(listener)


def notify(path: str) -> None:
    """Report that the store at `path` has just been created."""
    for listener in _listeners[-1:]:
        listener(path)
