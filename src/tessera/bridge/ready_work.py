"""Wake idle agents while tasks are claimable.

Each pass compares the claimable tasks with the wakes that were sent, and corrects the difference. The wake
service stores those wakes, so the bridge can stop at any moment.
"""

from __future__ import annotations

import hashlib
import logging
from typing import Final

import msgspec
from msgspec import Struct

from tessera.bridge.recipients import Endpoint, recipients, reports_busy
from tessera.bridge.rules import READY, SENDER, Rule
from tessera.core.limits import CLAIMS_PER_BATCH_MAX
from tessera.core.runtime import Runtime
from tessera.features.queue.models import ClaimableTask
from tessera.library import Tessera
from tessera.wake import states
from tessera.wake.client import Client
from tessera.wake.errors import WakeError
from tessera.wake.limits import PAGE_MAX

log = logging.getLogger("tessera.wake")
RESPONSE_MS: Final = 30_000  # for a woken agent to claim, before it is reminded or another agent is woken
REMINDER_MS_MAX: Final = 900_000
BUSY_REPORT_MS: Final = 300_000  # how long a hook's report holds, because none follows an interrupted turn
_OPEN: Final = (states.PENDING, states.AWAITING_ACK)


class _Reason(Struct, frozen=True):
    """A wake's metadata: its task, and how many wakes in a row the agent had ignored before."""

    task: ClaimableTask
    reminders: int


class _Wake(Struct, frozen=True, rename={"reason": "metadata"}):
    """A stored wake."""

    seq: int
    message_id: str
    endpoint_id: str
    state: str
    total_attempts: int
    deferred_reason: str | None
    updated_at: int
    reason: _Reason

    def is_promising(self, now_ms: int) -> bool:
        """Return True if the wake's agent can still be expected to claim a task."""
        is_stuck = self.state == states.FAILED or self.deferred_reason is not None or self.total_attempts > 1
        return not is_stuck and 0 <= now_ms - self.updated_at < RESPONSE_MS

    def was_ignored(self, tasks: list[ClaimableTask]) -> bool:
        """Return True if the wake may have reached its agent, but its task is still among `tasks`."""
        return self.total_attempts > 0 and self.reason.task in tasks

    def allows_another(self, tasks: list[ClaimableTask], now_ms: int) -> bool:
        """Return True if the wake's agent may be woken again, given the claimable `tasks`."""
        if self.was_ignored(tasks):
            pause_ms = min(RESPONSE_MS << self.reason.reminders, REMINDER_MS_MAX)
        else:  # a wake that was written but never acknowledged may still be in the agent's input
            pause_ms = RESPONSE_MS if self.state == states.FAILED and self.total_attempts else 0
        return self.state not in _OPEN and not 0 <= now_ms - self.updated_at < pause_ms


class ReadyWork:
    """Applies one rule with `on = "ready"`. `source` identifies the store, for example by its URL."""

    def __init__(self, store: Tessera, source: str, client: Client, rule: Rule, runtime: Runtime) -> None:
        self._store, self._client, self._rule, self._runtime = store, client, rule, runtime
        identity = msgspec.json.encode([source, rule.wake, rule.queue, rule.kind])
        self._id = f"{hashlib.sha256(identity).hexdigest()[:16]}:{rule.name}"
        self._latest: dict[str, _Wake] = {}  # by endpoint id
        self._open: list[_Wake] = []
        self._last_seq = 0
        self._busy_since_ms: dict[str, int] = {}

    def step(self, live: list[Endpoint]) -> None:
        """Withdraw the wakes that have lost their reason, and wake one idle agent per claimable task."""
        self._read_wakes()
        try:
            agents = recipients(live, self._rule.wake, self._rule.endpoint)
        except WakeError:
            self._withdraw(self._open)
            raise
        idle = self._idle(agents)
        if not (idle or self._open):
            return  # asking would reserve locks and shared resources that no agent can use
        kinds = None if self._rule.kind is None else [self._rule.kind]
        tasks = self._store.claimable(self._rule.queue, kinds, limit=min(len(agents), CLAIMS_PER_BATCH_MAX))
        present = {each["endpoint_id"]: each["name"] for each in agents}
        queues = {task.queue for task in tasks}
        self._withdraw(
            [w for w in self._open if w.endpoint_id not in present or w.reason.task.queue not in queues]
        )
        now_ms = self._runtime.now_us() // 1_000
        latest = {agent: wake for agent, wake in self._latest.items() if agent in present}
        promised = [wake.reason.task for wake in latest.values() if wake.is_promising(now_ms)]
        free = [agent for agent in idle if agent not in latest or latest[agent].allows_another(tasks, now_ms)]
        free.sort(key=lambda agent: latest[agent].seq if agent in latest else 0)
        for agent, task in zip(free, (task for task in tasks if task not in promised), strict=False):
            last = latest.get(agent)
            reminders = last.reason.reminders + 1 if last and last.was_ignored(tasks) else 0
            self._send(agent, _Reason(task, reminders), last)
            log.info("rule %s: waking %s for task %s", self._rule.name, present[agent], task.task_id)

    def _idle(self, agents: list[Endpoint]) -> list[str]:
        """Return the ids of the agents that are not known to be busy."""
        now_ms, before = self._runtime.elapsed_us() // 1_000, self._busy_since_ms
        self._busy_since_ms = {
            # The status of a session comes from its program, and is always current.
            each["endpoint_id"]: now_ms if each.get("session") else before.get(each["endpoint_id"], now_ms)
            for each in filter(reports_busy, agents)
        }
        busy = {
            agent for agent, since_ms in self._busy_since_ms.items() if now_ms - since_ms < BUSY_REPORT_MS
        }
        return [each["endpoint_id"] for each in agents if each["endpoint_id"] not in busy]

    def _read_wakes(self) -> None:
        """Read the rule's wakes that are new, or were still open in the last pass."""
        after, wakes = min([self._last_seq, *(wake.seq - 1 for wake in self._open)]), list[_Wake]()
        own = {"client_id": SENDER["client_id"], "correlation_id": self._id}
        while True:
            page = self._client.call("history", after=after, limit=PAGE_MAX, **own)
            wakes += msgspec.convert(page["messages"], list[_Wake])
            if (after := page["next"]) is None:
                break
        self._latest |= {wake.endpoint_id: wake for wake in wakes}
        self._open, self._last_seq = [wake for wake in wakes if wake.state in _OPEN], page["high_water"]

    def _withdraw(self, wakes: list[_Wake]) -> None:
        for wake in wakes:
            self._client.call("withdraw", message_id=wake.message_id)

    def _send(self, agent: str, reason: _Reason, last: _Wake | None) -> None:
        rule, task = self._rule, reason.task
        self._client.call(
            "send",
            # A wake has one successor, even if two bridges apply the same rule.
            idempotency_key=f"{self._id}:{agent}:{last.seq if last else 0}",
            correlation_id=self._id,
            target_repo=rule.wake,
            endpoint_id=agent,
            body=rule.render(READY, task.queue, task.task_id, self._last_seq + 1),
            metadata=msgspec.to_builtins(reason),
            **SENDER,
        )
