"""The SQLite database in which the wake service stores wake-up prompts.

Every commit is synced before the service responds. An operation receives a transaction and must do all its
reads before its first write. Operations run on a single thread and connection, and a file lock keeps out a
second instance of the service.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

import apsw

from tessera.core.runtime import Runtime
from tessera.storage import catalogue
from tessera.storage.sqlite.connection import connect, prepare, translate_error
from tessera.wake.errors import Storage
from tessera.wake.limits import EVENTS_KEPT_MAX
from tessera.wake.storage.task_texts import TaskTexts

HERE = Path(__file__).parent
APPLICATION_ID = 0x5457414B  # "TWAK", which identifies the file type in its header.
SCHEMA_VERSION = 1
T = TypeVar("T")


class Transaction:
    """A transaction that runs SQL statements by name. All reads must come before the first write.

    `now` is the time at which the transaction started, in milliseconds.
    """

    __slots__ = ("_prepared", "has_events", "now", "runtime", "task_texts", "wrote")

    def __init__(self, store: Store) -> None:
        self._prepared = store.prepared
        self.runtime = store.runtime
        self.task_texts = store.task_texts
        self.now = store.runtime.now_us() // 1_000
        self.wrote = False
        self.has_events = False

    def one(self, name: str, /, **params: object) -> Any:
        """Run a query and return its single row, or None."""
        assert not self.wrote, f"read {name} after the first write"
        return self._prepared[name].one(params)

    def all(self, name: str, /, **params: object) -> list[Any]:
        """Run a query and return all its rows."""
        assert not self.wrote, f"read {name} after the first write"
        return self._prepared[name].all(params)

    def write(self, name: str, /, **params: object) -> None:
        """Run a write statement."""
        self.wrote = True
        self._prepared[name].write(params)

    def save(self, name: str, row: Any) -> None:
        """Run a write statement with a row's fields as parameters."""
        self.wrote = True
        self._prepared[name].save(row)

    def event(
        self, type_name: str, message_id: str | None, endpoint_id: str | None, data: str = "{}"
    ) -> None:
        """Append an event to the event log in this transaction."""
        self.write(
            "add_event",
            at=self.now,
            type=type_name,
            message_id=message_id,
            endpoint_id=endpoint_id,
            data=data,
        )
        self.has_events = True


class Store:
    """The open database. `after_commit` is called after each transaction that recorded events."""

    def __init__(self, path: str, runtime: Runtime) -> None:
        self.runtime = runtime
        self.path = path
        self.task_texts = TaskTexts()
        self.after_commit: Callable[[], object] = lambda: None
        try:
            self._connection = connect(path)
            self._connection.execute("pragma synchronous = full")
            self._connection.execute("pragma foreign_keys = on")
            self._initialize()
            self.prepared = prepare(
                self._connection,
                self._connection.cursor(),
                remember=False,
                statements=catalogue.load(("wake/storage",)),
            )
        except apsw.Error as error:
            raise Storage(translate_error(error).detail) from error

    def run(self, operation: Callable[..., T], *args: Any) -> T:
        """Run an operation in a transaction, commit it durably and return its result.

        A database error rolls the transaction back and raises `Storage`.
        """
        try:
            self._connection.execute("begin immediate")
            try:
                transaction = Transaction(self)
                result = operation(transaction, *args)
                self.runtime.crash_point("wake.commit.before")
                self._connection.execute("commit")
            except BaseException:
                if self._connection.in_transaction:
                    self._connection.execute("rollback")
                raise
        except apsw.Error as error:
            raise Storage(translate_error(error).detail) from error
        self.runtime.crash_point("wake.commit.synced")
        if transaction.has_events:
            self.after_commit()
        return result

    def purge(self) -> None:
        """Rewrite the file and empty its log, so that they keep no trace of overwritten text."""
        try:
            self._connection.execute("vacuum; pragma wal_checkpoint(truncate)").fetchall()
        except apsw.Error as error:
            raise Storage(translate_error(error).detail) from error

    def bytes(self) -> int:
        """Return the size of the database file in bytes."""
        return Path(self.path).stat().st_size

    def close(self) -> None:
        """Close the database."""
        self._connection.close()

    def _initialize(self) -> None:
        """Create the schema if the database is new.

        Raises `Storage` if the database is not a wake message store, or was written by a newer version.
        """
        connection = self._connection
        connection.execute("begin immediate")
        try:
            if not connection.execute("select count(*) from sqlite_schema").get:
                connection.execute(f"pragma application_id = {APPLICATION_ID}")
                connection.execute(f"pragma user_version = {SCHEMA_VERSION}")
                connection.execute((HERE / "schema.sql").read_text(encoding="utf-8"))
                connection.execute("insert into meta values ('instance', ?)", (self.runtime.new_id("w_"),))
            if connection.execute("pragma application_id").get != APPLICATION_ID:
                raise Storage(
                    f"{self.path} is not a wake message store: it is another application's database"
                )
            if connection.execute("pragma user_version").get > SCHEMA_VERSION:
                raise Storage("this message store was written by a newer version: upgrade Tessera")
            connection.execute((HERE / "aliases.sql").read_text(encoding="utf-8"))
        except BaseException:
            connection.execute("rollback")
            raise
        connection.execute("commit")


def prune_events(tx: Transaction) -> None:
    """Delete the oldest events beyond the retention limit."""
    upto = tx.one("last_event").value - EVENTS_KEPT_MAX
    if upto > 0:
        tx.write("drop_events", upto=upto)
