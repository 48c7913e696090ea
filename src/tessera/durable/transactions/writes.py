"""What the observers of all databases have in common."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass


@dataclass
class Write:
    """A write that a step has left uncommitted.

    Attributes:
        is_open: Returns True if its transaction may still be open, without a query.
        is_lost: Returns True if it has certainly been rolled back, without a query on its connection.
        transaction: The id with which a replay can ask the server for the outcome, if any.
        is_certain: False if it may be no write, or not the step's.
    """

    is_open: Callable[[], bool]
    is_lost: Callable[[], bool] = lambda: False
    transaction: str = ""
    is_certain: bool = True


class Observer:
    """Observes one connection or session during a step. This base class sees nothing, for unknown drivers.

    Attributes:
        is_async: True if its coroutines need an event loop.
        compares_state: True if it cannot distinguish overlapping steps, which then share it.
    """

    is_async = False
    compares_state = True

    def drivers(self) -> list[object]:
        """Return the drivers' connections to PostgreSQL that it currently uses."""
        return []

    def has_flushed_others(self) -> bool:
        """Return True if the step has sent changes that were made before it."""
        return False

    def in_transaction(self) -> bool:
        """Return True if a transaction is known to be open."""
        return False

    def start(self) -> None:
        """Note the state before the step runs."""

    async def finish(self) -> Write | None:
        """Return an uncommitted write since `start` that no reported statement shows."""
        return None

    def stop(self) -> None:
        """Undo what `start` has set up."""

    async def was_aborted(self, transaction: str) -> bool:
        """Return True if the server confirms that an earlier transaction was rolled back."""
        return False
