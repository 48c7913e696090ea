"""Give each call of a task function its place, and find its outcome in the history.

A *call* is a step or a wait. Its *place* is its position in its *branch*, an asyncio task or thread of the
function. The *history* has what earlier runs recorded. `seen` is the set of its entries that may have led to
a call, as an integer with one bit for each entry.

Calls on the function's event loop take turns through a `Scheduler`. Calls from synchronous code, from other
threads and from inside a step follow the same rules, but are handled as they arrive.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from collections import defaultdict
from collections.abc import Callable, Iterator
from functools import cached_property, partial
from typing import Any, Final, TypeVar, cast

from tessera.durable.costs.usage import running_step
from tessera.durable.errors import ContinueAsNew, Rerun, Skipped, Suspended
from tessera.durable.history import journal
from tessera.durable.history.calls import THREAD, Branch, Call, branch_outline
from tessera.durable.history.entries import Entry, Patched, Returned, digest
from tessera.durable.history.log import Decisions
from tessera.durable.inputs.reader import InputReader
from tessera.durable.running import control_flow, replay_checks
from tessera.durable.running.control_flow import Ending
from tessera.durable.running.execution import EFFECTS, Execution
from tessera.durable.running.pending_waits import PendingWaits
from tessera.durable.running.step_writes import open_doubts
from tessera.durable.running.waits import Wait
from tessera.durable.scheduling.scheduler import Scheduler
from tessera.worker import activity
from tessera.worker.children import causes
from tessera.worker.outcomes import Failed

T = TypeVar("T")
# Threads cannot be observed. They get this long to make a recorded call, before it counts as replaced.
THREAD_PATIENCE_SECONDS: Final = 5.0
THREAD_POLL_SECONDS: Final = 0.02
SKIPPED_CALLS_MAX: Final = 1_000  # a loop may be waiting for the effect of a skipped step


class Dispatcher:
    """Handles the calls of one run. Create it in the thread in which the task function runs."""

    def __init__(self, execution: Execution, function: Callable[..., Any]) -> None:
        self.execution = execution
        self.waits = PendingWaits(execution)
        self.schedulers: dict[asyncio.AbstractEventLoop, Scheduler] = {}
        self.keys = journal.LegacyKeys()
        self.assumed_patches: set[str] = set()  # decided before the history was open
        self._assumed_id = ""  # given to the function before the history was open
        self.unfinished: list[Call] = []  # what an async function was awaiting when its run ended
        self._function = execution.policy.function or function
        if execution.policy.takes_context:  # most other functions have no steps
            execution.detect_shared_objects(self.reader.is_shared)
        self._thread = threading.get_ident()
        self._threads: dict[str, Branch] = {}
        self._first_call_by_key: dict[tuple[str, ...], Call] = {}
        self._key_occurrences: dict[Call, int] = defaultdict(int)
        self._opening = asyncio.Lock()

    @cached_property
    def reader(self) -> InputReader:
        """Reads the inputs of steps. What exists when it is created counts as long-lived state."""
        return InputReader(self._function)

    @property
    def is_plain(self) -> bool:
        """True if the run has ended without anything to record."""
        execution = self.execution
        is_used = (
            execution.is_open or execution.interruption or execution.journal.unsent or self.assumed_patches
        )
        return not (is_used or isinstance(execution.result, ContinueAsNew))

    async def preload(self) -> None:
        """Load the history, if there is one, before the function starts."""
        execution = self.execution
        entries = await execution.journal.read(execution.worker.store)
        if execution.journal.scope or execution.policy.is_dry_run:
            await self._load(entries)
        if execution.is_open and execution.held.lease.attempts == 1 and not execution.policy.is_dry_run:
            await self.waits.cancel_revived()

    async def open(self) -> None:
        """Create the history at the function's first call, or load the one that a rerun has copied."""
        execution = self.execution
        history = self.execution.history
        async with self._opening:
            if execution.is_open:
                return
            await self._load(await execution.journal.create(execution.worker.store))
            await self.waits.cancel_revived()
            is_patched = history.entries and self.assumed_patches
            has_other_id = self._assumed_id and self._assumed_id != self.task_id()
            is_misled = is_patched or has_other_id
            if execution.journal.is_legacy or history.continuation or history.cancellation or is_misled:
                execution.start_over()  # the function should have started differently
                return
            for name in self.assumed_patches:
                history.append(Patched(name, applies=True))

    def task_id(self) -> str:
        """Return the id under which the recorded steps have run."""
        execution = self.execution
        own_id = execution.held.lease.task_id
        if not execution.is_open:
            self._assumed_id = own_id
            return own_id
        cancellation = execution.history.cancellation
        return execution.journal.first_id or (cancellation.output["task_id"] if cancellation else own_id)

    def patched(self, name: str) -> bool:
        """Return False if earlier code has got past this point, and record the decision."""
        execution = self.execution
        history = self.execution.history
        with history.lock:
            if not execution.is_open:
                self.assumed_patches.add(name)
                return True
            if name not in history.patches:
                replay = execution.replay
                history.append(
                    Patched(name, all(record.index < replay.delivered for record in replay.unclaimed))
                )
            return history.patches[name]

    def scheduler(self) -> Scheduler | None:
        """Return the scheduler of the calling code, or None if its calls are handled as they arrive."""
        loop = asyncio._get_running_loop()
        if (
            loop is None
            or running_step.get()
            or threading.get_ident() != self._thread
            or self.execution.is_over
        ):
            return None
        if loop not in self.schedulers:
            self.schedulers[loop] = Scheduler(self.execution, self.waits, self.open)
        return self.schedulers[loop]

    def expected_hash(self, call: Call) -> str:
        """Return the recorded hash of a placed step's inputs if it is next and left them unchanged, or ""."""
        execution = self.execution
        if execution.is_open and threading.get_ident() == self._thread and not running_step.get():
            with execution.history.lock:
                record = execution.replay.expected()
            if record and record.end and isinstance(end := record.end.event, Returned) and not end.changes:
                return end.call.exact if call.is_at(record) else ""
        return ""

    def place(self, call: Call, legacy_identity: Callable[[], list[str]]) -> None:
        """Give a call its place. Do so as the function makes the call, before any `await`."""
        execution = self.execution
        outer = running_step.get()
        if outer is None and (call.kind != "step" or sys.exception()):
            self._protect_finally(call)
        # After a stall, a busy loop must reach its `await`, to be closed there.
        if execution.stalls.error is None and call not in execution.skippable:
            execution.check(call)
        with execution.history.lock:
            call.run_state = self.reader.run
            call.branch = branch = outer.branch if outer else self._branch()
            call.ordinal = branch.next_call()
            if outer is None:
                call.is_midway = control_flow.is_midway(self.reader.frames())
                call.follows = branch.latest.explicit if branch.latest and branch.latest.is_midway else ""
            branch.latest = call
            call.after = execution.replay.delivered if execution.is_open else -1
            call.seen = branch.observe()
            call.is_cleanup = branch.is_cleanup
            call.handling = branch.handling
            error = sys.exception()
            if error is not None:
                call.handling = error
                call.passing = error if self._can_postpone(call) else None
                call.is_cleanup |= control_flow.is_cancelling()
                for entry in execution.entries_of(causes(error)):
                    call.seen |= entry.bit
            if execution.crash:
                call.is_cleanup = execution.crash.is_handler(call)
            if execution.collected and call.kind in EFFECTS and outer is None:
                execution.set_aside_failures(call, control_flow.is_next_item)
            if call.kind == "sleep" and call.seen & execution.history.retryable_failures:
                execution.note_sleep_after_failure(call)
            if execution.journal.is_legacy:
                is_main = branch is execution.root
                call.legacy_key = self.keys.of_call(call.kind, legacy_identity(), is_main=is_main)

    def set_key(self, call: Call, key: str | None) -> None:
        """Give a call the key that the program has chosen, if any."""
        if key is not None:
            call.item = self.reader.current_item()
            with self.execution.history.lock:
                call.explicit = digest(key) if running_step.get() else self._numbered(key, call)

    async def outcome(self, call: Call) -> Entry | None:
        """Return a call's recorded outcome, or None once it has begun and may run."""
        execution = self.execution
        await self._check(call)
        if scheduler := self.scheduler():
            return await scheduler.outcome(call)
        if not execution.is_open:
            await execution.on_loop(self.open())
        for pause in self._resolve(call):
            await asyncio.sleep(pause)
        if call.end and call.end.blobs:
            await execution.on_loop(execution.journal.load_output(call.end))
        return call.end and self.delivered(call, call.end)

    def outcome_blocking(self, call: Call) -> Entry | None:
        """Return the recorded outcome of a synchronous call, or None once it has begun and may run."""
        execution = self.execution
        if not execution.is_open:
            execution.blocking(self.open())
        for pause in self._resolve(call):
            with execution.interrupting():
                execution.worker.wait(pause)
        if call.end and call.end.blobs:
            execution.blocking(execution.journal.load_output(call.end))
        return call.end and self.delivered(call, call.end)

    def delivered(self, call: Call, entry: Entry) -> Entry:
        """Note that a call without a scheduler receives its outcome, and return the outcome."""
        if running_step.get() is None:
            with self.execution.history.lock:
                self.execution.deliver(call, entry)
                # A pool's thread continues with unrelated work, and passes the outcome to the function.
                is_pooled = call.branch.label.startswith(THREAD)
                (self.execution.root if is_pooled else call.branch).seen |= entry.bit
        else:
            self.execution.note_reaction(call)
        return entry

    async def result(self, wait: Wait, finish: Callable[[Entry], T]) -> T:
        """Return what `finish` makes of a wait's outcome. Only a call whose result is unused is skipped."""
        try:
            return finish(await self.wait(wait))
        except Skipped:
            return cast(T, None)

    def result_blocking(self, wait: Wait, finish: Callable[[Entry], T]) -> T:
        """Return what `finish` makes of a wait's outcome, or raise `Suspended`."""
        try:
            return finish(self.wait_blocking(wait))
        except Skipped:
            return cast(T, None)

    async def wait(self, wait: Wait) -> Entry:
        """Return a wait's outcome, unless the task is suspended first."""
        await self._check(wait)
        scheduler = self.scheduler()
        return self.wait_blocking(wait) if scheduler is None else await scheduler.wait(wait)

    def wait_blocking(self, wait: Wait) -> Entry:
        """Return a wait's outcome, or raise `Suspended`."""
        execution = self.execution
        waits = self.waits
        entry = self.outcome_blocking(wait)
        if entry is not None:
            return entry
        with execution.history.lock:
            waits.add(wait)
        is_due = wait.until_us is not None and wait.until_us <= execution.now_us()
        while waits.is_stale:
            execution.blocking(waits.update())
        if wait.outcome is None and not is_due:
            waits.suspended = list(waits.all)
            execution.stalls.watch_exit()
            execution.interrupt(Suspended())
        entry = wait.record_end(execution.history)
        waits.remove(wait)
        return self.delivered(wait, entry)

    async def _check(self, call: Call) -> None:
        if self.execution.stalls.error:
            await asyncio.sleep(0)
        self.execution.check(call)

    def _protect_finally(self, call: Call) -> None:
        """Let a call in a `finally` block return None if it cannot start, so that the rest of the block runs.

        Also note the call's line, for the `CodeChanged` that follows if the call has to raise instead.
        """
        frames = self.reader.frames()
        if control_flow.has_rest(frames):
            call.abandons = activity.line_of(frames)
            if sys.exception() and self._may_skip(call):
                self.execution.allow_skipping(call)

    def _may_skip(self, call: Call) -> bool:
        """Return True if a call can return None instead of running, because its result is unused."""
        has_room = len(self.execution.skippable) < SKIPPED_CALLS_MAX
        return call.kind != "question" and has_room and control_flow.is_result_unused()

    def _can_postpone(self, call: Call) -> bool:
        """Return True if leaving out a call in an exception handler cannot hide that the handler recovers."""
        endings = control_flow.handler_endings()
        skippable = self.execution.skippable
        if Ending.RECOVERS in endings:
            return False
        if Ending.UNKNOWN in endings and self._may_skip(call):
            self.execution.allow_skipping(call)
        return call in skippable or Ending.RERAISES in endings

    async def _load(self, entries: list[Entry]) -> None:
        """Fill the history with stored entries, and start to replay it."""
        execution = self.execution
        execution.history.load(entries)
        execution.history.former_ids = await execution.journal.former_ids(entries)
        execution.history.decisions = Decisions(execution.journal.notes)
        self.reader.run.load(execution.history, execution.journal.scope)
        if execution.journal.is_legacy:
            await self.waits.family.load_legacy()
        if execution.history.cancellation is None:
            await self.waits.family.withdraw_requeued()
            await self._set_budget()
        else:
            execution.detect_crash()
        execution.start_replay(await open_doubts(execution.journal))

    async def _set_budget(self) -> None:
        """Give the task its declared budget, which the process that enqueued it may not have known."""
        execution = self.execution
        held = self.execution.held
        has_own = execution.may_have_budget and not held.lease.labels  # any label may have a budget
        is_settled = has_own and execution.history.records  # by an earlier run
        if execution.policy.budget and not (is_settled or execution.policy.is_dry_run):
            await held.request(
                partial(held.link.store.start_step, held.lease.task_id, **execution.policy.budget)
            )
            execution.note_budget()

    def _branch(self) -> Branch:
        """Return the branch of the calling thread or asyncio task."""
        if threading.get_ident() != self._thread:  # known by what it works on, because pools reuse threads
            user_frames = (
                frame for frame in control_flow.stack() if control_flow.package_of(frame) != "tessera"
            )
            label = THREAD + digest(*map(branch_outline, user_frames))[:12]
            return self._threads.setdefault(label, Branch(label, label))
        scheduler = self.scheduler()
        task = scheduler and asyncio.current_task(scheduler.loop)
        return scheduler.branches.of(task) if scheduler and task else self.execution.root

    def _numbered(self, key: str, call: Call) -> str:
        """Return a hash of a key and its occurrence. Fail the task if two different calls share the key."""
        first = self._first_call_by_key.setdefault((call.kind, call.group, key), call)
        if first is not call and call.inputs.difference(first.inputs.digest, first.inputs.check()):
            message = (
                f"two calls of {call.name!r} have the same key but different inputs, so a replay could swap "
                "their results. Give each its own key, such as one that includes the item's id"
            )
            self.execution.interrupt(Failed(message, retry=False))
        self._key_occurrences[first] += 1
        return digest(key, self._key_occurrences[first])

    def _resolve(self, call: Call) -> Iterator[float]:
        """Match a call, and begin it if it has no outcome. Yield the pauses to make meanwhile."""
        execution = self.execution
        outer = running_step.get()
        execution.check(call)
        with execution.history.lock:
            replay = outer.replay if outer else execution.replay
            is_known = call.record is not None or replay.match(call)
            if outer is not None and not (is_known or replay.search(call)):
                replaced = replay.replaced_inside(call)
                if replaced and not replay_checks.reuse_changed(execution, replay, call):
                    replay_checks.replace_record(execution, replay, call, replaced)
            may_be_changed = not (is_known or replay.is_empty)
        if outer is None and may_be_changed:
            yield from self._wait_for_threads(call)
            self._match_changed(call)
        if call.end is not None:
            return
        if outer is None:
            if execution.crash and (refusal := execution.crash.refusal(call)):
                raise refusal
            if execution.history.cancellation and not call.is_cleanup:
                execution.note_refusal()
                raise asyncio.CancelledError
            if threading.get_ident() == self._thread:
                execution.postpone_cleanup(call)
            if execution.postponed:
                execution.interrupt(Rerun())
        execution.begin(call, replay)

    def _wait_for_threads(self, call: Call) -> Iterator[float]:
        """Pause while other threads may be about to make the recorded calls that `call` seems to replace."""
        replay = self.execution.replay
        waited = 0.0
        unclaimed_count = -1
        while waited < THREAD_PATIENCE_SECONDS:
            with self.execution.history.lock:
                replaced = replay.replaced_by(call)
                if not replaced:
                    return
            if not (call.branch.label.startswith(THREAD) or replaced.identity.branch.startswith(THREAD)):
                return
            # Start waiting again whenever another thread has claimed a record.
            waited = waited + THREAD_POLL_SECONDS if unclaimed_count == len(replay.unclaimed) else 0
            unclaimed_count = len(replay.unclaimed)
            yield THREAD_POLL_SECONDS

    def _match_changed(self, call: Call) -> None:
        """Find a record for a call that is not at its recorded place, or decide what it has replaced."""
        execution = self.execution
        replay = self.execution.replay
        is_cleanup = execution.crash.may_run(call) if execution.crash else call.is_cleanup
        cancellation = None if is_cleanup else execution.history.cancellation
        with execution.history.lock:
            before = len(execution.history.entries) if cancellation is None else cancellation.index
            # What follows a cancellation was recorded by handlers, even if it looks like this call.
            if call.record or replay.search(call, lambda record: record.index > before):
                return
            if replay_checks.reuse_changed(execution, replay, call):
                return
            if replaced := replay.replaced_by(call, before):
                replay_checks.replace_record(execution, replay, call, replaced)
