"""Stop a task function that returns without the work that an earlier run left half done.

A function that reads a list or a condition outside a step may no longer reach an order once it has been paid.
The order would then never be shipped, although the task succeeds. A *call* is a step or a wait, and it is
*left out* if an earlier run made it and this one has not.

Why: docs/decisions/replay.md#returning-early
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import takewhile
from typing import Final

from tessera.durable.errors import CodeChanged
from tessera.durable.history.entries import Returned
from tessera.durable.history.log import Record
from tessera.durable.running.execution import EFFECTS, Execution

_ADVICE: Final = (
    "A list or a condition that the function reads outside a step may have changed. To finish that work, "
    "make the function reach those steps again, and run `tessera retry {}`: finished steps do not repeat. "
    "Nothing is missing if you have removed the steps, or if the last one took effect before it failed"
)


def stop(execution: Execution) -> CodeChanged | None:
    """Return a `CodeChanged` if the function has returned without such work, unless that was accepted."""
    history = execution.history
    has_returned = execution.is_open and execution.error is None
    if not has_returned or history.cancellation or execution.policy.on_change != "fail":
        return None
    left_out = execution.replay.left_out()
    if not left_out:
        return None
    records = [record for record in history.inside("") if _is_comparable(record)]
    found = [*_last_calls_with_keys(records, left_out), *_last_call_without_key(records, left_out)]
    by_cause = {f"unfinished {record.identity.key}": record for record in found}
    causes = [cause for cause in by_cause if cause not in history.decisions.by_cause]
    if not causes:
        return None
    first = by_cause[causes[0]]
    place = f"{'after' if first.end else 'at'} {first.name!r}"
    problem = f"the function has returned without the work that an earlier attempt left unfinished {place}"
    if len(causes) > 1:
        problem += f" ({len(causes)} items in all)"
    task_id = execution.held.lease.task_id
    return CodeChanged(task_id, problem, ["accept"], _ADVICE.format(task_id), causes)


def _last_call_without_key(records: list[Record], left_out: set[Record]) -> Iterator[Record]:
    """Yield the history's last call if it has no key, and ends unfinished work that was left out."""
    rest = list(takewhile(left_out.__contains__, reversed(records)))
    if not rest or rest[0].identity.explicit:
        return
    last = rest[0]
    has_begun = any(_has_succeeded(record) and not record.identity.explicit for record in rest)
    if has_begun and (_is_open(last) or last.identity.is_midway):
        yield last


def _last_calls_with_keys(records: list[Record], left_out: set[Record]) -> Iterator[Record]:
    """Yield the last call of each unfinished item that was left out."""
    keyed = [record for record in records if record.identity.explicit]
    last_by_item = {record.identity.item: record for record in keyed}
    begun = {record.identity.item for record in keyed if record in left_out and _has_succeeded(record)}
    # A step may have changed its item, whose later calls then have another hash.
    followed = {record.identity.follows for record in records}
    for item, last in last_by_item.items():
        call = last.identity
        if last not in left_out or call.explicit in followed:
            continue
        has_begun = item in begun or bool(call.follows)
        has_failed = last.end is not None and not isinstance(last.end.event, Returned)
        is_pause = call.kind == "sleep"  # at an item's end, it only slows the loop down
        is_unfinished = (call.is_midway and not has_failed) or (_is_open(last) and not is_pause)
        if has_begun and is_unfinished:
            yield last


def _is_comparable(record: Record) -> bool:
    """Return True for a step or a wait. The first journal format does not show which are inside a step."""
    call = record.identity
    return call.kind != "timer" and bool(call.exact) and not record.is_discarded


def _has_succeeded(record: Record) -> bool:
    """Return True for an effect that has a result, or for children, which keep running."""
    if record.end is None:
        return record.identity.kind == "children" and record.start is not None
    return record.identity.kind in EFFECTS and isinstance(record.end.event, Returned)


def _is_open(record: Record) -> bool:
    """Return True for a call that is to be retried, or whose outcome the function has not received."""
    return record.end is None and not _has_succeeded(record)
