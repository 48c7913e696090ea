"""The wakes that one rule has sent for claimable tasks, as the wake service stores them."""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import Final

import msgspec

from tessera.team.waking.rules import READY, SENDER, Rule
from tessera.wake import states
from tessera.wake.client import Client
from tessera.wake.errors import IdempotencyConflict
from tessera.wake.limits import PAGE_MAX

RESPONSE_MS: Final = 30_000  # for a woken agent to claim, before it is reminded or another agent is woken
REMINDER_MS_MAX: Final = 900_000
_OPEN: Final = (states.PENDING, states.AWAITING_ACK)


class Task(msgspec.Struct, frozen=True):
    """A claimable task. `progress` rises when it fails, is parked or splits, but not when it is released."""

    queue: str
    task_id: str
    attempts: int
    progress: int = 0


class Reason(msgspec.Struct, frozen=True):
    """A wake's metadata: its task, and how many wakes in a row had been in vain for the agent before."""

    task: Task
    reminders: int


class Wake(msgspec.Struct, frozen=True, rename={"reason": "metadata"}):
    """A stored wake."""

    seq: int
    message_id: str
    endpoint_id: str
    state: str
    total_attempts: int
    deferred_reason: str | None
    updated_at: int
    reason: Reason

    @property
    def is_open(self) -> bool:
        """True if the agent has not started on the wake, but still may."""
        return self.state in _OPEN

    def is_promising(self, now_ms: int) -> bool:
        """Return True if the wake's agent can still be expected to claim a task."""
        is_stuck = self.state == states.FAILED or self.deferred_reason is not None or self.total_attempts > 1
        return not is_stuck and 0 <= now_ms - self.updated_at < RESPONSE_MS

    def is_lost(self, now_ms: int) -> bool:
        """Return True if an idle agent should long have started on the wake. The user may have denied it."""
        return self.state == states.AWAITING_ACK and now_ms - self.updated_at > 2 * RESPONSE_MS

    def undone(self, tasks: Iterable[Task]) -> Task | None:
        """Return the wake's task if it is among `tasks`, although the wake may have reached its agent."""
        own = self.reason.task
        found = (each for each in tasks if (each.task_id, each.progress) == (own.task_id, own.progress))
        return next(found, None) if self.total_attempts else None

    def allows_another(self, tasks: dict[Task, int], now_ms: int) -> bool:
        """Return True if the wake's agent may be woken again. `tasks` maps each to when it was found."""
        since_ms = self.updated_at
        pause_ms = 0
        if task := self.undone(tasks):
            pause_ms = min(RESPONSE_MS << self.reason.reminders, REMINDER_MS_MAX)
            if task != self.reason.task:  # it was claimed and released, so other agents go first
                since_ms = tasks[task]
        elif self.state == states.FAILED and self.total_attempts:  # it may still be in the agent's input
            pause_ms = RESPONSE_MS
        return not self.is_open and not 0 <= now_ms - since_ms < pause_ms


class SentWakes:
    """The wakes with one correlation id.

    Attributes:
        rule: Gives new wakes their text.
        latest: Each endpoint's last wake.
        open: The wakes that were open when they were last read.
    """

    def __init__(self, client: Client, rule: Rule, correlation_id: str) -> None:
        self._client = client
        self.rule = rule
        self._id = correlation_id
        self.latest: dict[str, Wake] = {}
        self.open: list[Wake] = []
        self._last_seq = 0

    def read(self) -> None:
        """Read the wakes that are new, or were still open."""
        after = min([self._last_seq, *(wake.seq - 1 for wake in self.open)])
        wakes = list[Wake]()
        own = {"client_id": SENDER["client_id"], "correlation_id": self._id}
        while True:
            page = self._client.call("history", after=after, limit=PAGE_MAX, **own)
            wakes += msgspec.convert(page["messages"], list[Wake])
            after = page["next"]
            if after is None:
                break
        self.latest |= {wake.endpoint_id: wake for wake in wakes}
        self.open = [wake for wake in wakes if wake.is_open]
        self._last_seq = page["high_water"]

    def follow_only(self, endpoint_ids: Container[str]) -> None:
        """Stop rereading the open wakes of other endpoints, which may stay open for ever."""
        self.open = [wake for wake in self.open if wake.endpoint_id in endpoint_ids]

    def withdraw(self, wakes: Iterable[Wake]) -> None:
        """Withdraw wakes that are still open."""
        for wake in wakes:
            self._client.call("withdraw", message_id=wake.message_id)

    def send(self, endpoint_id: str, reason: Reason) -> bool:
        """Send a wake. Return False if another bridge has sent one for this rule since the last `read`."""
        newest = max((wake.seq for wake in self.latest.values()), default=0)
        try:
            response = self._client.call(
                "send",
                idempotency_key=f"{self._id}:after:{newest}",
                correlation_id=self._id,
                target_repo=self.rule.wake,
                endpoint_id=endpoint_id,
                body=self.rule.render(READY, reason.task.queue, reason.task.task_id, self._last_seq + 1),
                metadata=msgspec.to_builtins(reason),
                **SENDER,
            )
            return not response["deduplicated"]
        except IdempotencyConflict:
            return False
