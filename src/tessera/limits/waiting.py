"""Read-only statistics about the ready tasks of a limited queue, such as how many are blocked.

The queries apply the same rules as a claim to the first groups, so they do not depend on an earlier claim.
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
    """Count the ready tasks that a limit, a pause, a lock or a reservation blocks, up to a bound."""
    if not queue.limited:
        return 0
    capacity, bound = Capacity(tx, queue, locking=False), HELD_BACK_COUNTED_MAX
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
    """Count ready tasks of the caller's kinds for each effect class that its key lacks, up to a bound."""
    if caller.effects is None:
        return {}
    lanes: dict[int, list[int]] = {}
    for lane in tx.all("lanes_of_queue", queue=queue.queue):
        if lane.effect not in caller.effects and (caller.kinds is None or lane.kind in caller.kinds):
            lanes.setdefault(lane.effect, []).append(lane.lane)
    counts = {EFFECT_CLASSES[effect]: _count(tx, lanes[effect], []) for effect in sorted(lanes)}
    return {name: count for name, count in counts.items() if count}


def _count(tx: Transaction, lanes: list[int], groups: list[tuple[int, str]]) -> int:
    """Count the tasks in the given lanes, plus those after a rank in each (group, rank) pair."""
    bound = HELD_BACK_COUNTED_MAX
    count: int = tx.one(
        "tasks_held_back", lanes=json_text(lanes), groups=json_text(groups), limit=bound
    ).value
    return min(count, bound)


def oldest_ready_at(tx: Transaction, queue: QueueRow, health: HealthRow) -> int | None:
    """Return when the oldest task that no resource blocks became ready, or None.

    `health` already has that time for tasks without resources. Pauses and limits of the whole queue or of a
    kind are ignored, so that they do not hide the age of the backlog.
    """
    if not queue.limited or not health.ready:
        return health.oldest_ready_at
    lanes: str = tx.one("lanes_matching", queue=queue.queue, kinds=None, effects=None).value
    groups = claimable(tx, queue, Capacity(tx, queue, locking=False), lanes)
    return min(filter(None, [health.oldest_ready_at, *(group.since for group in groups)]), default=None)


def split_lanes(tx: Transaction, queue: QueueRow, capacity: Capacity) -> tuple[list[LaneRow], list[LaneRow]]:
    """Split a queue's lanes into free and blocked, by the limits and pauses of the queue and its kinds."""
    lanes: list[LaneRow] = tx.all("lanes_of_queue", queue=queue.queue)
    if capacity.opens_at([(TOGETHER, QUEUE)]):
        return [], lanes
    kinds = capacity.blocked_kinds()
    return [lane for lane in lanes if lane.kind not in kinds], [lane for lane in lanes if lane.kind in kinds]


def claimable(tx: Transaction, queue: QueueRow, capacity: Capacity, lanes: str) -> list[WaitingGroup]:
    """Return the first groups in `lanes` (a JSON array) that no resource blocks."""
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
