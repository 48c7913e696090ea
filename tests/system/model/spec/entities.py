"""The model's data. Instants are microseconds since 1970. Derived values are recomputed, never stored."""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Any, NamedTuple

SECOND = 1_000_000
DAY = 86_400 * SECOND
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
STATES = ("ready", "leased", "waiting", "done", "dead", "cancelled")
KINDS = ("build", "review")  # the kinds that the generated tasks have
BUDGET = "a budget"  # in `Task.awaited`, beside the names of mailboxes
EFFECT_CLASSES = ("read", "write-internal", "write-repo", "public")


class Refused(Exception):
    """The operation must fail with one of the error codes in `args`."""


class Event(NamedTuple):
    """A task event. Worker and token are set if it starts, extends or ends a lease."""

    type: str
    worker: str | None
    token: int | None


@dataclass
class Lease:
    worker: str
    claim_key: str | None
    claimed_at: int
    expires_at: int
    hard_expires_at: int
    replaced_token: int | None = None  # set by a renewal


@dataclass
class Result:
    key: str
    task_id: str
    token: int
    worker: str
    ok: bool
    output: Any
    error: str | None
    submitted_at: int
    state: str
    emptied: bool = False  # retention removed the output

    @property
    def sha256(self) -> str:
        return receipt_hash(self.task_id, self.token, self.ok, self.output, self.error)


@dataclass
class UniqueKey:
    key: str
    until_claimed: bool
    seconds: float


@dataclass
class Note:
    text: str
    task: Task | None
    queue: str | None  # set for a note on a queue


@dataclass
class Question:
    question_id: str
    task: Task
    text: str | None  # None if the store asks for more budget
    token: int
    park: int | None
    answer: Any = None
    answered_at: int | None = None


@dataclass
class Message:
    number: int
    mailbox: str
    key: str | None
    value: Any
    sent_at: int


@dataclass(eq=False)
class Budget:
    amount: float  # in US dollars, like the other two
    allowed: float
    spent: float = 0
    question: Question | None = None


@dataclass
class Job:
    task: Task
    token: int
    model: str
    status: str = "queued"
    cost_usd: float | None = None
    reported_at: int = 0  # of the stop request or the last report after it


@dataclass
class Limit:
    at_once: int | None
    per_minute: int | None
    first_start: int  # how many entries `Model.starts` had when the limit was defined


@dataclass
class Schedule:
    task: dict[str, Any]
    every_seconds: int
    missed: str = "last"
    overlap: str = "wait"
    paused: bool = False
    next_slot: int = 0
    last_task_id: str | None = None


@dataclass
class Edit:
    change_id: str
    previous: dict[str, Any]  # the values that it replaced
    attempts: int  # the task's count at that time
    not_before: int | None  # the task's delay at that time, even if the edit kept it
    was_damaged: bool | None = None  # the state of the brief that it saved, if it saved one
    undone: bool = False


@dataclass
class Change:
    """The effects of one bulk operation."""

    at: int
    requeued: dict[str, str] = field(default_factory=dict)
    cancelled: list[str] = field(default_factory=list)
    dismissed: list[str] = field(default_factory=list)
    edited: list[str] = field(default_factory=list)


@dataclass(eq=False, repr=False)
class Task:
    task_id: str
    serial: int  # creation order
    lineage: int  # the serial of the first task in its chain of requeues
    created_at: int
    queue: str
    kind: str
    brief: dict[str, Any]
    effect_class: str = "read"
    priority: int = 0
    title: str | None = None
    uses: tuple[str, ...] = ()
    alone: tuple[str, ...] = ()
    unique: UniqueKey | None = None
    parent: Task | None = None
    depth: int = 0
    requeued_from: Task | None = None
    dependencies: list[Task] = field(default_factory=list)
    all_children: list[Task] = field(default_factory=list)  # its own, inherited and replaced ones
    state: str = "ready"
    wait_reason: str | None = None
    not_before: int | None = None  # the end of a delay or backoff, until it has been processed
    claimable_at: int | None = None  # None if the specification does not say
    cancel_at: int | None = None
    resume_at: int | None = None
    ended_at: int = 0
    wanted_at: int = 0  # the last claim that could have taken it since it became ready
    attempts: int = 0
    failures: int = 0
    parks: int = 0
    token: int = 0
    lease: Lease | None = None
    inputs: list[tuple[int, Any, int]] = field(default_factory=list)  # park, input and resumed_at
    results: list[Result] = field(default_factory=list)
    checkpoint: Any = None
    steps: dict[str, dict[str, Any]] = field(default_factory=dict)  # by key, as `steps` returns them
    step_blobs: dict[str, bytes] = field(default_factory=dict)  # by hash: those that its steps use
    unused_blobs: dict[str, tuple[bytes, int]] = field(default_factory=dict)  # each with its expiry
    stream: list[tuple[str, str | None, Any]] = field(default_factory=list)  # type, step and data
    stream_key: str | None = None  # of the last append
    messages: list[Message] = field(default_factory=list)
    budget: Budget | None = None
    stopping_until: int = 0  # a task that was cancelled while it ran keeps its locks until then
    suspended_in: int | None = None  # the last attempt that ended with a suspension
    suspended_for: set[str] = field(default_factory=set)  # mailboxes, or the budget
    park_reason: str | None = None
    last_error: str | None = None
    cancel_reason: str | None = None
    former_queues: set[str] = field(default_factory=set)
    edits: list[Edit] = field(default_factory=list)
    scheduled: bool = False  # a schedule created it, or the task that it continues
    dismissed: bool = False
    damaged: bool = False  # the stored brief does not match its hash
    lost: set[str] = field(default_factory=set)  # "child", "dependency": retention removed one

    def __repr__(self) -> str:
        return f"<{self.task_id} {self.state}>"

    @property
    def ended(self) -> bool:
        return self.state in ("done", "dead", "cancelled")

    @property
    def failed(self) -> bool:
        return self.state in ("dead", "cancelled")

    @property
    def parked(self) -> bool:
        return self.wait_reason == "input"

    @property
    def awaited(self) -> set[str]:
        """What ends the task's delay early."""
        return self.suspended_for if self.suspended_in == self.attempts else set()

    @property
    def rank(self) -> tuple[int, int, str]:
        """The task's sort key in claim order."""
        return -self.priority, self.created_at, self.task_id

    @property
    def children(self) -> list[Task]:
        """The newest child of each lineage, in list order."""
        return list({child.lineage: child for child in in_list_order(self.all_children)}.values())

    @property
    def prerequisites(self) -> list[Task]:
        return [*self.children, *self.dependencies]

    @property
    def pending_children(self) -> int:
        return sum(not child.ended for child in self.all_children)

    @property
    def pending_deps(self) -> int:
        return sum(not dependency.ended for dependency in self.dependencies)

    @property
    def success(self) -> Result | None:
        return self.results[-1] if self.state == "done" else None

    @property
    def timer(self) -> int | None:
        """The time at which the task's lease, delay or park ends."""
        if self.lease:
            return self.lease.expires_at
        return self.not_before if self.state == "ready" else self.resume_at

    def wake(self) -> None:
        if self.state == "ready":
            self.not_before = None
            self.claimable_at = None
            self.wanted_at = 0

    def charge(self, usd: float) -> None:
        if self.budget:
            self.budget.spent += usd

    def unfinished_descendants(self) -> list[Task]:
        own = [child for child in self.all_children if child.parent is self and not child.ended]
        return [task for child in own for task in (child, *child.unfinished_descendants())]


def in_list_order(tasks: list[Task]) -> list[Task]:
    """Sort children or dependencies. A successor keeps the position of the task that it replaces."""
    return sorted(set(tasks), key=lambda task: (task.lineage, task.serial))


def after(instant: int, seconds: float) -> int:
    return instant + int(seconds * SECOND)


def sha256(document: Any) -> str:
    """Hash the canonical JSON of a document that contains no fractions."""
    text = json.dumps(document, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    return hashlib.sha256(text.encode()).hexdigest()


def receipt_hash(task_id: str, token: int, ok: bool, output: Any, error: str | None) -> str:
    return sha256({"task_id": task_id, "fencing_token": token, "ok": ok, "output": output, "error": error})


@lru_cache(4_096)
def wire_time(instant: int | None) -> str | None:
    """Format an instant as RFC 3339 in UTC with microseconds."""
    if instant is None:
        return None
    return (EPOCH + timedelta(microseconds=instant)).isoformat(timespec="microseconds")[:-6] + "Z"


def parse_time(text: str) -> int:
    return (datetime.fromisoformat(text) - EPOCH) // timedelta(microseconds=1)
