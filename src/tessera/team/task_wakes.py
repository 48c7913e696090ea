"""Wake a joined session for the tasks that it can claim."""

from __future__ import annotations

from collections.abc import Callable

from tessera.bridge.ready_work import ReadyWork
from tessera.bridge.recipients import Endpoint
from tessera.bridge.rules import queue_rule
from tessera.library import Tessera
from tessera.team.sessions.conversation import Host
from tessera.wake.reporting.presence import Member


class TaskWakes:
    """One session's bridge for each of its queues. `source` identifies the store, for example by its URL."""

    def __init__(self, host: Host, store: Callable[[], Tessera], source: str) -> None:
        self._host = host
        self._store = store
        self._source = source
        self._work: dict[str, ReadyWork] = {}

    def step(self, own: Member, endpoint: Endpoint, *, is_free: bool) -> None:
        """Wake the session if it is free, and no other agent has been woken for a claimable task."""
        endpoint_id = endpoint["endpoint_id"]
        members = self._host.presence.running(Member, self._host.store_id)
        for queue in own.queues:
            present = {
                each.endpoint_id: each.name for each in members if each.endpoint_id and queue in each.queues
            }
            work = self._ready_work(queue, endpoint["repos"][0])
            work.step_for(endpoint_id, present | {endpoint_id: own.name}, is_idle=is_free)

    def troubles(self, endpoint_id: str) -> list[str]:
        """Describe how the session has failed to act on its wakes."""
        return [trouble for work in self._work.values() if (trouble := work.trouble(endpoint_id))]

    def _ready_work(self, queue: str, repo: str) -> ReadyWork:
        if queue not in self._work:
            rule = queue_rule(queue, repo)
            host = self._host
            self._work[queue] = ReadyWork(self._store(), self._source, host.wakes, rule, host.runtime)
        return self._work[queue]
