"""An agent's conversation, as its MCP server observes and wakes it.

`Holder` is all that the lease code needs to know about the agent that holds a lease. `Conversation`
implements it for the known agent programs, and `JoinedSession` extends that for an agent that has joined a
queue. To wake an agent is to send it a prompt through the wake service, which knows each session as
an *endpoint*. A *bridge* is a process that sends such wakes while a queue has tasks.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from tessera.core.runtime import Runtime
from tessera.team.joined.programs.agent import Activity, Agent, Turn
from tessera.team.waking.rules import SENDER, Endpoint, recipients
from tessera.wake.client import Client
from tessera.wake.errors import WakeError
from tessera.wake.presence import Presence, Process, Route, RunningBridge
from tessera.wake.protocol import MCP_CLIENT_ID
from tessera.wake.states import ACKNOWLEDGED


class Holder:
    """The agent that holds leases. This base class has no known activity, and cannot be woken.

    The methods of subclasses may block.

    Attributes:
        has_joined: True if the agent has joined its queues, as `tessera mcp install --queue` arranges.
        unfinished: The ids of the tasks that the agent holds and could be working on now.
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


@dataclass(frozen=True, slots=True)
class Host:
    """What one MCP server knows about its surroundings.

    Attributes:
        agent: The program that started it.
        process: The MCP server itself.
        store_id: Its store, as `presence.store_id` names it.
        wakes: The wake service, which may not be running.
    """

    agent: Agent
    process: Process
    store_id: str
    wakes: Client
    presence: Presence
    runtime: Runtime


class Conversation(Holder):
    """The conversation `thread` of an agent. It is woken for tasks only by a bridge that the user runs."""

    def __init__(self, host: Host, thread: str) -> None:
        super().__init__()
        self._host = host
        self._thread = thread

    def now_us(self) -> int:
        """Return the time of day."""
        return self._host.runtime.now_us()

    def conversation(self) -> str:
        return self._host.agent.conversation(self._thread)

    def earlier_conversations(self) -> list[str]:
        return self._host.agent.earlier_conversations()

    def activity(self, conversation: str) -> Activity:
        return self._host.agent.activity(conversation)

    def is_woken_for(self, queues: Collection[str]) -> bool:
        bridges = self._host.presence.running(RunningBridge, self._host.store_id)
        routes = [route for bridge in bridges for route in bridge.routes if route.kind is None]
        with suppress(WakeError):
            live = self._live() if routes else []
            endpoint = self._own(live)
            served = {
                route.queue for route in routes if endpoint is not None and _reaches(route, endpoint, live)
            }
            return None in served or served.issuperset(queues)
        return False

    def wake(self, key: str, text: str) -> bool:
        return self._send(key, text) is not None

    def has_received(self, key: str) -> bool:
        with suppress(WakeError):
            message = self._host.wakes.call("message", **self._identified(key), include_body=False)["message"]
            return message["state"] == ACKNOWLEDGED and not message.get("text_lost")
        return False

    def withdraw(self, key: str) -> None:
        with suppress(WakeError):
            self._host.wakes.call("withdraw", **self._identified(key))

    def _send(self, key: str, text: str, **options: object) -> dict[str, Any] | None:
        """Return the wake service's response, or None if the agent cannot be reached."""
        with suppress(WakeError):
            if endpoint := self._own(self._live()):
                return self._host.wakes.call(
                    "send",
                    **SENDER | self._identified(key) | options,
                    target_repo=endpoint["repos"][0],
                    endpoint_id=endpoint["endpoint_id"],
                    body=text,
                )
        return None

    def _identified(self, key: str) -> dict[str, str]:
        """Return the fields by which the wake service recognizes this process's prompt with `key`."""
        process = self._host.process
        return {"client_id": MCP_CLIENT_ID, "idempotency_key": f"{process.pid}:{process.started}:{key}"}

    def _live(self) -> list[Endpoint]:
        live: list[Endpoint] = self._host.wakes.call("endpoints", live=True)["endpoints"]
        return live

    def _own(self, live: list[Endpoint]) -> Endpoint | None:
        """Return this conversation's endpoint among the `live` ones, or None."""
        session = self._host.agent.session_name(self._thread)
        return next((endpoint for endpoint in live if endpoint.get("session") == session), None)


def _reaches(route: Route, endpoint: Endpoint, live: list[Endpoint]) -> bool:
    with suppress(WakeError):
        return endpoint in recipients(live, route.repo, route.endpoint)
    return False
