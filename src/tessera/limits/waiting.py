"""Read-only statistics about a queue with limits, such as how many of its ready tasks are blocked.

The stored "blocked" status of a group of tasks can be out of date, because only claims set it. These
functions therefore recheck the limits for the tasks at the front of the queue, using the same rules as a
claim.
"""

from __future__ import annotations

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.limits import HELD_BACK_COUNTED_MAX
from tessera.core.names import EFFECT_CLASSES
from tessera.limits.capacity import QUEUE, Capacity
from tessera.limits.reservations import LAST
from tessera.limits.resources import TOGETHER
from tessera.limits.rows import LaneRow, WaitingGroup
from tessera.queue.rows import HealthRow, QueueRow
from tessera.storage.port import Transaction


def held_back(tx: Transaction, queue: QueueRow) -> int:
    """Count the ready tasks that are blocked by a limit, a pause or a lock.

    This includes tasks that must not overtake an earlier task waiting for a lock. Counting stops at
    `HELD_BACK_COUNTED_MAX`.
    """
    if not queue.limited:
        return 0
    capacity, bound = Capacity(tx, queue), HELD_BACK_COUNTED_MAX
    free, blocked = split_lanes(tx, queue, capacity)
    lanes = json_text([lane.lane for lane in free])
    groups: list[WaitingGroup] = [
        *tx.all("held_groups_with_tasks", queue=queue.queue, lanes=lanes, limit=bound),
        *tx.all("open_groups_with_tasks", lanes=lanes, skip=None, limit=2 * bound),
    ]
    capacity.read(groups)
    after = {
        group.task_group: "" if capacity.hold(group) else capacity.last_admitted(group.uses)
        for group in groups
    }
    return _count(tx, [lane.lane for lane in blocked], [pair for pair in after.items() if pair[1] != LAST])


def needing_effects(tx: Transaction, caller: Caller, queue: QueueRow) -> dict[str, int]:
    """Count the ready tasks whose side effects the caller's API key does not allow.

    Return the counts keyed by effect class, such as `write-repo`. Only task kinds that the API key allows are
    counted, and each count stops at `HELD_BACK_COUNTED_MAX`.
    """
    if caller.effects is None:
        return {}
    lanes: dict[int, list[int]] = {}
    for lane in tx.all("lanes_of_queue", queue=queue.queue):
        if lane.effect not in caller.effects and (caller.kinds is None or lane.kind in caller.kinds):
            lanes.setdefault(lane.effect, []).append(lane.lane)
    counts = {EFFECT_CLASSES[effect]: _count(tx, lanes[effect], []) for effect in sorted(lanes)}
    return {name: count for name, count in counts.items() if count}


def _count(tx: Transaction, lanes: list[int], groups: list[tuple[int, str]]) -> int:
    """Count the claimable tasks in `lanes` and in `groups`, up to `HELD_BACK_COUNTED_MAX`.

    `lanes` holds lane ids. (A lane is a queue's tasks of one kind and effect class.) `groups` holds (group
    id, position in claim order) pairs. Within a group, only the tasks after that position count.
    """
    bound = HELD_BACK_COUNTED_MAX
    count: int = tx.one(
        "tasks_held_back", lanes=json_text(lanes), groups=json_text(groups), limit=bound
    ).value
    return min(count, bound)


def oldest_ready_at(tx: Transaction, queue: QueueRow, health: HealthRow) -> int | None:
    """Return the time at which the oldest ready task became ready, or None if there is no such task.

    This ignores tasks that are blocked by a resource. It includes tasks that are blocked by a pause or limit
    on their queue or kind, so that the age of the backlog stays visible. For tasks without resources, the
    time comes from `health`.
    """
    if not queue.limited or not health.ready:
        return health.oldest_ready_at
    lanes: str = tx.one("lanes_matching", queue=queue.queue, kinds=None, effects=None).value
    groups = claimable(tx, queue, Capacity(tx, queue), lanes)
    return min(filter(None, [health.oldest_ready_at, *(group.since for group in groups)]), default=None)


def split_lanes(tx: Transaction, queue: QueueRow, capacity: Capacity) -> tuple[list[LaneRow], list[LaneRow]]:
    """Return a queue's unblocked lanes and its blocked lanes, as two lists.

    A lane is one combination of queue, kind and effect class. A lane is blocked if the queue or the kind is
    paused or at its limit.
    """
    lanes: list[LaneRow] = tx.all("lanes_of_queue", queue=queue.queue)
    if capacity.opens_at([(TOGETHER, QUEUE)]):
        return [], lanes
    kinds = capacity.blocked_kinds()
    return [lane for lane in lanes if lane.kind not in kinds], [lane for lane in lanes if lane.kind in kinds]


def claimable(tx: Transaction, queue: QueueRow, capacity: Capacity, lanes: str) -> list[WaitingGroup]:
    """Return the groups of similar tasks nearest the front of the queue that no resource blocks.

    `lanes` is a JSON array of the ids of the lanes to search. A lane holds a queue's tasks of one kind and
    effect class.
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
