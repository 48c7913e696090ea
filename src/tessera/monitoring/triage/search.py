"""Search for tasks, count them, and group failures by cause.

A *dead* task has failed permanently. Its *cause* is an id that similar errors share. A task's `serial` is its
row id. A retry (requeue) is stored as a new task, so the `_once` functions hide the earlier tries.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.grouping import group_by
from tessera.core.limits import FAILURES_SCANNED_MAX, INTEGER_MAX
from tessera.core.names import EFFECT_CLASSES
from tessera.core.runtime import Runtime
from tessera.core.states import DONE, LEASED, STATES
from tessera.core.text import label_text
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.monitoring.triage.filters import TaskScan, causes_of, worker_names
from tessera.monitoring.triage.models import (
    AskFailures,
    CountTasks,
    FailureGroup,
    FailureGroups,
    FindTasks,
    FoundTask,
    FoundTasks,
    TaskCount,
)
from tessera.monitoring.triage.rows import DeadTask, FailedInput
from tessera.queue.handover.rows import OverviewRow
from tessera.queue.lifecycle import handover
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks
from tessera.queue.state.lineages import Lineages, successors
from tessera.queue.waits.suspensions import wait_reasons
from tessera.storage.port import Transaction

GROUPS_MAX: Final = 200  # smaller groups are not examined, and count as root causes

OUTPUT_BYTES_MAX: Final = 16 << 10  # of each output in a page
_CHILDREN_CHUNK: Final = 200  # tasks whose parents are read together
# Sort keys for the orders other than by age.
_SORT_KEYS: Final[dict[str, Callable[[TaskRow], tuple[int, int]]]] = {
    "changed": lambda row: (-row.updated_at, -row.serial),
    "priority": lambda row: (-row.priority, row.serial),
}


def find_tasks(tx: Transaction, runtime: Runtime, caller: Caller, request: FindTasks) -> FoundTasks:
    """Search for tasks in the queues that the caller can read, newest first by default.

    One call scans at most 10,000 tasks or 32 MiB of text. If the call reaches that limit, the page ends early
    and `next` continues the scan.

    Sorting by `changed` or `priority` considers only the newest tasks, up to that limit. Older tasks are
    never returned.
    """
    return _find(tx, caller, request, once=False)


def find_once(tx: Transaction, runtime: Runtime, caller: Caller, request: FindTasks) -> FoundTasks:
    """Search for tasks, and list a retried task once."""
    return _find(tx, caller, request, once=True)


def _find(tx: Transaction, caller: Caller, request: FindTasks, *, once: bool) -> FoundTasks:
    scan = TaskScan(tx, caller, request, oldest_first=request.sort == "oldest", once=once)
    sort_key = _SORT_KEYS.get(request.sort)
    if sort_key is not None:
        cursor_key = None if not request.after else sort_key(tasks.get_task(tx, caller, request.after))
        matches = sorted(
            (row for row in scan.after(None) if cursor_key is None or sort_key(row) > cursor_key),
            key=sort_key,
        )
        rows = matches[: request.limit + 1]
        last = None
    else:
        rows = list(islice(scan.after(_serial(tx, caller, request.after)), request.limit + 1))
        last = None if scan.ended else scan.last
    page = _page(tx, caller, scan, rows, request.limit, last)
    return _with_outputs(tx, caller, page, rows) if request.outputs else page


def _with_outputs(tx: Transaction, caller: Caller, page: FoundTasks, rows: Sequence[TaskRow]) -> FoundTasks:
    done = {row.serial: row.task_id for row in rows if row.state == DONE and tasks.shows_brief(caller, row)}
    short = tx.all("short_outputs", serials=json_text(list(done)), bytes=OUTPUT_BYTES_MAX)
    texts = {done[row.serial]: row.text.decode(errors="replace") for row in short}
    return replace(
        page, tasks=[replace(task, output_json=texts.get(task.task_id, msgspec.UNSET)) for task in page.tasks]
    )


def find_top_level(
    tx: Transaction, runtime: Runtime, caller: Caller, request: FindTasks
) -> tuple[FoundTasks, bool]:
    """List the newest tasks, leaving out child tasks and the earlier tries of retried tasks.

    Return the page of tasks, and True if any children were left out. A child whose parent is outside the
    searched queues is still listed. The request may filter only by queue.
    """
    scan = TaskScan(tx, caller, request, once=True)
    parents: set[int] = set()

    def top_level(rows: Iterator[TaskRow]) -> Iterator[TaskRow]:
        covered = tasks.queue_filter(tx, caller, request.queue)
        queues = None if covered is None else set(msgspec.json.decode(covered))
        while chunk := list(islice(rows, _CHILDREN_CHUNK)):
            listed_parents = {row.parent for row in chunk if row.parent is not None}
            if queues is not None and listed_parents:
                listed_parents = {
                    row.serial for row in tasks.numbered(tx, listed_parents).values() if row.queue in queues
                }
            for row in chunk:
                if row.parent is not None and row.parent in listed_parents:
                    parents.add(row.parent)
                else:
                    yield row

    rows = list(islice(top_level(scan.after(_serial(tx, caller, request.after))), request.limit + 1))
    return _page(tx, caller, scan, rows, request.limit, None if scan.ended else scan.last), bool(parents)


def _page(
    tx: Transaction, caller: Caller, scan: TaskScan, rows: list[TaskRow], limit: int, last: TaskRow | None
) -> FoundTasks:
    """Build a page of search results from the first `limit` of `rows`.

    `last` is the task at which the scan stopped, or None if the scan reached the end. The next page starts
    after `last`. If `rows` does not fit on one page, the next page starts with the first row left over.
    """
    if len(rows) > limit:
        last = rows[limit - 1]
    after = None if last is None else last.task_id
    return FoundTasks(
        tasks=_summaries(tx, caller, rows[:limit]),
        as_of=rfc3339(tx.now),
        looked=scan.scanned,
        next=after,
    )


def count_tasks(tx: Transaction, runtime: Runtime, caller: Caller, request: CountTasks) -> TaskCount:
    """Count the tasks that match a filter.

    Simple filters, such as queue and state, are counted in full. For other filters, one call scans up to
    10,000 tasks, so the count may be partial. Continue from the response's `next` cursor and add up the
    counts.
    """
    return _count(tx, caller, request, once=False)


def count_once(tx: Transaction, runtime: Runtime, caller: Caller, request: CountTasks) -> TaskCount:
    """Count the tasks that match a filter, and a retried task once."""
    return _count(tx, caller, request, once=True)


def _count(tx: Transaction, caller: Caller, request: CountTasks, *, once: bool) -> TaskCount:
    scan = TaskScan(tx, caller, request, once=once)
    if scan.by_index:
        count = scan.count()
        return TaskCount(count=count, looked=count, next=None)
    count = sum(1 for _ in scan.after(_serial(tx, caller, request.beyond)))
    after = None if scan.ended or scan.last is None else scan.last.task_id
    return TaskCount(count=count, looked=scan.scanned, next=after)


def failures(tx: Transaction, runtime: Runtime, caller: Caller, request: AskFailures) -> FailureGroups:
    """Group the dead tasks that still need attention by their error.

    Tasks that were requeued, or marked as needing no attention, are left out. Errors that differ only in
    numbers, ids, paths, addresses and times form one group. A Python worker's exceptions are grouped by their
    type and place instead. One call scans up to 5,000 dead tasks, newest first.
    """
    queues = tasks.queue_filter(tx, caller, request.queue)
    before = _serial(tx, caller, request.beyond) or INTEGER_MAX
    rows: list[DeadTask] = tx.all("latest_dead", queues=queues, before=before, limit=FAILURES_SCANNED_MAX)
    lineages = Lineages(tx, (row.serial for row in rows if row.related is not None))
    causes = causes_of(tx, {row.serial: row.last_error for row in rows})
    undismissed = (row for row in rows if row.cancel_reason is None)
    unresolved = (row for row in undismissed if row.related is None or not lineages.successor(row.serial))
    groups = group_by(unresolved, lambda row: causes[row.serial])
    names = {queue.queue: queue.name for queue in tx.all("all_queues")} if groups else {}
    failure_groups = [
        FailureGroup(
            cause=cause,
            error=_headline(dead[0].last_error),
            count=len(dead),
            queues={names[queue]: count for queue, count in Counter(row.queue for row in dead).most_common()},
            first_at=rfc3339(min(row.updated_at for row in dead)),
            last_at=rfc3339(max(row.updated_at for row in dead)),
            last_task_id=dead[0].task_id,
        )
        for cause, dead in groups.items()
    ]
    failure_groups.sort(key=lambda group: (-group.count, group.error))
    after = rows[-1].task_id if len(rows) == FAILURES_SCANNED_MAX else None
    return FailureGroups(failures=failure_groups, as_of=rfc3339(tx.now), looked=len(rows), next=after)


def _headline(error: str | None) -> str:
    from tessera.core.error_causes import headline  # imported lazily, like `cause_of`

    return headline(error)


def _excerpt(error: str) -> str:
    from tessera.core.error_causes import error_excerpt

    return error_excerpt(error)


def titles(tx: Transaction, caller: Caller, rows: Sequence[TaskRow]) -> dict[int, str]:
    """Return the tasks' titles, keyed by each task's serial (row id).

    The result is empty if the caller's API key is restricted to a workspace (a tenant). Such a key may read a
    task's input only while it holds the lease, and a title can reveal part of the input.
    """
    if not rows or caller.workspace_id is not None:
        return {}
    return handover.titles_of(tx, [row.serial for row in rows])


def overview_rows(tx: Transaction, rows: Sequence[TaskRow]) -> dict[int, OverviewRow]:
    """Return each task's overview, including its latest progress, keyed by the task's serial (row id)."""
    serials = json_text([row.serial for row in rows])
    return {row.serial: row for row in tx.all("overview_of", serials=serials)} if rows else {}


def _serial(tx: Transaction, caller: Caller, after: str | None) -> int | None:
    return None if not after else tasks.get_task(tx, caller, after).serial


def _summaries(tx: Transaction, caller: Caller, rows: Sequence[TaskRow]) -> list[FoundTask]:
    if not rows:
        return []
    title_of = titles(tx, caller, rows)
    worker_of = worker_names(tx, rows)
    successor_of = successors(tx, rows)
    lease_tokens = {row.serial: row.fencing_token for row in rows if row.state == LEASED}
    overview = overview_rows(tx, [row for row in rows if row.serial in lease_tokens])
    current_progress = {
        serial: entry for serial, entry in overview.items() if entry.fencing_token == lease_tokens[serial]
    }
    reasons = wait_reasons(tx, rows)
    lineages = Lineages(tx, (row.serial for row in rows if row.requeued_from))
    causes = causes_of(tx, {row.serial: row.last_error for row in rows if row.last_error is not None})
    return [
        FoundTask(
            task_id=row.task_id,
            title=title_of.get(row.serial, ""),
            queue=tasks.queue_of(tx, row).name,
            kind=row.kind,
            effect_class=EFFECT_CLASSES[row.effect],
            priority=row.priority,
            state=STATES[row.state],
            wait_reason=reasons.get(row.serial),
            attempts=row.attempts,
            failures=row.failures,
            worker=worker_of.get(row.serial),
            expires_at=rfc3339_or_none(row.expires_at),
            created_at=rfc3339(row.created_at),
            updated_at=rfc3339(row.updated_at),
            last_error=None if row.last_error is None else _excerpt(row.last_error),
            cause=causes.get(row.serial),
            requeued_as=successor_of.get(row.serial),
            progress=current_progress[row.serial].line if row.serial in current_progress else None,
            fraction=current_progress[row.serial].fraction if row.serial in current_progress else None,
            labels=label_text.decode(row.labels) if row.labels else msgspec.UNSET,
            original_id=lineages.original_id(row) if row.requeued_from else msgspec.UNSET,
        )
        for row in rows
    ]


class Failure(Struct, frozen=True):
    """A group of dead tasks with the same error.

    `title` is the title of the group's latest task. `in_workflow` is true if that task is linked to other
    tasks, for example as a child or dependency.
    """

    group: FailureGroup
    title: str = ""
    in_workflow: bool = False


class RootCause(Struct, frozen=True):
    """An original failure, with the follow-on failures that it caused in parent and dependent tasks."""

    root: Failure
    consequences: list[Failure]

    @property
    def count(self) -> int:
        """The number of dead tasks with this error, plus the parents and dependents that died in turn."""
        return self.root.group.count + sum(failure.group.count for failure in self.consequences)


def root_causes(
    tx: Transaction, runtime: Runtime, caller: Caller, groups: list[FailureGroup]
) -> list[RootCause]:
    """Nest each group of failures under the failure that triggered it, and return the top level.

    For example, if a task died because its child task died, it is listed under the child's error. The largest
    root cause comes first.

    Access is not checked, so `groups` must come from the same caller's call to the `failures` operation.
    """
    by_task = {group.last_task_id: group for group in groups[:GROUPS_MAX]}
    rows: list[FailedInput] = tx.all("failed_inputs", task_ids=json_text(list(by_task))) if groups else []
    may_read_titles = rows and caller.workspace_id is None
    titles = handover.titles_of(tx, [row.serial for row in rows]) if may_read_titles else {}
    failures = {group.cause: Failure(group) for group in groups}
    inputs = tasks.numbered(tx, {row.failed_input for row in rows if row.failed_input})
    causes = causes_of(tx, {serial: row.last_error for serial, row in inputs.items()})
    triggered_by: dict[str, str] = {}
    for row in rows:
        group = by_task[row.task_id]
        failures[group.cause] = Failure(group, titles.get(row.serial) or row.kind, row.links > 0)
        # Only the latest task is examined. It stands for the others if their common error blames a task.
        is_typical = group.count == 1 or "TaskFailed: task " in group.error
        if row.failed_input and is_typical and (cause := causes[row.failed_input]) in failures:
            triggered_by[group.cause] = cause

    chains = {cause: _chain(cause, triggered_by) for cause in failures}
    roots = {cause: RootCause(failures[cause], []) for cause, chain in chains.items() if len(chain) == 1}
    for cause, chain in sorted(chains.items(), key=lambda item: len(item[1])):
        if cause not in roots:
            roots[chain[-1]].consequences.append(failures[cause])
    return sorted(roots.values(), key=lambda cause: -cause.count)


def _chain(cause: str, triggered_by: dict[str, str]) -> list[str]:
    """Trace an error back to its root cause, and return the error ids along the way, `cause` first.

    `triggered_by` maps each error id to the id of the error that triggered it. An error that is part of a
    cycle counts as a root.
    """
    chain = [cause]
    while (earlier := triggered_by.get(chain[-1])) is not None:
        if earlier in chain:
            return chain[: chain.index(earlier) + 1]
        chain.append(earlier)
    return chain
