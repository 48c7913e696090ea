"""Decide what follows a run of a task function, and record what its next run must know.

A run ends when the function returns, raises or has to wait. Its *history* has an entry for each outcome of a
step or wait, and a set of entries is an integer with one bit for each. A failure that is *withdrawn* from the
history runs again on the next attempt. A *stop* is a `CodeChanged`: the task fails, and an operator decides
how it continues.

After a failure, that includes a plan of what `tessera retry --from-failure` must discard. The plan restores
the history that the task would have had without its exception handlers.

Why: docs/decisions/waits.md#a-retry-from-the-failure-follows-a-plan
"""

from __future__ import annotations

import asyncio
import dis
import shlex
from collections.abc import Collection, Container, Iterator
from contextlib import suppress
from typing import Any, Final

import msgspec

from tessera.core.errors import TaskFailed, TesseraError
from tessera.core.names import CALL_KIND, SUSPECT_PREFIX
from tessera.durable.costs.rate_limits import leaves
from tessera.durable.errors import (
    ApprovalTimeout,
    CodeChanged,
    ContinueAsNew,
    EndOfHistory,
    MessageTimeout,
    OverBudget,
    Rerun,
    Suspended,
    TaskCrashed,
)
from tessera.durable.history.entries import (
    CONTINUED,
    Abandoned,
    AttemptFailed,
    CallEvent,
    Continued,
    Entry,
    Event,
    Expired,
    Forked,
    Raised,
    digest,
)
from tessera.durable.history.log import STOP_PREFIX, History, Record
from tessera.durable.inputs.display import both_values
from tessera.durable.running import dropped_work
from tessera.durable.running.dispatch import Dispatcher
from tessera.durable.running.execution import EFFECTS, Execution
from tessera.durable.running.interception import interceptor
from tessera.durable.running.waits import Children, Wait, describe_brief
from tessera.durable.stored.exceptions import text_of
from tessera.queue.lineage.step_history import PLAN_PREFIX, Item, split
from tessera.worker import reports
from tessera.worker.activity import as_failure
from tessera.worker.children import causes
from tessera.worker.outcomes import Failed, Park, Release, Split, Suspend

AGAIN: Final = object()  # in place of a result: run the function again under the same lease
CLEANED_UP: Final = object()  # in place of the result of a task that cleans up after another
_REPLAY_NOTE: Final = (
    "This attempt ran no step: it reused recorded results. If one of them causes the error, such as a "
    "model's invalid answer, every retry fails too. To discard them: tessera retry {} --from-scratch"
)
_FINALLY: Final = "a `finally` block"
_STEP_NOTE: Final = "To keep the earlier steps instead: tessera retry {} --from-step {}"
_UNUSED_BUDGET_ANSWER: Final = "finish"
_UNUSED_BUDGET_QUESTION: Final = (
    "This workflow has run all its steps, but none recorded a cost, so its budget limited nothing. Answer "
    f'"{_UNUSED_BUDGET_ANSWER}" to accept its result; no step runs again. For later tasks, return the '
    "model's whole response from each step (with include_raw=True in LangChain, or include_usage in a "
    "stream), or call tessera.durable.record_cost, with 0 for free work."
)


def note_error(execution: Execution, error: BaseException) -> None:
    """Keep the exception with which the task function has ended, unless it stands for a result."""
    if execution.is_over or (execution.crash and _is_crash(execution, error)):
        return
    if all(isinstance(each, ContinueAsNew) for each in leaves(error)):
        execution.note_returned(next(leaves(error)))
    elif not isinstance(error, asyncio.CancelledError):
        execution.note_raised(as_failure(error) if isinstance(error, SystemExit) else error)
    elif execution.history.cancellation is None:
        execution.note_raised(RuntimeError("the task function raised CancelledError"))


def _is_crash(execution: Execution, error: BaseException) -> bool:
    """Return True if a clean-up has only passed `TaskCrashed` on, perhaps as another exception."""
    chains = (_unrecovered(each, execution.errors) for each in leaves(error))
    return all(any(isinstance(each, TaskCrashed) for each in chain) for chain in chains)


async def finish(calls: Dispatcher) -> tuple[Any, BaseException | None]:
    """Save what a run has left, and return `(result, exception)`. The result may be a `Suspend`."""
    execution = calls.execution
    if execution.unawaited and not (
        execution.interruption or calls.waits.is_suspending or execution.history.cancellation
    ):
        execution.fail_for_missing_await()
    if calls.is_plain:
        return execution.result, execution.error
    changed = execution.interruption
    if isinstance(changed, CodeChanged) and execution.mismatch:
        with suppress(TesseraError):  # a child may have been removed
            difference = await _describe_change(execution, *execution.mismatch, changed.difference)
            execution.explain_change(changed, difference)
    if execution.policy.is_dry_run:
        dropped = None if calls.waits.is_suspending else dropped_work.stop(execution)
        problem = execution.interruption or _unexpected_error(execution) or dropped
        return None, problem or EndOfHistory()
    if calls.assumed_patches or isinstance(execution.result, ContinueAsNew):
        await calls.open()
    result, error = await _conclude(calls)
    try:
        await execution.journal.flush()
    except TesseraError:
        if error is None:  # otherwise the function's own error is more useful
            raise
    if error is None and result is execution.result:
        await _report_unread(execution)
    return result, error


async def _report_unread(execution: Execution) -> None:
    """Warn if a task that takes messages is returning with some still in its mailboxes."""
    history = execution.history
    task_id = execution.held.lease.task_id
    if history.received or any(record.identity.kind == "message" for record in history.records.values()):
        with suppress(TesseraError):
            if unread := (await execution.held.link.store.task_messages(task_id, limit=0)).unread:
                text = "%s: ends with unread messages (%d). To see them: tessera tasks show %s"
                reports.log.warning(text, task_id, unread, task_id)


async def _describe_change(execution: Execution, replaced: Record, now: str | None, difference: str) -> str:
    """Add the old and the new value to a `difference`, and name an agent's call by its title."""
    was = None
    store = execution.held.link.store
    if replaced.name == CALL_KIND and replaced.start:
        child = await store.task(replaced.start.output[0])
        call = f"the agent call {(await store.handover(child.task_id)).title!r} ({child.task_id})"
        was = describe_brief(child.brief)
        difference = f"{call} has changed since an earlier attempt"
    elif now and replaced.end:
        was = await execution.journal.recorded_input(replaced.end.key)
        execution.note_recorded_inputs(replaced, was)
    elif any(key.startswith(PLAN_PREFIX) for key in execution.journal.stored):
        difference += (
            f". If {replaced.name!r} handled an error that you have fixed, retry with --from-failure"
        )
    values = was and now and both_values(was, now, "" if replaced.name == CALL_KIND else difference)
    return f"{difference}. {values}" if values else difference


async def _conclude(calls: Dispatcher) -> tuple[Any, BaseException | None]:
    """Decide whether the task waits, stops, runs again, fails or returns its result."""
    execution = calls.execution
    interruption = calls.execution.note_stall()
    if stop := _abandoned_block(calls):
        return await _stop(calls, stop)
    if isinstance(interruption, OverBudget):
        fields = {"await_budget": True, "wake_in": None, "needs_cleanup": execution.needs_cleanup}
        return Suspend(fields, reports.RELEASED, "waiting for more budget"), None
    if type(interruption) is Suspended or (calls.waits.is_suspending and not interruption):
        return await calls.waits.suspension(calls.waits.suspended), None
    if isinstance(interruption, CodeChanged):
        return await _stop(calls, interruption)
    if interruption is not None and not isinstance(interruption, Rerun):
        return None, interruption
    if (
        execution.error is not None
        and execution.collected
        and not (interruption or execution.replay.unclaimed)
    ):
        _reopen_collected(execution, execution.error)
    error = None if execution.error is None or interruption else _as_reported(execution, execution.error)
    if interruption or (execution.postponed and (error is None or not execution.will_retry(error))):
        _let_failures_stand(execution)
        return AGAIN, None
    if error is not None and not _precedes_cancellation(execution):
        return await _fail(calls, error)
    if execution.history.cancellation:
        return CLEANED_UP, None
    if stop := dropped_work.stop(execution):
        return await _stop(calls, stop)
    if isinstance(execution.result, ContinueAsNew):
        await _continue(calls, execution.result)
        return AGAIN, None
    if execution.may_have_budget and (question := await _unused_budget_question(execution)):
        return question, None
    return execution.result, None


def _precedes_cancellation(execution: Execution) -> bool:
    """Return True if a clean-up task has only replayed the error that the cancelled task had failed with."""
    error = execution.error
    cancellation = execution.history.cancellation
    if cancellation is None or error is None:
        return False
    if entries := _entries_behind(execution, error):
        return all(entry.index < cancellation.index for entry in entries)
    while error is not None and not isinstance(error, asyncio.CancelledError | TaskCrashed):
        error = error.__context__
    return error is None


def _reopen_collected(execution: Execution, error: BaseException) -> None:
    """Allow the retry of a failure that a loop has set aside and raised at its end."""
    for entry in _entries_behind(execution, error):
        if entry in execution.collected:
            execution.history.allow_retry(entry)


def _unexpected_error(execution: Execution) -> BaseException | None:
    """Return the function's exception, unless it is a recorded failure that a retry would withdraw."""
    entries = _entries_behind(execution, execution.error) if execution.error is not None else []
    return None if any(map(execution.history.is_retryable, entries)) else execution.error


def _direct_causes(error: BaseException) -> list[BaseException]:
    return [cause for each in leaves(error) for cause in (each, each.__cause__) if cause is not None]


def _entries_behind(execution: Execution, error: BaseException) -> list[Entry]:
    """Return the recorded failures that an exception, or its direct cause, stands for."""
    return execution.entries_of(_direct_causes(error))


def _as_reported(execution: Execution, error: BaseException) -> BaseException:
    """Return the function's exception, or a final `Failed` if a retry would be pointless."""
    summary = f"{type(error).__name__}: {text_of(error)}"
    task_id = execution.held.lease.task_id
    permanent = [
        entry for entry in _entries_behind(execution, error) if not execution.history.is_retryable(entry)
    ]
    is_final = isinstance(error, TaskFailed | ApprovalTimeout | MessageTimeout)
    if is_final:
        summary = "; ".join([*getattr(error, "__notes__", ()), summary])
    if permanent and not (isinstance(error, Failed) and not error.retry):
        summary += (
            f". A later step has run in response to this failure, so {permanent[0].name!r} is not retried. "
            f"After a fix, run `tessera retry {task_id} --from-failure`"
        )
    elif not is_final and (not execution.is_exhausted(error) or execution.will_retry(error)):
        return error
    final = Failed(summary, retry=False)
    final.__cause__ = error
    return final


def _let_failures_stand(execution: Execution) -> None:
    """Make a replay run the postponed clean-up, and forget what skipping it has caused."""
    if execution.postponed:
        history = execution.history
        earlier = (1 << execution.postponed_at) - 1  # the set of all entries before that position
        since = history.members(history.retryable_failures & ~earlier)
        history.withdraw(sum(entry.bit for entry in since if _is_interruption(entry.event)))
        history.rely_on(execution.postponed)


def _is_interruption(event: Event) -> bool:
    """Return True if a call was cancelled or has timed out, unless it waited for a person or a message."""
    if not isinstance(event, Abandoned | Expired):
        return False
    return event.call.kind not in ("question", "message")


def _abandoned_block(calls: Dispatcher) -> CodeChanged | None:
    """Return a `CodeChanged` if a wait or a retry has skipped the rest of a `finally` block."""
    execution = calls.execution
    is_waiting = calls.waits.is_suspending or isinstance(execution.interruption, OverBudget)
    line = execution.abandoned or next(filter(None, (wait.abandons for wait in calls.waits.suspended)), "")
    if not (line and (is_waiting or execution.postponed)) or _FINALLY in execution.history.decisions.by_cause:
        return None
    problem = f"a {'wait' if is_waiting else 'retry'} would skip the rest of the `finally` block at {line}"
    advice = (
        "Release locks with a `with` block, or before that line. If one is still held, restart the worker"
    )
    return CodeChanged(execution.held.lease.task_id, problem, ["accept"], advice, [_FINALLY])


async def _stop(calls: Dispatcher, stop: CodeChanged) -> tuple[Any, BaseException | None]:
    """Record the causes of a stop. First wait for running children, which a failure would cancel."""
    execution = calls.execution
    journal = execution.journal
    records = [each for each in execution.history.inside("") if each.identity.kind == "children"]
    names = [each.start.key for each in records if each.start and not each.end]
    groups = (await calls.waits.send(groups=names)).groups if names else []
    if running := [each.group for each in groups if each.size and each.ended_at is None]:
        fields = {"groups": running, "wake_in": None, "wake_on_all": True, "needs_cleanup": True}
        return Suspend(fields, reports.SPLIT), None
    output = {
        "causes": list(stop.causes),
        "entries": len(execution.history.entries),
        "inputs": execution.stopped_inputs,
    }
    journal.add(
        {"key": STOP_PREFIX + journal.new_key(), "name": "stop", "kind": "internal", "output": output}
    )
    return None, stop


async def _fail(calls: Dispatcher, error: BaseException) -> tuple[Any, BaseException | None]:
    """Withdraw the failures that the next attempt retries, and record that this attempt has failed."""
    execution = calls.execution
    history = calls.execution.history
    held = calls.execution.held
    if not execution.is_open:
        return None, error
    if isinstance(execution.error, TaskFailed) and (siblings := await _running_children(calls)):
        return await calls.waits.suspension(siblings, until_all=True), None
    planner = _RetryPlanner(execution, execution.error or error)
    suspect = None if history.cancellation else planner.suspect()
    if history.results and not (
        execution.has_run_step or history.retryable_failures or isinstance(error, Failed)
    ):
        error.add_note(_REPLAY_NOTE.format(held.lease.task_id))
        if suspect:
            error.add_note(_STEP_NOTE.format(held.lease.task_id, shlex.quote(suspect)))
    execution.worker._attempt.replayed_errors = _recorded_places(execution)
    execution.worker._attempt.handled_children = _handled_children(execution, error)
    retried = history.retryable_failures & ~_unrelated_timeouts(execution, error)
    history.withdraw(retried | _outdated_waits(execution))
    if history.has_progressed and held.lease.failures:
        await calls.waits.send(reset_failures=True)
        held.amend(failures=0)
    prefix = f"{SUSPECT_PREFIX}{held.lease.claimed_at}:{len(history.entries):09}:" if suspect else ""
    history.append(AttemptFailed(), output=suspect, key=prefix + execution.journal.new_key())
    if history.cancellation is None:
        planner.save()
    return None, error


def _recorded_places(execution: Execution) -> tuple[tuple[BaseException, str], ...]:
    """Return the exceptions that this run has replayed, with their places. Version 0.5 recorded none."""
    return tuple(
        (error, entry.output["place"])
        for error, entry in execution.errors.values()
        if entry.key in execution.journal.stored
        and type(entry.event) is Raised
        and isinstance(entry.output, dict)
        and "place" in entry.output
    )


def _handled_children(execution: Execution, error: BaseException) -> tuple[str, ...]:
    """Return the ids of the failed children that cannot have led to `error`, or to another branch's error.

    Either a later effect relies on such a failure, or only branches that raised nothing have seen it.
    """
    behind = list(causes(error))
    blamed = 0 if any(id(cause) in execution.escaped for cause in behind) else execution.root.observe()
    for _, seen in execution.escaped.values():
        blamed |= seen
    blamed &= execution.history.retryable_failures
    for entry in _entries_behind(execution, execution.error or error):
        blamed |= entry.bit
    return tuple(
        failure.task_id
        for failure, entry in execution.errors.values()
        if isinstance(failure, TaskFailed) and not entry.bit & blamed
    )


async def _running_children(calls: Dispatcher) -> list[Wait]:
    """Return the waits for children that are still at work. Failing now would cancel them."""
    waits = {call.store_key: call for call in calls.unfinished if isinstance(call, Children) and call.start}
    groups = (await calls.waits.send(groups=list(waits))).groups if waits else []
    return [waits[group.group] for group in groups if group.size and group.ended_at is None]


def _unrelated_timeouts(execution: Execution, error: BaseException) -> int:
    """Return the timers and questions that have expired, if the function has failed for another reason."""
    history = execution.history
    is_timeout = any(isinstance(entry, TimeoutError) for entry in _direct_causes(error))
    if is_timeout or not _entries_behind(execution, error):
        return 0
    ends = (
        entry for entry in history.members(history.retryable_failures) if isinstance(entry.event, Expired)
    )
    return sum(entry.bit for entry in ends)


def _outdated_waits(execution: Execution) -> int:
    """Return the start entries of unexpired timers, and of the sleeps after a retryable failure."""
    history = execution.history
    failed = sum(
        each.bit for each in history.members(history.retryable_failures) if isinstance(each.event, Raised)
    )
    timeouts = [each for each in history.inside("") if each.identity.kind == "timer" and each.end is None]
    sleeps = [each.record for each in execution.sleeps if each.record and each.seen & failed]
    return sum(record.start.bit for record in (*timeouts, *sleeps) if record.start)


async def _continue(calls: Dispatcher, request: ContinueAsNew) -> None:
    """Record that the function starts again with new arguments and an empty history."""
    history = calls.execution.history
    journal = calls.execution.journal
    if calls.waits.has_changes:
        await calls.waits.update()
    generation = history.generation + 1
    scope = digest(journal.scope, generation)
    event = Continued(scope, generation, history.received, request.layout, journal.first_id)
    history.append(event, output=request.brief, key=f"{CONTINUED}{generation:012}")


async def _unused_budget_question(execution: Execution) -> Park | None:
    """Return the question that holds back the result of a task that may have a budget, or None."""
    lease = execution.held.lease
    is_test = interceptor.get() is not None  # its model may be a mock
    owns_budget = lease.parent_id is None or execution.policy.budget
    if execution.has_recorded_cost or not owns_budget or is_test:
        return None
    if isinstance(execution.result, Park | Release | Split) or any(
        each.input == _UNUSED_BUDGET_ANSWER for each in lease.inputs
    ):
        return None
    history = execution.history
    work = [each.name for each in history.members(history.results) if not each.name.startswith("enqueue ")]
    if not work or CALL_KIND in work:  # a team reports the costs of its agents
        return None
    if any(isinstance(each.event, Forked) for each in history.entries):
        return None  # the original of a copy has paid for the steps that it reuses
    with suppress(TesseraError):
        cost = await execution.held.link.store.workflow_cost(lease.task_id)
        budget = cost.budget
        is_unmeasured = cost.calls == 0 or cost.unpriced_models
        if is_unmeasured and budget and not (budget.spent_usd or budget.spent_tokens):
            return Park(_UNUSED_BUDGET_QUESTION, input_schema={"enum": [_UNUSED_BUDGET_ANSWER]})
    return None


class _RetryPlanner:
    """Divides the calls of a failed run into those that stay, run again, or are discarded."""

    def __init__(self, execution: Execution, error: BaseException) -> None:
        """Examine a run that has raised `error`, before its retryable failures are withdrawn."""
        self._execution = execution
        self._history = execution.history
        self._reactions = dict(execution.reactions)
        last_handlers = {id(each.handling): each for each in self._reactions.values()}
        passing = {handled for handled, each in last_handlers.items() if each.is_passing}
        errors = list(_unrecovered(error, execution.errors, passing))
        self._errors = set(map(id, errors))
        self._failures = sum({entry.bit for entry in execution.entries_of(errors)})
        self._discarded: set[Record] = set()
        self._relied = 0  # what the effects that stay have seen
        self._discard_reactions()
        starts = [entry.index for entry in self._history.members(self._failures)]
        starts += [self._reactions[record].after for record in self._discarded]
        self._failed_at = min(starts, default=len(self._history.entries))
        self._discard_in_other_branches()

    def save(self) -> None:
        """Queue the plan for writing. It is empty if a plain retry has the same effect."""
        journal = self._execution.journal
        for part in split(self._items()):
            key = PLAN_PREFIX + journal.new_key()
            output = msgspec.to_builtins(part)
            journal.add({"key": key, "name": "retry plan", "kind": "internal", "output": output})

    def suspect(self) -> str | None:
        """Return the step to run again, if the function has raised an error that any retry would replay.

        That is the first failure that a loop has collected, or else the last step. The result is the step's
        name if that is unique, and otherwise its entry's key.
        """
        history = self._history
        if self._failures:
            return None
        kept = {each.end: each for each in history.inside("") if each.end and each not in self._discarded}
        collected = [each for each in self._execution.collected if not history.is_retryable(each)]
        results = [] if history.retryable_failures else list(history.members(history.results))
        entry = next((each for each in (*collected, *results) if each in kept), None)
        if entry is None or entry.is_legacy or kept[entry].identity.kind != "step":
            return None
        is_unique = sum(each.name == entry.name for each in history.records.values()) == 1
        return entry.name if is_unique else entry.key

    def _discard_reactions(self) -> None:
        """Discard the calls in the failure's handlers, and those that the failure may have influenced."""
        influences = self._failures
        for record, reaction in self._reactions.items():
            is_failure = _outcome(record) & self._failures
            is_influenced = reaction.depends_on(self._failures) & influences
            if reaction.handles(self._errors) or (is_influenced and not is_failure):
                self._discarded.add(record)
                influences |= _outcome(record)

    def _discard_in_other_branches(self) -> None:
        """Discard the clean-up of branches that failed too or were cancelled, unless an effect followed."""
        for record, reaction in reversed(self._reactions.items()):
            if record in self._discarded or record.identity.outer:
                continue
            if reaction.is_cleanup:
                is_unwinding = reaction.after >= self._failed_at
            else:
                is_unwinding = reaction.is_passing or id(reaction.handling) in self._execution.escaped
            if is_unwinding and not _outcome(record) & self._relied:
                self._discarded.add(record)
            elif record.identity.kind in EFFECTS:
                self._relied |= reaction.depends_on(self._failures)

    def _items(self) -> list[Item]:
        retried = self._retried()
        failed = [record for record in self._history.records.values() if _outcome(record) & retried]
        items = [self._item(record) for record in failed if record not in self._discarded]
        return items + [self._item(record) for record in self._reactions if record in self._discarded]

    def _retried(self) -> int:
        """Return the failures to retry, and others that are permanent only because of discarded calls."""
        history = self._history
        candidates = 0
        for record in self._discarded:
            candidates |= self._reactions[record].seen
        for entry in history.entries[self._failed_at + 1 :]:
            if isinstance(entry.event, Abandoned):
                candidates |= entry.bit
        retried = self._failures | (candidates & history.all_failures & ~self._relied)
        for entry in history.members(retried):
            retried |= _inner_failures(history, entry)
        return retried

    def _item(self, record: Record) -> Item:
        call = record.identity
        entry = record.end or record.start
        is_discarded = record in self._discarded
        is_shown = call.kind != "timer" if is_discarded else _outcome(record) & self._failures
        return Item(
            name=record.name if is_shown else "",
            entry=entry.key if entry else "",
            discarded=call.key if is_discarded else "",
            group=record.start.key if record.start and call.kind == "children" else "",
        )


def _outcome(record: Record) -> int:
    """Return the bit of a record's last entry, or 0 if the call has not ended."""
    return record.end.bit if record.end else 0


def _inner_failures(history: History, entry: Entry) -> int:
    """Return the failures with which the code inside a failed step ended. A replay does not reach them."""
    assert isinstance(entry.event, CallEvent)
    inner = history.inside(entry.event.call.key)
    last = inner[-1].end if inner else None
    if last is None or not last.bit & history.all_failures:
        return 0
    return last.bit | _inner_failures(history, last)


def _unrecovered(
    error: BaseException, recorded: Container[int], passing: Collection[int] = ()
) -> Iterator[BaseException]:
    """Yield an exception and those that it replaced, but not one whose fallback raised it.

    Args:
        error: The exception that has ended the function.
        recorded: The ids of the exceptions that came from calls.
        passing: The ids of the exceptions whose handlers could not have recovered.
    """
    todo = [error]
    visited = set()
    while todo:
        current = todo.pop()
        if id(current) in visited:
            continue
        visited.add(id(current))
        yield current
        todo += current.exceptions if isinstance(current, BaseExceptionGroup) else ()
        todo += filter(None, [current.__cause__])
        if context := current.__context__:
            is_replaced = id(current) not in recorded and _is_raised_by_handler(current, context)
            if is_replaced or id(context) in passing:
                todo.append(context)


def _is_raised_by_handler(error: BaseException, handled: BaseException) -> bool:
    """Return True if `error` comes from a `raise` statement in the function that caught `handled`."""
    last = error.__traceback__
    caught = handled.__traceback__
    while last and last.tb_next:
        last = last.tb_next
    if last is None or caught is None or last.tb_frame is not caught.tb_frame:
        return False
    return last.tb_frame.f_code.co_code[last.tb_lasti] == dis.opmap["RAISE_VARARGS"]
