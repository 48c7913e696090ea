"""workers: who holds which tasks, since when, and who fell silent."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import (
    LAPSES_SEARCHED_MAX,
    LAPSES_SHOWN_SECONDS,
    LEASES_LOOKED_MAX,
    PAGE_MAX,
    SECOND_US,
)
from tessera.core.names import EVENT_NUMBER
from tessera.core.states import LEASED
from tessera.core.timestamps import rfc3339
from tessera.handover.rows import OverviewRow
from tessera.limits import resources
from tessera.queue import tasks
from tessera.queue.dashboard_queries import first_line_at
from tessera.queue.rows import EventRow, TaskRow
from tessera.storage.port import Transaction
from tessera.triage.finding import titles, told
from tessera.triage.models import AskWorkers, HeldTask, Workers, WorkerView


def workers(tx: Transaction, runtime: Runtime, caller: Caller, ask: AskWorkers) -> Workers:
    """The workers that hold tasks of the queues that the caller covers, and those whose lease has lapsed
    within the last hour, by name.
    """
    queues = tasks.all_covered(tx, caller)
    rows: list[TaskRow] = tx.all(
        "tasks_page_of",
        after=0,
        limit=LEASES_LOOKED_MAX + 1,
        queues=queues,
        kind=None,
        states=json_text([LEASED]),
    )
    held: dict[str, list[TaskRow]] = {}
    for row in rows[:LEASES_LOOKED_MAX]:
        if row.worker is not None:
            held.setdefault(row.worker, []).append(row)
    lapses = _lapses(tx, caller)
    times = Counter(line.worker for line in lapses)
    lapsed_at = {line.worker: line.at for line in reversed(lapses)}
    names = sorted(name for name in {*held, *lapsed_at} if name is not None and name > (ask.beyond or ""))
    page = names[:PAGE_MAX]
    shown = [row for name in page for row in held.get(name, [])]
    about, said = titles(tx, caller, shown), told(tx, shown)
    return Workers(
        workers=[
            WorkerView(
                worker=name,
                tasks=[
                    _held(tx, row, about.get(row.serial, ""), said[row.serial]) for row in held.get(name, [])
                ],
                lapsed_at=rfc3339(lapsed_at[name]) if name in lapsed_at else None,
                lapses=times[name],
            )
            for name in page
        ],
        whole=len(rows) <= LEASES_LOOKED_MAX,
        next=page[-1] if len(page) < len(names) else None,
    )


def _lapses(tx: Transaction, caller: Caller) -> Sequence[EventRow]:
    """The leases that have lapsed within the last hour, the latest first."""
    last = tx.one("last_seq").value or 0
    hour_ago = tx.now - LAPSES_SHOWN_SECONDS * SECOND_US
    first = max(first_line_at(tx, hour_ago, last), last - LAPSES_SEARCHED_MAX)
    lines: list[EventRow] = tx.all(
        "events_of_type",
        first=first,
        until=last + 1,
        type=EVENT_NUMBER["lease_lapsed"],
        limit=LEASES_LOOKED_MAX,
    )
    in_sight = {queue.name for queue in tasks.queues_in_sight(tx, caller)}
    return [line for line in lines if line.queue in in_sight and grants.sees_queue(caller, line.queue or "")]


def _held(tx: Transaction, row: TaskRow, title: str, told: OverviewRow) -> HeldTask:
    """A lease with its last sign of life, which is known by the deadline that it set."""
    assert row.claimed_at is not None
    assert row.expires_at is not None
    assert row.hard_expires_at is not None
    queue = tasks.queue_of(tx, row)
    current = told.fencing_token == row.fencing_token
    heard_at = row.expires_at - queue.heartbeat_seconds * queue.miss_limit * SECOND_US
    return HeldTask(
        task_id=row.task_id,
        title=title,
        queue=queue.name,
        kind=row.kind,
        attempts=row.attempts,
        claimed_at=rfc3339(row.claimed_at),
        heard_at=rfc3339(min(tx.now, max(row.claimed_at, heard_at))),
        expires_at=rfc3339(row.expires_at),
        hard_expires_at=rfc3339(row.hard_expires_at),
        progress=told.line if current else None,
        fraction=told.fraction if current else None,
        alone=resources.named(row.uses, resources.ALONE),
    )
