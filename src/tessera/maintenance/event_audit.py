"""Check the event log against the allowed transitions between task states, without any I/O.

One event does not always determine a task's state. For example, a new task may be ready or waiting. The audit
therefore tracks a set of possible states for each task.

Retention may have removed events, and the store counts how many. The gaps in the sequence numbers must add up
to that count. If a task's first event was removed, its remaining transitions are checked, but its numbers of
attempts and failures are not. Events expire by queue, so a task that has changed queues may have lost any of
its events. Its transitions are not checked.

A serial is a task's row number, and a park is a wait for human input.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Set

from msgspec import Struct

from tessera.core.names import EVENT_NUMBER, EVENT_TYPES
from tessera.core.states import DONE, LEASED, STATES, TASK
from tessera.maintenance.rows import EventToCheck, TaskToCheck

_FAILING = "failing"  # an attempt has ended without success, and the next event says what follows
_NOTHING = "not yet created"
_AUDIT_STATES = (*STATES, _FAILING, _NOTHING)
_BIT = {name: 1 << position for position, name in enumerate(_AUDIT_STATES)}
_ANY_STATE = -1  # all bits set


def _rules() -> dict[int, tuple[int, int]]:
    """Map each event type to the task states that are possible before and after it, as bitmasks."""
    rules: dict[str, tuple[int, int]] = {}
    for (before, after), events in TASK.items():
        source = _BIT[_NOTHING if before is None else STATES[before]]
        for event in events:
            previous, possible = rules.get(event, (0, 0))
            rules[event] = previous | source, possible | _BIT[STATES[after]]
    leased = _BIT[STATES[LEASED]]
    failing = _BIT[_FAILING]
    rules["heartbeat"] = rules["renewed"] = leased, leased
    rules["failures_reset"] = _ANY_STATE, _ANY_STATE
    rules["lease_lapsed"] = leased, failing
    rules["submitted"] = leased, _BIT[STATES[DONE]] | failing
    rules["imported"] = _BIT[_NOTHING], sum(_BIT[state] for state in STATES)
    # These can follow a failed submit or an expired lease.
    for event in ("retry_scheduled", "dead_lettered", "released"):
        rules[event] = rules[event][0] | failing, rules[event][1]
    return {EVENT_NUMBER[event]: rule for event, rule in rules.items()}


_RULES = _rules()
_CLAIMED, _RENEWED, _SUBMITTED = (EVENT_NUMBER[name] for name in ("claimed", "renewed", "submitted"))
_IMPORTED = EVENT_NUMBER["imported"]
_REQUEUED = EVENT_NUMBER["requeued"]
_PARKED = EVENT_NUMBER["parked"]
_RESTORED = EVENT_NUMBER["store_restored"]
_FAILURES = EVENT_NUMBER["retry_scheduled"], EVENT_NUMBER["dead_lettered"]
_MAY_FAIL = _BIT[STATES[LEASED]] | _BIT[_FAILING]  # dead-lettering a ready task does not count as a failure


class _History(Struct, gc=False):
    """One task's history, as reconstructed from its events and results.

    `possible` is a bit set of the states that the task could be in, because events do not always determine
    the state.
    """

    possible: int = _BIT[_NOTHING]
    is_truncated: bool = False  # retention may have removed some of the task's events
    is_successor: bool = False  # created by a requeue, so it may have inherited parks
    imported: bool = False  # an imported task has no events from before the import
    claims: int = 0
    token: int = 0
    submits: int = 0
    failures: int = 0
    parks: int = 0
    results: int = 0
    successes: int = 0


class Audit:
    """Consistency check of tasks against their events and results.

    Pass in all events and results first, then the tasks. The methods yield the problems they find.
    """

    def __init__(self, removed: int, restores: Mapping[int, int], moved: Set[int]) -> None:
        """Start checking the event log.

        Args:
            removed: The number of events that retention deleted.
            restores: The jumps in event numbers that restoring a backup has caused. For example,
                `{9000: 41}` means that event 9000 directly follows event 41.
            moved: The serials of the tasks that have changed queues.
        """
        self._tasks: dict[int, _History] = {}
        self._removed = removed
        self._restores = restores
        self._may_have_gaps = moved if removed else frozenset[int]()
        self._missing = 0
        self._seq = 0
        self._at = 0

    def event(self, event: EventToCheck, *, task_was_removed: bool = False) -> Iterator[tuple[str, str]]:
        """Check that `event` validly follows the previous events, and yield any problems.

        This checks the event's number and timestamp, and the change to its task's state. A problem is a pair
        such as `("event 7", "is earlier than the event before it")`.
        """
        item = f"event {event.seq}"
        if self._removed:
            self._missing += self._restores.get(event.seq, event.seq - 1) - self._seq
        elif event.seq != self._seq + 1 and event.type != _RESTORED:  # a restore skips numbers on purpose
            yield item, f"follows event {self._seq}: the events in between are missing"
        if event.at < self._at:
            yield item, "is earlier than the event before it"
        self._seq = event.seq
        self._at = event.at
        if not 0 <= event.type < len(EVENT_TYPES):
            yield item, f"has an unknown type ({event.type})"
        elif task_was_removed:
            return
        elif event.task_id is not None and event.serial is None:
            yield item, f"refers to task {event.task_id}, which does not exist"
        elif event.serial is not None and event.type in _RULES:
            yield from self._apply(item, event, self._tasks.setdefault(event.serial, _History()))

    def gaps(self) -> Iterator[tuple[str, str]]:
        """Yield a problem if the number of missing events differs from the number deliberately deleted.

        Call this after `event()` has been called for every event.
        """
        if self._missing != self._removed:
            yield "log", f"is missing {self._missing} events, but retention removed {self._removed}"

    def result(self, serial: int, ok: bool) -> None:
        """Record a stored result of the task `serial`, for later comparison with the task's events."""
        history = self._tasks.setdefault(serial, _History())
        history.results += 1
        history.successes += ok

    def task(self, task: TaskToCheck) -> Iterator[tuple[str, str]]:
        """Compare a task's row with its events and results."""
        history = self._tasks.pop(task.serial, _History())
        item = f"task {task.task_id}"
        if self._removed and history.possible == _BIT[_NOTHING]:
            history.is_truncated = True  # retention removed all of its events
            history.possible = _ANY_STATE
        if task.serial in self._may_have_gaps:
            history.is_truncated = True
            history.possible = _ANY_STATE
        if not 0 <= task.state < len(STATES):
            yield item, f"has an unknown state ({task.state})"
            return
        state = STATES[task.state]
        if not history.possible & _BIT[state]:
            yield item, f"is {state}, but according to the event log it is {_state_names(history.possible)}"
        if history.imported:
            return
        if history.successes != (1 if task.state == DONE else 0):
            yield item, f"is {state} and has {history.successes} successful results"
        if history.is_truncated:
            return
        if task.attempts != history.claims:
            yield item, f"has {task.attempts} attempts, but the event log has {history.claims} claims"
        if task.failures != history.failures:
            yield item, f"has {task.failures} failures, but the event log has {history.failures}"
        has_inherited = task.parks > history.parks and history.is_successor
        if task.parks != history.parks and not (has_inherited or task.has_waits):
            yield item, f"has {task.parks} parks, but the event log has {history.parks}"
        if task.fencing_token < history.token:
            yield item, f"has fencing token {task.fencing_token}, but {history.token} was already issued"
        if history.results != history.submits:
            yield item, f"has {history.results} results, but the event log has {history.submits} submits"

    def _apply(self, item: str, event: EventToCheck, history: _History) -> Iterator[tuple[str, str]]:
        """Check that an event is a valid transition, and apply it to the task's history."""
        before, after = _RULES[event.type]
        name = EVENT_TYPES[event.type]
        if name == "failures_reset":  # the task keeps its state
            history.failures = 0
            return
        if self._removed and history.possible == _BIT[_NOTHING] and not before & history.possible:
            history.is_truncated = True
            history.possible = before
        if not before & history.possible and event.serial not in self._may_have_gaps:
            yield (
                item,
                f"({name}) is not valid for task {event.task_id}, which was {_state_names(history.possible)}",
            )
        if event.type in _FAILURES and history.possible & _MAY_FAIL:
            history.failures += 1
        history.possible = after
        history.imported = history.imported or event.type == _IMPORTED
        history.is_successor = history.is_successor or event.type == _REQUEUED
        history.submits += event.type == _SUBMITTED
        history.parks += event.type == _PARKED
        if event.type in (_CLAIMED, _RENEWED):
            history.claims += event.type == _CLAIMED
            token = event.fencing_token or 0
            if token <= history.token:
                yield (
                    item,
                    f"issues fencing token {token} for task {event.task_id} after token {history.token}",
                )
            history.token = max(token, history.token)


def _state_names(possible: int) -> str:
    return " or ".join(name for name in _AUDIT_STATES if possible & _BIT[name])
