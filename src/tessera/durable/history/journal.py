"""Read and write a task's history on behalf of the worker that holds its lease.

The history is the list of a task's recorded steps and waits. Each of its entries is a row in the store.
Coroutines run on the worker's event loop. The other methods are safe in any thread.

In the first format, called *legacy* here, a call's key was a hash of its name and arguments. Such rows are
converted on every load and never rewritten. New entries follow them in the current format.
"""

from __future__ import annotations

import asyncio
import weakref
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import suppress
from contextvars import ContextVar
from functools import cached_property, partial
from itertools import count, islice
from math import ceil
from typing import Any, Final, NamedTuple

import msgspec

from tessera import models
from tessera.core import limits
from tessera.core.errors import Forbidden, InvalidRequest, NotFound, TesseraError
from tessera.core.sized_cache import SizedCache
from tessera.core.text.text_sizes import fitting
from tessera.core.timestamps import instant_us
from tessera.durable.history.calls import group_key
from tessera.durable.history.entries import (
    CONTINUED,
    FORMAT,
    SCOPE,
    Abandoned,
    Continued,
    Emitted,
    Entry,
    Event,
    Expired,
    Forked,
    Identity,
    Kind,
    LoadedEntry,
    Raised,
    Retried,
    Returned,
    Row,
    Started,
    digest,
)
from tessera.durable.history.stream_writer import StreamWriter
from tessera.library import Tessera
from tessera.worker.held_lease import HeldLease, is_verdict, is_verdict_or_oversize
from tessera.worker.outcomes import Failed

REQUEST_BYTES_MIN: Final = 32 << 10  # the smallest body limit of a proxy that the journal adapts to
_ENTRIES: Final = msgspec.json.Decoder(LoadedEntry)
_ROWS: Final = msgspec.json.Decoder()
_json_lines: Final = msgspec.json.Encoder().encode_lines
_NEW_SCOPE: Final = (Continued, Forked)
_OVERSIZED: Final = {"type": "oversized"}  # in place of a large detail, which is then part of the output
# A worker that knows only the first format fails on the missing run number, instead of repeating every step.
_FORMAT_ROW: Final = {"key": FORMAT, "name": FORMAT, "kind": "internal", "output": 2, "detail": {"run": None}}
_UPGRADE_ROW: Final = {"key": "upgraded", "name": "upgraded", "kind": "internal"}
_COST_FIELDS: Final[tuple[str, ...]] = ("model", "input_tokens", "output_tokens", "cost_usd", "permit")
CACHE_BYTES_MAX: Final = 32 << 20
_FAILED: Final = ":failed:"
_TIMED_OUT: Final = {"timed_out": True}
_previous_key: ContextVar[str] = ContextVar("tessera_previous_key", default="")  # in a concurrent branch


class Journal:
    """The stored rows of one task. New rows are queued, and written in order and in batches.

    Attributes:
        scope: The history's random id, from which idempotency keys and children's ids derive. It is empty
            until the history exists, and a requeue that keeps the steps also keeps it.
        first_id: The id of the task that began the history. It is empty until the history exists, and if
            version 0.9 or an earlier one began it.
        is_legacy: True if the task began in the first journal format.
        stored: The keys of the rows that were loaded.
        notes: The loaded rows that have no event.
        unsent: The queued rows by key, with their outputs as JSON.
        barrier: The key of the last row that must be durable before the next step starts.
    """

    def __init__(
        self, held: HeldLease, start: Callable[[Coroutine[Any, Any, None]], object] = asyncio.ensure_future
    ) -> None:
        """`start` runs a coroutine in the background, on the worker's loop."""
        self._start = start
        self._charge: Callable[[list[Row]], None] | None = None
        self._announcements: list[str] = []  # the keys of the `Emitted` rows that may not be durable
        self.scope = self.first_id = self.barrier = ""
        self.is_legacy = self._is_inherited = False
        self.stored: set[str] = set()
        self.notes: list[models.Step] = []
        self.unsent: dict[str, tuple[Row, bytes]] = {}
        self._held = held
        self._store = held.link.store
        self._task_id = held.lease.task_id
        self._sending = asyncio.Lock()
        self._numbers = count(1)
        self._run = ""
        self._bytes_max = limits.BLOB_BYTES_MAX  # per request

    @cached_property
    def stream(self) -> StreamWriter:
        """What the steps emit. It is written before their outcomes, because a replay does not emit it."""
        return StreamWriter(self._held, self._start, self._announce)

    async def create(self, store: Tessera) -> list[Entry]:
        """Start the history. Return its entries if it exists already, as it does after a requeue."""
        scope = self._held.link.runtime.new_id("")
        detail = {"first_id": self._task_id}
        first_row = {"key": SCOPE, "name": SCOPE, "kind": "internal", "output": scope, "detail": detail}
        existing = (await self._send([first_row, _FORMAT_ROW])).existing
        if SCOPE not in existing:
            self.scope = scope
            self.first_id = self._task_id
            return []
        if FORMAT not in existing:
            await self._send([_UPGRADE_ROW])
        return await self.read(store)

    async def read(self, store: Tessera) -> list[Entry]:
        """Return the entries since the task last continued as new. Each `store` has its own cached copies."""
        key = weakref.ref(store), self._task_id
        copy = await self._updated(histories.get(key) or Copy())
        histories.put(key, copy, len(copy.last_row) + len(copy.entries) + len(copy.other_rows))
        rows = self.notes = [models.Step(**fields) for fields in _ROWS.decode_lines(copy.other_rows)]
        loaded = _ENTRIES.decode_lines(copy.entries)
        self.stored = {row.key for row in rows} | {entry.key for entry in loaded}
        self._is_inherited = copy.is_inherited
        self.scope = next((row.output for row in rows if row.key == SCOPE), "")
        self.is_legacy = bool(self.scope) and (FORMAT not in self.stored or "upgraded" in self.stored)
        if self.is_legacy:
            self.add(_UPGRADE_ROW)
            self.add(_FORMAT_ROW)
        entries = _convert_legacy(rows, self._held.lease.inputs)
        self.is_legacy |= bool(entries)
        entries += loaded
        scopes = [item.event.scope for item in entries if isinstance(item.event, _NEW_SCOPE)]
        self.scope = scopes[-1] if scopes else self.scope
        self.first_id = _first_id(rows, entries)
        return entries

    async def former_ids(self, entries: list[Entry]) -> list[tuple[str, str]]:
        """Pair the task's id with that of each task whose history it has inherited by a retry or rerun."""
        ids = [self._task_id]
        with suppress(NotFound, Forbidden):  # retention has removed it, or the key cannot read it
            while self._is_inherited and (
                earlier := (await self._retrying(self._store.task, ids[-1])).requeued_from
            ):
                ids.append(earlier)
        ids += [item.event.origin for item in entries if isinstance(item.event, Forked) and item.event.origin]
        return [(self._task_id, item) for item in ids[1:]]

    async def recorded_input(self, key: str) -> str | None:
        """Return the inputs of the step in a row, if they were stored for people to read."""
        rows = await self.pages("steps", partial(self._store.steps, self._task_id, inputs=True))
        return next((row.input for row in rows if row.key == key), None)

    async def pages(self, field: str, read: Callable[[int], Awaitable[Any]]) -> list[Any]:
        """Return the items in `field` of every page. `read` takes a cursor."""
        items: list[Any] = []
        cursor = 0
        more = True
        while more:
            page = await self._retrying(read, cursor)
            items += getattr(page, field)
            cursor = page.cursor
            more = page.more
        return items

    async def download(self, blobs: Iterable[str], task_id: str = "") -> Any:
        """Return a large output of this task, or of the task `task_id`."""
        read = partial(self._store.step_blob, task_id or self._task_id)
        return msgspec.json.decode(b"".join([await self._retrying(read, sha256) for sha256 in blobs]))

    async def load_output(self, entry: Entry) -> None:
        """Download an entry's large output."""
        entry.output = await self.download(entry.blobs)
        entry.blobs = ()

    def new_key(self) -> str:
        """Return a row key that no other run of the task uses."""
        self._run = self._run or digest(self._held.link.runtime.new_id(""), self._held.lease.attempts)[:12]
        return f"{self._run}.{next(self._numbers)}"

    def save(self, entry: Entry, columns: dict[str, Any]) -> None:
        """Give a new entry its key, and queue it."""
        entry.key = columns.get("key") or self.new_key()
        detail = msgspec.to_builtins(entry.event)
        output = entry.output
        if len(msgspec.json.encode(detail)) > limits.STEP_DETAIL_BYTES_MAX:
            output = {"output": output, "detail": detail}
            detail = _OVERSIZED
        row = {"key": entry.key, "name": entry.name, "kind": "internal", "detail": detail, "output": output}
        self.add(row | columns)
        if isinstance(entry.event, Emitted):
            self._announcements.append(entry.key)

    def add(self, row: Row) -> None:
        """Queue a row, unless one with its key was loaded."""
        if row["key"] not in self.stored:
            text = msgspec.json.encode(row.get("output"))  # now, because the function may change the value
            self.unsent[row["key"]] = row, text
            if row.get("kind", "step") != "step":  # a step's outcome is durable before the function sees it
                self.barrier = row["key"]
            if self._charge is not None:
                self._charge(_costs([row]))

    def close(self, charge: Callable[[list[Row]], None]) -> None:
        """Pass to `charge` the costs of the rows that were not written, and of any that are added later."""
        self._charge = charge
        charge(_costs(row for row, _ in [*self.unsent.values()]))

    async def flush(self, until: str | None = None) -> None:
        """Write the queued rows, at least up to the key `until`, and return once they are durable.

        Raises:
            StaleLease: The lease has ended. Nothing more can be recorded.
            Failed: The store rejects a row even in small parts.
        """
        if until is None and self._is_streaming:
            await self.stream.flush()
        async with self._sending:
            while self.unsent if until is None else until in self.unsent:
                try:
                    if rows := [await self._within_limit(*item) for item in self._next_batch()]:
                        if self._is_streaming:
                            await self.stream.flush()
                        await self._send(rows)
                        self._sent(rows)
                except InvalidRequest as error:  # a proxy may limit the size of a request
                    if not self._may_shrink:
                        self._bytes_max = limits.BLOB_BYTES_MAX
                        raise Failed(f"could not record a step: {error.detail}", retry=False) from error
                    self._bytes_max //= 2

    def flush_directly(self, store: Tessera, only: str = "") -> None:
        """Try to write one batch, or `only` one row, from the calling thread. `flush` handles what remains.

        Both may send the same rows. That is harmless, because the first write of a key wins.
        """
        if only:
            queued = self.unsent.get(only)
            batch = [queued] if queued else []
        else:
            batch = self._next_batch()
            if self._is_streaming:
                return
        if batch and all(len(text) <= limits.STEP_OUTPUT_BYTES_MAX for _, text in batch):
            rows = [row | {"output": msgspec.json.decode(text)} for row, text in batch]
            try:
                with self._held.delivering():
                    store.record_steps(self._task_id, self._held.lease.fencing_token, rows)
            except TesseraError:
                return
            self._sent([] if only else rows)  # a row that overtook others stays queued, as their `barrier`

    @property
    def _may_shrink(self) -> bool:
        """True if the next batch could be sent in requests of half the size."""
        largest = max((len(text) for _, text in self._next_batch()), default=0)
        return self._bytes_max // 2 >= max(REQUEST_BYTES_MIN, largest / limits.BLOBS_PER_STEP_MAX)

    @property
    def _is_streaming(self) -> bool:
        """True if emitted chunks are waiting to be written. This does not create the cached `stream`."""
        return "stream" in vars(self) and self.stream.is_pending

    async def _announce(self) -> None:
        """Record which steps have emitted, for the next run to reset. These rows may overtake others."""
        while keys := self._announcements[: limits.STEPS_PER_RECORD_MAX]:
            if rows := [queued[0] for queued in map(self.unsent.get, keys) if queued]:
                await self._send(rows)
            del self._announcements[: len(keys)]

    async def _updated(self, copy: Copy) -> Copy:
        """Return a copy of the whole history. Read only the rows after `copy` if that is valid."""
        read = partial(self._store.steps, self._task_id, limit=limits.PAGE_MAX)
        page = await self._retrying(partial(read, from_last=CONTINUED), max(0, copy.cursor - 1))
        rows = list(page.steps)
        if rows and msgspec.json.encode(rows[0]) == copy.last_row:
            del rows[0]
        elif not copy.cursor or (rows and rows[0].key.startswith(CONTINUED)):
            copy = Copy()
        else:
            return await self._updated(Copy())
        while page.more:
            page = await self._retrying(read, page.cursor)
            rows += page.steps
        return Copy(
            page.cursor,
            msgspec.json.encode(rows[-1]) if rows else copy.last_row,
            copy.entries + _json_lines([await self._entry(row) for row in rows if not is_legacy(row)]),
            copy.other_rows + _json_lines(filter(is_legacy, rows)),
            copy.is_inherited or any(row.inherited for row in rows),
        )

    def _retrying(self, read: Callable[[Any], Awaitable[Any]], argument: object) -> Awaitable[Any]:
        return self._held.request(lambda token: read(argument))

    async def _entry(self, row: models.Step) -> tuple[Any, ...]:
        """Return the fields of a row's entry as plain JSON."""
        detail = row.detail
        output = row.output
        blobs = tuple(row.blobs)
        if blobs and detail["type"] != Returned.__struct_config__.tag:  # results are loaded one at a time
            output = await self.download(blobs)
            blobs = ()
        if detail == _OVERSIZED:
            detail = output["detail"]
            output = output["output"]
        return row.key, row.name, detail, output, blobs

    def _next_batch(self) -> list[tuple[Row, bytes]]:
        """Return the first queued rows that fit in one request."""
        rows = list(self.unsent.values())[: limits.STEPS_PER_RECORD_MAX]
        sizes = (
            min(len(text), limits.STEP_OUTPUT_BYTES_MAX) + limits.STEP_DETAIL_BYTES_MAX for _, text in rows
        )
        return rows[: fitting(sizes, min(self._bytes_max, limits.BATCH_BYTES_MAX))]

    async def _within_limit(self, row: Row, text: bytes) -> Row:
        """Return a row with its output, or with the blobs to which a large output was uploaded."""
        size = len(text)
        length = max(self._bytes_max, ceil(size / limits.BLOBS_PER_STEP_MAX))
        if size <= min(length, limits.STEP_OUTPUT_BYTES_MAX):
            return row | {"output": msgspec.json.decode(text)}
        put = partial(self._store.put_step_blob, self._task_id)
        uploads = (partial(put, data=text[start : start + length]) for start in range(0, size, length))
        return row | {"output": None, "blobs": [await self._deliver(upload) for upload in uploads]}

    def _send(self, rows: list[Row]) -> Awaitable[models.StepsRecorded]:
        return self._deliver(lambda token: self._store.record_steps(self._task_id, token, rows))

    async def _deliver(self, send: Callable[[int], Awaitable[Any]]) -> Any:
        with self._held.delivering():
            return await self._held.request(send, self._is_final)

    def _is_final(self, error: TesseraError) -> bool:
        return is_verdict_or_oversize(error) if self._may_shrink else is_verdict(error)

    def _sent(self, rows: list[Row]) -> None:
        for row in rows:
            self.unsent.pop(row["key"], None)
        self._held.checkpoint_saved()


def _first_id(rows: Iterable[models.Step], entries: Iterable[Entry]) -> str:
    """Return the id of the task that began a history, or "" if that was not recorded."""
    for row in rows:
        if row.key == SCOPE and isinstance(row.detail, dict):
            return str(row.detail.get("first_id", ""))
    return next((entry.event.first_id for entry in entries if isinstance(entry.event, Continued)), "")


def _costs(rows: Iterable[Row]) -> list[Row]:
    costs = ({name: row[name] for name in ("key", *_COST_FIELDS) if name in row} for row in rows)
    return [cost for cost in costs if len(cost) > 1]


class Copy(NamedTuple):
    """The cached rows of a history up to a position, so that a task's next run reads only the later rows.

    Nothing is ever invalidated. Rows are only appended, so a copy is valid if the store still has its last
    row at the same position. The copy is JSON, so a run cannot change it.

    Attributes:
        cursor: The position of the last row.
        last_row: That row as JSON. Its key, attempt and time tell it from any row that takes its place.
        entries: The rows that have an event, as JSON lines of `Entry`.
        other_rows: The remaining rows, as JSON lines of `Step`.
        is_inherited: True if a row was copied from another task.
    """

    cursor: int = 0
    last_row: bytes = b""
    entries: bytes = b""
    other_rows: bytes = b""
    is_inherited: bool = False


histories: Final = SizedCache[Copy](CACHE_BYTES_MAX)  # by store and task


class LegacyKeys:
    """Numbers the uses of an identity in one run, as the first format did for every key."""

    def __init__(self) -> None:
        self._occurrences: dict[str, int] = defaultdict(int)

    def next(self, *identity: object) -> str:
        """Return a hash of `identity`, followed by the number of times that it has been used."""
        base = digest(*identity)
        self._occurrences[base] += 1
        return f"{base}.{self._occurrences[base]}"

    def of_call(self, kind: Kind, identity: list[str], *, is_main: bool) -> str:
        """Return the key that a step or a wait had. `is_main` is False in branches and inside steps."""
        group = group_key.get()
        if kind != "step":
            identity = [*identity, "" if is_main or group else _previous_key.get()]
        key = self.next(*identity, *([group] if group else []))
        if group or not is_main:
            _previous_key.set(key)
        return key


def is_legacy(row: models.Step) -> bool:
    """Return True unless a row has an event. In the first format, details had the number of their run."""
    return not isinstance(row.detail, dict) or "run" in row.detail or "type" not in row.detail


def _convert_legacy(rows: Sequence[models.Step], answers: Sequence[models.Input]) -> list[Entry]:
    """Convert the rows of the first format, and the answers to the task's questions, to entries."""
    placed = _LegacyJournal(rows, answers).entries()
    return [entry for _, entry in sorted(placed, key=lambda pair: pair[0])]


class _LegacyJournal:
    """Converts rows of the first format. Each entry gets a sort key: a fraction puts it between two rows."""

    def __init__(self, rows: Sequence[models.Step], answers: Sequence[models.Input]) -> None:
        self._keys = {row.key for row in rows}
        rows = [row for row in rows if isinstance(row.detail, dict) and row.detail.get("run")]
        # Concurrent outcomes were numbered in order of delivery, which is not always the order of the rows.
        turns = (row for row in rows if "turn" in row.detail)
        ordered = iter(sorted(turns, key=lambda row: (row.detail["run"], row.detail["turn"])))
        self._rows = [next(ordered) if "turn" in row.detail else row for row in rows]
        self._places = {row.key: place for place, row in enumerate(self._rows)}
        self._run_ends = {row.detail["run"]: place + 0.25 for place, row in enumerate(self._rows)}
        parks = {row.output["park"]: row for row in rows if row.key.startswith("park:")}
        self._parks = {row.output["key"]: row for row in parks.values()}  # the last of each question
        self._answers = {each.park: each.input for each in answers}

    def entries(self) -> Iterator[tuple[float, Entry]]:
        for place, row in enumerate(self._rows):
            if "position" not in row.detail:
                continue
            if row.kind == "step":
                yield from ((place, entry) for entry in self._step(row))
            elif row.kind == "sleep":
                call = _legacy_identity(row, "sleep")
                yield place, _legacy_entry(row, Started(call, row.output))
                yield from self._end(row, place, Returned(call), until_us=row.output)
            elif row.name == "approval":
                yield from self._question(row, place)
            else:  # the children's results are filled in when the call is made
                call = _legacy_identity(row, "children")
                yield place, _legacy_entry(row, Started(call))
                yield from self._end(row, place, Returned(call))

    def _step(self, row: models.Step) -> Iterator[Entry]:
        call = _legacy_identity(row, "step")
        if row.error is None:
            yield _legacy_entry(row, Returned(call, types=row.detail))
        elif row.detail.get("cancelled"):
            if f"{row.key}:withdrawn" not in self._keys:
                yield _legacy_entry(row, Abandoned(call, True, seconds=row.detail["run_seconds"]))
        else:
            is_withdrawn = f"{row.key}:withdrawn" in self._keys
            yield _legacy_entry(row, Retried(call) if is_withdrawn else Raised(call))

    def _question(self, row: models.Step, place: float) -> Iterator[tuple[float, Entry]]:
        call = _legacy_identity(row, "question")
        parked = self._parks.get(row.key)
        if parked is None or f"expired:{parked.output['park']}" in self._keys:
            yield place, _legacy_entry(row, Retried(call))
            return
        park = parked.output
        place = self._run_ends[parked.detail["run"]]
        yield place, _legacy_entry(row, Started(call, park["deadline_us"]))
        if park["park"] in self._answers:
            answer = self._answers[park["park"]]
            is_late = park["is_timed"] and answer == _TIMED_OUT
            if not is_late or park["is_final"]:
                place = max(place, self._places.get(f"{row.key}:end", place))
                event = Expired(call) if is_late else Returned(call)
                yield place, _legacy_end_entry(row, event, answer)

    def _end(
        self, row: models.Step, place: int, event: Event, until_us: int = 0
    ) -> Iterator[tuple[float, Entry]]:
        """Yield a wait's end, if the function got past it. Only concurrent code recorded the end."""
        end = self._places.get(f"{row.key}:end")
        if end is not None:
            yield end, _legacy_end_entry(row, event)
            return
        for later in islice(self._rows, place + 1, None):
            is_later = later.detail["run"] > row.detail["run"] or row.duration_seconds == 0
            if is_later and instant_us(later.recorded_at) >= until_us:
                if not later.key.endswith(":end"):
                    yield self._places[later.key] - 0.5, _legacy_end_entry(row, event)
                return


def _legacy_identity(row: models.Step, kind: Kind) -> Identity:
    ordinal = str(row.detail["position"] or "")
    labels = tuple(row.detail.get("labels", ()))
    return Identity(row.key.partition(_FAILED)[0], kind, ordinal=ordinal, labels=labels)


def _legacy_entry(row: models.Step, event: Event) -> Entry:
    return Entry(row.key, row.name, event, row.output, tuple(row.blobs), is_legacy=True)


def _legacy_end_entry(row: models.Step, event: Event, output: Any = None) -> Entry:
    return Entry(f"{row.key}:end", row.name, event, output, is_legacy=True)
