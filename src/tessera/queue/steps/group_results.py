"""The `group_results` operation, which lists the outcomes of the children in some of a task's groups."""

from __future__ import annotations

from msgspec import structs

from tessera.access.grants import Caller
from tessera.core import limits
from tessera.core.canonical_json import json_text
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.queue.state import tasks
from tessera.queue.steps import child_results, recorded_steps
from tessera.queue.steps.models import GroupResult, GroupResults, ListGroupResults
from tessera.queue.steps.rows import GroupedChild
from tessera.storage.port import Transaction


def group_results(
    tx: Transaction, runtime: Runtime, caller: Caller, request: ListGroupResults
) -> GroupResults:
    """List the children in some of a task's groups with their outputs, in order of creation.

    If a child was requeued, the task that replaced it is listed instead. A page may have fewer than `limit`
    children if their outputs are large.
    """
    parent = tasks.task_with_readable_steps(tx, caller, request.task_id)
    names = json_text(sorted(set(request.groups)))
    members: list[GroupedChild] = tx.all(
        "grouped_children", serial=parent.serial, names=names, after=request.after, limit=request.limit + 1
    )
    if not members:
        return GroupResults([], request.after, False)
    sizes = (row.step_size or 0 for row in members[: request.limit])
    page = members[: text_sizes.fitting(sizes, limits.STEP_PAGE_BYTES_MAX)]
    results = child_results._page_of_results(tx, caller, parent, {row.original_id: row.child for row in page})
    page = page[: len(results)]
    serials = [row.child for row in page if row.step_size is not None]
    rows = tx.all("last_steps", serials=json_text(serials)) if serials else []
    exact = {row.serial: recorded_steps.to_model(row) for row in rows}
    children = [
        GroupResult(**structs.asdict(result), exact=exact.get(row.child))
        for row, result in zip(page, results, strict=True)
    ]
    return GroupResults(children, page[-1].origin, len(page) < len(members))
