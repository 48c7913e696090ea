"""The list of a store's agents, as one of them sees it."""

from __future__ import annotations

from collections.abc import Callable

from tessera.library import Tessera
from tessera.team.sessions.conversation import Host
from tessera.wake.reporting.presence import Member


class Roster:
    """The agents that have joined a store's queues."""

    def __init__(self, host: Host, store: Callable[[], Tessera]) -> None:
        self._host = host
        self._store = store

    def peers(self, own: Member) -> str:
        """Describe the other agents to a model."""
        members = self._host.presence.running(Member, self._host.store_id)
        others = [
            f"{each.name} | {each.activity} | queues: {', '.join(each.queues)} | {each.directory}"
            for each in members
            if each.name != own.name
        ]
        return "\n".join([f"You are {own.name}.", *(others or ["No other agent has joined."])])
