"""Row types for the PostgreSQL engine's own statements."""

from __future__ import annotations

from tessera.core.rows import Row, Scalar, Text

__all__ = ["Opening", "Reached", "Scalar", "Server", "Session", "Text"]


class Session(Row, frozen=True):
    """A connection's server-side session: its name, and the server's version and settings."""

    name: str  # unique per client connection, even in a pool
    process: int  # the id of the server's backend process
    version: int
    encoding: str  # the database's encoding
    search_path: str
    schema: str  # the store's, as an SQL identifier
    missing_schema: str | None  # the schema that the user asked for, if it does not exist
    has_store: bool
    default_store: str | None  # the role's default schema, if it contains a store
    lock_class: int  # the first key of the store's advisory locks
    channel: str  # for the store's notifications


class Reached(Row, frozen=True):
    """The version of the store that a transaction saw."""

    version: str
    is_durable: int  # 1 if the server has shown that this version is durable, 0 if that is unknown


class Server(Row, frozen=True):
    """A server's version, settings and load."""

    version: str
    syncs: int
    connections_max: int
    connections: int
    oldest_seconds: int  # age of the oldest open transaction in this database
    awaited: str | None  # the synchronous standby names, if none of them is connected


class Opening(Row, frozen=True):
    """The database's state at the start of a transaction, such as its current time.

    `generation` is a counter that increases whenever all processes must discard their cached rows.
    """

    now: int
    last: int
    generation: int
    unseen: int  # 1 if a synchronous standby is configured but none is connected
    inbox: int | None = None  # the number of the last row that awaits delivery


class InboxAddress(Row, frozen=True):
    """Where a store is, for an application's connection. `schema` is quoted for SQL."""

    database: str
    schema: str
    store_id: str
    channel: str
