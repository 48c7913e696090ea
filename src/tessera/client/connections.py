"""Give each process its own HTTP connections, so that a client is safe to use after a fork."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Generic, Protocol, TypeVar


class Pool(Protocol):
    """A pool of HTTP connections."""

    @property
    def is_closed(self) -> bool:
        """True if the pool has been closed."""


AnyPool = TypeVar("AnyPool", bound=Pool)


class Connections(Generic[AnyPool]):
    """A connection pool that is recreated in a forked child process.

    If parent and child shared a connection, they would receive each other's responses.
    """

    def __init__(self, make: Callable[[], AnyPool]) -> None:
        self._make = make
        self._pool = make()
        self._process = os.getpid()
        # inherited pools; closing them would disturb the parent's connections
        self._inherited: list[AnyPool] = []

    def current(self) -> AnyPool:
        """Return the current process's pool. A closed pool stays closed after a fork."""
        if os.getpid() != self._process and not self._pool.is_closed:
            self._inherited.append(self._pool)
            self._pool, self._process = self._make(), os.getpid()
        return self._pool
