"""Select the tasks that a request erases: all of them for a preview, or the next page."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from heapq import nsmallest
from itertools import chain, islice
from typing import Final

from tessera.access.grants import Caller, require_admin
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, NotFound
from tessera.core.limits import INTEGER_MAX, PAGE_MAX, REMOVED_STEPS_PAGE, REMOVED_TASKS_PAGE
from tessera.core.runtime import Runtime
from tessera.core.states import STATES
from tessera.core.text import label_text
from tessera.erasure.models import ErasedTasks, EraseTasks
from tessera.erasure.task_copies import Lineage, _Walk
from tessera.erasure.task_leftovers import _labelled_schedules, _undeliverable
from tessera.queue.state import label_index, removed_tasks, tasks
from tessera.retention import owners
from tessera.retention.task_deletion import serials_of
from tessera.storage.port import Transaction

_SAMPLE: Final = 5
_RELATED_MAX: Final = 100
_ANY_LANE: Final = dict(queues=None, kind=None, effect=None, states=json_text(list(range(len(STATES)))))


def _validate(caller: Caller, request: EraseTasks) -> None:
    """Raise an error unless the request selects tasks, and the caller may erase any task."""
    require_admin(caller)
    if caller.queues is not None or caller.kinds is not None:
        raise Forbidden("a task's copies can be in any queue: use an admin key for all queues and kinds")
    if bool(request.task_ids) == bool(request.labels):
        raise InvalidRequest("task_ids: specify either task_ids or labels")


def _preview(tx: Transaction, runtime: Runtime, caller: Caller, request: EraseTasks) -> ErasedTasks:
    """Describe the whole erasure. Raise an error if any of its tasks cannot be erased."""
    _validate(caller, request)
    _require_known(tx, request)
    walk = _Walk(tx, INTEGER_MAX)
    total = 0
    for task_ids, _ in _selected_batches(tx, request, PAGE_MAX, removed_limit=INTEGER_MAX):
        total += sum(map(len, walk.starting_at(task_ids)))
    _refuse(walk.obstacles)
    related = walk.dependents - walk.found
    return ErasedTasks(
        total=total,
        sample=nsmallest(_SAMPLE, walk.found),
        related=nsmallest(_RELATED_MAX, related),
        related_total=len(related),
        schedules=_labelled_schedules(tx, request),
    )


def _selected_batches(
    tx: Transaction, request: EraseTasks, limit: int, *, removed_limit: int
) -> Iterator[tuple[Sequence[str], int | None]]:
    """Yield batches of the ids that the request names, each with the cursor after it. The last has none."""
    if request.task_ids:
        yield request.task_ids, None
        return
    labels = label_text.of_filter(request.labels)
    after = request.after
    while rows := label_index.candidates(tx, labels, _ANY_LANE, after, limit, oldest_first=True):
        after = rows[-1].serial
        yield [row.task_id for row in rows if label_text.has_all(row.labels, labels)], after
    wanted = [owners.LABEL + label for label in labels]
    removed = tx.all(
        "removed_with_owners",
        first=wanted[0],
        owners=json_text(wanted),
        count=len(wanted),
        limit=removed_limit,
    )
    yield [row.value for row in removed], None


def _next_page(tx: Transaction, walk: _Walk, task_ids: Sequence[str]) -> list[str]:
    """Return the ids that one transaction erases, of `task_ids` and their copies."""
    lineages: list[Lineage] = []
    for lineage in walk.starting_at(task_ids):
        lineages.append(lineage)
        if len(walk.found) >= REMOVED_TASKS_PAGE:
            break
    _refuse(walk.obstacles)  # work can have started since the preview
    rows = walk.existing(sorted(chain.from_iterable(lineages)))
    sizes = (
        {row.serial: row.steps for row in tx.all("erased_sizes", serials=serials_of(rows))} if rows else {}
    )
    page: list[str] = []
    room = REMOVED_STEPS_PAGE
    for lineage in lineages:
        room -= sum(sizes.get(row.serial, 0) for row in walk.existing(lineage))
        if page and room < 0:
            break
        page += sorted(lineage)
    return page


def _require_known(tx: Transaction, request: EraseTasks) -> None:
    """Reject an id that was never used, so that a typo cannot leave data in place."""
    unknown = set(request.task_ids or ())
    unknown -= tasks.named(tx, unknown).keys()
    unknown -= removed_tasks.of_tasks(tx, unknown).keys()
    unknown -= {row.task_id for row in _undeliverable(tx, request)}
    if unknown:
        position = list(request.task_ids or ()).index(min(unknown))
        raise NotFound(f"task_ids[{position}]: the task does not exist, so nothing was erased")


def _refuse(obstacles: Mapping[str, str]) -> None:
    if not obstacles:
        return
    reasons = [f"{task_id} {reason}" for task_id, reason in islice(obstacles.items(), _SAMPLE)]
    if len(obstacles) > _SAMPLE:
        reasons.append(f"and {len(obstacles) - _SAMPLE:,} more")
    raise InvalidState(
        f"cannot erase the tasks: {'; '.join(reasons)}. "
        "Let unfinished work end, or stop it with `tessera tasks cancel`, and erase again"
    )
