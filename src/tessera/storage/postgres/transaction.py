"""The `Transaction` implementation for PostgreSQL."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from tessera.storage.postgres.batching import Batching
from tessera.storage.postgres.missing_locks import MissingLocks, Unlocked
from tessera.storage.transactions import Pending, RemoteTransaction


class PostgresTransaction(RemoteTransaction):
    """One operation's view of a PostgreSQL transaction.

    Writes are buffered until the next round trip. A write that changes no rows counts as a conflict and
    aborts the commit.

    Rows must be locked before they are used. If a read returns an unlocked row, the engine stops the
    operation before its first write, takes the lock and reruns the operation.
    """

    __slots__ = ("_writer", "now")

    now: int

    def __init__(self, writer: Batching, pending: Pending) -> None:
        super().__init__(pending)
        self._writer = writer
        self.renew(0)

    def renew(self, overdue_processed: int) -> None:
        """Prepare this transaction object for the next operation or retry.

        `overdue_processed` is how many expired leases and due retries that operation has processed so far.
        """
        self.now = self._writer.now
        self.overdue_processed = overdue_processed
        self.wrote = False

    def one(self, name: str, /, **params: object) -> Any:
        assert not self.wrote, f"read {name} after the first write"
        return self._writer.one(name, params)

    def all(self, name: str, /, **params: object) -> list[Any]:
        assert not self.wrote, f"read {name} after the first write"
        return self._writer.all(name, params)

    def write(self, name: str, /, **params: object) -> None:
        self._writer.missing.abort_if_any()
        self.wrote = True
        self._writer.write(name, params)

    def save(self, name: str, row: Any) -> None:
        self.save_all(name, [row])

    def save_all(self, name: str, rows: Sequence[Any]) -> None:
        self._writer.missing.abort_if_any()
        self.wrote = True
        self._writer.save_all(name, rows)

    def save_any(self, name: str, rows: Sequence[Any]) -> None:
        self._writer.missing.abort_if_any()
        self.wrote = True
        self._writer.save_all(name, rows, must_change=False)

    def expect_none(self, name: str, /, **params: object) -> None:
        self._writer.missing.abort_if_any()
        self.wrote = True
        self._writer.expect_none(name, params)

    def count(self, queue: int, old_state: int | None, new_state: int | None, tasks: int = 1) -> None:
        self._writer.missing.abort_if_any()
        super().count(queue, old_state, new_state, tasks)

    def event(
        self,
        type_name: str,
        queue: int | None = None,
        task_id: str | None = None,
        worker: str | None = None,
        fencing_token: int | None = None,
        key_id: str | None = None,
        data: str | None = None,
    ) -> None:
        self._writer.missing.abort_if_any()
        super().event(type_name, queue, task_id, worker, fencing_token, key_id, data)

    def follow_up(self, step: Callable[[], Any], *, exclusive: bool) -> Any:
        writer = self._writer
        writer.missing.abort_if_any()
        if exclusive:
            return None
        # The operation cannot be rerun after its writes, so a missing lock ends only `step`.
        missing, writer.missing = writer.missing, MissingLocks(stop_early=True)
        wrote, self.wrote = self.wrote, False
        try:
            return step()
        except Unlocked:
            assert not self.wrote, "an operation must not read unlocked rows after its first write"
            return None
        finally:
            writer.missing = missing
            writer.seen.clear()  # as after any operation that has written
            self.wrote |= wrote

    def skip_overdue(self, queue: int) -> None:
        self._writer.missing.abort_if_any()
        super().skip_overdue(queue)

    def after_commit(self, callback: Callable[[], None]) -> None:
        self._writer.missing.abort_if_any()
        super().after_commit(callback)
