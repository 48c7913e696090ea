"""Row types for limits, locks and budgets, returned by the statements in `statements.sql`.

A *resource* is a name, such as `account:acme`, that tasks share or lock, and `uses` lists a task's resources.
`serial` is a task's row number, and `queue` is a queue's number.
"""

from __future__ import annotations

from msgspec.structs import replace

from tessera.core.limits import INTEGER_MAX
from tessera.core.rows import Row
from tessera.queue.limits.models import Budget, counted_usd, is_reached
from tessera.queue.rows import ReadyRow


class GroupedRow(ReadyRow, frozen=True):
    """A candidate task for a claim, with the current usage of the resources that it needs.

    Tasks that need the same resources (such as `account:acme`) are grouped, so that limits are checked once
    per group. `task_group` is the id of this task's group.
    """

    task_group: int
    is_second: int  # 1 if a task without resources comes first
    states: str  # the `LimitStateRow` of each of its resources, as JSON


class GroupRow(Row, frozen=True):
    """A task group: a set of tasks that are checked against limits and locks as one unit.

    The tasks have the same queue, kind, priority, resources and allowed side effects.
    """

    task_group: int
    lane: int
    priority: int
    uses: str
    turn: int
    head: str | None  # the rank of its first ready task; None if it has none


class WaitingGroup(GroupRow, frozen=True):
    """A task group (tasks with the same priority and requirements) that has a ready task."""

    since: int  # when its first task became ready


class NamedRank(Row, frozen=True):
    """The position in the queue of the first task that is waiting for a resource.

    Attributes:
        name: Identifies the resource, such as `db`.
        rank: A string that sorts tasks in the order in which they are claimed. None if no task is waiting.
    """

    name: str
    rank: str | None


class LaneRow(Row, frozen=True):
    """A lane: the tasks in a queue that have the same kind and the same allowed side effects.

    Workers filter tasks by these two properties, so a worker accepts either a whole lane or none of it.
    """

    lane: int
    kind: str
    effect: int
    has_requests: int  # 1 if one of its ready tasks needs a lock
    claimed_until: int | None  # when the record of its last claim expires


class LimitStateRow(Row, frozen=True, array_like=True):
    """The counters and pause state that enforce a limit on a queue, a task kind or a resource.

    A resource's row sets `resource`, such as `account:acme`. A task kind's row sets `kind`. In the row for
    the whole queue, both are empty.
    """

    queue: int
    resource: str
    kind: str
    leased: int  # running tasks that share the resource
    alone: int  # running tasks that lock it
    inside: int  # running tasks that use a part of it
    started: str  # the recent starts, as JSON, for the rate limit
    paused_until: int | None
    reason: str | None  # for the pause
    due: int | None  # when to recheck the blocked tasks
    more: int  # 1 if some tasks may still have to be unblocked


class LimitRow(Row, frozen=True):
    """A limit defined for a queue, a task kind or a resource."""

    queue: int
    kind: str
    resource: str
    at_once: int | None
    per_minute: int | None


class SharedLimitRow(Row, frozen=True):
    """A resource's concurrency and rate limit, counted across all queues."""

    resource: str
    at_once: int | None
    per_minute: int | None
    tokens_per_minute: int | None


class TurnsRow(Row, frozen=True):
    """The queues that are waiting for a resource with a cross-queue limit.

    `waiting` is a JSON array with one entry per queue, longest wait first.
    """

    resource: str
    waiting: str


class BudgetRow(Row, frozen=True):
    """A budget. It allows its amounts, `usd` and `tokens`, plus what was granted. None means unlimited."""

    budget: str
    usd: float | None
    tokens: int | None
    allowed_usd: float | None
    allowed_tokens: int | None
    spent_usd: float
    spent_tokens: int
    question_id: str | None
    scope: str
    name: str | None  # None for a workflow
    queue: int | None  # None for a workflow or a label
    period: str  # the prefix of the timestamps that it counts, such as a date; empty for all time
    unpriced_tokens: int

    @property
    def counted_usd(self) -> float:
        """What counts against the dollars."""
        return counted_usd(self.spent_usd, self.unpriced_tokens, self.tokens)

    @property
    def lacks_usd(self) -> bool:
        """True if the dollars are spent."""
        return is_reached(self.allowed_usd, self.counted_usd)

    @property
    def lacks_tokens(self) -> bool:
        """True if the tokens are spent."""
        return is_reached(self.allowed_tokens, self.spent_tokens)

    @property
    def is_spent(self) -> bool:
        """True if no step may start."""
        return self.lacks_usd or self.lacks_tokens

    @property
    def exhausted(self) -> tuple[float, int]:
        """The dollars and tokens spent, or 0 for a unit that has not run out. An approval grants these."""
        return self.counted_usd if self.lacks_usd else 0, self.spent_tokens if self.lacks_tokens else 0

    def granted(self, usd: float, tokens: int) -> BudgetRow:
        """Return the budget with grants that total at least `usd` and `tokens`."""
        return replace(
            self,
            allowed_usd=_allowance(self.usd, usd, self.allowed_usd),
            allowed_tokens=_allowance(self.tokens, tokens, self.allowed_tokens),
        )

    def resized(self, usd: float | None, tokens: int | None) -> BudgetRow:
        """Return the budget with other amounts, and the same grants."""
        return replace(self, usd=usd, tokens=tokens, allowed_usd=usd, allowed_tokens=tokens).granted(
            (self.allowed_usd or 0) - (self.usd or 0), (self.allowed_tokens or 0) - (self.tokens or 0)
        )

    def at(self, time: str) -> BudgetRow:
        """Return a named budget as of a timestamp. In a later period, nothing is spent or granted."""
        period = time[: len(self.period)]
        if period <= self.period:
            return self
        return replace(
            self,
            period=period,
            allowed_usd=0,
            allowed_tokens=0,
            spent_usd=0,
            spent_tokens=0,
            unpriced_tokens=0,
        )

    def to_model(self) -> Budget:
        """Convert the row to its API model."""
        return Budget(
            self.allowed_usd,
            self.allowed_tokens,
            self.spent_usd,
            self.spent_tokens,
            self.question_id,
            self.unpriced_tokens,
        )


def _allowance(amount: float | None, granted: float, before: float | None) -> float | None:
    return None if amount is None else min(max(amount + granted, before or 0), INTEGER_MAX)


class BudgetRuleRow(Row, frozen=True):
    """The amounts for the label `name`, which is `KEY=VALUE`, or `KEY` for each value."""

    name: str
    usd: float | None
    tokens: int | None
    per: str
    usd_text: str | None = None  # lets D1, which compares no floats, detect a concurrent change


class RecordedSpending(Row, frozen=True):
    """The total cost of `jobs` LLM calls. Each has used the tokens in `usage`, which `tokens` leaves out."""

    usage: str
    jobs: int
    usd: float
    tokens: float
    is_unpriced: int
    revision: int  # lets D1, which compares no floats, detect a concurrent update


class PermitUsage(Row, frozen=True):
    """The steps that use a resource: those that run, and those that started or ended in the last minute."""

    running: int
    started: int
    first_started_at: int
    first_ended_at: int
    average_tokens: int
    tokens: int
    paused_until: int


class Place(Row, frozen=True):
    """A task's place in the line for a shared limit."""

    resource: str
    serial: int
    permit: str
    tenant: str
    priority: int
    turn: int
    joined_at: int
    due_at: int
    is_waiting: int
    queued_in: int | None = None  # the task's queue, unless it has a lease

    @property
    def order(self) -> tuple[int, ...]:
        """The sort key of the line."""
        return -self.priority, self.turn, self.joined_at, self.serial


class PermitCounts(Row, frozen=True):
    """The running steps of a resource, and the tasks in its line."""

    resource: str
    running: int
    waiting: int


class RecipientCount(Row, frozen=True):
    """The number of ready tasks under one `resources.recipient_key`."""

    key: str
    tasks: int


class HeldLocks(Row, frozen=True):
    """The resources that a cancelled task keeps until its worker has stopped, or `expires_at` has passed."""

    serial: int
    task_id: str
    queue: int
    uses: str | None
    key_id: str | None
    expires_at: int


class LeaseDeadline(Row, frozen=True):
    """When a lease expires, and what decides its heartbeat interval."""

    expires_at: int
    app_attempts: int | None
