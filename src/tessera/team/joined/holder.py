"""What the stdio server needs to know about the agent that holds its leases.

`conversation.py` implements this for the known agent programs. Nothing is known about other clients.
"""

from __future__ import annotations

from collections.abc import Collection

from tessera.team.joined.programs.agent import Activity
from tessera.team.joined.programs.turns import Turn


class Holder:
    """A client whose activity is unknown, and which cannot be woken. Methods of subclasses may block.

    Attributes:
        has_joined: True if the agent has joined its queues, as `tessera mcp install --queue` arranges.
        unfinished: The ids of the tasks that the agent holds and has no reason to wait with.
    """

    has_joined = False

    def __init__(self) -> None:
        self.unfinished: set[str] = set()

    def conversation(self) -> str:
        """Return the id of the current conversation, or an empty string if it is unknown."""
        return ""

    def earlier_conversations(self) -> list[str]:
        """Return the ids that the current conversation had before it moved to this process."""
        return []

    def activity(self, conversation: str) -> Activity:
        """Return what the agent is doing in a conversation."""
        return "unknown"

    def last_turn(self, conversation: str) -> Turn:
        """Return how a conversation's last turn ended. That is known only for joined agents."""
        return Turn()

    def is_woken_for(self, queues: Collection[str]) -> bool:
        """Return True if the agent will be woken when any of these queues has a claimable task."""
        return False

    def wake(self, key: str, text: str) -> bool:
        """Prompt the agent, once for each key. Return False if it cannot be reached now."""
        return False

    def interrupt(self, key: str, text: str) -> bool:
        """Prompt the agent within its current turn, once for each key. Return False if that is impossible."""
        return False

    def has_received(self, key: str) -> bool:
        """Return True if a prompt is known to have reached the agent's conversation."""
        return False

    def withdraw(self, key: str) -> None:
        """Withdraw a prompt that has not been delivered yet."""
