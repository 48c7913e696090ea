"""The state of one run of a task function, and the rules for starting a step or a wait in it.

A run's *calls* are its steps and waits, and its *history* has their recorded outcomes. A *branch* is one
asyncio task or thread of the function. An *effect* is a call that the outside world notices. A set of history
entries, such as `seen` or `postponed`, is an integer with one bit for each entry.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Collection, Coroutine, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any, Final, NoReturn, Protocol, TypeVar

from tessera.core.errors import StaleLease
from tessera.core.limits import SECOND_US
from tessera.core.timestamps import instant_us
from tessera.durable.arguments.encoding import TaskInput
from tessera.durable.costs.rate_limits import leaves
from tessera.durable.costs.responses import ChargedResponses
from tessera.durable.costs.usage import running_step
from tessera.durable.errors import CodeChanged, EndOfHistory, OverBudget, Rerun, Skipped, Suspended, hide
from tessera.durable.history.calls import Branch, Call, Reaction
from tessera.durable.history.entries import CLEANING, Emitted, Entry, Expired, Raised, digest
from tessera.durable.history.journal import Journal
from tessera.durable.history.log import History, Record, Remedy
from tessera.durable.history.replay import OnChange, Replay
from tessera.durable.inputs.changes import Sharing
from tessera.durable.running.crashes import Crash
from tessera.durable.running.stalls import StallGuard
from tessera.durable.running.stop_requests import Stops
from tessera.durable.scheduling.loop_hooks import unobserved
from tessera.durable.transactions.tracker import Transactions
from tessera.worker import Context, Failed, Stopped
from tessera.worker.held_lease import LeaseStatus
from tessera.worker.reports import log

T = TypeVar("T")
EFFECTS: Final = ("step", "question", "children")  # the kinds of call that the outside world notices
COLLECTED_FAILURES_MAX: Final = 100  # each is checked at every later call


@dataclass
class Policy:
    """How to run a task function.

    Attributes:
        on_change: What happens to a call that differs from the recorded one.
        will_retry: Returns True if an exception, after this many counted failures, leads to another attempt.
        function: The undecorated task function.
        encode_arguments: Converts positional and keyword arguments to the task's JSON input.
        takes_context: True if the function has a parameter for its context.
        is_dry_run: Only replay. Nothing is written, and `EndOfHistory` is raised before any new work.
        budget: The declared `budget_usd` and `budget_tokens`, for a task that has no budget yet.
        records_inputs: Store the inputs of steps for people to read.
    """

    on_change: OnChange = "fail"
    will_retry: Callable[[BaseException, float], bool] = lambda error, failures: getattr(error, "retry", True)
    function: Callable[..., Any] | None = None
    encode_arguments: Callable[[Any, Any], TaskInput] = lambda args, kwargs: TaskInput(dict(kwargs))
    takes_context: bool = True
    is_dry_run: bool = False
    budget: Mapping[str, Any] = field(default_factory=dict)
    records_inputs: bool = True


@dataclass
class Line:
    """The steps of one run that wait for the same resources. Only the first polls the store.

    Attributes:
        is_refused: True between the store's refusal and the next poll.
        is_long: True while their wait is a reason to suspend the task.
    """

    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    calls: set[Call] = field(default_factory=set)
    is_refused: bool = False
    is_long: bool = False


class Probe(Protocol):
    """A test's hook into one run of a task function."""

    def before_call(self, call: Call) -> None:
        """Observe a call that is about to begin, or interrupt the run. `History.lock` is held."""

    def before_raise(self, error: BaseException) -> None:
        """Observe a step's exception before the task function receives it."""


class Execution:
    """One run of a task function, from its first line until it returns, raises or waits.

    Other modules read its attributes, and change them only through its methods.

    Attributes:
        result: What the function returned.
        error: What the function raised.
        interruption: The exception that ends this run early. The function cannot suppress it.
        is_open: True once the history is loaded. A function without steps or waits never opens it.
        is_over: True once the function is being unwound.
        coroutines: Those of the function's calls, with a description and whether a thread made the call.
        unawaited: The error for a call that was discarded without `await`, or None.
        needs_cleanup: True if the function tried to start a step or a wait while it was being unwound.
        mismatch: The first recorded call that was replaced, and a description of the new call's inputs.
        stopped_inputs: The description of that record's inputs by its key, if it is a step's.
        running: The steps whose functions are running, with their asyncio tasks.
        begun: The steps that have no recorded outcome, from their call until they return.
        unfunded: Those of them that a spent budget holds back.
        lines: The steps that wait for limits, by their resources.
        awaits_limit: True if the task is being suspended while a step waits for a limit.
        is_shared: Returns True if other tasks may use an object too.
        postponed: The failures whose clean-up steps were skipped, so that they can be retried first.
        postponed_at: The length of the history when that first happened.
        skippable: The clean-up calls that return None if they cannot start, instead of raising.
        abandoned: The line of one that has raised, and so has skipped the rest of a `finally` block.
        collected: The failures after which a loop has only moved on to its next items.
        errors: The exceptions that the function has received from its calls, by id.
        escaped: The exceptions that have ended branches, by id, with what the first such branch had seen.
        doubted_writes: The steps that version 0.8 suspected of an uncommitted database write, by name.
        crash: Set if this run cleans up after a task that has died of crashes.
        reactions: What led to each call since the first failure or exception, in order.
    """

    replay: Replay
    probe: Probe | None = None
    mismatch: tuple[Record, str | None] | None = None
    stopped_inputs: Mapping[str, str] = {}
    awaits_limit = has_recorded_cost = False
    abandoned = ""
    crash: Crash | None = None
    result: Any = None
    error: BaseException | None = None

    def __init__(self, worker: Context, policy: Policy) -> None:
        self.worker = worker
        self.policy = policy
        self.held = worker.held_lease
        self.held.run_durably(policy.will_retry)
        submit = partial(_submit, worker.loop)  # `self.submit` would create a reference cycle
        self.journal = Journal(self.held, submit)
        self.history = History(self.journal.save)
        self.charged = ChargedResponses(self.history.entries)
        self.transactions = Transactions()
        self.doubted_writes: dict[str, bool] = {}
        self.root = Branch()
        self.labels = {"": self.root}  # the unfinished branches, by label
        self.interruption: BaseException | None = None
        self.coroutines: list[tuple[Coroutine[Any, Any, Any], str, bool]] = []
        self.unawaited: Exception | None = None
        self.is_open = self.is_over = self.needs_cleanup = self.has_run_step = False
        self.may_have_budget = self.held.lease.has_budget is True
        self._redone: dict[int, Callable[[], object]] = {}  # by position in the history
        self._reused: set[str] = set()  # the names of the changed calls that have kept their records
        self.sharing = Sharing()
        self.collected: dict[Entry, BaseException] = {}
        self.running: dict[Call, asyncio.Task[Any] | None] = {}
        self.begun: set[Call] = set()
        worker.activity.begun = self.begun if policy.takes_context else None
        self.unfunded: set[Call] = set()
        self.lines: dict[tuple[str, ...], Line] = {}
        self.is_shared: Callable[[object], bool] = lambda value: False
        self.postponed = self.postponed_at = 0
        self.skippable: set[Call] = set()
        self.stalls = StallGuard(worker, submit)
        self.errors: dict[int, tuple[BaseException, Entry]] = {}
        self.escaped: dict[int, tuple[BaseException, int]] = {}
        self.reactions: dict[Record, Reaction] = {}
        self.sleeps: list[Call] = []  # those that follow a retryable failure
        self.elapsed_us = self.held.link.runtime.elapsed_us
        self._start_us = self.elapsed_us()

    @cached_property
    def stops(self) -> Stops:
        """The watcher of stop requests, which stoppable steps share."""
        return Stops(self.held, self.journal)

    def now_us(self) -> int:
        """Return the time on the store's clock, so that workers' clocks need not agree."""
        return instant_us(self.held.lease.claimed_at) + self.elapsed_us() - self.held.received_us

    def run_seconds(self) -> float:
        """Return the seconds since this run of the task function started."""
        return (self.elapsed_us() - self._start_us) / SECOND_US

    # Starting the run

    def attach_probe(self, probe: Probe) -> None:
        """Let a test observe and interrupt this run."""
        self.probe = probe

    def detect_shared_objects(self, is_shared: Callable[[object], bool]) -> None:
        """Start to recognise the objects that other tasks may use too. Until then, none counts as shared."""
        self.is_shared = is_shared

    def detect_crash(self) -> None:
        """Find out from a cancelled task's history whether this run cleans up after crashes."""
        self.crash = Crash.of(self.history, self.journal, self.held.lease, self.note_refusal)

    def start_replay(self, doubted_writes: dict[str, bool]) -> None:
        """Start matching calls with the loaded history, and reset the streams of interrupted steps."""
        self.doubted_writes = doubted_writes
        for key, (_, name) in list(self.history.streamed.items()):
            record = self.history.records.get(key)
            if record is None or record.end is None:
                self.emit(key, name, None)
        self.replay = Replay(self.history, "", self.labels, self.policy.on_change)
        self.is_open = True

    # Branches, steps and waits

    def begin_branch(self, branch: Branch) -> None:
        """Note that the function has started a concurrent branch."""
        self.labels[branch.label] = branch

    def end_branch(self, branch: Branch, error: BaseException | None) -> None:
        """Note that a branch has finished, or has raised `error`."""
        self.labels.pop(branch.label, None)
        if error is not None:
            self.escaped.setdefault(id(error), (error, branch.observe()))

    def check(self, call: Call) -> None:
        """Raise if this run was interrupted or has ended. Call this before each step and wait."""
        if self.is_refusing:
            self.needs_cleanup = True
            self.note_refusal()
            self._refuse(call, hide(self.interruption or asyncio.CancelledError()))

    def _refuse(self, call: Call, error: BaseException) -> NoReturn:
        """End a call that cannot start: make it return None if it is skippable, or else raise `error`."""
        if call in self.skippable:
            raise Skipped
        self.abandoned = self.abandoned or call.abandons
        raise error

    def expect_await(self, coroutine: Coroutine[Any, Any, Any], what: str, is_in_thread: bool) -> None:
        """Keep a call's coroutine, to check at the end of the run that it was awaited."""
        self.coroutines.append((coroutine, what, is_in_thread))

    def note_reuse(self, call: Call) -> None:
        """Log that a changed call keeps its record, once for each name."""
        if call.name not in self._reused and not self.policy.is_dry_run:
            self._reused.add(call.name)
            log.warning("%s: the changed step %r keeps its result", self.held.lease.task_id, call.name)

    def note_mismatch(self, replaced: Record, inputs: str | None) -> None:
        """Remember the first record that a call does not match, and a description of that call's inputs."""
        self.mismatch = self.mismatch or (replaced, inputs)

    def note_recorded_inputs(self, step: Record, inputs: str | None) -> None:
        """Remember the recorded inputs of the step at which this run stops, for the operator's decision."""
        if inputs:
            self.stopped_inputs = {step.identity.key: inputs}

    def keep_changes_in_order(self, entry: Entry, redo: Callable[[], object]) -> None:
        """Note that `redo` has repeated a step's changes to its inputs, and repeat those of later steps.

        Threads replay their steps in any order, but the step that was recorded last must win.
        """
        for index in sorted(position for position in self._redone if position > entry.index):
            self._redone[index]()
        self._redone[entry.index] = redo

    def begin(self, call: Call, replay: Replay) -> None:
        """Prepare a call that has no recorded outcome to run."""
        if self.policy.is_dry_run:
            self.interrupt(EndOfHistory())
        with self.history.lock:
            if self.probe:
                self.probe.before_call(call)
            replay.begin(call)
            if call.kind == "step":
                self.begun.add(call)
            self.note_reaction(call)
            if call.kind in EFFECTS:
                self.history.rely_on(call.seen)
                if self.history.cancellation:
                    self.journal.add({"key": CLEANING, "name": CLEANING, "kind": "internal"})

    def enter_step(self, call: Call, task: asyncio.Task[Any] | None) -> None:
        """Note that an asyncio task passes from the task function's code to a step's."""
        self.running[call] = task
        self.sharing.switch(to_function=False)

    @property
    def is_ready_for_effect(self) -> bool:
        """True if `prepare_effect` has nothing to do."""
        is_saved = self.journal.barrier not in self.journal.unsent
        return is_saved and self.held.seconds_left > 0 and not self.worker._attempt.slot.is_lent

    async def prepare_effect(self) -> None:
        """Make durable what has led to a step, and wait for a slot and a live lease."""
        await self.journal.flush(self.journal.barrier)
        if await self.worker._attempt.enter_slot(lambda: self.must_stop() or self.is_refusing):
            self.worker._attempt.slot.end_loan()
        while self.held.seconds_left <= 0:  # the store is unavailable, or the process was frozen
            status, pause = await self.held.heartbeat()
            if status is LeaseStatus.LIVE:
                return
            if status is LeaseStatus.LOST or not self.held.state.is_patient:
                raise StaleLease
            await asyncio.sleep(pause)

    def must_stop(self) -> bool:
        """Return True if a step must not start. Unless the lease is lost, one inside a running step may."""
        is_ending = self.worker.stopping or isinstance(self.interruption, OverBudget)
        return self.worker.lost or (is_ending and running_step.get() is None)

    def begin_try(self, call: Call) -> None:
        """Note that a step's function is about to be called. Raise if this run is ending."""
        self.check(call)
        self.has_run_step = True

    def emit(self, key: str, name: str, chunk: bytes | None) -> None:
        """Add a step's chunk to the task's stream. For None, reset the step if it has emitted anything."""
        history = self.history
        with history.lock:
            if chunk is not None and key not in history.streamed:
                history.append(Emitted(key, self.stream_id(key)), name)
            if key in history.streamed and not self.policy.is_dry_run:
                self.journal.stream.add(self.stream_id(key), name, chunk)

    def stream_id(self, key: str) -> str:
        """Return a step's id in the stream. A step that a rerun has copied keeps its original id."""
        recorded, _ = self.history.streamed.get(key, ("", ""))
        return recorded or digest(self.journal.scope, key)[:12]

    def leave_step(self, call: Call) -> None:
        """Note that a step's code no longer runs in its asyncio task."""
        del self.running[call]

    def deliver(self, call: Call, entry: Entry) -> None:
        """Note that the function receives a call's outcome."""
        self.replay.delivered = entry.index
        self.note_reaction(call)
        if entry.is_legacy and call.kind in EFFECTS:  # that format did not record what an effect relied on
            self.history.rely_on(call.seen)

    def end_step(self, call: Call) -> None:
        """Note that a step is returning or raising to its caller."""
        self.begun.discard(call)

    # Budgets and limits

    def note_budget(self) -> None:
        """Note that the task has been given a budget, which its steps must check."""
        self.may_have_budget = True

    def note_cost(self) -> None:
        """Note that a step has reported a cost."""
        self.has_recorded_cost = True

    @cached_property
    def budget_turn(self) -> asyncio.Lock:
        """Held by the one unfunded step that watches the other branches."""
        return asyncio.Lock()

    @contextmanager
    def waiting_for_budget(self, call: Call) -> Iterator[None]:
        """Context manager during which a spent budget holds a step back."""
        self.unfunded.add(call)
        try:
            yield
        finally:
            self.unfunded.remove(call)

    def line_for(self, uses: Sequence[str]) -> Line:
        """Return the line in which steps wait for these resources. A step without any waits alone."""
        return self.lines.setdefault(tuple(uses), Line()) if uses else Line()

    @property
    def queued(self) -> set[Call]:
        """The steps that will wait so long for a limit that the task should be suspended."""
        if self.has_run_step:
            return set()
        return {call for line in [*self.lines.values()] if line.is_long for call in line.calls.copy()}

    @property
    def only_waits_for_limits(self) -> bool:
        """True if no step is running or about to start."""
        refused = (line.calls for line in self.lines.values() if line.is_refused)
        return self.begun <= self.unfunded.union(*refused)

    def note_idle(self) -> None:
        """Note that every branch is waiting, so any step that has not ended is waiting for a limit."""
        self.awaits_limit = bool(self.running)

    def suspend_for_limit(self) -> None:
        """End this run, so that the task waits for a limit without a worker."""
        self.awaits_limit = True
        self.stalls.watch_exit()
        self.interruption = Suspended()

    # Failures and clean-up

    def raising(self, error: BaseException, entry: Entry) -> BaseException:
        """Remember which entry an exception stands for, and return the exception."""
        self.errors[id(error)] = (error, entry)
        self.collected[entry] = error
        self.sharing.is_unordered |= len(self.labels) > 1  # a retry may withdraw it
        if self.probe and isinstance(entry.event, Raised) and entry.event.call.kind == "step":
            self.probe.before_raise(error)
        return error

    def note_reaction(self, call: Call) -> None:
        """Remember what led to a call, if a retry from the failure may need to know."""
        if (self.history.all_failures or self.reactions or call.handling) and call.record:
            self.reactions[call.record] = Reaction.of(call)

    def set_aside_failures(self, call: Call, is_next_item: Callable[[BaseException], bool]) -> None:
        """Keep the collected failures after which `call` only handles a loop's next item. Forget the rest."""
        failures = list(self.collected.items())[:COLLECTED_FAILURES_MAX]
        self.collected = {entry: error for entry, error in failures if is_next_item(error)}
        call.set_aside = sum(entry.bit for entry in self.collected)

    def note_sleep_after_failure(self, call: Call) -> None:
        """Remember a sleep that must start again if the failure before it is retried."""
        self.sleeps.append(call)

    def entries_of(self, errors: Iterable[BaseException]) -> list[Entry]:
        """Return the entries that some exceptions stand for. The function's own exceptions have none."""
        return [self.errors[id(error)][1] for error in errors if id(error) in self.errors]

    def is_exhausted(self, error: BaseException) -> bool:
        """Return True if `error` comes from a step that has used up its own retries."""
        entries = self.entries_of(leaves(error))
        return any(isinstance(entry.event, Raised) and entry.event.is_final for entry in entries)

    def will_retry(self, error: BaseException) -> bool:
        """Return True if the task would get another attempt after `error`. Progress restores its attempts."""
        lease = self.held.lease
        failures = 0 if self.history.has_progressed else lease.failures + (lease.crashes or 0)
        # Even without attempts, a rate limit error pauses the task instead of failing it.
        return self.policy.will_retry(error, math.inf if self.is_exhausted(error) else failures)

    def allow_skipping(self, call: Call) -> None:
        """Let a clean-up call return None if it cannot start."""
        self.skippable.add(call)

    def postpone_cleanup(self, call: Call) -> None:
        """Skip a call that cleans up after a failure, if a retry comes first.

        After a refund, the step that failed must not run again. So the refund waits for the last attempt. If
        the failure does not end this attempt after all, the function is replayed with the clean-up.

        The call raises the failure, as its handler would. If it is unknown how the handler ends, the call
        returns instead, and the handler shows it.
        """
        history = self.history
        if call.passing is None or history.cancellation or not (call.kind in EFFECTS or self.postponed):
            return
        failure_events = Raised, Expired
        failures = call.seen & history.retryable_failures
        has_cause = any(isinstance(entry.event, failure_events) for entry in history.members(failures))
        if has_cause and self.will_retry(call.passing):
            self.postponed |= failures
            self.postponed_at = self.postponed_at or len(history.entries)
            self._refuse(call, call.passing)

    # Ending the run

    @property
    def is_finishing_steps(self) -> bool:
        """True while a shutdown or a spent budget waits for running steps, which raising might cancel."""
        return isinstance(self.interruption, Stopped | OverBudget) and bool(self.worker.activity.steps)

    @property
    def is_refusing(self) -> bool:
        """True if this run was interrupted or has ended, so that no call may start."""
        return (self.interruption is not None and not self.is_finishing_steps) or self.is_over

    def end_early(self, error: BaseException) -> BaseException:
        """Interrupt this run without raising. Return the interruption: an earlier one takes precedence."""
        self.interruption = self.interruption or error
        return self.interruption

    def interrupt(self, error: BaseException) -> NoReturn:
        """Raise an exception that ends this run, even if the task function catches it."""
        self.end_early(error)
        raise hide(error)

    @contextmanager
    def interrupting(self) -> Iterator[None]:
        """Context manager that ends this run if the `with` block raises, even if the function catches it."""
        try:
            yield
        except Exception as error:
            self.interrupt(error)

    def start_over(self) -> None:
        """End this run, so that the function runs again under the same lease."""
        self.interruption = Rerun()

    def changed(
        self, difference: str, *remedies: Remedy, advice: str = "", causes: Collection[str] = ()
    ) -> NoReturn:
        """End this run with `CodeChanged`."""
        self.interrupt(CodeChanged(self.held.lease.task_id, difference, remedies, advice, causes))

    def decision(self, problem: str, advice: str, *causes: str) -> Remedy:
        """Return an operator's decision about the first cause. Without one, raise `CodeChanged`."""
        decided = self.history.decisions.by_cause.get(causes[0])
        return decided or self.changed(problem, "reuse", "rerun", advice=advice, causes=causes)

    def explain_change(self, old: CodeChanged, difference: str) -> None:
        """Replace the `CodeChanged` that has ended this run with one that has a fuller description."""
        self.interruption = CodeChanged(old.task_id, difference, old.remedies, old.advice, old.causes)

    def note_refusal(self) -> None:
        """Count a call that cannot start because the run is ending. Halt a caller that keeps trying."""
        if self.stalls.is_looping() and (outcome := self.note_stall()):
            self.stalls.halt_caller(outcome)

    def note_stall(self) -> BaseException | None:
        """Fail a run that was stopped by force, unless it already has an error. Return its interruption."""
        if self.stalls.error and not isinstance(self.interruption, Exception):
            self.interruption = self.stalls.error
        return self.interruption

    def note_missing_await(self, problem: str, *, ends_run: bool = False) -> None:
        """Note that the function has discarded a call without awaiting it."""
        self.unawaited = Failed(problem, retry=False)
        if ends_run:
            self.end_early(self.unawaited)

    def fail_for_missing_await(self) -> None:
        """Make the missing `await` the function's error, or add it to the error that the function raised."""
        if self.error is None:
            self.error = self.unawaited
        else:
            self.error.add_note(str(self.unawaited))

    def note_returned(self, result: Any) -> None:
        """Note that the task function has returned."""
        self.result = result

    def note_raised(self, error: BaseException) -> None:
        """Note that the task function has failed."""
        self.error = error

    def close(self) -> None:
        """Refuse all further calls, because the function has ended or is being unwound."""
        self.is_over = True

    # Requests to the store

    async def on_loop(self, request: Coroutine[Any, Any, T]) -> T:
        """Await a request to the store, from the worker's event loop or from any other.

        An error ends this run. It is raised unchanged, so `hide` it before it reaches the task function.
        """
        try:
            if asyncio.get_running_loop() is self.worker.loop:
                return await request
            return await asyncio.wrap_future(self.submit(request))
        except Exception as error:
            self.end_early(error)
            raise

    def blocking(self, request: Coroutine[Any, Any, T]) -> T:
        """Run a request to the store from another thread than the worker's."""
        with self.interrupting():
            return self.submit(request).result()

    def submit(self, request: Coroutine[Any, Any, T]) -> Future[T]:
        """Start a coroutine on the worker's loop, from any thread."""
        return _submit(self.worker.loop, request)


def _submit(loop: asyncio.AbstractEventLoop, request: Coroutine[Any, Any, T]) -> Future[T]:
    try:
        return unobserved().run(asyncio.run_coroutine_threadsafe, request, loop)
    except RuntimeError:  # the worker has abandoned this thread, and closed its loop
        request.close()
        raise Stopped from None
