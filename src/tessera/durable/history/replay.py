"""Match the calls of this run with those that earlier runs recorded, and detect changed code.

A *call* is a step or a wait, and its *place* is its position in its branch (an asyncio task or thread). A
call *claims* the record that it matches. The program can also identify a call by an `explicit` key.

A call normally takes the record at its place. Otherwise it is held until the replay can get no further, and
then takes a record with the same name and inputs. If there is none, the call is new, unless it has replaced a
recorded call.
"""

from __future__ import annotations

import heapq
import math
from collections import defaultdict, deque
from collections.abc import Callable, Container, Iterable
from typing import Final, Literal

from tessera.durable.history.calls import Call
from tessera.durable.history.entries import Diverged
from tessera.durable.history.log import History, Record
from tessera.durable.inputs.comparison import ARGUMENTS, FUNCTION, cause_of, phrase

_AFTER_KEYS: Final = ". If it follows a loop whose calls have keys, give it a key too"
NAMED_DIFFERENCES_MAX: Final = 5
OnChange = Literal["fail", "rerun", "reuse"]
Excuse = Callable[[Record], bool]  # True if the record's branch is delayed, and may still make the call


class Replay:
    """The recorded calls of the task function, or of one step. Hold `History.lock` to use it.

    Attributes:
        unclaimed: The steps and waits with entries that this run has not reached, oldest first.
        has_skipped: True once the replay has continued without a recorded call.
        delivered: The position of the entry that the function received last.
    """

    def __init__(
        self,
        history: History,
        outer: str = "",
        live_labels: Container[str] = (),
        on_change: OnChange = "fail",
    ) -> None:
        self._reruns = on_change == "rerun"
        self._history = history
        self._outer = outer
        self._live_labels = live_labels
        records = sorted(history.inside(outer), key=lambda record: record.index)
        self._earlier = records
        self._missing = deque(record for record in records if record.first)
        self.unclaimed = {record: None for record in self._missing if record.identity.kind != "timer"}
        self.delivered = -1
        self.has_skipped = False
        self._claimed: dict[Record, str] = {}  # with the ordinal of the call
        self._reused: dict[tuple[str, str], Record] = {}
        self._index: defaultdict[tuple[str, ...], dict[Record, None]] = defaultdict(dict)
        # Only a search needs the index, and a replay in the original order makes none.
        self._unindexed = dict.fromkeys([*self._missing, *records])

    def expected(self) -> Record | None:
        """Return the first recorded call that this run has neither made nor skipped."""
        while self._missing and self._missing[0] in self._claimed:
            self._missing.popleft()
        return self._missing[0] if self._missing else None

    def first_missing(self) -> float:
        """Return the position of the first entry whose call this run has not made, or infinity."""
        record = self.expected()
        return record.index if record else math.inf

    def skip_to(self, index: float) -> None:
        """Stop expecting the calls that were recorded before a position. They can still be matched."""
        while self.first_missing() < index:
            self.has_skipped = True
            self._missing.popleft()

    def match(self, call: Call) -> bool:
        """Give a call the record that has its key, or its place and inputs. Return False if there is none."""
        legacy = self._history.records.get(call.legacy_key)
        if legacy and not legacy.identity.exact and self._claim_first(call, [legacy]):
            return True
        if not (self._index or self._unindexed):
            return False
        if not self.has_skipped and (record := self.expected()) and call.is_at(record):
            is_same = (record.identity.explicit, record.identity.exact) == (call.explicit, call.inputs.exact)
            if is_same and self._claim_first(call, [record]):
                return True
        if self._claim_first(
            call, (candidate for candidate in self.keyed(call) if self._fits_key(call, candidate))
        ):
            return True
        placed = self._at_place(call)
        if self._claim_first(
            call, (candidate for candidate in placed if candidate.identity.exact == call.inputs.exact)
        ):
            return True
        if runs := {_run(candidate) for candidate in self._named(call, call.inputs.exact)}:
            # A better match shows that the order has changed, unless a value has changed between two runs.
            surroundings = call.inputs.surroundings
            placed = [
                candidate
                for candidate in placed
                if _run(candidate) not in runs
                and surroundings
                and surroundings.differences(candidate.identity.check or {})
            ]
        return self._claim_first(call, (candidate for candidate in placed if self._fits(call, candidate)))

    @property
    def is_empty(self) -> bool:
        """True if there are no records that a call could match or replace, as in a first run."""
        return not (self.unclaimed or self._index or self._unindexed or self._reused)

    def search(self, call: Call, is_excused: Excuse = lambda record: False) -> bool:
        """Give a call a record from another place that has the same name and inputs."""
        if not (self._index or self._unindexed):
            return False
        others = self._find("keyless" if call.explicit else "name", call.kind, call.name, call.group)
        for records in (self._named(call, call.inputs.exact), others):
            matching = (each for each in records if not (self.differences(call, each) or is_excused(each)))
            if self._claim_first(call, matching):
                return True
        return False

    def match_shifted(self, timer: Call) -> bool:
        """Give a timer the first missing record, if that is the same timer at another position."""
        record = self.expected()
        if record is None:
            return False
        branch = timer.branch
        is_same = (record.name, record.identity.branch) == (timer.name, branch.label)
        return branch.is_shifted and is_same and self._claim_first(timer, [record])

    def reuse(self, call: Call) -> bool:
        """Give a call the record that has its name and place, although the inputs differ."""
        if (call.name, call.inputs.exact) in self._reused:
            return False
        if not self._claim_first(call, self.reusable(call)):
            return False
        assert call.record is not None
        self._reused[call.name, call.identity.exact] = call.record
        return True

    def reusable(self, call: Call) -> list[Record]:
        """Return the records that have a call's key, or else its name and place and not another key."""
        if keyed := self.keyed(call):
            return keyed
        # The first format recorded no branches, and no ids of children.
        is_plain = call.branch.parent is None and call.kind != "children"
        legacy = [
            record for record in self._named(call, "") if is_plain and record.identity.ordinal == call.ordinal
        ]
        return [record for record in self._at_place(call) or legacy if not _has_other_key(call, record)]

    def keyed(self, call: Call) -> list[Record]:
        """Return the unclaimed records that have a call's key, newest first."""
        return [*self._find("key", call.kind, call.group, call.explicit)][::-1] if call.explicit else []

    def replaced_inside(self, call: Call) -> Record | None:
        """Return the record of an unmatched call inside a step that has the same key or arguments.

        The code inside a step is free to change, so any other call is new.
        """
        rewrites = self._history.rewrites(call.kind)
        for record in self.reusable(call):
            old = record.identity
            is_same = call.explicit or not call.inputs.difference(old.exact, old.check, rewrites)
            if is_same and record.first and not self._history.is_retryable(record.first):
                return record
        return None

    def replaced_by(
        self, call: Call, before: float = math.inf, is_excused: Excuse = lambda record: False
    ) -> Record | None:
        """Return a recorded call that an unmatched call seems to have replaced, or None if it is new."""
        if taken := self._reused.get((call.name, call.inputs.exact)):  # another call has this one's result
            return taken
        if keyed := self.keyed(call):
            return keyed[0]
        first_conflict = None
        for record in self._rivals(call):
            if record.index >= before:
                break
            if self._conflicts(call, record) and not is_excused(record):
                if record.name == call.name:
                    return record
                first_conflict = first_conflict or record
        return first_conflict

    def differences(self, call: Call, record: Record) -> dict[str, str]:
        """Name the inputs that differ from a record's, by cause, unless an operator has accepted that."""
        history = self._history
        inputs = call.inputs
        recorded = record.identity
        if recorded.exact == inputs.exact or call.kind == "sleep":  # it keeps its deadline at any length
            return {}
        text_by_cause = {}
        rotated = call.rotated(recorded)
        arguments = cause_of(call.name, ARGUMENTS)
        if not recorded.exact:
            text_by_cause[arguments] = "an argument"
        elif argument := inputs.difference(recorded.exact, recorded.check, history.rewrites(call.kind)):
            is_renamed = argument == FUNCTION and call.explicit and call.explicit == recorded.explicit
            if not (is_renamed or ARGUMENTS in rotated):
                text_by_cause[arguments] = argument
        if inputs.surroundings and recorded.check:
            for label in inputs.surroundings.differences(recorded.check):
                if label not in rotated:
                    text_by_cause[cause_of(call.name, label)] = phrase(label)
        return {
            cause: text
            for cause, text in text_by_cause.items()
            if history.decisions.by_cause.get(cause) != "reuse"
        }

    def closest(self, call: Call, placed: Record) -> Record:
        """Return the record with the fewest differences, which is `placed` unless the order has changed."""
        others = (record for record in self._named(call) if record.first and not _has_other_key(call, record))
        return min([placed, *others], key=lambda record: len(self.differences(call, record)) or math.inf)

    def may_rerun(self, record: Record, *, has_same_arguments: bool) -> bool:
        """Return True if a call may run in place of a recorded one."""
        if record.index < self._history.decisions.rerun_before:
            return True
        # Captured data that differs again after a rerun differs on every run.
        is_endless = has_same_arguments and record.index > self._history.diverged_at >= 0
        return self._reruns and not is_endless

    def describe_change(self, call: Call, replaced: Record) -> str:
        """Describe how a call differs from the recorded one that it has replaced."""
        if replaced.name != call.name and replaced not in self.keyed(call):
            change = f"it was {replaced.name!r} and is now {call.name!r}"
            if replaced.identity.item and not call.explicit:
                change += _AFTER_KEYS
        else:
            inputs = [*dict.fromkeys(self.differences(call, replaced).values())][:NAMED_DIFFERENCES_MAX]
            details = ", ".join(f"{name} differs" for name in inputs)
            change = f"{call.name!r} now has " + (
                f"other inputs ({details})" if inputs else "another key or place"
            )
        where = f"step {call.ordinal}" + (" of a concurrent branch" if call.branch.label else "")
        return f"{where} has changed since an earlier attempt: {change}"

    def diverge(self, replaced: Record) -> None:
        """Accept that a recorded call was replaced, also on later replays."""
        if replaced.index > self._history.diverged_at:
            self._history.append(Diverged())

    def begin(self, call: Call) -> None:
        """Prepare the record of a call that is about to run, creating it if the call is new."""
        history = self._history
        record = call.record
        if record is None or record.start is None:
            key = call.legacy_key if record is None else record.identity.key
            if record is None and (not key or key in history.records):
                key = history.new_key(call.base_key(self._outer))
            call.record = history.record_of(call.identify(key, self._outer), call.name)

    def is_in_place(self, record: Record) -> bool:
        """Return True if this run has made a recorded call at its original position."""
        return self._claimed.get(record) == record.identity.ordinal

    def left_out(self) -> set[Record]:
        """Return the calls of earlier runs that this run has not made, including those that have failed."""
        return {record for record in self._earlier if record not in self._claimed}

    def is_unreached(self, label: str) -> bool:
        """Return True if a call with `label` has an entry, and this run has not made it."""
        return any(record.first for record in self._find("label", label))

    def _rivals(self, call: Call) -> Iterable[Record]:
        """Return the unclaimed records that a call might have replaced, oldest first.

        Another key for another item is a new call. Another key for the same item may be a random key.
        """
        if not (call.item and self.unclaimed):
            return self.unclaimed
        groups = self._find("item", ""), self._find("item", call.stored_item)
        unclaimed = (filter(self.unclaimed.__contains__, group) for group in groups)
        return heapq.merge(*unclaimed, key=lambda record: record.index)

    def _conflicts(self, call: Call, record: Record) -> bool:
        """Return True if the function should have made a recorded call before this one, or in its place."""
        first = record.first
        is_ahead = record.index > call.after
        if first is None or self._history.is_retryable(first):
            return False
        is_namesake = record.name == call.name and call.kind != "sleep"
        if first.is_legacy:  # without an ordinal, it may have been made inside a step
            return is_ahead and (is_namesake or bool(record.identity.ordinal))
        return is_ahead or (is_namesake and record.index > self._history.diverged_at)

    def _fits(self, call: Call, record: Record) -> bool:
        if record.first is None:  # only its idempotency key is at stake
            return record.identity.key.startswith(call.base_key(self._outer))
        return not self.differences(call, record)

    def _fits_key(self, call: Call, record: Record) -> bool:
        outcome = record.end if call.kind == "step" else record.first
        return outcome is None or self._history.is_retryable(outcome) or not self.differences(call, record)

    def _at_place(self, call: Call) -> list[Record]:
        """Return the records at a call's position in its branch, even if that was renamed."""
        place = call.kind, call.name, call.group, call.ordinal
        by_path = self._find("path", call.branch.path, *place)
        renamed = (record for record in by_path if record.identity.branch not in self._live_labels)
        return [*[*self._find("branch", call.branch.label, *place)][::-1], *renamed]  # a rerun comes first

    def _named(self, call: Call, *exact: str) -> Iterable[Record]:
        return self._find("name", call.kind, call.name, call.group, *exact)

    def _find(self, *key: str) -> Iterable[Record]:
        """Return the unclaimed records under one of the `_index_keys`."""
        for record in self._unindexed:
            for index_key in _index_keys(record):
                self._index[index_key][record] = None
        self._unindexed.clear()
        return self._index.get(key, ())

    def _claim_first(self, call: Call, records: Iterable[Record]) -> bool:
        """Give a call the first record that it adopts. Outdated records before that one are discarded."""
        tried = []
        for record in records:
            if record not in self._claimed and not _has_other_key(call, record):
                tried.append(record)
                if call.adopt(record, self._history):
                    break
        for record in tried:
            self._claimed[record] = call.ordinal
            call.branch.is_shifted |= record.identity.ordinal != call.ordinal
            self.unclaimed.pop(record, None)
            self._unindexed.pop(record, None)
            for key in _index_keys(record) if self._index else ():
                self._index[key].pop(record, None)
        return call.record is not None


def _has_other_key(call: Call, record: Record) -> bool:
    return bool(call.explicit) and record.identity.explicit not in ("", call.explicit)


def _run(record: Record) -> str:
    """Return the id of the run that recorded a call."""
    return record.first.key.partition(".")[0] if record.first else ""


def _index_keys(record: Record) -> list[tuple[str, ...]]:
    """Return the keys under which `Replay._find` lists a record. Each starts with the kind of lookup."""
    call = record.identity
    name = call.kind, record.name, call.group
    keys = [("name", *name), ("name", *name, call.exact), *(("label", label) for label in call.labels)]
    if call.exact:
        keys += [("branch", call.branch, *name, call.ordinal), ("path", call.path, *name, call.ordinal)]
    if call.explicit:
        keys.append(("key", call.kind, call.group, call.explicit))
    else:
        keys.append(("keyless", *name))
    keys.append(("item", call.item))
    return keys
