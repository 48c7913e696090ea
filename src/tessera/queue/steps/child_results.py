"""The `child_results` and `group_results` operations, which list the outputs of a task's children.

A *group* is a named set of children that a durable task waits for together (see `waits/update_waits.py`). A
child that was requeued keeps its place under its original id. A task's *serial* is its row number.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import accumulate

from msgspec import UNSET, Raw, structs

from tessera.access.grants import Caller, require_queue_access
from tessera.core import limits
from tessera.core.canonical_json import json_text
from tessera.core.limits import PAGE_BYTES_MAX
from tessera.core.models import NULL
from tessera.core.runtime import Runtime
from tessera.core.states import DONE, FAILED, LEASED, STATES
from tessera.core.text import text_sizes
from tessera.queue.models import ChildResult, ChildResults, ListChildResults
from tessera.queue.rows import ChildRow, ChildText, ListedTask, TaskRow
from tessera.queue.state import stored_results, tasks
from tessera.queue.state.lineages import Lineages
from tessera.queue.steps import recorded_steps
from tessera.queue.steps.models import GroupResult, GroupResults, ListGroupResults
from tessera.queue.steps.rows import GroupedChild
from tessera.queue.waits.suspensions import reasons_of_delayed
from tessera.storage.port import Transaction


def child_results(
    tx: Transaction, runtime: Runtime, caller: Caller, request: ListChildResults
) -> ChildResults:
    """List a task's children with their outputs, in order of creation.

    If a child was requeued, the task that replaced it is listed instead. A page may have fewer than `limit`
    children if their outputs are large.
    """
    parent = tasks.readable_task(tx, caller, request.task_id)
    originals: list[ListedTask] = tx.all(
        "original_children", serial=parent.serial, after=request.after, limit=request.limit + 1
    )
    if not originals:
        return ChildResults([], request.after, more=False)
    lineages = Lineages(tx, (row.serial for row in originals))
    current = {row.task_id: lineages.current(row.serial) for row in originals[: request.limit]}
    page = _page_of_results(tx, caller, parent, current)
    ready = {current[child.original_id]: child.task_id for child in page if child.state == "ready"}
    suspended = {ready[serial]: reason for serial, reason in reasons_of_delayed(tx, ready).items()}
    return ChildResults(
        page,
        cursor=originals[len(page) - 1].serial,
        more=len(page) < len(originals),
        suspended=suspended or UNSET,
    )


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
    results = _page_of_results(tx, caller, parent, {row.original_id: row.child for row in page})
    page = page[: len(results)]
    serials = [row.child for row in page if row.step_size is not None]
    rows = tx.all("last_steps", serials=json_text(serials)) if serials else []
    exact = {row.serial: recorded_steps.to_model(row) for row in rows}
    children = [
        GroupResult(**structs.asdict(result), exact=exact.get(row.child))
        for row, result in zip(page, results, strict=True)
    ]
    return GroupResults(children, page[-1].origin, len(page) < len(members))


def _page_of_results(
    tx: Transaction, caller: Caller, parent: TaskRow, current: Mapping[str, int]
) -> list[ChildResult]:
    """Return the results of as many leading children as fit in a page.

    `current` maps each child's original id to the serial of the task that now stands for it.
    """
    serials = list(current.values())
    page = _within_page(tx.all("children_numbered", serials=json_text(serials)))
    if parent.state != LEASED or parent.key_id != caller.key_id:  # a lease includes every child's output
        for queue in sorted({child.queue for child in page}):
            require_queue_access(caller, tx.one("queue_numbered", queue=queue).name)
    texts: list[ChildText] = tx.all("child_texts", serials=json_text(serials[: len(page)]))
    return [
        _result(original_id, child, text)
        for original_id, child, text in zip(current, page, texts, strict=False)
    ]


def _within_page(children: Sequence[ChildRow]) -> list[ChildRow]:
    """Return as many leading children as fit in one page, by the total size of their outputs.

    The first child always fits, because a page is larger than the largest allowed output.
    """
    totals = accumulate(child.size for child in children)
    return [child for child, total in zip(children, totals, strict=True) if total <= PAGE_BYTES_MAX]


def _result(original_id: str, child: ChildRow, text: ChildText) -> ChildResult:
    output = NULL
    error = None
    if child.state in FAILED:
        error = text.reason or "no reason was given"
    elif text.output == stored_results.REMOVED_OUTPUT:
        error = stored_results.REMOVED
    elif text.output is not None and stored_results.is_intact(
        child.task_id, text.fencing_token or 0, True, text.output, text.error, text.sha256
    ):
        output = Raw(text.output)
    elif child.state == DONE:
        error = stored_results.DAMAGED
    return ChildResult(original_id, child.task_id, child.kind, STATES[child.state], output, error)
