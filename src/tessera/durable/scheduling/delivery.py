"""Deliver outcomes to a task function one at a time: first the recorded ones, then the new ones.

A replay must see the outcomes of concurrent calls (steps and waits) in their original order. `Turns` detects
when the function is *at rest*, with no callback left on the event loop. Only then does `Playback` deliver the
next recorded entry, or `Live` the next new one. A *branch* is one asyncio task of the function, and its
`seen` is the set of entries that may have influenced it, with one bit for each.
"""

from __future__ import annotations

import asyncio
import heapq
import math
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import Any, Final

from tessera.core.limits import DELAY_SECONDS_MAX, SECOND_US
from tessera.durable.history import entries
from tessera.durable.history.calls import Branch, Call
from tessera.durable.history.entries import Entry
from tessera.durable.inputs.comparison import Inputs
from tessera.durable.running import replay_checks
from tessera.durable.running.execution import Execution
from tessera.durable.running.pending_waits import PendingWaits
from tessera.durable.running.waits import Wait
from tessera.durable.scheduling.loop_hooks import clock_at, unobserved
from tessera.durable.scheduling.tasks import Branches, StartOrder, Task

RECHECK_SECONDS: Final = 0.25
# While steps run, the store is polled for answers and children.
POLL_SECONDS_MIN: Final = 0.05
POLL_SECONDS_MAX: Final = 1.0
POLL_SHARE: Final = 0.1  # of the time since the waits last changed
# Code that spins on `asyncio.sleep(0)` never comes to rest. It gets the next entry after this many rounds.
SPINS_MAX: Final = 2_000
# A branch that only ticks, such as a progress display, must not keep its task awake or fill the history.
PUNCTUAL_TICKS_MAX: Final = 20
RECORDED_TICKS_MAX: Final = 100
TICK_SECONDS_MAX: Final = 3_600
_SLEEP: Final = "_set_result_unless_cancelled"  # the callback of `asyncio.sleep`
_NO_INPUTS: Final = Inputs.of_data(None)


class Playback:
    """The part of a run that earlier runs have already been through.

    It delivers the recorded entries in their order, and holds back new calls until all have been delivered.
    """

    def __init__(self, execution: Execution, turns: Turns, live: Live, cancel: Callable[[], None]) -> None:
        """Prepare a replay. `cancel` delivers the task's cancellation, if the history has one."""
        self._execution = execution
        self._turns = turns
        self._live = live
        self._cancel = cancel
        self._replay = execution.replay
        self._held: dict[Call, bool] = {}  # calls without an outcome; True once a record was searched for
        self._recorded: list[tuple[int, Entry, Call | None]] = []  # a heap
        if cancellation := execution.history.cancellation:
            self._recorded.append((cancellation.index, cancellation, None))

    def is_next(self, call: Call) -> bool:
        """Return True if nothing in the history comes before a call's outcome, or before its start."""
        if self._recorded or self._held:
            return False
        end = call.end
        if end is None:
            return not self._replay.unclaimed and self._replay.first_missing() == math.inf
        return end.index < self._replay.first_missing() and not end.blobs

    def add(self, call: Call) -> None:
        """Queue a call for its recorded outcome, or for its start."""
        end = call.end
        if end is not None:
            heapq.heappush(self._recorded, (end.index, end, call))
        else:
            self._held[call] = False

    def advance(self) -> bool:
        """Take the next step of the replay. Return False if there is none left."""
        recorded = self._recorded
        turns = self._turns
        while recorded and (call := recorded[0][2]) and not turns.is_awaited(call):
            heapq.heappop(recorded)
        if not (recorded or self._held or turns.timers):
            return False
        if self._replay.has_skipped and self._search(is_final=False):  # a skipped call may have come late
            return True
        limit = recorded[0][0] if recorded else math.inf
        is_stalled = self._replay.first_missing() < limit or (self._held and not recorded)
        if is_stalled and self._resolve_stall(limit):
            return True
        if recorded:
            self._deliver()
            return True
        held, self._held = self._held, {}
        for call in sorted(held, key=lambda call: call.passing is None):  # a clean-up may halt the others
            turns.resume(call, None)
        return bool(held)

    def _deliver(self) -> None:
        """Deliver the earliest recorded entry. An entry without a call is the task's cancellation."""
        _, entry, call = self._recorded[0]
        if entry.blobs:
            self._turns.request("load", partial(self._execution.journal.load_output, entry))
            return
        branches = self._turns.branches
        if call is None and branches.are_active(branches.delayed(self._waiting())):  # it may enter a `try`
            self._pause()
            return
        heapq.heappop(self._recorded)
        if call is None:
            self._replay.delivered = entry.index
            self._cancel()
        elif isinstance(call, Timer) and not self._guards_same_call(call, entry):
            call.record = None
            self._live.arm(call)
        else:
            self._turns.resume(call, entry)
        self._turns.wake()

    def _guards_same_call(self, timer: Timer, entry: Entry) -> bool:
        """Return False if a timeout would hit another call than it did, because calls have changed places."""
        assert isinstance(entry.event, entries.Expired)
        guarded = self._execution.history.records.get(entry.event.during)
        latest = timer.branch.latest
        if latest is not None and latest in self._held and guarded in self._replay.unclaimed:
            self._claim([latest], self._replay.search)
        if guarded is None or guarded.first is None or self._replay.is_in_place(guarded):
            return True
        return latest is not None and latest.record is guarded

    def _resolve_stall(self, limit: float) -> bool:
        """Handle the recorded calls before `limit` that the function has not made.

        Return True if they may still be made, and False to continue without them.
        """
        replay = self._replay
        turns = self._turns
        self._held = {
            call: was_searched for call, was_searched in self._held.items() if turns.is_awaited(call)
        }
        if self._search(is_final=False) or (replay.first_missing() < limit and self._match_timer()):
            return True
        delayed = turns.branches.delayed(self._waiting())
        is_idle = not (self._recorded or turns.blocked)  # so waiting holds up nothing
        if replay.first_missing() < limit and (
            is_idle or self._execution.running or turns.branches.are_active(delayed)
        ):
            self._pause()
            return not is_idle
        if limit == math.inf and self._search(is_final=True):
            return True
        if self._claim(list(self._held), partial(replay_checks.reuse_changed, self._execution, replay)):
            return True
        is_excused = turns.branches.excuse(delayed)
        for call in (call for call in self._held if call.record is None):
            if replaced := replay.replaced_by(call, limit, is_excused):
                replay_checks.replace_record(self._execution, replay, call, replaced)
        replay.skip_to(limit)
        return False

    def _match_timer(self) -> bool:
        """Give a timer the first missing record, if it has only moved. Return True if it has."""
        unmatched = (timer for timer in reversed(self._turns.timers) if timer.record is None)
        if timer := next(filter(self._replay.match_shifted, unmatched), None):
            self._live.disarm(timer)
            if timer.end:
                self.add(timer)
            else:
                self._live.arm(timer)
            self._turns.wake()
        return timer is not None

    def _pause(self) -> None:
        """Let the branches that await something unrecorded catch up."""
        self._live.advance_unrecorded()
        self._turns.wake_in(RECHECK_SECONDS)

    def _search(self, *, is_final: bool) -> bool:
        """Look elsewhere in the history for the records of held calls. Return True if one was found."""
        calls = [call for call, was_searched in self._held.items() if is_final or not was_searched]
        calls = [call for call in calls if call.record is None]
        if not calls:
            return False
        self._held |= dict.fromkeys(calls, True)
        is_excused = self._turns.branches.excuse(self._turns.branches.delayed(self._waiting()))
        return self._claim(calls, partial(self._replay.search, is_excused=is_excused))

    def _claim(self, calls: list[Call], find: Callable[[Call], bool]) -> bool:
        """Queue the held calls for which `find` finds a record. Return True if there was one."""
        claimed = [call for call in calls if call.record is None and find(call)]
        for call in claimed:
            del self._held[call]
            self.add(call)
            self._turns.wake()
        return bool(claimed)

    def _waiting(self) -> set[Task]:
        """Return the tasks that only an entry can wake."""
        timers = self._turns.timers.items()
        sleeping = {task for timer, task in timers if timer.is_sleep and (timer.end or timer.start)}
        return sleeping | {task for _, task in self._turns.blocked.values()}


class Live:
    """The part of a run that no earlier run has been through.

    It adds new outcomes to the history as they happen, and delivers them in that order.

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
            self._on_deadline(wait)
        elif seconds < DELAY_SECONDS_MAX:
            self._alarms[wait] = turns.loop.call_later(
                seconds, self._on_deadline, wait, context=turns.context
            )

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

    def _on_deadline(self, wait: Wait) -> None:
        """Note that a wait's deadline has passed."""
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
        call, entry = self.inbox[0]
        journal = self._execution.journal
        # The outcome of a wait can be read again after a crash, so it is written with the next effect.
        if entry and call.kind == "step" and entry.key in journal.unsent:
            self._turns.request("flush", partial(journal.flush, entry.key))
        else:
            self._turns.resume(*self.inbox.popleft())
            self._turns.wake()
        return True


class Turns:
    """Calls `advance` whenever the task function has come to rest: the loop has no callback of it left.

    Attributes:
        blocked: The calls that branches are awaiting, with the futures and tasks that await them.
        cause: The set of entries behind whatever happens in this turn.
        timers: The timers that are set, with the tasks that set them.
    """

    def __init__(self, execution: Execution, advance: Callable[[], None]) -> None:
        self.loop = asyncio.get_running_loop()
        self.context = unobserved()
        self.branches = Branches(execution, self._after_branch)
        self.blocked: dict[Call, tuple[asyncio.Future[Entry | None], Task]] = {}
        self.timers: dict[Timer, Task] = {}
        self.requests: dict[str, Task] = {}
        self.is_closed = False
        self._execution = execution
        self._advance = advance
        self._is_moving = self._is_checking = self._is_advancing = False
        self.cause = 0
        self._order = StartOrder(self.branches)
        self._reminder: asyncio.TimerHandle | None = None

    def scheduled(self, soon: Any, callback: partial[Any], context: Context | None, *, by_lock: bool) -> Any:
        """Note a callback of the function. A branch that it wakes is influenced by whatever led to it."""
        run: Callable[[], None] = callback
        owner = getattr(callback.func, "__self__", None)
        if isinstance(owner, asyncio.Task):
            is_new = owner not in self.branches.by_task
            self._execution.sharing.is_unordered &= len(self.branches.by_task) > 1  # or all have joined again
            if is_new and context and (other := self._order.place(owner, partial(context.run, callback))):
                run = other
                context = Context()
            branch = self.branches.of(owner)
            waker = self.branches.running()
            is_reaction = self.cause and self._execution.sharing.is_in_function
            is_from_outside = waker is None and not (is_reaction or self._is_advancing)
            self._execution.sharing.is_unordered |= is_from_outside and len(self.branches.by_task) > 1
            if not by_lock:  # a lock passes on no data
                branch.seen |= self.cause if waker is None else waker.seen
        handle = soon(self._execution.sharing.run_function, run, context=context)
        if self._is_checking:
            self._is_moving = True
        elif self.blocked or self.timers or self._execution.is_open:
            self.wake()
        return handle

    def wake(self) -> None:
        """Call `advance` as soon as the function is at rest."""
        if not (self._is_checking or self.is_closed):
            self._is_checking = True
            self._is_moving = False
            self.loop.call_soon(self._check, 0, context=self.context)

    def wake_in(self, seconds: float) -> None:
        """Call `advance` after a delay, replacing an earlier such request."""
        if self._reminder is not None:
            self._reminder.cancel()
        self._reminder = self.loop.call_later(seconds, self.wake, context=self.context)

    async def block(self, call: Call) -> Entry | None:
        """Wait until `resume` is called for `call`."""
        task = asyncio.current_task()
        future = self.loop.create_future()
        assert task is not None
        if self.is_closed:
            raise asyncio.CancelledError
        self.blocked[call] = future, task
        self.wake()
        try:
            return await future
        finally:
            del self.blocked[call]

    def is_awaited(self, call: Call) -> bool:
        """Return True unless the call was cancelled or resumed."""
        return call in self.timers or (call in self.blocked and not self.blocked[call][0].done())

    def resume(self, call: Call, entry: Entry | None) -> None:
        """Give a call its outcome. Without an entry, let a call start, or fire a timer unrecorded."""
        if not self.is_awaited(call):
            return
        branch = call.branch if isinstance(call, Timer) else self.branches.of(self.blocked[call][1])
        if entry is not None:
            self._execution.deliver(call, entry)
            branch.seen |= entry.bit
            self.cause = branch.seen
        if isinstance(call, Timer):
            del self.timers[call]
            call.fire()
        else:
            self.blocked[call][0].set_result(entry)

    def request(self, name: str, send: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run a store request in the background, unless one with this name is in progress."""

        async def run() -> None:
            try:
                with suppress(Exception):  # it has become the run's interruption
                    await self._execution.on_loop(send())
            finally:
                del self.requests[name]
                self.wake()

        if name not in self.requests:
            self.requests[name] = self.loop.create_task(run(), context=self.context.copy())

    def close(self) -> None:
        """Stop taking turns."""
        self.is_closed = True
        self._advance = self.branches.on_finish = lambda: None  # frees the run without the cycle collector
        if self._reminder is not None:
            self._reminder.cancel()

    def _after_branch(self) -> None:
        if self.branches.by_task or self._execution.is_open or self._is_checking:
            self.wake()
        else:  # nothing is left to come to rest, and there is no order to record
            self._is_moving = False
            self._check(0)

    def _check(self, spins: int) -> None:
        """Call `advance` if the function is at rest, or else check again in the loop's next iteration."""
        # Callbacks run in order, so all that were scheduled before this one have run.
        if self._is_moving and spins < SPINS_MAX:
            self._is_moving = False
            self.loop.call_soon(self._check, spins + 1, context=self.context)
            return
        self._is_checking = False
        self.cause = 0
        self._is_advancing = True
        self._advance()
        self._is_advancing = False


class Timer(Wait):
    """A timer that a task function has set, as `asyncio.sleep` does. It acts as an `asyncio.TimerHandle`.

    It enters the history only if it fires, or if the task is suspended while it is set.

    Attributes:
        tick: Counts the timers of this kind that the branch has set since its last step or wait.
    """

    def __init__(
        self,
        branch: Branch,
        when: float,
        callback: partial[Any],
        context: Context,
        forget: Callable[[Timer], None],
    ) -> None:
        self.is_sleep = getattr(callback.func, "__name__", "") == _SLEEP
        super().__init__("timer", "asyncio.sleep" if self.is_sleep else "timeout", _NO_INPUTS)
        self.tick = branch.count(self.name)
        self.branch = branch
        self.ordinal = f"{branch.calls}.{self.tick}"
        self._when = when
        self._callback = callback
        self._context = context
        self._forget = forget
        self._loop = asyncio.get_running_loop()
        self._is_cancelled = False

    @property
    def is_recorded(self) -> bool:
        """True if the timer's expiry belongs in the history."""
        return self.tick <= RECORDED_TICKS_MAX or self.start is not None

    @property
    def slack_seconds(self) -> float:
        """The least time for which the timer lets a suspended task rest."""
        excess = min(self.tick, RECORDED_TICKS_MAX) - PUNCTUAL_TICKS_MAX
        return min(1.5**excess, TICK_SECONDS_MAX) if self.is_sleep and excess > 0 else 0

    def fire(self) -> None:
        """Run the callback soon, whatever the time."""
        self._loop.call_soon(self._run, context=self._context)

    def release(self) -> None:
        """Leave the timer to the event loop, because the run has ended."""
        handle = self._loop.call_at(self._when, self._run, context=self._context)
        self._forget = lambda timer: handle.cancel()

    def cancel(self) -> None:
        """Cancel the timer."""
        self._is_cancelled = True
        self._forget(self)

    def cancelled(self) -> bool:
        """Return True if the timer was cancelled."""
        return self._is_cancelled

    def when(self) -> float:
        """Return the deadline on the event loop's clock."""
        return self._when

    def _run(self) -> None:
        if not self._is_cancelled:
            with clock_at(self._loop, self._when):
                self._callback()

    def _expiry(self) -> entries.End:
        record = self.branch.latest and self.branch.latest.record
        return entries.Expired(self.identity, during=record.identity.key if record and not record.end else "")
