"""Follow what becomes of an application's transaction in a test, without writing to its database."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tessera.storage.app_connections import is_sqlalchemy


def _watch_transaction(connection: Any, on_commit: Callable[[], None]) -> Callable[[], bool]:
    """Call `on_commit` if a write made now commits. Return a function that checks if it is pending.

    A bare driver reports neither commits nor rollbacks, so its writes count as committed.
    """
    if is_sqlalchemy(connection):
        core = connection.connection() if hasattr(connection, "get_bind") else connection
        if core.get_execution_options().get("isolation_level") != "AUTOCOMMIT":
            return _SqlAlchemyWrite(core, on_commit).is_pending
    elif getattr(connection, "in_atomic_block", False):
        with connection.cursor() as cursor:
            wrapper = cursor.db  # `django.db.connection` stands for another object in each thread
        wrapper.on_commit(on_commit)
        return lambda: any(on_commit in entry for entry in wrapper.run_on_commit)
    on_commit()
    return lambda: False


class _SqlAlchemyWrite:
    """An imaginary write on a SQLAlchemy `Connection`."""

    def __init__(self, connection: Any, on_commit: Callable[[], None]) -> None:
        from sqlalchemy import event

        self._on_commit = on_commit
        self._is_pending = True
        self._later_savepoints = 0
        if not connection.in_transaction():
            connection.begin()
        event.listen(connection, "savepoint", self._savepoint)
        event.listen(connection, "release_savepoint", self._release_savepoint)
        event.listen(connection, "rollback_savepoint", self._rollback_savepoint)
        event.listen(connection, "rollback", self._rollback)
        event.listen(connection, "commit", self._commit)

    def is_pending(self) -> bool:
        return self._is_pending

    def _savepoint(self, *_: object) -> None:
        self._later_savepoints += 1

    def _release_savepoint(self, *_: object) -> None:
        self._later_savepoints = max(0, self._later_savepoints - 1)

    def _rollback_savepoint(self, *_: object) -> None:
        if not self._later_savepoints:
            self._is_pending = False
        self._release_savepoint()

    def _rollback(self, *_: object) -> None:
        self._is_pending = False

    def _commit(self, *_: object) -> None:
        if self._is_pending:
            self._is_pending = False
            self._on_commit()
