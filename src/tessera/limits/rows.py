"""Row types returned by the statements in `statements.sql`."""

from __future__ import annotations

from tessera.core.rows import Row
from tessera.queue.rows import ReadyRow


class GroupedRow(ReadyRow, frozen=True):
    """The next task to claim among those that use resources, with its resources' current usage."""

    task_group: int
    is_second: int  # 1 if a task without resources comes first
    states: str  # the `LimitStateRow` of each of its resources, as JSON


class GroupRow(Row, frozen=True):
    """A task group: similar tasks, whose limits and locks can be checked all at once.

    The tasks have the same queue, kind, effect class (allowed side effects), priority and resources.
    """

    task_group: int
    lane: int
    priority: int
    uses: str
    turn: int
    head: str | None  # the rank of its first ready task; None if it has none


class WaitingGroup(GroupRow, frozen=True):
    """A group of similar tasks, at least one of which is ready and waiting to be claimed."""

    since: int  # when its first task became ready


class NamedRank(Row, frozen=True):
    """The rank (position in claim order) of the first task that is waiting for a resource.

    `name` is the resource, with an access mode if the query distinguishes shared from exclusive use. `rank`
    is None if no task is waiting.
    """

    name: str
    rank: str | None


class LaneRow(Row, frozen=True):
    """A lane: a queue's tasks of one kind and one effect class (allowed side effects)."""

    lane: int
    kind: str
    effect: int
    has_requests: int  # 1 if one of its ready tasks needs a lock
    claimed_until: int | None  # when the record of its last claim expires


class LimitStateRow(Row, frozen=True, array_like=True):
    """The current usage and pause of a resource, a task kind or a whole queue.

    `resource` is empty in the row of a task kind or a queue.
    """

    queue: int
    resource: str
    kind: str
    leased: int
    alone: int
    inside: int
    started: str
    paused_until: int | None
    reason: str | None
    due: int | None
    more: int


class LimitRow(Row, frozen=True):
    """A limit defined for a queue, a task kind or a resource."""

    queue: int
    kind: str
    resource: str
    at_once: int | None
    per_minute: int | None


class SharedLimitRow(Row, frozen=True):
    """A limit on a resource that all queues share."""

    resource: str
    at_once: int | None
    per_minute: int | None


class TurnsRow(Row, frozen=True):
    """The queues that wait for a shared resource. `waiting` is a JSON array of `Turn`."""

    resource: str
    waiting: str
