"""Detect stalled queues for `health`, `doctor`, `top`, the web UI and alerts.

A queue is stalled if it has a claimable task, but no worker has claimed a task, sent a heartbeat or ended a
lease for some time. Tasks blocked by a pause, a limit or a lock are not claimable.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.limits import SECOND_US
from tessera.core.names import EVENT_NUMBER
from tessera.queue.limits import waiting
from tessera.queue.limits.capacity import Capacity
from tessera.queue.rows import HealthRow, QueueRow
from tessera.storage.port import Transaction

STALLED_SECONDS: Final = 300  # an alert rule sets its own duration
EVENTS_SEARCHED_MAX: Final = 200_000
# Events that reset a queue's idle time: a worker was active, or the queue was paused until then.
ACTIVITY: Final = frozenset(
    EVENT_NUMBER[name] for name in ("claimed", "submitted", "released", "parked", "split", "queue_resumed")
)


def idle_since(tx: Transaction, queue: QueueRow, health: HealthRow) -> int | None:
    """Return the timestamp at which a queue went idle, with claimable tasks but no heartbeats.

    Return None if no task is claimable. Other worker activity, such as a recent claim, is not considered, so
    the caller must check for that separately.
    """
    since = _claimable_since(tx, queue, health)
    return None if since is None else max(since, _last_heartbeat(tx, queue, health))


def _last_heartbeat(tx: Transaction, queue: QueueRow, health: HealthRow) -> int:
    """Return when a worker last sent a heartbeat in `queue`, or 0 if the queue has no leases.

    Each heartbeat sets the lease's deadline a fixed interval ahead, so this subtracts that interval from the
    latest deadline.
    """
    deadline = tx.one("last_lease_deadline", queue=queue.queue).value if health.leased else None
    return 0 if deadline is None else deadline - queue.heartbeat_seconds * queue.miss_limit * SECOND_US


def _claimable_since(tx: Transaction, queue: QueueRow, health: HealthRow) -> int | None:
    if queue.paused or not health.ready:
        return None
    if not queue.limited:
        return health.oldest_ready_at
    capacity = Capacity(tx, queue)
    free, blocked = waiting.split_lanes(tx, queue, capacity)
    groups = waiting.claimable(tx, queue, capacity, json_text([lane.lane for lane in free]))
    instants = [group.since for group in groups]
    if blocked:
        instants += [tx.one("ready_in_lane_since", lane=lane.lane).value for lane in free]
    elif health.oldest_ready_at is not None:
        instants.append(health.oldest_ready_at)
    oldest = min(filter(None, instants), default=None)
    if oldest is None:
        return None
    pauses = (usage.row.paused_until or 0 for usage in capacity.usages.values())
    return max(
        [oldest, capacity.shared.last_asked_at(queue.queue), *(until for until in pauses if until <= tx.now)]
    )


def stalled_queues(tx: Transaction, queues: Iterable[QueueRow], health: Mapping[str, HealthRow]) -> list[str]:
    """Return the names of the queues with claimable tasks but no activity for `STALLED_SECONDS`."""
    since = tx.now - STALLED_SECONDS * SECOND_US
    idle = [
        queue
        for queue in queues
        if (row := health.get(queue.name)) is not None
        and _last_heartbeat(tx, queue, row) <= since  # the cheaper check comes first
        and (_claimable_since(tx, queue, row) or tx.now) <= since
    ]
    if not idle:
        return []
    rows = tx.all("queues_active", since=since, types=json_text(sorted(ACTIVITY)), limit=EVENTS_SEARCHED_MAX)
    active = {row.value for row in rows}
    return [queue.name for queue in idle if queue.queue not in active]
