"""The clients' HTTP connections: their reuse, their timeouts, and their safety after a fork.

Each process keeps its own connections. A request times out on silence, within a generous overall limit.

Why: docs/decisions/clients-and-workers.md#transfers-time-out-on-silence
"""

from __future__ import annotations

import os
import sys
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, Generic, Protocol, TypeVar
from weakref import WeakSet

from tessera.client.http_messages import Sent, no_response_error
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime

IDLE_SECONDS: Final = 4  # shorter than servers' keep-alive timeouts
CHUNK_BYTES: Final = 64 << 10  # the steps in which a transfer shows its progress
CONNECT_SECONDS: Final = 5.0
SILENCE_SECONDS: Final = 30.0
TRANSFER_SECONDS_MAX: Final = 3_600
DRAIN_BYTES_PER_SECOND: Final = 4_000  # the slowest rate at which buffers are expected to pass a body on
DRAIN_SECONDS_MAX: Final = 270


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
        _holders.add(self)

    def current(self) -> AnyPool:
        """Return this process's connection pool.

        A forked child gets a new pool on its first call, unless the parent's pool was already closed.
        """
        if os.getpid() != self._process and not self._pool.is_closed:
            self.abandon()
            self._pool = self._make()
            self._process = os.getpid()
        return self._pool

    def abandon(self) -> None:
        """Keep an inherited pool from ever being freed, which would end the parent's TLS sessions."""
        import ctypes  # imported lazily: most processes never fork

        ctypes.pythonapi.Py_IncRef(ctypes.py_object(self._pool))


def _abandon_all() -> None:
    for holder in _holders:
        holder.abandon()


_holders: WeakSet[Connections[Any]] = WeakSet()
if sys.platform != "win32":
    os.register_at_fork(after_in_child=_abandon_all)


class IdleConnections(Generic[Connection]):
    """A thread-safe stack of idle connections, with constant-time push and pop."""

    def __init__(self, runtime: Runtime) -> None:
        self._elapsed_us = runtime.elapsed_us
        self._stack: deque[tuple[Connection, int]] = deque()  # each with the time at which it expires

    def push(self, connection: Connection) -> None:
        """Add a connection that has just become idle."""
        self._stack.append((connection, self._elapsed_us() + IDLE_SECONDS * SECOND_US))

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


def trusted_authorities() -> tuple[str | None, str | None]:
    """Return a file or a directory of certificates: `SSL_CERT_FILE`, `SSL_CERT_DIR`, or certifi's bundle."""
    if file := os.environ.get("SSL_CERT_FILE"):
        return file, None
    if directory := os.environ.get("SSL_CERT_DIR"):
        return None, directory
    import certifi

    return certifi.where(), None


class Timeouts:
    """The time limits for one try of a request.

    Attributes:
        silence_seconds: The longest pause while bytes are sent or received.
        response_seconds: The longest wait for the response to begin. A body that has been sent may still be
            in the buffers of the kernel, a tunnel or a proxy, where its progress cannot be seen.
    """

    def __init__(self, sent: Sent, runtime: Runtime) -> None:
        drain_seconds = min(sent.body_bytes // DRAIN_BYTES_PER_SECOND, DRAIN_SECONDS_MAX)
        self.silence_seconds = SILENCE_SECONDS
        self.response_seconds = SILENCE_SECONDS + sent.waits_seconds + drain_seconds
        self._elapsed_us = runtime.elapsed_us
        self._deadline_us = runtime.elapsed_us() + TRANSFER_SECONDS_MAX * SECOND_US

    def check_total(self) -> None:
        """Raise `Unavailable` if the transfer has reached its overall limit."""
        if self._elapsed_us() > self._deadline_us:
            raise no_response_error(f"the transfer took more than {TRANSFER_SECONDS_MAX:,} seconds")
