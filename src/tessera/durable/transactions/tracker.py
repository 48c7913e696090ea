"""Follow the uncommitted writes of one run, and record what its replays must know about them."""

from __future__ import annotations

import sys
from collections.abc import Coroutine, Iterable
from contextlib import suppress
from importlib import import_module
from typing import Any, Final, TypeVar, cast

from tessera.durable.history.entries import Entry, Returned
from tessera.durable.history.journal import Journal
from tessera.durable.inputs.snapshot import Snapshot
from tessera.durable.transactions.libraries import connections_in
from tessera.durable.transactions.watches import Watch
from tessera.durable.transactions.writes import Write
from tessera.worker import django_db

T = TypeVar("T")
NO_ID: Final = "unknown"  # in place of the id of a transaction that no server can be asked about
# These start the keys of rows about a step's entry.
_SETTLED: Final = "settled:"  # the function has ended the transaction itself, and carried on
_ROLLED_BACK: Final = "rolledback:"  # the end of the run has undone the write


class Transactions:
    """The application's transactions in one run. Create it in the function's thread, before that starts.

    Attributes:
        open: The writes that have not been settled, by the key of their step's entry.
    """

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self.open: dict[str, Write] = {}
        self._outside = _module("django").depths() if django_db.is_in_use() else {}
        add_listeners()

    def watches(self, inputs: Iterable[Snapshot], package: str, *, is_async: bool) -> list[Watch]:
        """Return the watches of the connections that a step with these inputs may write to."""
        found = _module("django").in_transaction(self._outside) if django_db.is_in_use() else []
        watches = dict.fromkeys(map(Watch.of, found))
        with suppress(Exception):  # looking at an arbitrary object can raise anything
            for connection in connections_in(inputs, package):
                watches[Watch.of(connection)] = None
        return [each for each in watches if is_async or not each.observer.is_async]

    def settle(self) -> None:
        """Note that the function carries on, so it has chosen the outcome of each transaction that ended."""
        for key, write in list(self.open.items()):
            if not write.is_open():
                self._record(_SETTLED, key)

    def close(self, *, has_returned: bool) -> None:
        """Record what the end of the run has done to the remaining writes."""
        for key, write in list(self.open.items()):
            with suppress(Exception):  # then the outcome is unknown
                if has_returned:
                    self._record(_SETTLED, key)
                elif write.is_lost():
                    self._record(_ROLLED_BACK, key)
        self.open.clear()

    async def is_lost(self, entry: Entry, watches: list[Watch]) -> bool:
        """Return True if an interruption has certainly undone the write of a recorded step."""
        assert isinstance(entry.event, Returned)
        transaction = entry.event.transaction
        known = self._journal.stored
        if _ROLLED_BACK + entry.key in known:
            return True
        if _SETTLED + entry.key in known or entry.key not in known or transaction == NO_ID:
            return False
        if not watches and django_db.is_in_use():  # a deployment may have removed `atomic`
            watches = list(map(Watch.of, _module("django").on_postgres()))
        return any([await each.was_aborted(transaction) for each in watches])

    def _record(self, prefix: str, key: str) -> None:
        self.open.pop(key, None)
        self._journal.add({"key": prefix + key, "name": "transaction", "kind": "internal"})


def add_listeners() -> None:
    """Observe SQLAlchemy if it is loaded. Call this early: adding a listener can disturb a running one."""
    if "sqlalchemy.orm" in sys.modules:
        with suppress(ImportError):  # before version 2
            _module("sqlalchemy")


def immediately(coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return cast(T, stop.value)
    raise AssertionError("a synchronous driver has suspended")


def _module(name: str) -> Any:
    return import_module(f"{__package__}.{name}")
