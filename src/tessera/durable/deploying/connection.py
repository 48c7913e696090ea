"""An app's store, which is opened on first use and again after a fork.

The store's *inbox* is the table through which an application enqueues in its own database transaction. A
store's `door` is its transport: direct access to a database, or HTTP.
"""

from __future__ import annotations

import threading
import weakref
from collections.abc import Callable
from concurrent.futures import Future, wait
from typing import Any, Final, TypeVar
from urllib.parse import urlsplit

from tessera.access.api_keys import digest
from tessera.core.errors import Unavailable
from tessera.core.locations.store_paths import path_of
from tessera.core.locations.store_urls import Where, is_database, resolve_store_url
from tessera.core.runtime import Runtime, runtime_of
from tessera.core.system.fork_detection import after_fork, notice_fork
from tessera.library import Tessera
from tessera.opening import LocalTransport, app_inbox
from tessera.opening import open as open_store
from tessera.storage.app_connections import AppInbox
from tessera.storage.postgres.redacted import shown

T = TypeVar("T")
SIDE_CALL_SECONDS_MAX: Final = 2


class Connection:
    """A lazily opened store that threads share."""

    def __init__(self, store: Tessera | Where | None, key: str | None) -> None:
        if key is not None and isinstance(store, Tessera):
            raise ValueError(
                "`key` applies only when `store` is a path or URL. To use an API key with a store object, "
                "pass store.as_key(key) as the store"
            )
        self.given = store
        self.key = key
        self._url: str | None = None  # fixed when first opened, because the working directory may change
        self._lock = threading.Lock()
        self._opened: Tessera | None = None
        self._closer: weakref.finalize[[], Tessera] | None = None
        self._inbox: AppInbox | None = None
        self.side_calls = SideCalls()
        self.prepared: set[object] = set()  # the functions and queues that are set up for the inbox
        _connections.add(self)

    @property
    def store(self) -> Tessera:
        """The open store."""
        if isinstance(self.given, Tessera):
            return self.given
        notice_fork()
        with self._lock:
            if self._opened is None:
                self._url = self._url or _absolute(self.given)
                self._opened = open_store(self._url, key=self.key)
                # A caller may keep the store for longer than its app.
                self._closer = weakref.finalize(self._opened, self._opened._transport.close)
            return self._opened

    @property
    def inbox(self) -> AppInbox:
        """The store's inbox, which is available without opening the store."""
        notice_fork()
        if self._inbox is not None:
            return self._inbox
        if not isinstance(self.given, Tessera):
            self._url = self._url or _absolute(self.given)
        transport = self._local_transport()
        self._inbox = transport.app_inbox() if transport else app_inbox(self._url)
        return self._inbox

    @property
    def key_sha256(self) -> str | None:
        """The hash of the API key for a store in a file or database, or None if there is no key."""
        if transport := self._local_transport():
            return transport.key_sha256
        return None if self.key is None else digest(self.key)

    def _local_transport(self) -> LocalTransport | None:
        store = self._opened or self.given
        return store.door if isinstance(store, Tessera) and isinstance(store.door, LocalTransport) else None

    @property
    def location(self) -> str:
        """The store's absolute path, or its URL without credentials."""
        if isinstance(self.given, Tessera):
            return "an open store"
        url = self._url or _absolute(self.given)
        if "://" not in url:
            return url
        if is_database(url):
            return shown(url)
        parts = urlsplit(url)
        return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{parts.path}"

    @property
    def runtime(self) -> Runtime:
        """The store's source of time and randomness, which a test may have replaced."""
        store = self._opened or self.given  # opening it could fail
        return runtime_of(store.door if isinstance(store, Tessera) else None)

    def close(self) -> None:
        """Close the store, unless it was passed in already open."""
        notice_fork()
        with self._lock:
            if self._closer is not None:
                self._closer()
            self._url = self._opened = self._closer = self._inbox = None
            self.prepared = set()

    def forget(self) -> None:
        """In a forked child process, drop the inherited store without closing it."""
        if self._closer is not None:
            self._closer.detach()
        self._lock = threading.Lock()
        self.side_calls = SideCalls()
        self._opened = None
        self._closer = None


_connections: weakref.WeakSet[Connection] = weakref.WeakSet()


def _absolute(given: Where | None) -> str:
    url = resolve_store_url(given)
    return path_of(url) if "://" not in url or url.startswith("sqlite:") else url


def _forget_all() -> None:
    for connection in _connections:
        connection.forget()


after_fork(_forget_all)


class SideCalls:
    """Uses the store's own connections while the caller holds one of the application's.

    Behind a pooler, a second connection may not be free until the caller commits. So such a call runs in
    another thread, and the caller waits for it only briefly. While one is overdue, no other starts.
    """

    def __init__(self) -> None:
        self._overdue: Future[Any] | None = None

    def attempt(self, function: Callable[[], T]) -> T | None:
        """Return the function's result, or None if the store does not respond in time."""
        if self._overdue is not None and not self._overdue.done():
            return None
        future: Future[T | None] = Future()
        threading.Thread(
            target=_run_side_call, args=(function, future), name="tessera-side-call", daemon=True
        ).start()
        if wait([future], SIDE_CALL_SECONDS_MAX).done:
            return future.result()
        self._overdue = future
        return None


def _run_side_call(function: Callable[[], T], future: Future[T | None]) -> None:
    try:
        future.set_result(function())
    except Exception as error:
        if isinstance(error, Unavailable) and not error.permanent:
            future.set_result(None)
        else:
            future.set_exception(error)
