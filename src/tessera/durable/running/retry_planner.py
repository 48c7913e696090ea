"""Record what `tessera retry --from-failure` must discard, when a task function fails.

The plan restores the history that the task would have had without its exception handlers.

Why: docs/decisions/waits.md#a-retry-from-the-failure-follows-a-plan
"""

from __future__ import annotations

import dis
from collections.abc import Collection, Container, Iterator

import msgspec

from tessera.durable.history import entries as events
from tessera.durable.history.log import History, Record
from tessera.durable.running.execution import EFFECTS, Execution
from tessera.queue.lineage.retry_plan import PLAN_PREFIX, Item, split


class RetryPlanner:
    """Divides the calls of a failed run into those that stay, run again, or are discarded."""

    def __init__(self, execution: Execution, error: BaseException) -> None:
        """Examine a run that has raised `error`, before its retryable failures are withdrawn."""
        self._execution = execution
        self._history = execution.history
        self._reactions = dict(execution.reactions)
        last_handlers = {id(each.handling): each for each in self._reactions.values()}
        passing = {handled for handled, each in last_handlers.items() if each.is_passing}
        errors = list(unrecovered(error, execution.errors, passing))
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
        failed = [each for each in self._history.records.values() if _outcome(each) & retried]
        items = [self._item(each) for each in failed if each not in self._discarded]
        return items + [self._item(each) for each in self._reactions if each in self._discarded]

    def _retried(self) -> int:
        """Return the failures to retry, and others that are permanent only because of discarded calls."""
        history = self._history
        candidates = 0
        for record in self._discarded:
            candidates |= self._reactions[record].seen
        for entry in history.entries[self._failed_at + 1 :]:
            if isinstance(entry.event, events.Abandoned):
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
    return record.end.bit if record.end else 0


def _inner_failures(history: History, entry: events.Entry) -> int:
    """Return the failures with which the code inside a failed step ended. A replay does not reach them."""
    assert isinstance(entry.event, events.CallEvent)
    inner = history.inside(entry.event.call.key)
    last = inner[-1].end if inner else None
    if last is None or not last.bit & history.all_failures:
        return 0
    return last.bit | _inner_failures(history, last)


def unrecovered(
    error: BaseException, recorded: Container[int], passing: Collection[int] = ()
) -> Iterator[BaseException]:
    """Yield an exception and those that it replaced, but not one whose fallback raised it.

    Args:
        error: The exception that has ended the function.
        recorded: The ids of the exceptions that came from calls.
        passing: The ids of the exceptions whose handlers could not have recovered.
    """
    todo = [error]
    found = set()
    while todo:
        each = todo.pop()
        if id(each) in found:
            continue
        found.add(id(each))
        yield each
        todo += each.exceptions if isinstance(each, BaseExceptionGroup) else ()
        todo += filter(None, [each.__cause__])
        if context := each.__context__:
            is_replaced = id(each) not in recorded and _is_raised_by_handler(each, context)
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
