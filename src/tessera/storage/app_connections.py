"""The interface for reaching a store through an application's own database connection.

An application can enqueue a task inside its own transaction by inserting a row into the store's *inbox*
table. After the commit, Tessera *delivers* the row: it turns it into a task. `postgres/application_inbox.py`
implements this interface.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Generator, Sequence
from typing import Any, Final, NamedTuple, Protocol, TypeVar

T = TypeVar("T")

OWN_SQL: Final = "/* tessera */"  # starts each `Query`, which leaves nothing in the session
_ACCEPTED: Final = (
    "connection: expected a psycopg connection, a SQLAlchemy session or connection, or django.db.connection"
)


class Query(NamedTuple):
    """A statement that takes one text and returns one text, because drivers differ in all other types."""

    sql: str
    given: str
    advice: str  # added to a driver's error


class Endpoint(NamedTuple):
    """The server or pooler that a client connects to, and the database that it asks for."""

    host: str
    port: int
    database: str


class Reply(NamedTuple):
    """A statement's result, and where the connection leads if its driver shows that."""

    value: str | None
    endpoint: Endpoint | None


class Visibility(NamedTuple):
    """What an application's transaction can learn about the store."""

    may_read: bool = False  # its role may read the tables
    is_current: bool = False  # each statement sees all earlier commits


# Yields requests for the application's connection, so that synchronous and async callers share the code.
Exchange = Generator[Any, Any, T]


class AppInbox(Protocol):
    """A store's inbox, as applications' connections reach it."""

    def run(self, connection: Any, request: Any) -> Any:
        """Run a request of an `Exchange` on a synchronous connection."""

    async def run_async(self, connection: Any, request: Any) -> Any:
        """Run a request of an `Exchange` on an asynchronous connection."""

    def locate(self, opened: Callable[[], Any]) -> Exchange[Visibility]:
        """Find the store. Call `opened` for its engine only if the connection cannot identify it."""

    def facts(self, wanted: object) -> Exchange[str]:
        """Return the JSON of a `StoreSnapshot` (see `queue/inbox`). The connection needs read access."""

    def insert(self, entries: Sequence[Any], queue: str) -> Exchange[None]:
        """Add rows to the inbox, and wake the queue's workers if the transaction commits."""


class InboxForTests(AppInbox, Protocol):
    """The inbox of a temporary store, for transactions that may never commit."""

    def before_request(self, request: bytes) -> None:
        """Deliver the pending tasks if a request's JSON names one, which must then count as committed."""


def is_sqlalchemy(connection: object) -> bool:
    """Return True for one of SQLAlchemy's objects, without importing it."""
    return any(base.__module__.startswith("sqlalchemy.") for base in type(connection).__mro__)


def is_async(connection: Any) -> bool:
    """Return True for an asynchronous connection. Raise `TypeError` for a pool or anything else."""
    method = "execute" if is_sqlalchemy(connection) else "cursor"
    if not (hasattr(connection, method) and hasattr(connection, "commit")):
        raise TypeError(f"{_ACCEPTED}, not {type(connection).__name__}")
    return inspect.iscoroutinefunction(connection.commit)
