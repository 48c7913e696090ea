"""What the observers of all databases have in common."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass


@dataclass
class Write:
    """A write that a step has left uncommitted.

    Attributes:
        is_open: Tells whether its transaction may still be open, without a query.
        is_lost: Tells whether it has certainly been rolled back, without a query on its connection.
        transaction: The id with which a replay can ask the server for the outcome, if any.
        is_certain: False if it may be the task function's write, which the step has only flushed.
    """

    is_open: Callable[[], bool]
    is_lost: Callable[[], bool] = lambda: False
    transaction: str = ""
    is_certain: bool = True


class Observer:
    """Observes one connection or session during a step. This base class sees nothing, for unknown drivers.

    Attributes:
        is_async: True if its coroutines need an event loop.
        begins_lazily: True if a library begins each transaction together with its first statement.
    """

    is_async = False
    begins_lazily = False

    def in_transaction(self) -> bool:
        """Return True if a transaction is known to be open."""
        return False

    async def start(self) -> None:
        """Note the state before the step runs."""

    async def finish(self) -> Write | None:
        """Return what has been written since `start`, if it is not committed."""
        return None

    async def was_aborted(self, transaction: str) -> bool:
        """Return True if the server confirms that an earlier transaction was rolled back."""
        return False
