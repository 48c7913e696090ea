"""The interface shared by all transports for wake-up prompts, such as tmux, a pty or a file."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from tessera.wake import states
from tessera.wake.storage.deliveries import Delivery
from tessera.wake.storage.rows import MessageRow


@dataclass(frozen=True, slots=True)
class Liveness:
    """Whether a registered agent session is reachable. If not, `reason` says why."""

    state: str
    reason: str | None = None


ALIVE = Liveness(states.LIVE)


class Gate(Protocol):
    """Tells a delivery attempt, before each step, whether it still holds its lease and may continue."""

    async def typing(self) -> bool:
        """Call just before writing a prompt to the agent's session, to record that writing has begun.

        If this returns False, do not write: the delivery was called off, for example by a timeout.
        """

    async def typed(self) -> bool:
        """Call just after writing a prompt to the agent's session, to record that the text is there.

        If this returns False, do not press Enter: the delivery was called off, for example by a timeout.
        """

    def late(self) -> bool:
        """Return True if the delivery is almost out of time, so nothing more may be sent to the agent."""


class Endpoint(Protocol):
    """A destination for wake-up prompts, such as an agent's terminal, a command or a file."""

    async def identify(self) -> Liveness:
        """Check that the registered terminal, process or file still exists and has not been replaced."""

    async def ready(self, message: MessageRow) -> str | None:
        """Return why the agent cannot receive the wake-up prompt `message` now, or None if it can.

        Asking does not use up a delivery attempt.
        """

    async def write(self, delivery: Delivery, gate: Gate) -> states.Result:
        """Make one attempt to deliver a wake-up prompt to the agent."""
