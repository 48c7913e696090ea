"""Report why a queue's ready tasks are not running: limits block them, or the queue is stalled.

A task's stored "blocked" flag can be out of date, because it is not set until a worker tries to claim a task.
These functions therefore recheck the limits for the tasks at the front of the queue. They never write.

A queue is *stalled* if it has a claimable task, but no worker has claimed a task, sent a heartbeat or ended a
lease for some time. Tasks blocked by a pause, a limit or a lock are not claimable.

A *lane* holds a queue's tasks of one kind and effect class. A *task group* holds those of a lane that have
the same priority and need the same resources. Limits are checked per lane and per group, not per task.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.limits import HELD_BACK_COUNTED_MAX, SECOND_US
from tessera.core.names import EFFECT_CLASSES, EVENT_NUMBER
from tessera.queue.limits.capacity import QUEUE, Capacity
from tessera.queue.limits.reservations import LAST
from tessera.queue.limits.resources import TOGETHER
from tessera.queue.limits.rows import LaneRow, LeaseDeadline, WaitingGroup
from tessera.queue.rows import HealthRow, QueueRow
from tessera.queue.state import lease_terms
from tessera.storage.port import Transaction

STALLED_SECONDS: Final = 300  # an alert rule sets its own duration
EVENTS_SEARCHED_MAX: Final = 200_000
# Events that reset a queue's idle time: a worker was active, or the queue was paused until then.
ACTIVITY: Final = frozenset(
    EVENT_NUMBER[name] for name in ("claimed", "submitted", "released", "parked", "split", "queue_resumed")
)


def held_back(tx: Transaction, queue: QueueRow) -> int:
    """Count the ready tasks that are blocked by a limit, a pause or a lock.

    A task also counts if it needs a resource that is reserved for an earlier task. Counting stops at
    `HELD_BACK_COUNTED_MAX`.
    """
    if not queue.limited:
        return 0
    capacity = Capacity(tx, queue)
    bound = HELD_BACK_COUNTED_MAX
    free, blocked = _split_lanes(tx, queue, capacity)
    lanes = json_text([lane.lane for lane in free])
    groups: list[WaitingGroup] = [
        *tx.all("held_groups_with_tasks", queue=queue.queue, lanes=lanes, limit=bound),
        *tx.all("open_groups_with_tasks", lanes=lanes, skip=None, limit=2 * bound),
    ]
    capacity.read(groups)
    # For each group, the sort key behind which its tasks are blocked: "" for all of them, `LAST` for none.
    blocked_after = {
        group.task_group: "" if capacity.hold(group) else capacity.last_admitted(group.uses)
        for group in groups
    }
    return _count(
        tx, [lane.lane for lane in blocked], [pair for pair in blocked_after.items() if pair[1] != LAST]
    )


def needing_effects(tx: Transaction, caller: Caller, queue: QueueRow) -> dict[str, int]:
    """Count the ready tasks that the caller may not claim because of their side effects.

    For example, `{"write-repo": 3}` means that three tasks need the `write-repo` permission, which the
    caller's API key lacks. Task kinds that the key cannot claim anyway are ignored. Each count stops at
    `HELD_BACK_COUNTED_MAX`.
    """
    if caller.effects is None:
        return {}
    lanes: dict[int, list[int]] = {}
    for lane in tx.all("lanes_of_queue", queue=queue.queue):
        if lane.effect not in caller.effects and (caller.kinds is None or lane.kind in caller.kinds):
            lanes.setdefault(lane.effect, []).append(lane.lane)
    counts = {EFFECT_CLASSES[effect]: _count(tx, lanes[effect], groups=[]) for effect in sorted(lanes)}
    return {name: count for name, count in counts.items() if count}


def _count(tx: Transaction, lanes: list[int], groups: list[tuple[int, str]]) -> int:
    """Count the ready tasks in parts of a queue, stopping at `HELD_BACK_COUNTED_MAX`.

    Args:
        lanes: Ids from the `lanes` table, which divides a queue by task kind and allowed side effects.
        groups: (task group id, queue position) pairs. Only the group's tasks behind that position count.
    """
    bound = HELD_BACK_COUNTED_MAX
    count: int = tx.one(
        "tasks_held_back", lanes=json_text(lanes), groups=json_text(groups), limit=bound
    ).value
    return min(count, bound)


def oldest_ready_at(tx: Transaction, queue: QueueRow, health: HealthRow) -> int | None:
    """Return the time at which the oldest ready task became ready, or None if there is none.

    Tasks that are waiting for a resource, such as `account:acme`, are ignored. Tasks that are blocked for
    another reason, such as a paused queue, are included.
    """
    if not queue.limited or not health.ready:
        return health.oldest_ready_at
    lanes: str = tx.one("lanes_matching", queue=queue.queue, kinds=None, effects=None).value
    groups = claimable(tx, queue, Capacity(tx, queue), lanes)
    return min(filter(None, [health.oldest_ready_at, *(group.since for group in groups)]), default=None)


def _split_lanes(tx: Transaction, queue: QueueRow, capacity: Capacity) -> tuple[list[LaneRow], list[LaneRow]]:
    """Return a queue's unblocked lanes and its blocked lanes, as two lists.

    A lane is the set of a queue's tasks that have the same kind and allowed side effects. A lane is blocked
    if the queue or the kind is paused or at its limit.
    """
    lanes: list[LaneRow] = tx.all("lanes_of_queue", queue=queue.queue)
    if capacity.opens_at([(TOGETHER, QUEUE)]):
        return [], lanes
    kinds = capacity.blocked_kinds()
    return [lane for lane in lanes if lane.kind not in kinds], [lane for lane in lanes if lane.kind in kinds]


def claimable(tx: Transaction, queue: QueueRow, capacity: Capacity, lanes: str) -> list[WaitingGroup]:
    """Return the first few task groups in `queue` that are not waiting for a resource.

    A group is a set of tasks that need the same resources. `lanes` selects which kinds of task to search, as
    a JSON array of `LaneRow` ids.
    """
    limit = HELD_BACK_COUNTED_MAX
    while True:
        groups: list[WaitingGroup] = tx.all(
            "open_groups_with_tasks", lanes=lanes, skip=capacity.skip(), limit=limit
        )
        capacity.read(groups)
        if free := capacity.free(groups):
            return free
        if len(groups) < limit:
            break
        limit *= 4
    groups = tx.all("held_groups_with_tasks", queue=queue.queue, lanes=lanes, limit=HELD_BACK_COUNTED_MAX)
    capacity.read(groups)
    return capacity.free(groups)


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
    latest: LeaseDeadline | None = tx.one("last_lease_deadline", queue=queue.queue) if health.leased else None
    if latest is None:
        return 0
    terms = lease_terms.of(queue, latest.app_attempts)
    return latest.expires_at - terms.heartbeat_seconds * terms.miss_limit * SECOND_US


def _claimable_since(tx: Transaction, queue: QueueRow, health: HealthRow) -> int | None:
    if queue.paused or not health.ready:
        return None
    if not queue.limited:
        return health.oldest_ready_at
    capacity = Capacity(tx, queue)
    free, blocked = _split_lanes(tx, queue, capacity)
    groups = claimable(tx, queue, capacity, json_text([lane.lane for lane in free]))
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
