"""Add new outcomes to the history as they happen, and deliver them in that order."""

from __future__ import annotations

import asyncio
from collections import deque
from functools import partial
from typing import Final

from tessera.core.limits import DELAY_SECONDS_MAX, SECOND_US
from tessera.durable.history.calls import Call
from tessera.durable.history.entries import Entry
from tessera.durable.running.execution import Execution
from tessera.durable.running.pending_waits import PendingWaits
from tessera.durable.scheduling.timers import Timer
from tessera.durable.scheduling.turns import Turns
from tessera.durable.waits.kinds import Wait

# While steps run, the store is polled for answers and children.
POLL_SECONDS_MIN: Final = 0.05
POLL_SECONDS_MAX: Final = 1.0
POLL_SHARE: Final = 0.1  # of the time since the waits last changed


class Live:
    """The part of a run that no earlier run has been through.

    Attributes:
        inbox: The new entries that the function has not received yet.
    """

    def __init__(self, execution: Execution, waits: PendingWaits, turns: Turns) -> None:
        self.inbox: deque[tuple[Call, Entry | None]] = deque()
        self._execution = execution
        self._waits = waits
        self._turns = turns
        self._alarms: dict[Wait, asyncio.TimerHandle] = {}
        self._ended: dict[Wait, None] = {}  # not recorded yet
        self._news: list[Wait] | None = None  # from the latest poll, until they are recorded
        self._changed_at = self._poll_at = 0.0

    def arm(self, wait: Wait) -> None:
        """Watch a wait's deadline."""
        self.disarm(wait)
        if wait.until_us is None:
            return
        turns = self._turns
        seconds = (wait.until_us - self._execution.now_us()) / SECOND_US
        if seconds <= 0:
            self._ring(wait)
        elif seconds < DELAY_SECONDS_MAX:
            self._alarms[wait] = turns.loop.call_later(seconds, self._ring, wait, context=turns.context)

    def disarm(self, wait: Wait) -> None:
        """Stop watching a wait."""
        self._ended.pop(wait, None)
        alarm = self._alarms.pop(wait, None)
        if alarm is not None:
            alarm.cancel()

    def advance(self, *, may_poll: bool) -> bool:
        """Record what has ended, and deliver the next entry. Return False if nothing is under way."""
        waits = self._waits
        turns = self._turns
        if "update" not in turns.requests:
            news, self._news = self._news, None
            self._ended |= dict.fromkeys(news or ())
            # An answer or a child may have come before a deadline, so the store is asked first.
            if may_poll and (waits.is_stale or (self._ended and waits.remote and news is None)):
                turns.request("update", self._update)
            elif self._ended:
                self._record_ended()
        return self._deliver() or "update" in turns.requests

    def advance_unrecorded(self) -> Timer | None:
        """Fire and return the first due timer that the history does not know, without recording it."""
        timer = next((wait for wait in self._ended if isinstance(wait, Timer) and wait.start is None), None)
        if timer is None:
            self._deliver()
        else:
            self.disarm(timer)
            self._turns.resume(timer, None)
            self._turns.wake()
        return timer

    def poll(self) -> None:
        """Keep the store and this run in step, while the task holds on to its lease."""
        waits = self._waits
        turns = self._turns
        now = self._turns.loop.time()
        if waits.has_changes:
            self._changed_at = self._poll_at = now
        elif not waits.remote:
            return
        if now >= self._poll_at:
            pause = max(POLL_SECONDS_MIN, POLL_SHARE * (now - self._changed_at))
            self._poll_at = now + min(pause, POLL_SECONDS_MAX)
            turns.request("update", self._update)
        turns.wake_in(self._poll_at - now)

    def _ring(self, wait: Wait) -> None:
        self._ended[wait] = None
        self._turns.wake()

    async def _update(self) -> None:
        self._news = await self._waits.update()

    def _record_ended(self) -> None:
        for wait in sorted(self._ended, key=lambda wait: wait.ended_us or wait.until_us or 0):
            if wait.kind == "message" and self.inbox:
                break  # an earlier entry may cancel the call, and the message must stay in its mailbox
            self.disarm(wait)
            if isinstance(wait, Timer) and not wait.is_recorded:
                self.inbox.append((wait, None))
            elif self._turns.is_awaited(wait):
                self._execution.replay.begin(wait)
                self.inbox.append((wait, wait.record_end(self._execution.history)))
                self._waits.remove(wait)

    def _deliver(self) -> bool:
        if not self.inbox:
            return False
        (call, entry) = self.inbox[0]
        journal = self._execution.journal
        # The outcome of a wait can be read again after a crash, so it is written with the next effect.
        if entry and call.kind == "step" and entry.key in journal.unsent:
            self._turns.request("flush", partial(journal.flush, entry.key))
        else:
            self._turns.resume(*self.inbox.popleft())
            self._turns.wake()
        return True
