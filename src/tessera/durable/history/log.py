"""`History`: a task's entries in order, and which of them a retry may withdraw.

An entry records something that happened to a *call*, that is, to a step or a wait of the task function. A
*failure* is an outcome that another attempt could improve: an exception, a timeout or a cancelled step. It is
*retryable* until an effect (a step, question or child task) has started in response to it. When the function
fails, its retryable failures are withdrawn, so that the next attempt makes those calls again.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final, Literal

from tessera import models
from tessera.core.names import DECISION_PREFIX
from tessera.durable.history.entries import (
    Amended,
    AttemptFailed,
    CallEvent,
    Cancelled,
    Continued,
    Diverged,
    Emitted,
    End,
    Entry,
    Event,
    Forked,
    Identity,
    Kind,
    Patched,
    Received,
    Refused,
    Relied,
    Retried,
    Returned,
    Started,
    Withdrawn,
)

_DISCARDED: Final = "discarded"  # in place of a call's group and inputs, so that no call matches its record
STOP_PREFIX: Final = "stopped:"
Remedy = Literal["reuse", "rerun"]
Rewrite = Mapping[str, str]  # texts in a call's inputs, each with the one that its record has instead


@dataclass(eq=False, slots=True)
class Record:
    """What the history knows about one call. Without a start or an end, the call has to run again."""

    identity: Identity
    name: str
    start: Entry | None = None
    end: Entry | None = None
    retries: int = 0
    missed: Entry | None = None  # a result that the function did not see, because it cancelled the call

    @property
    def first(self) -> Entry | None:
        """The call's earliest entry."""
        return self.start or self.end

    @property
    def is_discarded(self) -> bool:
        """True if a retry from the failure has forgotten the call."""
        return self.identity.group == _DISCARDED

    @property
    def index(self) -> int:
        """The position of the call's earliest entry, or -1 if it has none."""
        first = self.start or self.end
        return -1 if first is None else first.index


class History:
    """The entries of one task. Sets of entries are integers; see `Entry.bit`.

    Attributes:
        lock: Guards the history and its replays, because steps can run in threads.
        former_ids: The task's id, paired with each id that it had before a retry.
        accepted_texts: The texts whose change in a step's inputs an operator has accepted.
        decisions: What an operator has decided about earlier replays that stopped with `CodeChanged`.
        results: The outcomes of steps and children.
        retryable_failures: The failures that no effect relies on.
        all_failures: The failures, including the permanent and the withdrawn ones.
        discarded_children: The ids of the children of discarded calls.
        generation: How often the task has continued as new.
        has_progressed: True if a step or a child has succeeded since the last failed attempt.
        fruitless_attempts: The number of attempts in a row that have failed without such a success.
        diverged_at: The position at which `rerun_changed` last left the recorded path.
        received: The number of the last message that was taken from each mailbox.
        streamed: The stream id and name of each step that has emitted and has not been reset, by key.
    """

    def __init__(self, save: Callable[[Entry, dict[str, Any]], None]) -> None:
        """Create an empty history. `save` gives each new entry its key, and queues it for writing."""
        self.lock = threading.RLock()
        self.entries: list[Entry] = []
        self.records: dict[str, Record] = {}
        self.former_ids: list[tuple[str, str]] = []
        self.accepted_texts: dict[str, str] = {}
        self.decisions = Decisions()
        self.results = self.retryable_failures = self.all_failures = 0
        self.generation = self.fruitless_attempts = 0
        self.has_progressed = False
        self.diverged_at = -1
        self.received: dict[str, int] = {}
        self.streamed: dict[str, tuple[str, str]] = {}
        self.patches: dict[str, bool] = {}
        self.cancellation: Entry | None = None
        self.continuation: Entry | None = None
        self.discarded_children: set[str] = set()
        self._discarded_at: dict[str, int] = {}  # positions, by the call's key
        self._save = save
        self._by_key: dict[str, Entry] = {}
        self._by_outer: defaultdict[str, list[Record]] = defaultdict(list)
        self._occurrences: dict[str, int] = defaultdict(int)

    def load(self, entries: Iterable[Entry]) -> None:
        """Add the entries that earlier runs stored."""
        for entry in entries:
            self._apply(entry)
        for key, index in self._discarded_at.items():
            if self.results >> index:  # the run that recorded a later result has reset the step
                self.streamed.pop(key, None)

    def append(self, event: Event, name: str = "", output: Any = None, **columns: Any) -> Entry:
        """Add a new entry. `columns` are further fields for `record_steps`."""
        entry = Entry("", name or type(event).__name__.lower(), event, output)
        with self.lock:
            self._save(entry, columns)
            self._apply(entry)
        return entry

    def rewrites(self, kind: Kind) -> list[Rewrite]:
        """Return the replacements by which a call's inputs may differ from its record's.

        An operator's decision about one step's result does not extend to an answer or to a child's result.
        """
        rewrites = [{task_id: former_id} for task_id, former_id in self.former_ids]
        if kind == "step" and self.accepted_texts:
            return [*rewrites, *(each | self.accepted_texts for each in [{}, *rewrites])]
        return [*rewrites]

    def inside(self, outer: str) -> list[Record]:
        """Return the calls inside the step with the key `outer`, or the function's own calls for ""."""
        return self._by_outer.get(outer, [])

    def new_key(self, base: str) -> str:
        """Return `base` with the lowest unused number, which an interrupted step gets again on a replay."""
        while True:
            self._occurrences[base] += 1
            key = f"{base}.{self._occurrences[base]}"
            if key not in self.records:
                return key

    def record_of(self, identity: Identity, name: str) -> Record:
        """Return a call's record, creating it if necessary."""
        record = self.records.get(identity.key)
        if record is None:
            record = self.records[identity.key] = Record(identity, name)
            self._by_outer[identity.outer].append(record)
        record.identity = identity
        return record

    def members(self, bits: int) -> Iterator[Entry]:
        """Yield the entries in a set, newest first."""
        while bits:
            entry = self.entries[bits.bit_length() - 1]
            yield entry
            bits ^= entry.bit

    def bits(self, keys: Iterable[str]) -> int:
        """Return the set of the entries with these keys."""
        return sum(self._by_key[key].bit for key in keys if key in self._by_key)

    def is_retryable(self, entry: Entry) -> bool:
        """Return True if an entry is a failure that no effect relies on."""
        return bool(entry.bit & self.retryable_failures)

    def allow_retry(self, entry: Entry) -> None:
        """Make a failure retryable again, for the rest of this run."""
        self.retryable_failures |= entry.bit

    def rely_on(self, seen: int) -> None:
        """Make the retryable failures among `seen` permanent."""
        if bits := seen & self.retryable_failures:
            self.append(Relied([entry.key for entry in self.members(bits)]))

    def withdraw(self, bits: int) -> None:
        """Withdraw a set of entries, so that their calls run again."""
        if bits:
            self.append(Withdrawn([entry.key for entry in self.members(bits)]))

    def withdraw_failures_inside(self, outer: str) -> None:
        """Withdraw the retryable failures of the calls inside the step with the key `outer`."""
        outcomes = sum(record.end.bit for record in self.inside(outer) if record.end)
        self.withdraw(outcomes & self.retryable_failures)

    def _apply(self, entry: Entry) -> None:
        entry.index = len(self.entries)
        self.entries.append(entry)
        self._by_key[entry.key] = entry
        match entry.event:
            case End(call):
                self._apply_end(entry, self.record_of(call, entry.name))
            case Started(call):
                self.record_of(call, entry.name).start = entry
            case Retried(call):
                self.record_of(call, entry.name).retries += 1
                self.streamed.pop(call.key, None)
            case Emitted(key, step):
                self.streamed[key] = step, entry.name
            case Forked():
                self._fork(entry)
            case Amended(key, changes, lost, secrets) if isinstance(end := self._by_key[key].event, End):
                end.changes = changes
                end.lost = lost
                if secrets:
                    end.secrets = (end.secrets or {}) | secrets
            case Relied(keys):
                self.retryable_failures &= ~self.bits(keys)
            case Withdrawn(keys, discarded):
                for withdrawn in self.members(self.bits(keys)):
                    self._remove(withdrawn)
                for key in discarded:  # a clean-up task's calls have no record here
                    self._discard(self.records.get(key) or self.record_of(Identity(key), ""), entry.index)
            case AttemptFailed():
                self.fruitless_attempts = 0 if self.has_progressed else self.fruitless_attempts + 1
                self.has_progressed = False
            case Diverged():
                self.diverged_at = entry.index
            case Patched(name, applies):
                self.patches[name] = applies
            case Cancelled():
                self.cancellation = entry
                self.retryable_failures = 0
            case Continued(_, generation, received):
                self.received = dict(received)
                self.continuation = entry
                self.generation = generation
                self.has_progressed = True

    def _apply_end(self, entry: Entry, record: Record) -> None:
        record.missed = record.end if record.end and isinstance(record.end.event, Returned) else None
        record.end = entry
        record.retries = 0
        is_success = isinstance(entry.event, Returned)
        if not is_success:
            self.retryable_failures |= entry.bit
            self.all_failures |= entry.bit
            self.streamed.pop(record.identity.key, None)
        event = entry.event
        if isinstance(event, Received | Refused):
            self.received[event.mailbox] = event.number
        if record.identity.kind in ("step", "children") and not record.identity.outer:
            self.results |= entry.bit
            self.has_progressed |= is_success

    def _fork(self, entry: Entry) -> None:
        """Forget the retryable failures, the original task's waits, and the inside of the chosen step."""
        for failure in self.members(self.retryable_failures):
            self._remove(failure)
        ended = {key for key, record in self.records.items() if record.end}  # only their chunks were copied
        self.streamed = {key: step for key, step in self.streamed.items() if key in ended}
        inner = list(self.inside((entry.output or {}).get("call", {}).get("key") or "none"))
        for record in inner:  # the list grows
            record.end = None
            inner += self.inside(record.identity.key)
        for record in (each for each in self.records.values() if each.end is None):
            record.start = record.start if record.identity.kind == "sleep" else None
            record.retries = 0

    def _discard(self, record: Record, index: int) -> None:
        """Forget a call. Its key stays taken, so that the same call gets a new idempotency key."""
        call = record.identity
        if call.kind == "children" and record.start:
            self.discarded_children.update(record.start.output or ())
        record.start = record.end = record.missed = None
        record.identity = Identity(call.key, call.kind, outer=call.outer, group=_DISCARDED, exact=_DISCARDED)
        self._discarded_at[call.key] = index
        for inner in self.inside(call.key):
            self._discard(inner, index)

    def _remove(self, entry: Entry) -> None:
        self.retryable_failures &= ~entry.bit
        event = entry.event
        if isinstance(event, Received):
            self.received[event.mailbox] = min(self.received[event.mailbox], event.number - 1)
        if isinstance(entry.event, CallEvent):
            record = self.records[entry.event.call.key]
            record.end, record.missed = record.missed, None
            if record.identity.kind not in ("children", "step"):  # these keep their ids and keys
                record.start = None


class Decisions:
    """What an operator has decided about the replays of a task that stopped with `CodeChanged`.

    A worker records the causes of each stop, and a retry with `on_change` adds the decision after it.

    Why: docs/decisions/replay.md#stops

    Attributes:
        by_cause: The latest decision about each cause.
        reused_inputs: By key, the recorded inputs of the steps whose change was accepted, as `display.py`
            describes them.
        rerun_before: Calls that were recorded before this position may be replaced.
    """

    def __init__(self, rows: Iterable[models.Step] = ()) -> None:
        self.by_cause: dict[str, Remedy] = {}
        self.reused_inputs: dict[str, str] = {}
        self.rerun_before = 0
        stop = None
        for row in rows:
            if row.key.startswith(STOP_PREFIX):
                stop = row.output
            elif row.key.startswith(DECISION_PREFIX) and stop:
                self.by_cause |= dict.fromkeys(stop["causes"], row.output)
                if row.output == "rerun":
                    self.rerun_before = stop["entries"]
                else:
                    self.reused_inputs |= stop.get("inputs", {})
