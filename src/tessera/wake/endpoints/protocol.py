"""The interface that every kind of endpoint implements."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from tessera.wake import states
from tessera.wake.deliveries import Delivery
from tessera.wake.rows import MessageRow
from tessera.wake.states import Result


@dataclass(frozen=True, slots=True)
class Liveness:
    """The result of a liveness check: an endpoint state, with the reason if it is not `live`."""

    state: str
    reason: str | None = None


ALIVE = Liveness(states.LIVE)


class Gate(Protocol):
    """Tells a delivery attempt, before each step, whether it still holds its lease and may continue."""

    async def typing(self) -> bool:
        """Record that typing is about to start. Return False if the lease was lost and delivery must stop."""

    async def typed(self) -> bool:
        """Record that the text was typed.

        Return False if the lease was lost and Enter must not be pressed.
        """

    def late(self) -> bool:
        """Return True if the lease may expire before another step completes."""


class Endpoint(Protocol):
    """A destination that wakes can be written to."""

    async def identify(self) -> Liveness:
        """Check that the registered target still exists and has not been replaced."""

    async def ready(self, message: MessageRow) -> str | None:
        """Return why the wake cannot be written now, or None if it can.

        Asking does not use up a delivery attempt.
        """

    async def write(self, delivery: Delivery, gate: Gate) -> Result:
        """Make one attempt to write the wake to the endpoint and submit it to the agent."""
