"""`Scheduler`: decides what happens next on a task function's event loop, and when its run ends.

The function's *calls* (steps and waits) block here until their turn. Whenever it has nothing left to run,
`_take_turn` delivers one outcome: from the task's history (`Playback`), or else a new one (`Live`). If every
*branch* (asyncio task) only waits, the run ends, and the task is suspended.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import Context
from functools import partial
from typing import Any, Final

from tessera.core.limits import DELAY_SECONDS_MAX, SECOND_US
from tessera.durable.errors import Hidden, Rerun, Suspended, hide
from tessera.durable.history import entries
from tessera.durable.history.calls import Call
from tessera.durable.history.entries import Entry
from tessera.durable.running.control_flow import is_cancelling
from tessera.durable.running.crashes import Crash
from tessera.durable.running.execution import Execution
from tessera.durable.running.pending_waits import PendingWaits
from tessera.durable.running.waits import Wait
from tessera.durable.scheduling import loop_hooks
from tessera.durable.scheduling.delivery import (
    RECHECK_SECONDS,
    RECORDED_TICKS_MAX,
    Live,
    Playback,
    Timer,
    Turns,
)
from tessera.durable.scheduling.tasks import Task
from tessera.worker.outcomes import Stopped

LINGER_SECONDS: Final = 2.0  # a shorter `asyncio.sleep` is not worth a suspension
# A running step may be waiting for a clean-up that was postponed, such as the release of a lock.
POSTPONE_SECONDS_MAX: Final = 600.0
_FOREVER_SECONDS: Final = 1_000 * DELAY_SECONDS_MAX


class Scheduler:
    """Schedules one run on one event loop: the worker's, or one that a synchronous function has started.

    Attributes:
        ended: Resolves when the run of an async function can be unwound.
    """

    def __init__(
        self,
        execution: Execution,
        waits: PendingWaits,
        open_history: Callable[[], Coroutine[Any, Any, None]],
        main: Task | None = None,
    ) -> None:
        """Start observing the running loop. `main` is the task of an async task function."""
        self._execution = execution
        self._waits = waits
        self._open_history = open_history
        self.main = main
        self._turns = turns = Turns(execution, self._advance)
        self._live = Live(execution, waits, turns)
        self.loop = turns.loop
        self._playback: Playback | None = None
        self._early: deque[Timer] = deque(maxlen=RECORDED_TICKS_MAX)  # fired before the history was open
        self._is_winding_down = False  # only clean-up may start
        self._crash: Crash | None = None  # once the replay has reached it
        self._cancelled: set[Task] = set()
        self._postponed_since: float | None = None
        self.branches = turns.branches
        self.scheduled = turns.scheduled
        self.wake = turns.wake
        self.ended: asyncio.Future[None] = turns.loop.create_future()
        if main is not None:
            self.branches.add(main, execution.root)
        else:  # default names are numbered in order of creation
            for task in sorted(asyncio.all_tasks(), key=lambda task: (len(task.get_name()), task.get_name())):
                self.branches.of(task)
        self.stop_observing = loop_hooks.observe(turns.loop, execution, self)
        if execution.is_open:
            self._start_playback()

    async def outcome(self, call: Call) -> Entry | None:
        """Wait for a call's turn. Return its recorded outcome, or None once it has begun and may run."""
        execution = self._execution
        playback = self._playback
        branch = self.branches.running()
        if branch is not None:
            call.seen |= branch.observe()
        if playback is not None and call.record is None:
            with execution.history.lock:
                execution.replay.match(call)
        if self._crash and (refusal := self._crash.refusal(call)):
            raise refusal
        if self._is_unwanted(call):
            execution.note_refusal()
        # A failure in this turn may be about to end the function, and then nothing more should start.
        may_start = call.end is None and not self._turns.cause & execution.history.retryable_failures
        if playback is not None and playback.is_next(call) and (may_start or self.is_sequential):
            entry = call.end and self._deliver_now(call, call.end)
        else:
            if playback is not None:
                playback.add(call)
            entry = await self._replayed(call)
        if entry is None:
            if self._is_unwanted(call):
                await self._turns.block(call)  # until it is cancelled
            # A wrong prediction would disturb the steps that are running.
            if call.passing and not (execution.running and self.branches.may_catch()):
                execution.postpone_cleanup(call)
            if self._is_halted:
                await self._turns.block(call)
            execution.begin(call, execution.replay)
        return entry

    async def deliver(self, call: Call, entry: Entry) -> None:
        """Wait until a step's new outcome is durable, and its turn has come."""
        if not self.is_sequential:
            self._live.inbox.append((call, entry))
            await self._turns.block(call)
            return
        token = loop_hooks.current_run.set(None)
        try:
            await self._execution.journal.flush()
        except Exception as error:
            self._execution.interrupt(error)
        finally:
            loop_hooks.current_run.reset(token)
        self._deliver_now(call, entry)

    async def wait(self, wait: Wait) -> Entry:
        """Return a wait's outcome, unless the task is suspended first."""
        try:
            entry = await self.outcome(wait)
            if entry is None:
                self._waits.add(wait)
                self._live.arm(wait)
                entry = await self._turns.block(wait)
        finally:
            wait.seen |= (self.branches.running() or wait.branch).seen
            self._live.disarm(wait)
            self._waits.remove(wait)
        assert entry is not None
        return entry

    async def halt(self, call: Call) -> None:
        """Wait to be cancelled as the run ends. If a call raised instead, that would cancel its clean-up."""
        await self._turns.block(call)

    def expire_timeout_of(self, call: Call) -> None:
        """Fire the first timeout around a call, if any. The history lacks what cancelled that call."""
        enclosing_branches = list(call.branch.lineage())
        timers = [
            other for other in self._turns.timers if other.branch in enclosing_branches and not other.is_sleep
        ]
        if timer := min(timers, key=Timer.when, default=None):
            self._live.disarm(timer)
            self._turns.resume(timer, None)

    def timer(self, when: float, callback: partial[Any], context: Context) -> Timer | None:
        """Take over a timer that a branch sets."""
        turns = self._turns
        task = asyncio.current_task(self._turns.loop)
        if task is None or not (seconds := when - turns.loop.time()) < _FOREVER_SECONDS:
            return None
        timer = Timer(self.branches.of(task), when, callback, context, self._forget)
        if turns.is_closed:  # a pause in a `finally` block must not delay the suspension
            if not timer.is_sleep or timer.slack_seconds or not (timer.branch.is_cleanup or is_cancelling()):
                return None
            timer.fire()
            return timer
        turns.timers[timer] = task
        timer.until_us = self._execution.now_us() + round(max(0.0, seconds) * SECOND_US)
        self._set(timer)
        return timer

    def offloaded(self, job: asyncio.Future[Any]) -> None:
        """Note that the running branch has started a job in an executor."""
        task = asyncio.current_task(self._turns.loop)
        if task is not None:
            self.branches.jobs[job] = task
            job.add_done_callback(self.branches.jobs.pop)

    def close(self) -> list[Task]:
        """Give the timers back to the loop, and cancel what still waits. Return the tasks to await."""
        turns = self._turns
        turns.close()
        if turns.loop.is_closed():
            return []
        for timer in turns.timers:
            self._live.disarm(timer)
            timer.release()
        for future, _ in turns.blocked.values():
            future.cancel()
        return [*turns.requests.values()]

    @property
    def is_reacting(self) -> bool:
        """True while the function reacts to an entry, as opposed to something that is not recorded."""
        return bool(self._turns.cause)

    @property
    def blocked(self) -> list[Call]:
        """The calls that the function is awaiting."""
        return list(self._turns.blocked)

    @property
    def is_sequential(self) -> bool:
        """True if nothing can happen beside the running branch, so that there is no order to keep."""
        is_alone = len(self.branches.by_task) == 1 and self.main in self.branches.by_task
        return is_alone and not (self._turns.timers or self._live.inbox)

    @property
    def _is_halted(self) -> bool:
        """True if no call may start: the run was interrupted, has failed or has postponed a clean-up."""
        execution = self._execution
        return bool(execution.interruption or execution.postponed) or execution.error is not None

    def _is_unwanted(self, call: Call) -> bool:
        """Return True for a call that must not start, because only clean-up may still run."""
        if not self._is_winding_down or call.is_cleanup:
            return False
        return call.end is None or (call.kind != "step" and isinstance(call.end.event, entries.Abandoned))

    def _deliver_now(self, call: Call, entry: Entry) -> Entry:
        self._execution.deliver(call, entry)
        self._execution.root.seen |= entry.bit
        return entry

    async def _replayed(self, call: Call) -> Entry | None:
        """Wait for a call's turn in the replay."""
        try:
            return await self._turns.block(call)
        except asyncio.CancelledError as cancellation:
            # A cancelled step can take time to stop, or can even return a result.
            if not (call.end and isinstance(end := call.end.event, entries.End) and end.was_cancelled):
                raise
            call.cancellation = cancellation
        return await self._turns.block(call)

    def _set(self, timer: Timer) -> None:
        """Let a timer fire at its place in the history if it has one, and otherwise at its deadline."""
        if self._playback is not None and self._execution.replay.match(timer) and timer.end:
            self._live.disarm(timer)
            self._playback.add(timer)
            self.wake()
        else:
            self._live.arm(timer)

    def _forget(self, timer: Timer) -> None:
        self._turns.timers.pop(timer, None)
        self._live.disarm(timer)

    def _start_playback(self) -> Playback:
        execution = self._execution
        is_new = not self._execution.history.entries
        self._playback = Playback(execution, self._turns, self._live, self._cancel)
        for timer in self._early:
            if not execution.replay.match(timer) and is_new:
                execution.replay.begin(timer)
                execution.history.rely_on(timer.record_end(execution.history).bit)
        for timer in () if is_new else self._turns.timers:
            self._set(timer)
        for call in self._turns.blocked:
            execution.replay.match(call)
            self._playback.add(call)
        return self._playback

    def _cancel(self) -> None:
        """Deliver the recorded cancellation or crash to the task function."""
        self._crash = self._execution.crash
        if self._crash:
            for call, (future, _) in self._turns.blocked.items():
                if not future.done() and (refusal := self._crash.refusal(call)):
                    future.set_exception(refusal)
            return
        self._is_winding_down = True
        if self.main is not None:
            self.main.cancel()

    def _advance(self) -> None:
        execution = self._execution
        try:
            with execution.history.lock:
                if self._take_turn():
                    self._end()
        except (Exception, Hidden) as error:  # a callback has no caller to raise it to
            is_repeated = execution.interruption
            execution.end_early(error)
            if is_repeated:
                self._end()
            else:
                self.wake()

    def _take_turn(self) -> bool:
        """Do the next thing that the resting function needs. Return True if the run should end."""
        execution = self._execution
        turns = self._turns
        has_returned = self.main is not None and self.main.done()
        if execution.interruption is not None:  # the running steps are paid for
            self._live.inbox.clear()
            self._live.advance_unrecorded()
            if execution.is_finishing_steps:  # those in threads wake nothing
                turns.wake_in(RECHECK_SECONDS)
            return not (execution.running or execution.is_finishing_steps)
        if not execution.is_open:
            if turns.blocked and not has_returned:
                turns.request("open", self._open_history)
            elif timer := self._live.advance_unrecorded():
                self._early.append(timer)
            return has_returned
        playback = self._playback or self._start_playback()
        if self._is_halted:
            return not self._live.advance(may_poll=False) and self._has_drained(has_returned)
        self._is_winding_down |= has_returned
        if self._is_winding_down and self._cancel_unwanted():
            return False
        if playback.advance():
            return False
        # A failure may be on its way out of the function, and the retry will need the abandoned children.
        may_poll = not (self._waits.has_abandoned and self._is_unwinding())
        is_busy = self._live.advance(may_poll=may_poll)
        queued = execution.queued if execution.lines and not self._is_winding_down else set()
        if not is_busy and execution.running.keys() <= queued and not self._is_active(has_returned):
            execution.note_idle()
            return True
        is_between_steps = not (is_busy or execution.running or has_returned)
        if execution.worker.stopping and is_between_steps and not self._has_active_branch(only_cleanup=False):
            raise Stopped
        if may_poll and (execution.running or not is_busy):
            self._live.poll()
        return False

    def _cancel_unwanted(self) -> bool:
        """Cancel the branches that wait to do more than clean up. Return False if there are none."""
        turns = self._turns
        unwanted = [each for call, each in turns.blocked.items() if self._is_unwanted(call)]
        if not unwanted:
            return False
        tasks = {
            branch: task
            for task, branch in self.branches.by_task.items()
            if task not in self._cancelled and not task.cancelling()
        }
        ancestries = (
            [*filter(None, map(tasks.get, self.branches.of(task).lineage()))] for _, task in unwanted
        )
        outermost = dict.fromkeys(ancestry[-1] for ancestry in ancestries if ancestry)
        self._cancelled.update(outermost)
        for each in outermost or [future for future, _ in unwanted]:
            each.cancel()
        self.wake()
        return True

    def _is_unwinding(self) -> bool:
        """Return True if an outcome is still to be delivered, or a running step is being cancelled."""
        running = list(self._execution.running.items())
        stopping = (task and task.cancelling() > call.cancellations for call, task in running)
        return bool(self._live.inbox) or any(stopping)

    def _has_drained(self, has_returned: bool) -> bool:
        """Return True once a run that starts nothing more has nothing left to finish."""
        if self._execution.postponed:
            now = self._turns.loop.time()
            self._postponed_since = self._postponed_since or now
            self._turns.wake_in(RECHECK_SECONDS)
            if now - self._postponed_since > POSTPONE_SECONDS_MAX:
                return True
        return not self._execution.running and (
            has_returned or not self._has_active_branch(only_cleanup=False)
        )

    def _is_active(self, has_returned: bool) -> bool:
        """Return True if the function can continue although none of its waits ends."""
        is_waiting = has_returned or self._turns.blocked or self._execution.running
        return not is_waiting or self._has_active_branch(has_returned)

    def _has_active_branch(self, only_cleanup: bool) -> bool:
        """Return True if a branch may soon continue without a new entry, as after a short sleep."""
        turns = self._turns
        waiting = {task for _, task in turns.blocked.values()}
        waiting.update(filter(None, self._execution.running.values()))  # these wait for limits
        if only_cleanup:
            branches = self.branches.by_task.items()
            waiting |= {task for task, branch in branches if not (task.cancelling() or branch.is_cleanup)}
        soon_us = self._execution.now_us() + LINGER_SECONDS * SECOND_US
        for timer, task in turns.timers.items():
            if timer.is_sleep and task not in waiting:
                if (timer.until_us or 0) <= soon_us and not timer.slack_seconds:
                    return True
                waiting.add(task)
        if is_active := self.branches.are_active(self.branches.delayed(waiting)):
            turns.wake_in(RECHECK_SECONDS)
        return is_active

    def _end(self) -> None:
        """End the run. If it has to wait, first record its timers and list what it waits for."""
        execution = self._execution
        turns = self._turns
        is_waiting = turns.blocked or execution.awaits_limit
        if is_waiting and execution.is_open and not self._is_halted:
            for timer in turns.timers:
                if timer.start is None:  # it keeps its deadline
                    execution.replay.begin(timer)
                    timer.record_start(execution)
                rested_us = execution.now_us() + round(timer.slack_seconds * SECOND_US)
                timer.until_us = max(timer.until_us or 0, rested_us)
            self._waits.suspended = [*self._waits.all, *turns.timers]
        if self.main is not None:
            turns.close()
            if not self.ended.done():
                self.ended.set_result(None)
        elif is_waiting:  # only an exception can leave a synchronous function
            interruption = execution.end_early(Rerun() if execution.postponed else Suspended())
            execution.stalls.watch_exit()
            for call in filter(turns.is_awaited, turns.blocked):
                turns.blocked[call][0].set_exception(hide(interruption))
