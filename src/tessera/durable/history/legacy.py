"""Read journals in the first format, in which a call's key was a hash of its name and arguments.

The rows are converted on every load and never rewritten. New entries follow them in the current format.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextvars import ContextVar
from itertools import islice
from typing import Any, Final

from tessera import models
from tessera.core.times.timestamps import instant_us
from tessera.durable.history import entries as events
from tessera.durable.history.calls import group_key
from tessera.durable.history.entries import Entry, Event, Identity, Kind, digest

_FAILED: Final = ":failed:"
_TIMED_OUT: Final = {"timed_out": True}
_previous_key: ContextVar[str] = ContextVar("tessera_previous_key", default="")  # in a concurrent branch


class LegacyKeys:
    """Numbers the uses of an identity in one run, as the first format did for every key."""

    def __init__(self) -> None:
        self._occurrences: dict[str, int] = defaultdict(int)

    def next(self, *identity: object) -> str:
        """Return a hash of `identity`, followed by the number of times that it has been used."""
        self._occurrences[base := digest(*identity)] += 1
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


def convert_legacy(rows: Sequence[models.Step], answers: Sequence[models.Input]) -> list[Entry]:
    """Return the history that a journal and the answers to its task's parks amount to."""
    placed = _Journal(rows, answers).entries()
    return [entry for _, entry in sorted(placed, key=lambda pair: pair[0])]


class _Journal:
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
                call = _identity(row, "sleep")
                yield place, _entry(row, events.Started(call, row.output))
                yield from self._end(row, place, events.Returned(call), until_us=row.output)
            elif row.name == "approval":
                yield from self._question(row, place)
            else:  # the children's results are filled in when the call is made
                call = _identity(row, "children")
                yield place, _entry(row, events.Started(call))
                yield from self._end(row, place, events.Returned(call))

    def _step(self, row: models.Step) -> Iterator[Entry]:
        call = _identity(row, "step")
        if row.error is None:
            yield _entry(row, events.Returned(call, types=row.detail))
        elif row.detail.get("cancelled"):
            if f"{row.key}:withdrawn" not in self._keys:
                yield _entry(row, events.Abandoned(call, True, seconds=row.detail["run_seconds"]))
        else:
            is_withdrawn = f"{row.key}:withdrawn" in self._keys
            yield _entry(row, events.Retried(call) if is_withdrawn else events.Raised(call))

    def _question(self, row: models.Step, place: float) -> Iterator[tuple[float, Entry]]:
        call = _identity(row, "question")
        parked = self._parks.get(row.key)
        if parked is None or f"expired:{parked.output['park']}" in self._keys:
            yield place, _entry(row, events.Retried(call))
            return
        park = parked.output
        place = self._run_ends[parked.detail["run"]]
        yield place, _entry(row, events.Started(call, park["deadline_us"]))
        if park["park"] in self._answers:
            answer = self._answers[park["park"]]
            is_late = park["is_timed"] and answer == _TIMED_OUT
            if not is_late or park["is_final"]:
                place = max(place, self._places.get(f"{row.key}:end", place))
                event = events.Expired(call) if is_late else events.Returned(call)
                yield place, _end_entry(row, event, answer)

    def _end(
        self, row: models.Step, place: int, event: Event, until_us: int = 0
    ) -> Iterator[tuple[float, Entry]]:
        """Yield a wait's end, if the function got past it. Only concurrent code recorded the end."""
        end = self._places.get(f"{row.key}:end")
        if end is not None:
            yield end, _end_entry(row, event)
            return
        for later in islice(self._rows, place + 1, None):
            is_later = later.detail["run"] > row.detail["run"] or row.duration_seconds == 0
            if is_later and instant_us(later.recorded_at) >= until_us:
                if not later.key.endswith(":end"):
                    yield self._places[later.key] - 0.5, _end_entry(row, event)
                return


def _identity(row: models.Step, kind: Kind) -> Identity:
    ordinal = str(row.detail["position"] or "")
    labels = tuple(row.detail.get("labels", ()))
    return Identity(row.key.partition(_FAILED)[0], kind, ordinal=ordinal, labels=labels)


def _entry(row: models.Step, event: Event) -> Entry:
    return Entry(row.key, row.name, event, row.output, tuple(row.blobs), is_legacy=True)


def _end_entry(row: models.Step, event: Event, output: Any = None) -> Entry:
    return Entry(f"{row.key}:end", row.name, event, output, is_legacy=True)
