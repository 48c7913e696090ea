"""Track a store's running workers and joined agents, so that those on different machines see each other.

Both announce themselves periodically. Agents are stored apart from workers, which report far more often, and
whose slots affect claims.

A worker's addresses are kept in the `meta` table. A row's name identifies a worker, a queue and an address,
and its value is the time of the announcement. It counts only if that was the worker's latest announcement,
since a worker can restart under the same name without addresses.

An *address* is a recipient's name under which a worker takes tasks. A *joined agent* is an agent session that
is woken for a queue's tasks. A *lapse* is the expiry of a worker's lease on a task.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import product
from types import SimpleNamespace
from typing import Final

import msgspec
from msgspec import UNSET
from msgspec.structs import asdict

from tessera.access import grants, key_expiry
from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.grouping import group_by
from tessera.core.limits import (
    AGENT_KEEP_ALIVE_SECONDS,
    ANNOUNCE_SECONDS,
    PAGE_MAX,
    SECOND_US,
    WORKER_GONE_SECONDS,
)
from tessera.core.models import Nothing
from tessera.core.names import EVENT_NUMBER
from tessera.core.runtime import Runtime
from tessera.core.states import LEASED
from tessera.core.timestamps import rfc3339
from tessera.monitoring.triage.agent_list import GONE
from tessera.monitoring.triage.models import (
    AgentView,
    AnnounceAgent,
    AskWorkers,
    HeldTask,
    JoinedAgents,
    RunningWorker,
    Workers,
    WorkerView,
)
from tessera.monitoring.triage.rows import AgentReport, Announcement
from tessera.monitoring.triage.search import overview_rows, titles
from tessera.queue.handover.rows import OverviewRow
from tessera.queue.limits import resources
from tessera.queue.models import Announced, AnnounceWorker
from tessera.queue.rows import EventRow, TaskRow
from tessera.queue.state import lease_terms, tasks
from tessera.queue.state.event_log import first_event_at
from tessera.storage.port import Transaction

LEASES_SCANNED_MAX: Final = 5_000  # leases scanned for the list of workers
WORKER_KEPT_SECONDS: Final = 86_400
LAPSES_SHOWN_SECONDS: Final = 3_600
LAPSES_SEARCHED_MAX: Final = 200_000  # event log entries scanned for expired leases
AGENT_GONE_SECONDS: Final = 2 * AGENT_KEEP_ALIVE_SECONDS + 60
AGENT_KEPT_SECONDS: Final = 7 * 86_400
AGENT_ROWS_MAX: Final = 5_000  # one for each agent and queue
_ADDRESS_PREFIX: Final = "worker_address "


def announce_worker(tx: Transaction, runtime: Runtime, caller: Caller, request: AnnounceWorker) -> Announced:
    """Report that a worker is running.

    The worker counts as alive for a minute. Its claims keep tasks that have crashed apart from each other.
    """
    queues = {tasks.accessible_queue(tx, caller, name).queue for name in request.queues}
    only_addressed = {tasks.accessible_queue(tx, caller, name).queue for name in request.only_addressed or ()}
    warning = key_expiry.warning_for(tx, caller)
    kinds = json_text(request.kinds) if request.kinds else None
    versions = json_text(request.versions) if request.versions else None
    runtime.crash_point("announce_worker.read")

    tx.save_any("forget_workers", [SimpleNamespace(before=tx.now - WORKER_KEPT_SECONDS * SECOND_US)])
    for queue in sorted(queues):
        tx.write(
            "announce_worker",
            worker=request.worker,
            queue=queue,
            slots=request.slots,
            kinds=kinds,
            versions=versions,
            only_addressed=int(queue in only_addressed),
            now=tx.now,
        )
    if request.addresses:
        gone = SimpleNamespace(before=tx.now - WORKER_GONE_SECONDS * SECOND_US)
        tx.save_any("forget_worker_addresses", [gone])
        _save_addresses(tx, request.worker, request.queues, request.addresses)
    if warning:
        tx.write("note_key_use", key_id=caller.key_id, now=tx.now)
    runtime.crash_point("announce_worker.written")
    return Announced(ANNOUNCE_SECONDS, warning)


def workers(tx: Transaction, runtime: Runtime, caller: Caller, request: AskWorkers) -> Workers:
    """List the workers that hold leases, sorted by name, each with its leased tasks.

    Workers whose lease expired in the last hour are included too. Only queues that the caller can read are
    covered.
    """
    queues = tasks.accessible_queue_filter(tx, caller)
    rows: list[TaskRow] = tx.all(
        "tasks_page_of",
        after=0,
        limit=LEASES_SCANNED_MAX + 1,
        queues=queues,
        kind=None,
        states=json_text([LEASED]),
    )
    held = group_by(rows[:LEASES_SCANNED_MAX], lambda row: row.worker)
    visible = {row.name for row in tasks.visible_queues(tx, caller) if grants.sees_queue(caller, row.name)}
    lapses = [event for event in _lapses(tx) if event.queue in visible]
    announcements = tx.all(
        "announcements", since=tx.now - WORKER_KEPT_SECONDS * SECOND_US, limit=LEASES_SCANNED_MAX
    )
    lapse_counts = Counter(event.worker for event in lapses)
    lapsed_at = {event.worker: event.at for event in reversed(lapses)}  # each worker's latest lapse
    recovered = {row.worker for row in announcements if row.seen_at > lapsed_at.get(row.worker, tx.now)}
    names = sorted(name for name in {*held, *lapsed_at} if name is not None and name > (request.beyond or ""))
    page = names[:PAGE_MAX]
    shown = [row for name in page for row in held.get(name, [])]
    title_of = titles(tx, caller, shown)
    overview = overview_rows(tx, shown)
    alive = {
        row.worker: tx.now - row.seen_at < WORKER_GONE_SECONDS * SECOND_US
        for row in reversed(announcements)
        if row.queue in visible
    }
    return Workers(
        workers=[
            WorkerView(
                worker=name,
                tasks=[
                    _held(tx, row, title_of.get(row.serial, ""), overview[row.serial])
                    for row in held.get(name, [])
                ],
                lapsed_at=rfc3339(lapsed_at[name]) if name in lapsed_at else None,
                lapses=lapse_counts[name],
                has_recovered=name in recovered or UNSET,
            )
            for name in page
        ],
        whole=len(rows) <= LEASES_SCANNED_MAX,
        next=page[-1] if len(page) < len(names) else None,
        alive=alive or UNSET,
    )


def _running_workers(tx: Transaction, queues: str | None) -> list[RunningWorker]:
    """List the workers that are alive and serve one of `queues`, a JSON array or None for all."""
    after = tx.now - WORKER_GONE_SECONDS * SECOND_US
    addresses_of = _addresses_by_announcement(tx, after)
    served: dict[tuple[str, ...], list[str]] = {}  # workers that share a name may have different addresses
    versions: dict[str, set[str]] = {}
    only_addressed: set[tuple[str, str]] = set()
    for row in tx.all("running_workers", after=after, queues=queues, limit=LEASES_SCANNED_MAX):
        addresses = addresses_of.get(Announcement(row.worker, row.queue, row.seen_at), ())
        served.setdefault((row.worker, *addresses), []).append(row.queue)
        versions.setdefault(row.worker, set()).update(msgspec.json.decode(row.versions or "[]"))
        if row.only_addressed:
            only_addressed.add((row.worker, row.queue))
    return [
        RunningWorker(
            name,
            sorted(names),
            addresses,
            sorted(versions[name]) or UNSET,
            sorted(queue for queue in names if (name, queue) in only_addressed) or UNSET,
        )
        for (name, *addresses), names in sorted(served.items())
    ]


def _lapses(tx: Transaction) -> Sequence[EventRow]:
    """Return an event for each lease that expired in the last hour, latest first."""
    last = tx.one("last_seq").value or 0
    hour_ago = tx.now - LAPSES_SHOWN_SECONDS * SECOND_US
    first = max(first_event_at(tx, hour_ago, last), last - LAPSES_SEARCHED_MAX)
    return tx.all(
        "events_of_type",
        first=first,
        until=last + 1,
        type=EVENT_NUMBER["lease_lapsed"],
        limit=LEASES_SCANNED_MAX,
    )


def _held(tx: Transaction, row: TaskRow, title: str, overview: OverviewRow) -> HeldTask:
    """Describe a leased task. The time of its last heartbeat is derived from the lease's expiry time."""
    assert row.claimed_at is not None
    assert row.expires_at is not None
    assert row.hard_expires_at is not None
    queue = tasks.queue_of(tx, row)
    is_current_attempt = overview.fencing_token == row.fencing_token
    terms = lease_terms.of(queue, row.app_attempts)
    heard_at = row.expires_at - terms.heartbeat_seconds * terms.miss_limit * SECOND_US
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
        progress=overview.line if is_current_attempt else None,
        fraction=overview.fraction if is_current_attempt else None,
        alone=resources.named(row.uses, resources.ALONE),
    )


def announce_agent(tx: Transaction, runtime: Runtime, caller: Caller, request: AnnounceAgent) -> Announced:
    """Report the state of an agent that has joined queues.

    Its MCP server calls this after each change, and every two minutes. It has no effect on claims.
    """
    fields = asdict(request) | {"takes_tasks": int(request.takes_tasks)}
    queues = {tasks.accessible_queue(tx, caller, name).queue for name in fields.pop("queues")}
    runtime.crash_point("announce_agent.read")

    tx.save_any("forget_agents", [SimpleNamespace(before=tx.now - AGENT_KEPT_SECONDS * SECOND_US)])
    for queue in sorted(queues):
        tx.write("announce_agent", **fields, queue=queue, now=tx.now)
    runtime.crash_point("announce_agent.written")
    return Announced(AGENT_KEEP_ALIVE_SECONDS)


def joined_agents(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> JoinedAgents:
    """List the agents that have joined the caller's queues in the last week, sorted by name.

    An agent that has not reported for five minutes has the state `gone`. The running workers are listed too.
    """
    queues = tasks.accessible_queue_filter(tx, caller)
    rows: list[AgentReport] = tx.all(
        "joined_agents",
        since=tx.now - AGENT_KEPT_SECONDS * SECOND_US,
        queues=queues,
        limit=AGENT_ROWS_MAX,
    )
    by_agent = group_by(rows, lambda row: (row.name, row.machine))
    agents = [_agent_view(by_agent[key], tx.now) for key in sorted(by_agent)]
    return JoinedAgents(agents, _running_workers(tx, queues) or UNSET)


def _agent_view(rows: list[AgentReport], now_us: int) -> AgentView:
    latest = rows[0]
    is_silent = now_us - latest.seen_at >= AGENT_GONE_SECONDS * SECOND_US
    return AgentView(
        name=latest.name,
        queues=sorted(row.queue for row in rows if row.seen_at == latest.seen_at),  # it has left the others
        program=latest.program,
        state=GONE if is_silent else latest.state,
        machine=latest.machine,
        pid=latest.pid,
        directory=latest.directory,
        takes_tasks=bool(latest.takes_tasks),
        problem=latest.problem,
    )


def _save_addresses(tx: Transaction, worker: str, queues: Iterable[str], addresses: Iterable[str]) -> None:
    """Record the addresses of the announcement that this transaction writes."""
    for queue, address in product(sorted(set(queues)), sorted(set(addresses))):
        tx.write("set_meta", name=_ADDRESS_PREFIX + json_text([worker, queue, address]), value=tx.now)


def _addresses_by_announcement(tx: Transaction, after: int) -> dict[Announcement, list[str]]:
    """Return the sorted addresses of the announcements after a time."""
    addresses: dict[Announcement, list[str]] = {}
    for row in tx.all("worker_addresses", after=after):
        worker, queue, address = msgspec.json.decode(row.name.removeprefix(_ADDRESS_PREFIX))
        addresses.setdefault(Announcement(worker, queue, row.seen_at), []).append(address)
    return addresses
