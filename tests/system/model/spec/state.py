"""The state of the modelled store, and the transitions that several operations share."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Any

from tests.system.model.expect import require
from tests.system.model.spec.entities import (
    Change,
    Event,
    Job,
    Lease,
    Limit,
    Note,
    Question,
    Refused,
    Result,
    Schedule,
    Task,
    after,
)

Scope = tuple[str, str | None, str | None]  # queue, kind, resource
OPERATIONS: dict[str, Callable[..., Any]] = {}


def operation(function: Callable[..., Any]) -> Callable[..., Any]:
    """Register the model of the library method that has the same name."""
    OPERATIONS[function.__name__] = function
    return function


@dataclass
class Observed:
    """The store's observed behaviour in the current step."""

    result: Any = None
    error: str | None = None  # the error code
    tasks: dict[str, dict[str, Any]] = field(default_factory=dict)  # every task after the step
    events: list[dict[str, Any]] = field(default_factory=list)
    question_id: str | None = None  # of the question that the step asked
    job_ids: list[str] = field(default_factory=list)  # those of the task that recorded steps
    # These are read only after an operation that can apply retention.
    emptied: set[str] = field(default_factory=set)  # idempotency keys of results without their output
    without_transcript: set[str] = field(default_factory=set)  # ids of tasks that have lost their stream
    removed_versions: set[tuple[str, str, int]] = field(default_factory=set)  # of records
    removed_events: list[dict[str, Any]] = field(default_factory=list)

    def logged(self, event: str, task: Task) -> bool:
        return any(entry["type"] == event and entry["task_id"] == task.task_id for entry in self.events)


class Model:
    """Everything that a store contains."""

    def __init__(self, jitter: float) -> None:
        self.jitter = jitter  # where random numbers fall in their range, from 0 to 1
        self.now = 0  # the store's clock
        self.wall = 0  # the wall clock, which schedules follow
        self.serial = 0
        self.first_token = 0  # of a new task; a restore raises it
        self.queues: dict[str, dict[str, Any]] = {}
        self.tasks: dict[str, Task] = {}
        self.removed: dict[str, Task] = {}
        self.results: dict[str, Result] = {}
        self.notes: list[Note] = []
        self.questions: list[Question] = []
        self.instructions: dict[tuple[str, str | None], tuple[int, str]] = {}  # -> version, text
        self.jobs: dict[str, Job] = {}
        self.step_costs = 0  # in US dollars, for all tasks that the store has ever had
        self.limits: dict[Scope, Limit] = {}
        self.pauses: dict[Scope, int] = {}  # -> when the pause ends
        self.starts: list[tuple[int, list[Scope]]] = []
        self.last_claims: dict[tuple[str, str, str], int] = {}  # by queue, kind and effect class
        self.newly_cancelled: list[Task] = []  # since the last call of `unblock`
        self.schedules: dict[str, Schedule] = {}
        self.changes: dict[str, Change] = {}
        self.retention: dict[tuple[str, str], float | None] = {}  # what, name -> days
        self.records: dict[tuple[str, str], dict[int, tuple[Any, int]]] = {}  # -> version -> value, instant
        self.reaped_at: int | None = None
        self.observed = Observed()
        self.events: dict[str, list[Event]] = defaultdict(list)  # expected in this step, by task id
        self.queue_events: list[tuple[str, str]] = []
        self.reached: Counter[str] = Counter()

    def reach(self, situation: str, condition: object = True) -> None:
        """Count a situation for the coverage check."""
        if condition:
            self.reached[situation] += 1

    # Lookups

    def task(self, task_id: str) -> Task:
        if task_id not in self.tasks:
            raise Refused("not_found")
        return self.tasks[task_id]

    def queue(self, name: str) -> dict[str, Any]:
        if name not in self.queues:
            raise Refused("not_found")
        return self.queues[name]

    def tasks_in(self, queue: str) -> list[Task]:
        return [task for task in self.tasks.values() if task.queue == queue]

    def stopping(self, queue: str) -> list[Task]:
        """Return the cancelled tasks that still have their resources, even if retention has removed them."""
        tasks = (*self.tasks.values(), *self.removed.values())
        return [task for task in tasks if task.queue == queue and task.stopping_until > self.now]

    def versions(self) -> dict[tuple[str, str, int], Any]:
        """Return the value of every version of every record."""
        return {
            (*name, version): value
            for name, versions in self.records.items()
            for version, (value, _) in versions.items()
        }

    def lineage(self, task: Task) -> list[Task]:
        """Return the task's chain of requeues, oldest first."""
        return [other for other in self.tasks.values() if other.lineage == task.lineage]

    def current(self, task: Task) -> Task:
        """Return the newest task of the lineage. Cancelled reruns of a task that is done do not count."""
        lineage = self.lineage(task)
        standing = self.newest_not_cancelled(task)
        return standing if standing and standing.state == "done" else lineage[-1]

    def newest_not_cancelled(self, task: Task) -> Task | None:
        return next((member for member in reversed(self.lineage(task)) if member.state != "cancelled"), None)

    def key_holder(self, queue: str, key: str) -> Task | None:
        """Return the task that holds a unique key."""
        for task in self.tasks_in(queue):
            if task.unique and task.unique.key == key and self.holds_key(task):
                return task
        return None

    def holds_key(self, task: Task) -> bool:
        if task.unique is None or task.failed:
            return False
        if task.unique.until_claimed:
            return task.attempts == 0
        return not task.ended or (
            task.unique.seconds > 0 and after(task.ended_at, task.unique.seconds) > self.now
        )

    def live_lease(self, task_id: str, token: int) -> tuple[Task, Lease]:
        """Return the lease that a token holds. An overdue lease is expired, and the call is then rejected."""
        if task_id in self.removed:
            raise Refused("stale_lease")
        task = self.task(task_id)
        if task.lease is None or task.token != token or self.expire([task]):
            raise Refused("stale_lease")
        return task, task.lease

    def note_stop(self, task_id: str, token: int) -> None:
        """Free the locks of a cancelled task whose worker tries to end its lease."""
        if (task := self.tasks.get(task_id)) and task.token == token:
            task.stopping_until = 0

    # Transitions

    def log(self, event: str, task: Task) -> None:
        holder = (task.lease.worker, task.token) if task.lease else (None, None)
        self.events[task.task_id].append(Event(event, *holder))

    def create(self, event: str, task_id: str, **fields: Any) -> Task:
        """Add a task. Call `make_ready` once its children and dependencies are known."""
        require(task_id not in self.tasks and task_id not in self.removed, "ids are never reused", task_id)
        self.serial += 1
        previous = fields.get("requeued_from")
        task = Task(task_id, self.serial, previous.lineage if previous else self.serial, self.now, **fields)
        task.token = self.first_token
        self.tasks[task_id] = task
        self.log(event, task)
        return task

    def adopt(self, parent: Task, child: Task) -> None:
        child.parent = parent
        child.depth = parent.depth + 1
        parent.all_children.append(child)

    def make_ready(self, task: Task, start: int | None = None) -> None:
        """End the task's lease or park. It is ready from `start` on, unless it must wait for other tasks."""
        task.lease = None
        task.resume_at = None
        task.wanted_at = 0
        task.not_before = start if start and start > self.now else None
        task.claimable_at = task.not_before or self.now
        task.wait_reason = (
            "children" if task.pending_children else "dependencies" if task.pending_deps else None
        )
        task.state = "waiting" if task.wait_reason else "ready"

    def end(self, task: Task, state: str) -> None:
        task.state = state
        task.ended_at = self.now
        task.wait_reason = task.lease = task.resume_at = None

    def unblock(self) -> None:
        """Make every task ready whose children and dependencies have all ended."""
        cancelled, self.newly_cancelled = self.newly_cancelled, []
        for task in self.tasks.values():
            if task.wait_reason not in ("children", "dependencies"):
                continue
            if task.scheduled and self.lineage(task)[0].task_id.partition(":")[0] in self.schedules:
                earlier = list(task.dependencies)
                shown = self.observed.tasks.get(task.task_id, {}).get("depends_on", ())
                for each in earlier:  # a scheduled task keeps its turn
                    earlier += each.dependencies if each in cancelled else []
                    ended_later = each.ended_at == self.now and each.task_id in shown  # in the same reap
                    if (not each.ended or ended_later) and each not in task.dependencies:
                        task.dependencies.append(each)
            if not (task.pending_children or task.pending_deps):
                last = task.wait_reason
                if (
                    task.all_children
                    and task.dependencies
                    and any(t.requeued_from for t in task.prerequisites)
                ):
                    last = "children" if self.observed.logged("parent_ready", task) else "dependencies"
                self.log("parent_ready" if last == "children" else "dependencies_met", task)
                self.make_ready(task, task.not_before)
            elif not (task.pending_children if task.wait_reason == "children" else task.pending_deps):
                self.make_ready(task, task.not_before)  # only the wait reason changes

    def fail(self, task: Task, error: str | None) -> None:
        """Count a failure: the task is retried after its backoff, or is dead after its last attempt."""
        config = self.queues[task.queue]
        task.failures += 1
        task.last_error = error
        if task.failures >= config["max_attempts"]:
            self.log("dead_lettered", task)
            self.end(task, "dead")
            return
        self.log("retry_scheduled", task)
        backoff = config["backoff_base_seconds"] * 2 ** (task.failures - 1)
        backoff = min(backoff, config["backoff_cap_seconds"])
        self.make_ready(task, after(self.now, backoff * (0.5 + self.jitter / 2)))

    def cancel(self, task: Task, reason: str | None = None) -> list[Task]:
        """Cancel a task and its unfinished descendants. Without `reason`, the store generates one."""
        cancelled = [task, *task.unfinished_descendants()]
        self.newly_cancelled.append(task)
        for member in cancelled:
            self.log("cancelled", member)
            self.stop_jobs(member)
            shown = self.observed.tasks.get(member.task_id, {}).get("cancel_reason")
            member.cancel_reason = reason or shown or "a reason from the store"
            member.stopping_until = member.lease.expires_at if member.lease else 0
            self.end(member, "cancelled")
        return cancelled

    def resume(self, task: Task, value: Any, event: str) -> None:
        task.inputs.append((task.parks, value, self.now))
        self.log(event, task)
        self.make_ready(task, task.not_before)
        self.reach("a resumed task waits for a requeued one", task.state == "waiting")

    def stop_jobs(self, task: Task) -> None:
        for job in self.jobs.values():
            if job.task is task and job.status in ("queued", "in_progress"):
                job.status = "cancel_requested"
                job.reported_at = self.now

    def expire(self, tasks: Iterable[Task]) -> int:
        """Process the leases, delays, parks and deadlines that are due, and return how many there were."""
        tasks = [task for task in tasks if not task.ended]
        overdue = [task for task in tasks if task.cancel_at and task.cancel_at <= self.now]
        doomed = {member for task in overdue for member in (task, *task.unfinished_descendants())}
        due = [task for task in tasks if task.timer and task.timer <= self.now]
        for task in due:
            event = "lease_lapsed" if task.lease else "park_expired" if task.parked else None
            if event is None:
                task.not_before = None
            elif task in doomed and not self.observed.logged(event, task):
                continue  # the store may process the deadline first
            elif task.lease:
                self.log(event, task)
                self.stop_jobs(task)
                self.fail(task, "lease lapsed")
                self.reach("a lease expires")
            else:
                self.resume(task, {"timed_out": True}, event)
                self.reach("a park times out")
        for task in overdue:
            if not task.ended:
                self.cancel(task)
                self.reach("a deadline cancels a task")
        self.unblock()
        return len({*due, *overdue})
