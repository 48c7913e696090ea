"""Match tasks against a `TaskFilter`.

The conditions on queue, kind, state, effect class, labels and id prefix use database indexes. The other
conditions are checked by scanning a limited number of tasks.

The store has a task for each try of a retried task, but a listing can show and count it once. The latest try
that was not cancelled then stands for the task. Cancelling a retry therefore brings the failure back, as it
does in `failures`.

All tries of a task form its *lineage*. A task's `serial` is its row id, and its `brief` is its input. A
*suspended* task is stored as ready, but waits for something such as a timer or a message.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from msgspec import Struct, field

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.limits import INTEGER_MAX, TASKS_SCANNED_MAX, VERIFY_BYTES_PAGE
from tessera.core.names import CLEANUP_PREFIX, EFFECT_RANK, ERROR_CAUSE
from tessera.core.runtime import Runtime
from tessera.core.states import CANCELLED, DEAD, FAILED, READY, STATE_NUMBER, STATES, WAITING
from tessera.core.task_addresses import agent_name
from tessera.core.text import label_text
from tessera.core.timestamps import parse_time
from tessera.monitoring.triage.models import TaskFilter
from tessera.monitoring.triage.rows import HandledTasks
from tessera.queue.rows import TaskRow
from tessera.queue.state import label_index, tasks
from tessera.queue.state.lineages import Lineages, successors
from tessera.queue.waits.suspensions import wait_reasons
from tessera.storage.port import Transaction

TEXT_SCANNED_BYTES_MAX: Final = 32 << 20  # briefs and outputs scanned by a text search
# Rows per read; the first is small because it often fills the page.
_FIRST_CHUNK = 200
_CHUNK = 2_000
_ID_WORD_CHARS_MIN = 8  # the shortest search word that is matched against task ids
# To count retried tasks once, this many are examined per lane (queue, kind and effect class) and state,
# newest first. Older tries count as separate tasks.
TASKS_CHECKED_MAX: Final = 20_000
# Finds the cause id that a worker has put in the JSON output of a failure.
_REPORTED: Final = re.compile(rb'"%b":"([0-9a-f]{12})"' % ERROR_CAUSE.encode())


class TaskScan:
    """A search for tasks that match a filter and that the caller can read.

    It scans a limited number of tasks, newest first by default. With `once`, only one try of a retried task
    can match.
    """

    def __init__(
        self,
        tx: Transaction,
        caller: Caller,
        request: TaskFilter,
        *,
        oldest_first: bool = False,
        once: bool = False,
    ) -> None:
        self._tx = tx
        self._request = request
        self._oldest_first = oldest_first
        self._once = once
        self._queues = tasks.queue_filter(tx, caller, request.queue)
        self._states = range(len(STATES)) if request.state is None else [STATE_NUMBER[request.state]]
        # Whether suspended tasks, which are stored as ready, are added to the stored state or taken from it.
        self._adds_suspended = request.as_shown and request.state == "waiting"
        self._omits_suspended = request.as_shown and request.state == "ready"
        self._effect = None if request.effect_class is None else EFFECT_RANK[request.effect_class]
        self._since = parse_time(request.since, "since")
        self._until = parse_time(request.until, "until")
        self._error = None if request.error is None else request.error.casefold()
        self._words = [] if request.text is None else request.text.casefold().split()
        self._labels = label_text.of_filter(request.labels)
        # A workspace's API keys may read a brief only under a lease.
        self._reads_briefs = caller.workspace_id is None
        self._bytes = 0
        self.scanned = 0
        self.last: TaskRow | None = None  # the last task scanned
        self.ended = False  # whether all tasks have been scanned

    @property
    def by_index(self) -> bool:
        """True if the matching tasks can be counted from an index alone."""
        request = self._request
        conditions = (
            self._since,
            self._until,
            self._error,
            request.worker,
            request.cause,
            request.min_priority,
            request.max_priority,
            request.id_prefix,
        )
        return (
            not self._words
            and not (request.unresolved or request.runs)
            and len(self._labels) <= 1
            and all(condition is None for condition in conditions)
        )

    def count(self) -> int:
        """Count the matching tasks with a database index, without scanning.

        The count is correct only if `self.by_index` is true. Conditions that need a scan, such as text
        search, are ignored.
        """
        conditions = self._index_conditions() | {"label": next(iter(self._labels), None)}
        count: int = self._tx.one("count_labelled" if self._labels else "count_tasks_of", **conditions).value
        if self._adds_suspended:
            count += self._tx.one("count_suspended", **conditions).value
        elif self._omits_suspended:
            count -= self._tx.one("count_suspended", **conditions).value
        if self._once:
            handled = _count_handled(self._tx, **conditions)
            count -= handled.dead.total() + handled.cancelled.total()
        return count

    def after(self, last: int | None) -> Iterator[TaskRow]:
        """Yield the matching tasks that come after the row id `last`.

        To bound its cost, the scan stops after a fixed number of tasks or bytes. Afterwards, `self.ended` is
        True if the scan reached the last task.
        """
        size = _FIRST_CHUNK
        step = VERIFY_BYTES_PAGE if self._words else _CHUNK
        while self.scanned < TASKS_SCANNED_MAX and self._bytes < TEXT_SCANNED_BYTES_MAX:
            rows = self._rows(last, size)
            for start in range(0, len(rows), step):
                chunk = rows[start : start + step]
                matches = self._matching(chunk)
                for row in chunk:
                    self.scanned += 1
                    self.last = row
                    if row.serial in matches:
                        yield row
                if self._bytes >= TEXT_SCANNED_BYTES_MAX:
                    break
            else:
                if len(rows) < size:
                    self.ended = True
                    return
                size = _CHUNK
            last = rows[-1].serial if self.last is None else self.last.serial

    def _rows(self, last: int | None, size: int) -> list[TaskRow]:
        conditions = self._index_conditions()
        prefix = self._request.id_prefix
        if prefix is not None:
            if self._adds_suspended:
                conditions["states"] = json_text([READY, WAITING])
            return self._tx.all("tasks_with_prefix", prefix=prefix, after=last or 0, limit=size, **conditions)
        rows = self._in_stored_states(last, size)
        if not self._adds_suspended:
            return rows
        conditions["label"] = next(iter(self._labels), None)
        direction = 1 if self._oldest_first else -1
        after = -INTEGER_MAX if last is None else last * direction
        suspended_serials = self._tx.all(
            "suspended_page", direction=direction, after=after, limit=size, **conditions
        )
        suspended = tasks.numbered(self._tx, {row.value for row in suspended_serials}).values()
        return sorted([*rows, *suspended], key=lambda row: row.serial * direction)[:size]

    def _in_stored_states(self, last: int | None, size: int) -> list[TaskRow]:
        lanes = self._index_conditions()
        if self._labels:
            return label_index.candidates(
                self._tx, self._labels, lanes, last, size, oldest_first=self._oldest_first
            )
        if self._oldest_first:
            return self._tx.all("earliest_tasks_of", after=last or 0, limit=size, **lanes)
        before = INTEGER_MAX if last is None else last
        conditions = (self._request.state, self._request.kind, self._effect, self._queues)
        if all(condition is None for condition in conditions):
            return self._tx.all("latest_tasks", before=before, limit=size)
        return self._tx.all("latest_tasks_of", before=before, limit=size, **lanes)

    def _index_conditions(self) -> dict[str, object]:
        """Return the statement parameters for the conditions that an index can check."""
        return dict(
            queues=self._queues,
            states=json_text([*self._states]),
            kind=self._request.kind,
            effect=self._effect,
            now=self._tx.now,
            awake_at=self._tx.now if self._omits_suspended else None,
        )

    def _matching(self, rows: Sequence[TaskRow]) -> set[int]:
        """Return the serials (row ids) of the tasks that match the filter.

        The cheapest conditions are checked first.
        """
        remaining = [row for row in rows if self._fits(row) and label_text.has_all(row.labels, self._labels)]
        if self._adds_suspended or self._omits_suspended:
            waiting = wait_reasons(self._tx, remaining)
            remaining = [row for row in remaining if (row.serial in waiting) == self._adds_suspended]
        if self._once:
            hidden = _replaced_tries(self._tx, [row.serial for row in remaining if row.state in FAILED])
            remaining = [row for row in remaining if row.serial not in hidden]
        if self._request.runs:
            remaining = _runs(self._tx, [row for row in remaining if row.parent is None])
        if remaining and self._request.cause is not None:
            remaining = self._with_cause(remaining, self._request.cause)
        if remaining and self._request.unresolved:
            requeued = successors(self._tx, remaining)
            remaining = [row for row in remaining if row.serial not in requeued and not _dismissed(row)]
        if remaining and self._request.worker is not None:
            workers = worker_names(self._tx, remaining)
            remaining = [row for row in remaining if self._is_by(row, workers.get(row.serial))]
        if remaining and self._words:
            texts = self._texts(remaining)
            remaining = [row for row in remaining if all(self._has(texts, row, word) for word in self._words)]
        return {row.serial for row in remaining}

    def _is_by(self, row: TaskRow, worker: str | None) -> bool:
        queue = tasks.queue_of(self._tx, row).name
        return worker is not None and self._request.worker in (worker, agent_name(worker, row.task_id, queue))

    def _fits(self, row: TaskRow) -> bool:
        return (
            _between(row.updated_at, self._since, self._until)
            and _between(row.priority, self._request.min_priority, self._request.max_priority)
            and (self._error is None or self._error in (row.last_error or "").casefold())
        )

    def _with_cause(self, rows: list[TaskRow], cause: str) -> list[TaskRow]:
        """Return the dead tasks in `rows` whose error has the fingerprint `cause`, by its text or its place.

        Tasks that an open alert lists under `cause` also match. This keeps alerts working after an upgrade
        changes how fingerprints are computed.
        """
        from tessera.core.error_causes import cause_of

        dead = [row for row in rows if row.state == DEAD]
        errors = {row.serial: row.last_error for row in dead if cause_of(row.last_error) != cause}
        other_causes = {
            serial for serial, reported in causes_of(self._tx, errors).items() if reported != cause
        }
        if other_causes:
            alerted = self._tx.all("alerted_with_cause", cause=cause, serials=json_text(sorted(other_causes)))
            other_causes -= {row.value for row in alerted}
        return [row for row in dead if row.serial not in other_causes]

    @staticmethod
    def _has(texts: dict[int, str], row: TaskRow, word: str) -> bool:
        """Return True if `word` occurs in the task's searchable text (its input, output, notes and so on).

        Words of 8 or more characters are also searched for in the task id.
        """
        return word in texts[row.serial] or (
            len(word) >= _ID_WORD_CHARS_MIN and word in row.task_id.casefold()
        )

    def _texts(self, rows: Sequence[TaskRow]) -> dict[int, str]:
        """Return each task's searchable text, casefolded and keyed by the task's serial (row id)."""
        serials = json_text([row.serial for row in rows])
        texts = {row.serial: [row.kind, row.last_error, row.park_reason, row.cancel_reason] for row in rows}
        documents = [
            (entry.serial, entry.text)
            for name in ("last_outputs", "notes_of_tasks")
            for entry in self._tx.all(name, serials=serials)
        ]
        if self._reads_briefs:
            documents += [(entry.serial, entry.brief) for entry in self._tx.all("briefs_of", serials=serials)]
        for serial, document in documents:
            self._bytes += len(document or b"")
            texts[serial].append((document or b"").decode(errors="replace"))
        return {serial: "\n".join(filter(None, parts)).casefold() for serial, parts in texts.items()}


def worker_names(tx: Transaction, rows: Sequence[TaskRow]) -> dict[int, str]:
    """Return the name of each task's worker, keyed by the task's serial (row id).

    The worker is the lease holder. For a task without a lease, it is the worker that submitted the last
    result.
    """
    serials = [row.serial for row in rows if row.attempts and row.worker is None]
    last = tx.all("last_workers", serials=json_text(serials)) if serials else []
    held = {row.serial: row.worker for row in rows if row.worker is not None}
    return {**{entry.serial: entry.worker for entry in last}, **held}


def _runs(tx: Transaction, rows: Sequence[TaskRow]) -> list[TaskRow]:
    """Return the tasks that no requeue has replaced, and that do not clean up after another."""
    lineages = Lineages(tx, (row.serial for row in rows if row.state in FAILED or row.requeued_from))
    current = (row for row in rows if lineages.current(row.serial) == row.serial)
    return [row for row in current if not lineages.original_id(row).startswith(CLEANUP_PREFIX)]


def _between(value: int, low: int | None, high: int | None) -> bool:
    return (low is None or value >= low) and (high is None or value <= high)


def _dismissed(row: TaskRow) -> bool:
    """Return True if the task is dead and a user has marked it as needing no attention."""
    return row.state == DEAD and row.cancel_reason is not None


class Handled(Struct, frozen=True):
    """The numbers of replaced tries, dead or cancelled, and of dismissed tasks, by queue."""

    dead: Counter[str] = field(default_factory=Counter)
    cancelled: Counter[str] = field(default_factory=Counter)
    dismissed: Counter[str] = field(default_factory=Counter)


def _replaced_tries(tx: Transaction, serials: Collection[int]) -> set[int]:
    """Return those of the dead or cancelled tasks in `serials` that another try stands for."""
    lineages = Lineages(tx, serials)
    return {serial for serial in serials if _shown_try(lineages, serial) != serial}


def _count_handled(tx: Transaction, **filters: object) -> Handled:
    """Count the replaced tries and dismissed tasks. `filters` are the parameters of `handled_tasks`."""
    rows: list[HandledTasks] = tx.all("handled_tasks", limit=TASKS_CHECKED_MAX, **filters)
    hidden = _replaced_tries(tx, [row.undecided for row in rows if row.undecided is not None])
    handled = Handled()
    for row in rows:
        if row.is_replaced or row.undecided in hidden:
            counts = handled.dead if row.state == DEAD else handled.cancelled
            counts[row.name] += row.number
        elif row.is_dismissed:
            handled.dismissed[row.name] += row.number
    return handled


def all_handled(tx: Transaction, runtime: Runtime, caller: Caller, request: None) -> Handled:
    """Count the replaced tries and dismissed tasks of every queue."""
    return _count_handled(
        tx, states=json_text(sorted(FAILED)), queues=None, kind=None, effect=None, label=None
    )


def _shown_try(lineages: Lineages, serial: int) -> int:
    uncancelled = [member.serial for member in lineages.members(serial) if member.state != CANCELLED]
    return max(uncancelled or lineages.serials(serial))


def causes_of(tx: Transaction, errors: Mapping[int, str | None]) -> dict[int, str]:
    """Return the cause id of each task in `errors`, which has their last errors by serial."""
    if not errors:
        return {}
    from tessera.core.error_causes import cause_of  # imported lazily: its patterns compile slowly

    rows = tx.all("failure_outputs", serials=json_text(sorted(errors)))
    reported = {row.serial: match[1].decode() for row in rows if (match := _REPORTED.search(row.text))}
    return {serial: reported.get(serial) or cause_of(error) for serial, error in errors.items()}
