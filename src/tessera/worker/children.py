"""Helpers for tasks with children: fetch the children's outputs, and detect failed children.

A handler creates children by returning `Split`, and runs again with their outcomes in `lease.children`. A
*dead* task has failed for good, and a *requeue* is its retry by hand.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from tessera.client import AsyncTessera
from tessera.core.errors import TaskFailed
from tessera.core.limits import LEASE_OUTPUTS_BYTES_MAX, OUTPUT_BYTES_MAX
from tessera.core.names import FAILED_CHILDREN
from tessera.queue.models import Lease, Outcome
from tessera.worker.outcomes import Failed


class NoChildren(list[Outcome]):
    """An empty `lease.children` list that is nevertheless truthy.

    It is used after a handler returns `Split([])`, for example because its input had no items. A handler that
    tests `if not lease.children` would otherwise split again forever.
    """

    def __bool__(self) -> bool:
        return True


def may_lack_outputs(lease: Lease) -> bool:
    """Return True if some outputs in `lease.children` may have been left out for being too large."""
    if not any(child.output is None and child.state == "done" for child in lease.children):
        return False
    return len(msgspec.json.encode([child.output for child in lease.children])) > LEASE_OUTPUTS_BYTES_MAX / 2


async def with_outputs(store: AsyncTessera, lease: Lease) -> list[Outcome]:
    """Return `lease.children` with every output filled in, fetching the outputs from the store."""
    outputs: dict[str, object] = {}
    cursor = 0
    more = True
    while more:
        page = await store.child_results(lease.task_id, cursor)
        outputs |= {child.task_id: child.output for child in page.children}
        cursor = page.cursor
        more = page.more
    return [replace(child, output=outputs.get(child.task_id, child.output)) for child in lease.children]


def caused(error: BaseException, lease: Lease) -> bool:
    """Return True if a handler's `error` is due to a child task that is dead or cancelled."""
    if isinstance(error, Failed) and not error.retry and error.__cause__ is None:
        return any(child.state in ("dead", "cancelled") for child in lease.children)
    return any(
        isinstance(cause, TaskFailed) for cause in causes(error)
    )  # it may have ended during this lease


def blame(output: Mapping[str, object], handled: Sequence[str]) -> Mapping[str, object]:
    """Extend the output of a failure so that a requeue runs the failed children, except `handled`."""
    without_ids = {**FAILED_CHILDREN, **output}
    with_ids = {**without_ids, "handled": list(handled)}
    return with_ids if handled and len(msgspec.json.encode(with_ids)) <= OUTPUT_BYTES_MAX else without_ids


def causes(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception, its causes, and the members of any exception groups among them."""
    todo = [error]
    seen = set()
    while todo:
        current = todo.pop()
        if id(current) not in seen:
            seen.add(id(current))
            yield current
            todo += filter(None, (current.__cause__, current.__context__))
            todo += current.exceptions if isinstance(current, BaseExceptionGroup) else ()
