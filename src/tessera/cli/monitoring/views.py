"""Terminal output for task counts, the store's health and its event log.

`@view` registers a function as the way to print its parameter's type. To reap is to process expired leases
and due retries.
"""

from __future__ import annotations

from typing import Final

import msgspec

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.states import STATE_WORDS
from tessera.core.task_addresses import agent_name
from tessera.core.text.safe_text import visible
from tessera.core.timestamps import moment

STATES: Final = ", ".join(STATE_WORDS)


@view
def _reaped(response: models.Reaped) -> Renderable:
    return Text(f"{response.reaped} processed.")


@view
def _counts(counts: models.Counts) -> Renderable:
    recount = counts.recount if isinstance(counts.recount, dict) else {}
    rows: list[tuple[object, ...]] = []
    for name in sorted({*counts.queues, *recount}):
        stored = counts.queues.get(name, models.QueueCounts())
        rows.append((name, *msgspec.structs.astuple(stored)))
        if name in recount and recount[name] != stored:
            rows.append((f"{name} (recounted)", *msgspec.structs.astuple(recount[name])))
    table = text_layout.table(f"queue, {STATES}", rows, none="No queues yet.")
    if not isinstance(counts.agree, bool):
        return table
    return Group(table, _verdict(counts.agree, "The recount agrees.", "The recount DISAGREES."))


@view
def _health(health: models.Health) -> Renderable:
    queues = {name: queue.as_shown() for name, queue in health.queues.items()}
    rows = (
        (
            name,
            queue.ready,
            queue.leased,
            queue.waiting,
            queue.done,
            queue.dead,
            queue.cancelled,
            None if (age := queue.oldest_ready_age_seconds) is None else text_layout.duration(age),
            queue.expired_leases,
        )
        for name, queue in sorted(queues.items())
    )
    verdict = _verdict(health.db_ok, "The store is healthy.", "The database is NOT healthy.")
    reaped = moment(health.reaper_last_run) if health.reaper_last_run else "never"
    facts = Text(f"version {health.version}, {moment(health.time)}, last reaped {reaped}")
    table = text_layout.table(f"queue, {STATES}, oldest queued, expired leases", rows, none="No queues yet.")
    return Group(verdict, facts, table)


@view
def _events(page: models.Events) -> Renderable:
    rows = (
        (
            event.seq,
            moment(event.at),
            event.type,
            event.queue,
            event.task_id,
            agent_name(event.worker, event.task_id or "", event.queue),
            event.fencing_token,
            event.key_id,
            _data(event),
        )
        for event in page.events
    )
    columns = "seq, at, type, queue, task, worker, token-, key-, data*"
    return text_layout.table(columns, rows, none="No new events.")


@view
def _event(event: models.Event) -> Renderable:
    token = "" if event.fencing_token is None else f"token {event.fencing_token}"
    words = (
        event.seq,
        moment(event.at),
        event.type,
        event.queue,
        event.task_id,
        event.worker,
        token,
        event.key_id,
        _data(event),
    )
    return Text("  ".join(visible(str(word)) for word in words if word))


def _data(event: models.Event) -> str | None:
    return None if event.data is None else text_layout.compact(event.data)


def _verdict(good: bool, yes: str, no: str) -> Text:
    return Text(yes, "green") if good else Text(no, "bold red")
