"""find_tasks, count_tasks, failures: what became of many tasks, and why."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Final

from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import FAILURES_LOOKED_MAX
from tessera.core.names import EFFECT_CLASSES
from tessera.core.states import LEASED, STATES, WAIT_REASONS
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.handover.rows import OverviewRow
from tessera.lineage.lineages import successors
from tessera.queue import handover, tasks
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction
from tessera.triage.causes import cause_of, error_excerpt, telling_line
from tessera.triage.filters import Meant, workers
from tessera.triage.models import (
    AskFailures,
    CountTasks,
    FailureGroup,
    FailureGroups,
    FindTasks,
    FoundTask,
    FoundTasks,
    TaskCount,
    TaskFilter,
)

# Where a task stands in a list that is sorted otherwise than by age.
_PLACES: Final[dict[str, Callable[[TaskRow], tuple[int, int]]]] = {
    "changed": lambda row: (-row.updated_at, -row.serial),
    "priority": lambda row: (-row.priority, row.serial),
}


def find_tasks(tx: Transaction, runtime: Runtime, caller: Caller, ask: FindTasks) -> FoundTasks:
    """Tasks that fit a filter, newest first, in the queues that the caller covers. One call looks through
    10,000 tasks or 32 MiB of their texts at most. Then the page ends early, and `next` goes on from there.
    Sorted by change or priority there are only those that one look finds among the newest tasks.
    """
    meant = Meant(tx, caller, ask, oldest_first=ask.sort == "oldest")
    if (place := _PLACES.get(ask.sort)) is not None:
        begin = None if not ask.after else place(tasks.known(tx, caller, ask.after))
        found = sorted((row for row in meant.after(None) if begin is None or place(row) > begin), key=place)
        rows, last = found[: ask.limit + 1], None
    else:
        rows = list(islice(meant.after(_serial(tx, caller, ask.after)), ask.limit + 1))
        last = None if meant.ended else meant.last
    if len(rows) > ask.limit:
        last = rows[ask.limit - 1]
    after = None if last is None else last.task_id
    return FoundTasks(
        tasks=_shown(tx, caller, rows[: ask.limit]), as_of=rfc3339(tx.now), looked=meant.looked, next=after
    )


def count_tasks(tx: Transaction, runtime: Runtime, caller: Caller, ask: CountTasks) -> TaskCount:
    """How many tasks a filter means: at once if an index knows, else among 10,000 tasks at a time."""
    meant = Meant(tx, caller, ask)
    if meant.by_index:
        count = meant.count()
        return TaskCount(count=count, looked=count, next=None)
    count = sum(1 for _ in meant.after(_serial(tx, caller, ask.beyond)))
    after = None if meant.ended or meant.last is None else meant.last.task_id
    return TaskCount(count=count, looked=meant.looked, next=after)


def failures(tx: Transaction, runtime: Runtime, caller: Caller, ask: AskFailures) -> FailureGroups:
    """Dead tasks whose work nobody has requeued, grouped by what went wrong: errors are alike if they differ
    in numbers, ids, paths, addresses and times only. One look goes through 5,000 dead tasks, newest first.
    """
    meant = Meant(tx, caller, TaskFilter(queue=ask.queue, state="dead", unresolved=True))
    groups: dict[str, FailureGroup] = {}
    queues: defaultdict[str, Counter[int]] = defaultdict(Counter)
    for row in meant.after(_serial(tx, caller, ask.beyond)):
        cause, at = cause_of(row.last_error), rfc3339(row.updated_at)
        queues[cause][row.queue] += 1
        group = groups.get(cause)
        if group is None:
            error = telling_line(row.last_error)
            groups[cause] = FailureGroup(
                cause=cause,
                error=error,
                count=1,
                queues={},
                first_at=at,
                last_at=at,
                last_task_id=row.task_id,
            )
        else:
            groups[cause] = replace(
                group, count=group.count + 1, first_at=min(at, group.first_at), last_at=max(at, group.last_at)
            )
        if meant.looked >= FAILURES_LOOKED_MAX:
            break
    names = {queue.queue: queue.name for queue in tx.all("all_queues")} if groups else {}
    found = [
        replace(group, queues={names[queue]: count for queue, count in queues[cause].most_common()})
        for cause, group in groups.items()
    ]
    found.sort(key=lambda group: (-group.count, group.error))
    after = None if meant.ended or meant.last is None else meant.last.task_id
    return FailureGroups(failures=found, as_of=rfc3339(tx.now), looked=meant.looked, next=after)


def titles(tx: Transaction, caller: Caller, rows: Sequence[TaskRow]) -> dict[int, str]:
    """What some tasks are about, by serial. A workspace's keys are told nothing of a brief here."""
    if not rows or caller.workspace_id is not None:
        return {}
    return handover.titles_of(tx, [row.serial for row in rows])


def told(tx: Transaction, rows: Sequence[TaskRow]) -> dict[int, OverviewRow]:
    """What the holders of some tasks have told, by serial."""
    serials = json_text([row.serial for row in rows])
    return {row.serial: row for row in tx.all("overview_of", serials=serials)} if rows else {}


def _serial(tx: Transaction, caller: Caller, after: str | None) -> int | None:
    return None if not after else tasks.known(tx, caller, after).serial


def _shown(tx: Transaction, caller: Caller, rows: Sequence[TaskRow]) -> list[FoundTask]:
    if not rows:
        return []
    about, by, goes_on = titles(tx, caller, rows), workers(tx, rows), successors(tx, rows)
    held = {row.serial: row.fencing_token for row in rows if row.state == LEASED}
    said = told(tx, [row for row in rows if row.serial in held])
    current = {serial: one for serial, one in said.items() if one.fencing_token == held[serial]}
    return [
        FoundTask(
            task_id=row.task_id,
            title=about.get(row.serial, ""),
            queue=tasks.queue_of(tx, row).name,
            kind=row.kind,
            effect_class=EFFECT_CLASSES[row.effect],
            priority=row.priority,
            state=STATES[row.state],
            wait_reason=None if row.wait_reason is None else WAIT_REASONS[row.wait_reason],
            attempts=row.attempts,
            failures=row.failures,
            worker=by.get(row.serial),
            expires_at=rfc3339_or_none(row.expires_at),
            created_at=rfc3339(row.created_at),
            updated_at=rfc3339(row.updated_at),
            last_error=None if row.last_error is None else error_excerpt(row.last_error),
            cause=None if row.last_error is None else cause_of(row.last_error),
            requeued_as=goes_on.get(row.serial),
            progress=current[row.serial].line if row.serial in current else None,
            fraction=current[row.serial].fraction if row.serial in current else None,
        )
        for row in rows
    ]
