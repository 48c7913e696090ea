"""Keep HTTP connections for reuse, separately in each process, so that a client is safe after a fork."""

from __future__ import annotations

import os
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Generic, Protocol, TypeVar

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime

if TYPE_CHECKING:
    from ssl import SSLContext

IDLE_US: Final = 4 * SECOND_US  # shorter than servers' keep-alive timeouts


class Pool(Protocol):
    """A pool of HTTP connections."""

    @property
    def is_closed(self) -> bool:
        """True if the pool has been closed."""


AnyPool = TypeVar("AnyPool", bound=Pool)
Connection = TypeVar("Connection")


class Connections(Generic[AnyPool]):
    """Holds a connection pool, and replaces the pool in a forked child process.

    If parent and child shared a connection, they would receive each other's responses.
    """

    def __init__(self, make: Callable[[], AnyPool]) -> None:
        self._make = make
        self._pool = make()
        self._process = os.getpid()
        # inherited pools; closing them would disturb the parent's connections
        self._inherited: list[AnyPool] = []

    def current(self) -> AnyPool:
        """Return this process's connection pool.

        A forked child gets a new pool on its first call, unless the parent's pool was already closed.
        """
        if os.getpid() != self._process and not self._pool.is_closed:
            self._inherited.append(self._pool)
            self._pool = self._make()
            self._process = os.getpid()
        return self._pool


class IdleConnections(Generic[Connection]):
    """A thread-safe stack of idle connections, with constant-time push and pop."""

    def __init__(self, runtime: Runtime) -> None:
        self._elapsed_us = runtime.elapsed_us
        self._stack: deque[tuple[Connection, int]] = deque()  # each with the time at which it expires

    def push(self, connection: Connection) -> None:
        """Add a connection that has just become idle."""
        self._stack.append((connection, self._elapsed_us() + IDLE_US))

    def pop(self) -> Connection | None:
        """Remove and return the most recently used connection, or return None if there is none."""
        try:
            return self._stack.pop()[0]
        except IndexError:
            return None

    def pop_expired(self) -> Connection | None:
        """Remove and return a connection that has been idle for too long, or return None if there is none."""
        if self._stack:
            with suppress(IndexError):  # another thread took the last one
                if self._stack[0][1] <= self._elapsed_us():
                    return self._stack.popleft()[0]
        return None


def tls_context() -> SSLContext:
    """Create a TLS context that trusts `SSL_CERT_FILE`, or else `SSL_CERT_DIR`, or else certifi's bundle.

    Call this only for HTTPS, because loading the certificates takes about 0.1 seconds.
    """
    import ssl

    if file := os.environ.get("SSL_CERT_FILE"):
        context = ssl.create_default_context(cafile=file)
    elif directory := os.environ.get("SSL_CERT_DIR"):
        context = ssl.create_default_context(capath=directory)
    else:
        import certifi

        context = ssl.create_default_context(cafile=certifi.where())
    context.set_alpn_protocols(["http/1.1"])
    return context
