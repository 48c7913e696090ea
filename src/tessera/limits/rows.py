"""Row types of the statements for limits."""

from __future__ import annotations

from tessera.core.rows import Row
from tessera.queue.rows import ReadyRow


class GroupedRow(ReadyRow, frozen=True):
    """The first task of a group, with all that a claim of one task has to know of it."""

    task_group: int
    is_second: int  # 1: a task that uses nothing goes before it
    states: str  # `LimitStateRow`s of what it uses, as JSON


class GroupRow(Row, frozen=True):
    """Tasks of one lane and priority that use the same."""

    task_group: int
    lane: int
    priority: int
    uses: str
    turn: int
    head: str | None  # the rank of its first ready task; None if it has none


class WaitingGroup(GroupRow, frozen=True):
    """A group that has a ready task."""

    since: int  # when its first task became ready


class NamedRank(Row, frozen=True):
    """The rank of whatever is first for a name; None if nothing is."""

    name: str
    rank: str | None


class LaneRow(Row, frozen=True):
    """A kind and effect class of a queue."""

    lane: int
    kind: str
    effect: int
    has_requests: int  # 1: one of its ready tasks needs a lock
    claimed_until: int | None  # when the record of its last claim expires


class LimitStateRow(Row, frozen=True, array_like=True):
    """How far a resource is used; a queue or a kind of its tasks has a row without a resource."""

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
    """What an admin has said of a queue, a kind or a resource."""

    queue: int
    kind: str
    resource: str
    at_once: int | None
    per_minute: int | None
