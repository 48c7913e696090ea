"""Which tasks a filter means. What an index answers is asked of the index; the rest is looked for among the
newest tasks, a bounded number at a time.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.core.limits import INTEGER_MAX, TASKS_LOOKED_MAX, TEXT_LOOKED_BYTES_MAX, VERIFY_BYTES_PAGE
from tessera.core.names import EFFECT_RANK
from tessera.core.states import DEAD, STATE_NUMBER, STATES
from tessera.core.timestamps import instant_us
from tessera.lineage.lineages import successors
from tessera.queue import tasks
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction
from tessera.triage.causes import cause_of
from tessera.triage.models import TaskFilter

_FIRST_CHUNK, _CHUNK = 200, 2_000  # rows that are read at a time: a page is often full after the first
_ID_PART = 8  # characters of an id by which a task is found


def moment(stamp: str | None, field: str) -> int | None:
    """An instant of a request in microseconds since 1970; None stays None."""
    if stamp is None:
        return None
    try:
        return instant_us(stamp)
    except (ValueError, TypeError, OverflowError) as error:
        raise InvalidRequest(f"{field}: a time such as 2026-11-30T09:00:00Z") from error


class Meant:
    """The tasks that a filter means for a caller, newest first (or oldest), and how many were looked at for
    them.
    """

    def __init__(
        self, tx: Transaction, caller: Caller, ask: TaskFilter, *, oldest_first: bool = False
    ) -> None:
        self._tx, self._ask = tx, ask
        self._oldest_first = oldest_first
        self._queues = tasks.covered(tx, caller, ask.queue)
        self._states = range(len(STATES)) if ask.state is None else [STATE_NUMBER[ask.state]]
        self._effect = None if ask.effect_class is None else EFFECT_RANK[ask.effect_class]
        self._since, self._until = moment(ask.since, "since"), moment(ask.until, "until")
        self._error = None if ask.error is None else ask.error.casefold()
        self._words = [] if ask.text is None else ask.text.casefold().split()
        self._reads_briefs = (
            caller.workspace_id is None
        )  # a workspace's keys read a brief under its lease only
        self._bytes = 0
        self.looked = 0
        self.last: TaskRow | None = None  # that was looked at
        self.ended = False  # whether no task is left to look at

    @property
    def by_index(self) -> bool:
        """Whether an index alone knows the answer."""
        ask = self._ask
        asked = (
            self._since,
            self._until,
            self._error,
            ask.worker,
            ask.cause,
            ask.min_priority,
            ask.max_priority,
            ask.id_prefix,
        )
        return not self._words and not self._ask.unresolved and all(one is None for one in asked)

    def count(self) -> int:
        """How many there are, where an index knows it."""
        return int(self._tx.one("count_tasks_of", **self._lanes()).value)

    def after(self, last: int | None) -> Iterator[TaskRow]:
        """Those that follow a serial, as far as one look goes: `ended` says whether it went to the end."""
        size = _FIRST_CHUNK
        while self.looked < TASKS_LOOKED_MAX and self._bytes < TEXT_LOOKED_BYTES_MAX:
            rows = self._rows(last, size)
            for some in _slices(rows, VERIFY_BYTES_PAGE if self._words else _CHUNK):
                meant = self._meant(some)
                for row in some:
                    self.looked += 1
                    self.last = row
                    if row.serial in meant:
                        yield row
                if self._bytes >= TEXT_LOOKED_BYTES_MAX:
                    break
            else:
                if len(rows) < size:
                    self.ended = True
                    return
                size = _CHUNK
            last = rows[-1].serial if self.last is None else self.last.serial

    def _rows(self, last: int | None, size: int) -> list[TaskRow]:
        lanes = self._lanes()
        if self._ask.id_prefix is not None:
            prefix = self._ask.id_prefix
            return self._tx.all("tasks_with_prefix", prefix=prefix, after=last or 0, limit=size, **lanes)
        if self._oldest_first:
            return self._tx.all("earliest_tasks_of", after=last or 0, limit=size, **lanes)
        before = INTEGER_MAX if last is None else last
        if self._ask.state is lanes["kind"] is lanes["effect"] is lanes["queues"] is None:
            return self._tx.all("latest_tasks", before=before, limit=size)
        return self._tx.all("latest_tasks_of", before=before, limit=size, **lanes)

    def _lanes(self) -> dict[str, object]:
        states = json_text([*self._states])
        return dict(queues=self._queues, states=states, kind=self._ask.kind, effect=self._effect)

    def _meant(self, rows: Sequence[TaskRow]) -> set[int]:
        """The serials of those that are meant, by what is cheapest to know first."""
        left = [row for row in rows if self._fits(row)]
        if left and self._ask.cause is not None:
            left = self._with_cause(left, self._ask.cause)
        if left and self._ask.unresolved:
            gone_on = successors(self._tx, left)
            left = [row for row in left if row.serial not in gone_on and not _dismissed(row)]
        if left and self._ask.worker is not None:
            by = workers(self._tx, left)
            left = [row for row in left if by.get(row.serial) == self._ask.worker]
        if left and self._words:
            texts = self._texts(left)
            left = [row for row in left if all(self._has(texts, row, word) for word in self._words)]
        return {row.serial for row in left}

    def _fits(self, row: TaskRow) -> bool:
        if self._since is not None and row.updated_at < self._since:
            return False
        if self._until is not None and row.updated_at > self._until:
            return False
        if self._ask.min_priority is not None and row.priority < self._ask.min_priority:
            return False
        if self._ask.max_priority is not None and row.priority > self._ask.max_priority:
            return False
        return self._error is None or self._error in (row.last_error or "").casefold()

    def _with_cause(self, rows: list[TaskRow], cause: str) -> list[TaskRow]:
        """The dead tasks with this cause id, which an open alert may have from an earlier release."""
        dead = [row for row in rows if row.state == DEAD]
        others = {row.serial for row in dead if cause_of(row.last_error) != cause}
        if others:
            named = self._tx.all("alerted_with_cause", cause=cause, serials=json_text(sorted(others)))
            others -= {row.value for row in named}
        return [row for row in dead if row.serial not in others]

    @staticmethod
    def _has(texts: dict[int, str], row: TaskRow, word: str) -> bool:
        """Whether a task has a word. Of an id a short part says nothing."""
        return word in texts[row.serial] or (len(word) >= _ID_PART and word in row.task_id.casefold())

    def _texts(self, rows: Sequence[TaskRow]) -> dict[int, str]:
        """All that a search reads of some tasks, without regard to case."""
        serials = json_text([row.serial for row in rows])
        texts = {row.serial: [row.kind, row.last_error, row.park_reason, row.cancel_reason] for row in rows}
        documents = [
            (one.serial, one.text)
            for name in ("last_outputs", "notes_of_tasks")
            for one in self._tx.all(name, serials=serials)
        ]
        if self._reads_briefs:
            documents += [(one.serial, one.brief) for one in self._tx.all("briefs_of", serials=serials)]
        for serial, document in documents:
            self._bytes += len(document or b"")
            texts[serial].append((document or b"").decode(errors="replace"))
        return {serial: "\n".join(filter(None, parts)).casefold() for serial, parts in texts.items()}


def workers(tx: Transaction, rows: Sequence[TaskRow]) -> dict[int, str]:
    """Who holds each of some tasks, or else handed in its last result."""
    serials = [row.serial for row in rows if row.attempts and row.worker is None]
    last = tx.all("last_workers", serials=json_text(serials)) if serials else []
    held = {row.serial: row.worker for row in rows if row.worker is not None}
    return {**{one.serial: one.worker for one in last}, **held}


def _dismissed(row: TaskRow) -> bool:
    """Whether somebody has noted of a dead task that it needs nobody."""
    return row.state == DEAD and row.cancel_reason is not None


def _slices(rows: Sequence[TaskRow], size: int) -> Iterator[list[TaskRow]]:
    left = iter(rows)
    while some := list(islice(left, size)):
        yield some
