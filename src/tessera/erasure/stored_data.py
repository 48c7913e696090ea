"""Blank the keys of erased records and objects in the events that logged their writes.

The log has no index by key, so all of it is read, outside the writing transactions.
"""

from __future__ import annotations

from types import SimpleNamespace
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.access.guard import Guarded
from tessera.core.canonical_json import json_text
from tessera.core.limits import ERASURE_TRANSACTIONS_MAX, INTEGER_MAX
from tessera.core.names import EVENT_NUMBER
from tessera.core.runtime import Runtime
from tessera.erasure.key_range import KeyRange
from tessera.erasure.rows import EventWithKeys
from tessera.storage.operations import Operation, ReadStep, VerbStep
from tessera.storage.port import Transaction

ERASURE_EVENTS_SCANNED: Final = 20_000  # per read
ERASURE_EVENTS_PAGE: Final = 100  # rewritten per transaction


class _EventScan(msgspec.Struct, frozen=True):
    """The part of the event log that follows `after`, up to `until`."""

    keys: KeyRange
    after: int
    until: int = INTEGER_MAX


def _blank_event_keys(keys: KeyRange, after: int) -> Operation[tuple[int, bool]]:
    """Blank `keys` in some events that follow `after`. Return where to continue, and whether any are left."""
    for _ in range(ERASURE_TRANSACTIONS_MAX):
        until, found = yield ReadStep(Guarded(_search_events), _EventScan(keys, after))
        if found:
            yield VerbStep(Guarded(_rewrite_events), _EventScan(keys, found[0].seq - 1, found[-1].seq))
        if until == INTEGER_MAX:
            return after, False
        after = until
    return after, True


def _search_events(
    tx: Transaction, runtime: Runtime, caller: Caller, scan: _EventScan
) -> tuple[int, list[EventWithKeys]]:
    """Return how far the log was searched, and the events that name one of the keys."""
    if end := tx.one("event_window_end", after=scan.after, events=ERASURE_EVENTS_SCANNED):
        scan = replace(scan, until=end.value)
    events = _candidate_events(tx, scan)
    until = events[-1].seq if len(events) == ERASURE_EVENTS_PAGE else scan.until
    return until, [event for event in events if _blanked(event.data, scan.keys) != event.data]


def _rewrite_events(tx: Transaction, runtime: Runtime, caller: Caller, scan: _EventScan) -> None:
    rows = [
        SimpleNamespace(seq=event.seq, before=event.data, data=_blanked(event.data, scan.keys))
        for event in _candidate_events(tx, scan)
    ]
    runtime.reach("blank_event_keys.read")

    if rows:
        tx.save_all("replace_event_keys", rows)
    runtime.reach("blank_event_keys.written")


def _candidate_events(tx: Transaction, scan: _EventScan) -> list[EventWithKeys]:
    return tx.all(
        "events_with_keys",
        after=scan.after,
        until=scan.until,
        type=EVENT_NUMBER["records_written" if scan.keys.kind == "record" else "object_stored"],
        text=f'"key":"{scan.keys.first}',
        limit=ERASURE_EVENTS_PAGE,
    )


def _blanked(text: str, keys: KeyRange) -> str:
    data = msgspec.json.decode(text)
    entries, place = (data["records"], "store") if keys.kind == "record" else ([data], "bucket")
    for entry in entries:
        if keys.includes(entry[place], entry["key"]):
            entry["key"] = ""
    return json_text(data)
