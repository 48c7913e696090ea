"""What the observers of all databases have in common."""

from __future__ import annotations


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

    def is_joined(self) -> bool:
        """Return True for a session whose commits only end a part of a connection's transaction."""
        return False

    def in_transaction(self) -> bool:
        """Return True if a transaction is known to be open."""
        return False

    def start(self) -> None:
        """Note the state before the step runs."""

    async def finish(self) -> bool:
        """Return True if there is an uncommitted write since `start` that no reported statement shows."""
        return False

    def stop(self) -> None:
        """Undo what `start` has set up."""
