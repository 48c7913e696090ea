"""Find the tasks that may start now in a queue that has limits or locks.

Tasks with the same priority and requirements form a *task group*, and are checked together. A blocked group
is *closed*: it is put on the wait list of the resource that it needs, and is skipped when workers claim
tasks. The group is *reopened* when the resource has capacity again.

A *lane* holds a queue's tasks of one kind and effect class. A task's `uses` column lists its resources, each
with a *mark* for its access mode (see `limits/resources.py`). An *addressed* task is meant for one agent. A
*rank* is a task's sort key in its queue. The key `("", name)` identifies the limit of the resource `name`.

Why: docs/decisions/limits.md
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final

import msgspec
from msgspec import Struct, structs

from tessera.core.canonical_json import json_text
from tessera.core.limits import GROUPS_RECHECKED, NEVER_US, PRIORITY_MAX
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import SENDER, barred_agent
from tessera.core.text import label_text
from tessera.queue.limits import reservations, resources
from tessera.queue.limits.capacity import QUEUE, Capacity, Hold, Usage, Used, used_by
from tessera.queue.limits.reservations import LAST
from tessera.queue.limits.resources import ALONE, INSIDE, TOGETHER, USED_INSIDE
from tessera.queue.limits.rows import GroupedRow, GroupRow, LimitStateRow, NamedRank
from tessera.queue.limits.rules import Rules, Target
from tessera.queue.limits.shared_usage import SharedResources
from tessera.queue.limits.task_groups import UsageKey
from tessera.queue.rows import QueueRow, TaskRow
from tessera.storage.port import Overdue, Transaction

GROUPS_RECHECKED_MORE: Final = 100  # further groups to recheck if the first ones were not enough

_STATES = msgspec.json.Decoder(list[LimitStateRow])
_BUSY_GROUPS_MAX: Final = 16  # groups that a claim skips because other transactions locked their resources
_SCANS_MAX: Final = 3  # scans to fill a batch, once at least one task is found


class Filters(Struct, frozen=True):
    """The tasks that a claim accepts. `kinds` and `effects` are JSON arrays, or None for any."""

    kinds: str | None
    effects: str | None
    addresses: tuple[str, ...] = ()
    only_addressed: frozenset[str] = frozenset()  # the queues in which it takes no task without a recipient

    @property
    def has_all_lanes(self) -> bool:
        """True if the claim accepts every kind and effect class."""
        return self.kinds is None and self.effects is None

    def lanes(self, tx: Transaction, queue: int) -> str:
        """Return the matching lanes of a queue, as a JSON array."""
        return tx.one("lanes_matching", queue=queue, kinds=self.kinds, effects=self.effects).value

    def own_among(self, tx: Transaction, tasks: Sequence[TaskRow]) -> frozenset[int]:
        """Return the serials of the tasks that the claiming agent must not get, as it is their sender."""
        sent = [task for task in tasks if label_text.value_of(task.labels, SENDER)] if self.addresses else []
        if not sent:
            return frozenset()
        rows = tx.all("sent_among", serials=json_text([task.serial for task in sent]))
        senders = {row.serial: row.sender for row in rows}
        return frozenset(
            task.serial
            for task in sent
            if barred_agent(label_text.decode(task.labels), senders.get(task.serial)) in self.addresses
        )


class GroupUpdate(Struct, frozen=True):
    """The changes that a claim makes to a group of tasks that need the same resources.

    Attributes:
        turn: A timestamp for serving groups round-robin: when a task was taken from this group. None if no
            task was taken.
        held: The resource that is holding the group back, such as `db`. None if the group is not blocked.
    """

    task_group: int
    turn: int | None
    held: str | None


class Start(Struct, frozen=True):
    """A task that may start, with the changes to resource usage that starting it will cause."""

    task: TaskRow
    group: GroupUpdate | None = None  # None if the task uses no resources
    uses: Sequence[Used] = ()

    def write(self, tx: Transaction) -> None:
        """Add `self.task` to the usage counters of its resources in the database."""
        if self.group is not None:
            tx.save("mark_group", self.group)
        for use in self.uses:
            tx.save("use_resource", use)
            if use.due is not None:
                tx.alarm(use.queue, use.due)


def first_start(tx: Transaction, queue: QueueRow, filters: Filters) -> Start | None:
    """Find the next task to start, using as few queries as possible.

    This fast path checks only per-resource limits. Do not use it if tasks take exclusive locks, or if there
    is a limit on the whole queue, on a task kind, or across queues. Return None if the fast path cannot
    decide, in which case the caller must run the full search.
    """
    lanes = filters.lanes(tx, queue.queue)
    first: GroupedRow | None = tx.one("next_grouped", queue=queue.queue, lanes=lanes)
    if first is not None and not first.is_second:
        return None if resources.is_addressed(first.uses) else _start(tx, queue, first)
    if not filters.has_all_lanes or (
        first is None and tx.all("next_groups", lanes=lanes, skip=None, limit=1)
    ):
        return None
    ungrouped = tx.all("next_ready", queue=queue.queue, limit=1)
    return Start(ungrouped[0]) if ungrouped else None


def _start(tx: Transaction, queue: QueueRow, task: GroupedRow) -> Start | None:
    """Plan the start of a grouped task. Return None if one of its resources is blocked or not loaded."""
    assert task.uses is not None
    rules = Rules(tx, queue.queue)
    now = tx.now
    held = None
    usages = {
        row.resource: Usage(row, rules.of("", row.resource), row.leased, now)
        for row in _STATES.decode(task.states or "[]")
    }
    marked = resources.marked(task.uses)
    for mark, name in marked:
        if name not in usages or usages[name].opens_at(mark, now):
            return None
    for mark, name in marked:
        usage = usages[name]
        usage.start(mark, now)
        if opens_at := usage.opens_at(mark, now):
            held = name
            usage.recheck_at(opens_at)
    return Start(task, GroupUpdate(task.task_group, now, held), [usage.used() for usage in usages.values()])


class Scan(Struct, frozen=True):
    """The result of a partial search for claimable tasks.

    Tasks that need the same resources form a group. To stay fast, a search reads only the first few tasks of
    the first few groups.

    Attributes:
        tasks: The tasks found, in the order in which to claim them.
        depth: The maximum number of groups to read.
        whole: True if the search reached every group.
        cut: For each group that was only partly read, the last task read.
        floor: The priority at which the search stopped. Unread groups have this priority or a lower one.
        own: The serials of those `tasks` that the claiming agent has sent.
    """

    tasks: list[TaskRow]
    depth: int
    whole: bool
    cut: Sequence[TaskRow] = ()
    floor: int = -PRIORITY_MAX
    own: frozenset[int] = frozenset()


class Reopening(Struct, frozen=True):
    """SQL parameters for unblocking the task groups that were waiting for a resource.

    A task group is a set of tasks with identical requirements.

    Attributes:
        key: Identifies the resource, such as `db`.
        rank: A queue position. Groups behind it stay blocked. Applies only when waiting for a lock.
        lanes: An optional filter on the groups' `lane` column, as a JSON array.
        limit: The maximum number of groups to unblock.
    """

    queue: int
    key: str
    rank: str
    lanes: str | None
    limit: int = GROUPS_RECHECKED

    def write(self, tx: Transaction) -> None:
        """Unblock the task groups that were waiting for the resource, so that workers can claim them."""
        tx.save_any("reopen_line" if "*" in self.key else "reopen_held", [self])


class Closing(Struct, frozen=True):
    """SQL parameters for closing task groups, so that claims skip them while a resource is busy.

    Attributes:
        key: Identifies the busy resource, such as `db`. Used later to reopen the groups.
        needle: A substring of the `uses` column that selects the groups that need the resource.
        after: The queue position of the task that has reserved the resource. Only groups behind it are
            closed. Empty to close them all.
    """

    queue: int
    key: str
    needle: str
    after: str


class StartableTasks:
    """Finds the tasks that may start now, in one queue with limits or locks, or for a claim with addresses.

    An instance lives for one transaction, and counts the tasks claimed in that transaction against the
    limits.
    """

    def __init__(self, tx: Transaction, queue: QueueRow, shared: SharedResources) -> None:
        self._tx = tx
        self._queue = queue
        self._capacity = Capacity(tx, queue, claims=shared)
        self._shared = shared
        self._groups: dict[int, GroupRow] = {}
        self._group_of: dict[tuple[int, int, str], int] = {}
        self._served: set[int] = set()
        self._has_skipped_busy = False  # another transaction had locked the resources of an addressed task
        self._taken: list[TaskRow] = []
        self._scans: dict[Filters, Scan] = {}
        self._scanned_lanes: set[str] = set()  # JSON arrays of the lanes that were scanned
        # Rank of the first held group by key, for resources that still hold groups.
        self._first_held: dict[str, str] = {}
        # The resources that other queues blocked when they were loaded.
        self._contended: set[str] = set()
        # By JSON array of lanes, the shared resources that hold groups in those lanes.
        self._watched: dict[str, tuple[dict[str, Usage], dict[str, str]]] = {}

    def first(self, filters: Filters, limit: int, wanted: int, taken: set[int]) -> list[TaskRow]:
        """Return up to `limit` tasks that may all start now, leaving out those in `taken`.

        `wanted` only affects prefetching. One transaction can serve several claim requests, and `wanted` is
        how many tasks they need in total with these `filters`.
        """
        if self._queue.name in filters.only_addressed:
            return self._first_addressed(filters, limit, wanted, taken)
        if self._queue.limited == reservations.LOCKING and filters not in self._scans:
            self._capacity.reservations.note_claim(
                msgspec.json.decode(filters.lanes(self._tx, self._queue.queue), type=set[int])
            )
        if self._shared.rules and filters not in self._scans:
            self._watch_shared(filters)
        scans = 0
        while True:  # scan deeper each time, to get past blocked tasks
            scan = self._scans.get(filters)
            if scan is None or scans:
                depth = wanted + len(taken) if scan is None else 4 * scan.depth
                needed = wanted + len(taken) + (4 * len(scan.own) if scan else 0)
                scan = self._scans[filters] = self._scan(filters, depth, needed)
            chosen, is_complete = self._fitting(scan, limit, taken)
            scans += 1
            if len(chosen) == limit or is_complete or (chosen and scans >= _SCANS_MAX and not scan.own):
                break
        self._reopen_more(filters, chosen[-1].priority if chosen else -PRIORITY_MAX - 1)
        return chosen

    def _first_addressed(self, filters: Filters, limit: int, wanted: int, taken: set[int]) -> list[TaskRow]:
        """Do as `first`, for a claim that takes only the tasks for its addresses."""
        tx = self._tx
        queue = self._queue.queue
        depth = wanted + len(taken)
        while True:
            ready = resources.ready_for_recipients(
                tx, queue, filters.lanes(tx, queue), filters.addresses, depth
            )
            ordered = self._with_usage_loaded(sorted(ready, key=reservations.rank)[:depth])
            scan = self._scans[filters] = Scan(
                ordered, depth, len(ready) < depth, own=filters.own_among(tx, ordered)
            )
            chosen, _ = self._fitting(scan, limit, taken)
            if chosen or scan.whole:
                return chosen
            depth *= 4

    def admits(self, task: TaskRow) -> bool:
        """Return True if the limits still allow `task` to start.

        The result can change after `task` was found, because starting a task in another queue can use up a
        cross-queue limit.
        """
        return self._may_start(task, {})

    def waits_for_turn(self) -> bool:
        """Return True if any task in this queue is waiting for a resource that other queues compete for."""
        return any(blocking for blocking, _ in self._shared_waits())

    def take(self, task: TaskRow) -> None:
        """Count a claimed task against the limits on its queue, kind and resources."""
        self._start(task, self._capacity.usages)
        if task.uses is not None:
            self._taken.append(task)
            if not resources.is_addressed(task.uses):
                self._served.add(self._group_number(task))

    def own_tasks(self, filters: Filters) -> frozenset[int]:
        """Return the serials of the tasks that `first` skipped because the claiming agent has sent them."""
        return self._scans[filters].own

    def try_take(self, task: TaskRow) -> bool | None:
        """Count a task that no search has found against its limits.

        Return False if they block it, and None if another transaction has locked its resources.
        """
        capacity = self._capacity
        names = self._read([_group_of_one(task)])
        if any(("", name) not in capacity.usages for name in names):
            return None
        if is_admitted := self.admits(task):
            holding = {name: capacity.usages["", name] for name in names if capacity.usages["", name].more}
            self._first_held |= self._held(holding, None)
            self._start(task, capacity.usages)
            self._taken.append(task)
        return is_admitted

    def soonest(self) -> int | None:
        """Return the earliest time at which a pause or rate limit ends, or None."""
        instants = (usage.opens_at(TOGETHER, self._tx.now) for usage in self._capacity.usages.values())
        return min((at for at in instants if 0 < at < NEVER_US), default=None)

    def waits_for_leases(self) -> bool:
        """Return True if the end of a lease could unblock a task in this queue."""
        capacity = self._capacity
        if any(
            capacity.opens_at([(TOGETHER, target)]) == NEVER_US for target in capacity.usages if not target[1]
        ):
            return True
        holds = (capacity.hold(group) for group in self._groups.values())
        if any(hold is not None and hold.until == NEVER_US for hold in holds):
            return True
        return self._tx.one("held_back", queue=self._queue.queue, limit=1).value > 0

    def passed_over(self) -> bool:
        """Return True if this search missed tasks because another transaction had locked their rows."""
        seen = json_text(sorted(self._groups))
        skip = self._capacity.skip()
        return self._has_skipped_busy or any(
            self._tx.one("groups_passed_over", lanes=lanes, seen=seen, skip=skip).value
            for lanes in self._scanned_lanes
        )

    def write(self) -> None:
        """Save the updated usage counters, and record which tasks are blocked.

        Later claims skip the blocked tasks. Tasks that were waiting for a resource are unblocked if the
        resource has spare capacity.
        """
        tx = self._tx
        capacity = self._capacity
        waits = list(self._shared_waits())
        # On PostgreSQL, the claim may since have seen a lease end in another of its queues. The groups that
        # wait for it were not looked up, so they are left to the next claim.
        unchecked = [
            usage
            for usage in (capacity.usages["", name] for name in self._contended)
            if usage.more or any(hold.resource == usage.row.resource for hold in capacity.skipped)
        ]
        for reopening in (*self._next_held(), *self._next_watched()):
            reopening.write(tx)
        for usage in unchecked:
            usage.more = 1
        self._close()
        for hold in capacity.skipped:
            capacity.usages["", hold.resource].recheck_at(hold.until)
            tx.save_any("close_groups", [Closing(self._queue.queue, hold.key, hold.needle, hold.after)])
        for blocking, needed in waits:
            self._shared.wait(self._queue.queue, blocking, needed)
            for name in blocking:
                if ("", name) in capacity.usages:
                    capacity.usages["", name].more = 1  # no event in this queue will reopen the groups
        changed = [after for usage in capacity.usages.values() if (after := usage.after()) != usage.row]
        if changed:
            tx.save_all("save_limit_state", changed)
        for after in changed:
            if after.due is not None:
                tx.alarm(after.queue, after.due)
        reservations.fulfil(tx, self._taken)
        capacity.reservations.write()

    def _close(self) -> None:
        """Mark empty and blocked task groups, so that they are skipped in later searches.

        A group is a set of tasks that need the same resources. Groups that just had a task claimed are also
        moved to the back of the round-robin order.
        """
        updates = []
        lined_up = []
        for number, group in sorted(self._groups.items()):
            hold = self._capacity.hold(group)
            held = None
            if resources.is_addressed(group.uses):  # a store from version 0.6 may have it open
                held = ""
            elif hold is not None:
                self._capacity.usages["", hold.resource].recheck_at(hold.until)
                if hold.key == hold.resource:
                    held = hold.key
                else:
                    lined_up.append(GroupUpdate(number, None, hold.key))
            if number in self._served:
                updates.append(GroupUpdate(number, self._tx.now, held))
            elif held is not None or group.head is None:
                updates.append(GroupUpdate(number, None, held))
        if updates:
            self._tx.save_all("mark_group", updates)
        if lined_up:
            self._tx.save_any("line_up_group", lined_up)

    def _next_held(self) -> Iterator[Reopening]:
        """Find the resources that have spare capacity again, and yield updates to unblock their tasks.

        This also updates each resource's `more` flag, which means that more tasks may still need unblocking.
        """
        for (_, name), usage in self._capacity.usages.items():
            if usage.more:
                admitted = list(self._admitted(name, usage, self._first_held, None))
                usage.more = int(bool(admitted) or usage.waits_for_other_queues(TOGETHER, self._tx.now))
                usage.recheck_at(usage.opens_at(TOGETHER, self._tx.now))
                yield from admitted

    def _watch_shared(self, filters: Filters) -> None:
        """Check whether other queues have freed a resource that this queue's tasks are waiting for.

        Queues do not notify each other, so every claim has to check. Only tasks that match `filters` are
        considered.
        """
        tx = self._tx
        capacity = self._capacity
        queue = self._queue.queue
        if capacity.opens_at([(TOGETHER, QUEUE)]):
            return
        flagged = tx.all("resources_with_more", queue=queue, above=-PRIORITY_MAX - 1)
        rows = {row.resource: row for row in flagged if self._shared.rules.of(row.resource)}
        if not rows:
            return
        self._shared.read(rows)
        lanes, _ = self._lanes(filters)
        locks = (ALONE, INSIDE) if self._queue.limited == reservations.LOCKING else ()
        holds = [Hold(name, mark, NEVER_US) for name in rows for mark in (TOGETHER, *locks)]
        held = {
            row.name
            for part in reservations.in_parts([hold.key for hold in holds])
            for row in tx.all("held_in_lanes", queue=queue, keys=part, lanes=lanes)
            if row.rank is not None
        }
        usages = {hold.resource: capacity.usage(rows[hold.resource]) for hold in holds if hold.key in held}
        self._watched[lanes] = usages, self._held(usages, lanes)

    def _next_watched(self) -> Iterator[Reopening]:
        """Yield updates that unblock tasks after another queue has freed a resource that they need."""
        for lanes, (usages, first) in self._watched.items():
            for name, usage in usages.items():
                if ("", name) not in self._capacity.usages:
                    yield from self._admitted(name, usage, first, lanes)

    def _shared_waits(self) -> Iterator[tuple[list[str], list[str]]]:
        """Yield two lists of resource names for each group of blocked tasks.

        The first list has the resources that are unavailable because of other queues. The second has all the
        resources that the tasks need. Pass both to `SharedResources.wait`.
        """
        if not self._shared.usages:
            return
        usages = self._capacity.usages
        now = self._tx.now
        for group in self._groups.values():
            if group.head is not None and (hold := self._capacity.hold(group)) is not None:
                marked = resources.marked(group.uses)
                waits = [name for mark, name in marked if usages["", name].waits_for_other_queues(mark, now)]
                yield waits if hold.resource in waits else [], [name for _, name in marked]
        holding = {name: usage for watched, _ in self._watched.values() for name, usage in watched.items()}
        for name, usage in holding.items():
            if usages.get(("", name), usage).waits_for_other_queues(TOGETHER, now):
                yield [name], [name]

    def _scan(self, filters: Filters, depth: int, needed: int) -> Scan:
        """Read the first few claimable tasks that match `filters`.

        Tasks that need the same resources form a group. Read up to `needed` tasks from each of the first
        `depth` groups. The tasks that need no resources or have a recipient are read separately.
        """
        tx = self._tx
        queue = self._queue.queue
        if self._capacity.opens_at([(TOGETHER, QUEUE)]):
            return Scan([], depth, whole=True)
        lanes, are_all = self._lanes(filters)
        self._scanned_lanes.add(lanes)
        ungrouped: list[TaskRow]
        if are_all:
            ungrouped = tx.all("next_ready", queue=queue, limit=depth)
        else:
            ungrouped = tx.all("next_ready_in_lanes", lanes=lanes, limit=depth)
        if addressed := resources.ready_for_recipients(tx, queue, lanes, filters.addresses, depth):
            ungrouped = sorted(ungrouped + addressed, key=reservations.rank)[:depth]
        groups = self._free_groups(lanes, depth)
        floors = [rows[-1].priority for rows in (ungrouped, groups) if len(rows) >= depth]
        # If there are enough groups, those with the lowest priority take turns, one task each.
        deep = [group for group in groups if len(groups) < depth or group.priority > groups[-1].priority]
        grouped: list[TaskRow] = []
        cut: list[TaskRow] = []
        for subset, per_group in ((deep, needed), (groups[len(deep) :], 1)):
            if subset:
                numbers = json_text([group.task_group for group in subset])
                tasks: list[TaskRow] = tx.all("first_in_groups", groups=numbers, limit=per_group)
                read = Counter(map(self._group_number, tasks))
                last = {self._group_number(task): task for task in tasks}
                cut += [task for number, task in last.items() if read[number] == per_group]
                grouped += tasks
        if addressed:
            ungrouped = self._with_usage_loaded(ungrouped)
        ordered = _merged(ungrouped, self._round_robin(grouped))
        sent_by_claimer = filters.own_among(tx, ordered)
        return Scan(ordered, depth, not floors, cut, max(floors, default=-PRIORITY_MAX), sent_by_claimer)

    def _with_usage_loaded(self, tasks: list[TaskRow]) -> list[TaskRow]:
        """Load the resources of tasks that are in no group. Omit those whose rows are locked elsewhere."""
        loaded = {group.uses for group in self._without_busy(list(map(_group_of_one, tasks)))}
        usable = [task for task in tasks if task.uses is None or task.uses in loaded]
        self._has_skipped_busy |= len(usable) < len(tasks)
        return usable

    def _group_number(self, task: TaskRow) -> int:
        """Return the id of the task group that contains `task`. `_free_groups` must have fetched it."""
        return self._group_of[task.lane, task.priority, task.uses or ""]

    def _free_groups(self, lanes: str, wanted: int) -> list[GroupRow]:
        """Return up to `wanted` task groups that are not blocked, in the order in which to serve them.

        A group is a set of tasks that need the same resources. `lanes` filters on the groups' `lane` column,
        and is a JSON array of ids.
        """
        capacity = self._capacity
        limit = wanted
        while True:
            groups: list[GroupRow] = self._tx.all(
                "next_groups", lanes=lanes, skip=capacity.skip(), limit=limit
            )
            usable = self._without_busy(groups)
            for group in usable:
                self._groups[group.task_group] = group
                self._group_of[group.lane, group.priority, group.uses] = group.task_group
            free = capacity.free(usable)
            is_contended = len(groups) - len(usable) > _BUSY_GROUPS_MAX
            if len(free) >= wanted or len(groups) < limit or is_contended:
                return free[:wanted]
            limit *= 4

    def _read(self, groups: list[GroupRow]) -> list[str]:
        """Load the usage of the resources that `groups` need, and return the names of the new ones."""
        names = self._capacity.read(groups)
        for name in names if self._shared.usages else ():
            usage = self._capacity.usages.get(("", name))
            if usage is not None and usage.waits_for_other_queues(TOGETHER, self._tx.now):
                self._contended.add(name)
        return names

    def _without_busy(self, groups: list[GroupRow]) -> list[GroupRow]:
        """Lock the database rows of the resources that the tasks in `groups` need.

        Return `groups` without those that need a row that another transaction has already locked.
        """
        usages = self._capacity.usages
        queue = self._queue.queue
        names = self._read(groups)
        unread = {name for name in names if ("", name) not in usages}
        busy = {
            row.resource
            for part in reservations.in_parts(sorted(unread))
            for row in self._tx.all("states_named", queue=queue, resources=part)
        }
        if unread - busy:
            raise Overdue(partial(_add_usage_rows, queue, sorted(unread - busy)))
        holding = {name: usages["", name] for name in names if name not in busy and usages["", name].more}
        self._first_held |= self._held(holding, None)
        if not busy:
            return groups
        return [
            group for group in groups if busy.isdisjoint(name for _, name in resources.marked(group.uses))
        ]

    def _held(self, usages: dict[str, Usage], lanes: str | None) -> dict[str, str]:
        """Find the resources in `usages` that are available again but still have tasks waiting.

        The result maps each resource's `Hold.key`, such as `db`, to the sort key of its first waiting task.
        """
        holds = {hold.key: hold for name, usage in usages.items() for hold in self._lifted_holds(name, usage)}
        if not holds:
            return {}
        rows: list[NamedRank] = self._tx.all(
            "held_in_lanes", queue=self._queue.queue, keys=json_text(sorted(holds)), lanes=lanes
        )
        first = {row.name: row.rank for row in rows if row.rank is not None}
        self._capacity.reservations.read((holds[key].mark, holds[key].resource) for key in first)
        return first

    def _lifted_holds(self, name: str, usage: Usage) -> Iterator[Hold]:
        """Yield a `Hold` (a reason for tasks to wait) for each wait on resource `name` that is over.

        Each access mode is checked separately. For example, shared use may be possible again while an
        exclusive lock is not.
        """
        for mark in (TOGETHER, ALONE, INSIDE, USED_INSIDE):
            if not usage.opens_at(mark, self._tx.now):
                if mark == TOGETHER:
                    yield Hold(name, mark, NEVER_US)
                if self._queue.limited == reservations.LOCKING:
                    yield Hold(name, mark, NEVER_US, LAST)

    def _admitted(
        self, name: str, usage: Usage, first: dict[str, str], lanes: str | None
    ) -> Iterator[Reopening]:
        """Yield the database updates that unblock the tasks waiting for the resource `name`.

        Tasks stay blocked if the resource is still unavailable, or if a task ahead of them has reserved
        exclusive access to it.
        """
        for hold in self._lifted_holds(name, usage):
            if hold.key in first:
                rank = self._capacity.reservations.first(hold.mark, name)
                # Ending a reservation reopens only waiting lists, so other groups must be reopened to join a
                # line.
                if hold.key == name or first[hold.key] <= rank:
                    yield Reopening(self._queue.queue, hold.key, rank, lanes)

    def _lanes(self, filters: Filters) -> tuple[str, bool]:
        """Choose the lanes to take tasks from. Return `(JSON array of lane ids, is_whole_queue)`.

        A lane is a subdivision of a queue, by task kind and allowed side effects. A lane is chosen if it
        matches `filters` and its kind is neither paused nor at its limit.
        """
        lanes = filters.lanes(self._tx, self._queue.queue)
        blocked = self._capacity.blocked_kinds()
        if not blocked:
            return lanes, filters.has_all_lanes
        without = Filters(json_text(blocked), None).lanes(self._tx, self._queue.queue)
        numbers = {*msgspec.json.decode(lanes, type=list[int])}
        return json_text(sorted(numbers - {*msgspec.json.decode(without, type=list[int])})), False

    def _fitting(self, scan: Scan, limit: int, taken: set[int]) -> tuple[list[TaskRow], bool]:
        """Pick up to `limit` of the candidates in `scan` that together stay within the queue's limits.

        Return `(tasks, complete)`. `complete` is False if reading more of the queue might find more tasks.
        """
        tried: dict[Target, Usage] = {}
        fitting: list[TaskRow] = []
        for task in scan.tasks:
            if len(fitting) == limit:
                break
            if task.serial not in taken and task.serial not in scan.own and self._may_start(task, tried):
                higher = (last for last in scan.cut if last.priority > task.priority)
                if task.priority < scan.floor or any(self._may_start(last, tried) for last in higher):
                    return fitting, False  # an unread task may have a higher priority
                self._start(task, tried)
                fitting.append(task)
        if self._capacity.opens_at([(TOGETHER, QUEUE)], tried):
            return fitting, True
        return fitting, scan.whole and not any(self._may_start(task, tried) for task in scan.cut)

    def _may_start(self, task: TaskRow, tried: dict[Target, Usage]) -> bool:
        if self._capacity.opens_at(self._targets(task), tried):
            return False
        return task.uses is None or reservations.rank(task) <= self._capacity.last_admitted(task.uses)

    def _targets(self, task: TaskRow) -> list[tuple[str, Target]]:
        """List the limits that apply to `task`: those of its queue, its kind and its resources.

        Each entry is `(access mode, (task kind, resource))`. An empty kind or resource means "any".
        """
        if task.own_uses is not None:  # it is routed
            return used_by(task.uses or "[]")
        of_queue_and_kind = [
            (TOGETHER, target) for target in (QUEUE, (task.kind, "")) if target in self._capacity.usages
        ]
        return of_queue_and_kind + used_by(task.uses or "[]")

    def _start(self, task: TaskRow, usages: dict[Target, Usage]) -> None:
        for mark, target in self._targets(task):
            if target not in usages:
                usages[target] = self._capacity.usages[target].copy()
            usages[target].start(mark, self._tx.now)

    def _round_robin(self, tasks: list[TaskRow]) -> list[TaskRow]:
        """Sort tasks by priority, interleaving the task groups within each priority.

        For example, tasks that need `db` alternate with tasks that need `gpu`.
        """
        places: Counter[int] = Counter()
        ordered = []
        for task in tasks:
            number = self._group_number(task)
            ordered.append(((-task.priority, places[number], self._groups[number].turn, number), task))
            places[number] += 1
        return [task for _, task in sorted(ordered, key=lambda pair: pair[0])]

    def _reopen_more(self, filters: Filters, above: int) -> None:
        """Raise `Overdue` if a task is still marked as blocked although it could now start.

        The storage engine then unblocks a batch of such tasks and retries the claim. Tasks with a priority of
        `above` or lower are ignored.
        """
        tx = self._tx
        capacity = self._capacity
        if capacity.opens_at([(TOGETHER, QUEUE)]):
            return
        rows = tx.all("resources_with_more", queue=self._queue.queue, above=above)
        if not rows:
            return
        self._shared.read(row.resource for row in rows)
        usages = {row.resource: capacity.usage(row) for row in rows}
        lanes, _ = self._lanes(filters)
        bound = reservations.priority_rank(above)
        first = {key: rank for key, rank in self._held(usages, lanes).items() if rank < bound}
        admitted = [
            reopening
            for name, usage in usages.items()
            for reopening in self._admitted(name, usage, first, lanes)
        ]
        if admitted:
            # Batches double in size, so the total work is linear in the number of blocked groups.
            limit = max(GROUPS_RECHECKED_MORE, tx.overdue_processed)
            chosen = admitted[:limit]
            raise Overdue(
                partial(
                    _reopen, [structs.replace(reopening, limit=limit // len(chosen)) for reopening in chosen]
                )
            )


def _group_of_one(task: TaskRow) -> GroupRow:
    """Wrap a task in a group row that is not stored, so that it can be checked like a group."""
    return GroupRow(0, task.lane, task.priority, task.uses or "[]", 0, reservations.rank(task))


def _merged(ungrouped: list[TaskRow], grouped: list[TaskRow]) -> list[TaskRow]:
    """Merge two ordered task lists by priority, then by age."""
    if not grouped or not ungrouped:
        return ungrouped or grouped
    left = deque(ungrouped)
    right = deque(grouped)
    merged = []
    while left and right:
        is_left_first = (-left[0].priority, left[0].created_at) < (-right[0].priority, right[0].created_at)
        merged.append((left if is_left_first else right).popleft())
    return [*merged, *left, *right]


def _add_usage_rows(queue: int, names: list[str], tx: Transaction, runtime: Runtime) -> int:
    """Create the queue's missing usage counters for the resources in `names`. Return `len(names)`.

    A counter can be missing after a task has moved from one queue to another.
    """
    runtime.crash_point("settle.read")
    tx.save_any("add_limit_state", [UsageKey(queue, name) for name in names])
    runtime.crash_point("settle.written")
    return len(names)


def _reopen(reopenings: Sequence[Reopening], tx: Transaction, runtime: Runtime) -> int:
    runtime.crash_point("settle.read")
    for reopening in reopenings:
        reopening.write(tx)
    runtime.crash_point("settle.written")
    return sum(reopening.limit for reopening in reopenings)
