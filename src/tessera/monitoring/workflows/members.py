"""Load a workflow: the tasks linked to a given one as parents, children, dependencies or by delegation.

Tasks that the caller may not see are left out. Requeuing (retrying) a task replaces it with a new task, and
only the new one is listed. A task's `serial` is its row id.

A *part* is a task that an agent has delegated, and its *whole* is the task that the agent was working on. The
part's label `tessera:origin` is a digest of the whole's id, or of a conversation's. So a task's parts can be
looked up by label, but a part's whole has to be found by comparing the digests of likely candidates.

Why: docs/decisions/web-ui.md#a-job-is-a-workflow
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import Struct

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.changes import reading
from tessera.changes.names import JOIN_KIND
from tessera.core.canonical_json import json_text
from tessera.core.runtime import Runtime
from tessera.core.states import INPUT, READY, STATES, WAITING
from tessera.core.task_addresses import DEPTH, ORIGIN, origin_of
from tessera.core.text.label_text import value_of
from tessera.monitoring.workflows.rows import MemberRow
from tessera.queue.lineage.rows import Link
from tessera.queue.models import TaskRef
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks
from tessera.queue.state.lineages import Lineages
from tessera.queue.waits.suspensions import reasons_of_delayed
from tessera.storage.port import Transaction

MEMBERS_MAX: Final = 12_000
LINKS_MAX: Final = 30_000
ANCESTORS_MAX: Final = 32  # a task that is nested deeper is not made the parent of parts
# The order in which lists show the states. A parked task is one that waits for input.
URGENCY: Final = ("dead", "parked", "leased", "waiting", "ready", "cancelled", "done")
FINISHED: Final = frozenset({"done", "dead", "cancelled"})
LEVELS_MAX: Final = 7  # enough to go up three delegations, and down again
CANDIDATES_MAX: Final = 1_000  # from each source
SEARCHES_MAX: Final = 5  # for the tasks that parts belong to, on each level


class Member(Struct, eq=False):
    """A task in a workflow.

    If the task was created by a requeue, `cost_usd` includes the earlier tasks' costs, and `first_created_at`
    is when the original was created.
    """

    serial: int
    task_id: str
    kind: str
    state: str
    created_at: int
    updated_at: int
    first_created_at: int
    cost_usd: float = 0.0
    unpriced: int = 0  # the calls that `cost_usd` leaves out
    question_id: str | None = None  # a running task with an open question counts as parked
    replaced: list[str] = []  # the ids of the tasks that it replaced
    parent: Member | None = None
    children: list[Member] = []
    dependencies: list[Member] = []
    waits_for: str = ""  # why a task that is stored as ready is shown as waiting
    queue: int = 0
    origin: str | None = None  # set if an agent has delegated it
    is_from_lead: bool = False  # that agent was not itself working on a delegated task
    is_change: bool = False

    @property
    def ancestors(self) -> list[Member]:
        """The task's parent and the tasks above it, topmost first."""
        return [] if self.parent is None else [*self.parent.ancestors, self.parent]

    @property
    def is_cause(self) -> bool:
        """True if the task is a root cause of failure: it is dead, with no dead child or dependency."""
        return self.state == "dead" and all(
            other.state != "dead" for other in (*self.children, *self.dependencies)
        )


class Workflow(Struct, frozen=True):
    """The tasks that are connected through parent, child, dependency and delegation links, oldest first.

    `start` is the task from which the links were followed.
    """

    start: Member
    members: list[Member]
    cost_usd: float
    is_truncated: bool
    has_hidden: bool  # some linked tasks are in queues that the caller cannot see
    is_job: bool  # it has delegated tasks or changes, and the caller may read their inputs

    @property
    def names(self) -> set[str]:
        """The origins and task ids by which a list recognizes that it already has this workflow."""
        names = (name for each in self.members for name in (each.origin, each.task_id, *each.replaced))
        return set(filter(None, names))


def state_of(row: MemberRow | TaskRow) -> str:
    """Return the name of a task's state, or `parked` if the task waits for input."""
    return "parked" if row.state == WAITING and row.wait_reason == INPUT else STATES[row.state]


def counts(members: Iterable[Member]) -> dict[str, int]:
    """Count tasks by state, ordered from least urgent ("done") to most urgent ("dead").

    States without tasks are omitted.
    """
    by_state = Counter(member.state for member in members)
    return {state: by_state[state] for state in reversed(URGENCY) if state in by_state}


def by_urgency(members: Iterable[Member]) -> list[Member]:
    """Sort tasks by how much attention they need.

    Tasks that failed on their own, and not because another task failed, come first. Finished tasks come last.
    """
    ranks = {state: rank for rank, state in enumerate(URGENCY)}
    return sorted(members, key=lambda member: -1 if member.is_cause else ranks[member.state])


def workflow(tx: Transaction, runtime: Runtime, caller: Caller, request: TaskRef) -> Workflow:
    """Return the workflow that a task belongs to."""
    task = tasks.readable_task(tx, caller, request.task_id)
    found = reading.changes_of(tx, [task]).get(task.serial)
    starts = list(dict.fromkeys([task.serial, *(found.serials if found else ())]))
    linked = _linked_rows(tx, starts, MEMBERS_MAX + 1)
    visible_queues = {
        row.queue for row in tasks.visible_queues(tx, caller) if grants.sees_queue(caller, row.name)
    }
    hidden_queues = {row.queue for row in linked} - visible_queues - {task.queue}
    rows = sorted(
        (row for row in linked[:MEMBERS_MAX] if row.queue not in hidden_queues), key=lambda row: row.serial
    )
    waiters = [row.serial for row in rows if row.links]
    links = tx.all("workflow_links", serials=json_text(waiters), limit=LINKS_MAX + 1) if waiters else []
    if hidden_queues:
        rows = _connected(starts, rows, links)
    by_serial = _merge_requeues(tx, rows)
    start = by_serial[task.serial]
    return Workflow(
        start=start,
        members=_link(start, by_serial, rows, links),
        cost_usd=sum(row.cost_usd or 0.0 for row in rows),
        is_truncated=len(linked) > MEMBERS_MAX or len(links) > LINKS_MAX,
        has_hidden=bool(hidden_queues),
        is_job=any(member.origin or member.is_change for member in by_serial.values())
        and caller.workspace_id is None
        and all(caller.kinds is None or row.kind in caller.kinds for row in rows),
    )


def _connected(starts: list[int], rows: list[MemberRow], links: Sequence[Link]) -> list[MemberRow]:
    """Return the tasks in `rows` that are linked to the tasks `starts`, directly or via other `rows`."""
    pairs = [(row.serial, other) for row in rows for other in (row.parent, row.requeued_from) if other]
    serial_by_origin = {row.origin: row.serial for row in rows if row.origin}
    pairs += [
        (row.serial, serial_by_origin[key])
        for row in rows
        for key in (row.origin, origin_of(row.task_id))
        if key in serial_by_origin
    ]
    neighbors = defaultdict(list)
    for one, other in (*pairs, *((link.waiter, link.prerequisite) for link in links)):
        neighbors[one].append(other)
        neighbors[other].append(one)
    unreached = {row.serial for row in rows} - {*starts}
    todo = [*starts]
    while todo:
        reached = unreached.intersection(neighbors[todo.pop()])
        unreached -= reached
        todo += reached
    return [row for row in rows if row.serial not in unreached]


def _merge_requeues(tx: Transaction, rows: Sequence[MemberRow]) -> dict[int, Member]:
    """Build a `Member` (a task in a workflow) from each row, keyed by `serial` (internal task id).

    A requeued task and its replacements share one `Member`, which has their combined cost.
    """
    waiting = reasons_of_delayed(tx, (row.serial for row in rows if row.state == READY))
    coding_queues = reading.coding_queues(tx)
    by_serial = {
        row.serial: Member(
            row.serial,
            row.task_id,
            row.kind,
            "parked" if row.question_id else "waiting" if row.serial in waiting else state_of(row),
            row.created_at,
            row.updated_at,
            row.created_at,
            row.cost_usd or 0.0,
            row.unpriced,
            row.question_id,
            waits_for=waiting.get(row.serial, "").partition(":")[0],
            queue=row.queue,
            origin=row.origin,
            is_from_lead=bool(row.origin) and value_of(row.labels, DEPTH) == "1",
            is_change=row.kind in reading.WORKFLOW_KINDS
            or (row.queue in coding_queues and row.kind != JOIN_KIND),
        )
        for row in rows
    }
    requeued = {serial for row in rows if row.requeued_from for serial in (row.serial, row.requeued_from)}
    lineages = Lineages(tx, requeued)
    for serial in requeued & by_serial.keys():
        replaced = by_serial[serial]
        current = by_serial.get(lineages.current(serial))
        if current is not None and current is not replaced:
            current.cost_usd += replaced.cost_usd
            current.unpriced += replaced.unpriced
            current.replaced.append(replaced.task_id)
            current.first_created_at = min(current.first_created_at, replaced.created_at)
            by_serial[serial] = current
    return by_serial


def _link(
    start: Member, by_serial: dict[int, Member], rows: Sequence[MemberRow], links: Sequence[Link]
) -> list[Member]:
    """Set each workflow task's `parent`, `children` and `dependencies`, and return the tasks.

    If a parent was restarted from scratch, its old children are left out.
    """
    kept = set()
    for row in rows:
        if row.parent is not None and (parent := by_serial.get(row.parent)) is not None:
            by_serial[row.serial].parent = parent
            if parent.serial == row.parent:
                kept.add(by_serial[row.serial])
    for link in links:
        waiter = by_serial.get(link.waiter)
        other = by_serial.get(link.prerequisite)
        if waiter is None or other is None or waiter is other or waiter.serial != link.waiter:
            continue
        if link.is_child:
            other.parent = waiter
            kept.add(other)
        else:
            waiter.dependencies.append(other)
    kept.update((start, *start.ancestors))
    members = list(dict.fromkeys(by_serial.values()))
    if discarded := {member for member in members if member.parent and member not in kept}:
        members = [member for member in members if discarded.isdisjoint((member, *member.ancestors))]
        remaining = set(members)
        for member in members:
            member.dependencies = [other for other in member.dependencies if other in remaining]
    _link_parts(members)
    for member in members:
        if member.parent is not None:
            member.parent.children.append(member)
    return members


def _link_parts(members: Sequence[Member]) -> None:
    """Make each task the parent of those that were delegated for it, or for one of its earlier tries."""
    parts = [member for member in members if member.origin and member.parent is None]
    wholes = {
        origin_of(task_id): task for task in members if parts for task_id in (task.task_id, *task.replaced)
    }
    for part in sorted(parts, key=lambda task: task.first_created_at):
        whole = wholes.get(part.origin or "")
        if whole and whole.first_created_at <= part.first_created_at:
            above = [whole, *whole.ancestors]  # any client can write labels, even ones that form a cycle
            part.parent = whole if part not in above and len(above) <= ANCESTORS_MAX else None


def _linked_rows(tx: Transaction, serials: list[int], limit: int) -> list[MemberRow]:
    """Return about `limit` tasks at most that any kind of link connects with `serials`, nearest first."""
    linked: dict[int, MemberRow] = {}
    followed_origins: set[str] = set()
    for _ in range(LEVELS_MAX):
        rows: list[MemberRow] = tx.all("workflow_members", serials=json_text(serials), limit=limit)
        linked |= {row.serial: row for row in rows}
        if len(linked) >= limit:
            break
        origins_as_whole = {origin_of(row.task_id) for row in rows if row.attempts} - followed_origins
        followed_origins |= origins_as_whole
        parts = {origin: row for row in rows if (origin := row.origin) and origin not in followed_origins}
        followed_origins.update(parts)
        labels = [f"{ORIGIN}={origin}" for origin in sorted({*origins_as_whole, *parts})]
        reached = tx.all("tasks_with_labels", labels=json_text(labels), limit=limit) if labels else []
        wholes = [serial for part in list(parts.values())[:SEARCHES_MAX] for serial in _whole_of(tx, part)]
        serials = sorted({*wholes, *(row.value for row in reached)} - linked.keys())
        if not serials:
            break
    return list(linked.values())


def _whole_of(tx: Transaction, part: MemberRow) -> list[int]:
    """Return the serial of the task for which `part` was delegated, or nothing if none is found."""
    label = f"{ORIGIN}={part.origin}"
    rows = tx.all("possible_wholes", serial=part.serial, queue=part.queue, label=label, limit=CANDIDATES_MAX)
    return [row.serial for row in rows if origin_of(row.task_id) == part.origin]
