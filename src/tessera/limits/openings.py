"""Which tasks of a limited queue may start now, as one transaction of claims sees it.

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
from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import GROUPS_LOOKED_AT_AGAIN, GROUPS_LOOKED_AT_MORE, NEVER_US, PRIORITY_MAX
from tessera.limits import reservations, resources
from tessera.limits.capacity import QUEUE, Capacity, Hold, used_by
from tessera.limits.reservations import LAST
from tessera.limits.resources import ALONE, INSIDE, TOGETHER, USED_INSIDE
from tessera.limits.rows import GroupedRow, GroupRow, LimitStateRow, NamedRank
from tessera.limits.task_groups import Known
from tessera.limits.usage import Rules, Thing, Usage, Used, usage_of
from tessera.queue.rows import QueueRow, TaskRow
from tessera.storage.port import Overdue, Transaction

Filters = tuple[str | None, str | None]  # kinds and effects as JSON, None: any
_STATES = msgspec.json.Decoder(list[LimitStateRow])
_BUSY_GROUPS_MAX: Final = (
    16  # that a claim passes over because other transactions have locked their resources
)
_LOOKS_MAX: Final = 3  # for the rest of a batch, once some of it is found


class Mark(Struct, frozen=True):
    """Where a group stands from now on: when it was served, if it was, and the resource that holds it."""

    task_group: int
    turn: int | None
    held: str | None


class Start(Struct, frozen=True):
    """A task that may start, and what limits have to know of that."""

    task: TaskRow
    group: Mark | None = None  # None: it uses nothing
    uses: Sequence[Used] = ()

    def write(self, tx: Transaction) -> None:
        """Keep that it has started."""
        if self.group is not None:
            tx.save("mark_group", self.group)
        for one in self.uses:
            tx.save("use_resource", one)
            if one.due is not None:
                tx.alarm(one.queue, one.due)


def first_start(tx: Transaction, queue: QueueRow, filters: Filters) -> Start | None:
    """The task that goes first in a queue that is not limited itself, read at once with all that a claim
    has to know. None: it takes a closer look, because another task may go first or what is ready may not
    start.
    """
    kinds, effects = filters
    lanes = tx.one("lanes_matching", queue=queue.queue, kinds=kinds, effects=effects).value
    first: GroupedRow | None = tx.one("next_grouped", queue=queue.queue, lanes=lanes)
    if first is not None and not first.is_second:
        return _start(tx, queue, first)
    if (
        kinds is not None
        or effects is not None
        or (first is None and tx.all("next_groups", lanes=lanes, skip=None, limit=1))
    ):
        return None
    loose = tx.all("next_ready", queue=queue.queue, limit=1)
    return Start(loose[0]) if loose else None


def _start(tx: Transaction, queue: QueueRow, task: GroupedRow) -> Start | None:
    assert task.uses is not None
    rules, now, held = Rules(tx, queue.queue), tx.now, None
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
        if at := usage.opens_at(mark, now):
            held = name
            usage.recheck_at(at)
    return Start(task, Mark(task.task_group, now, held), [usage.used() for usage in usages.values()])


class Looked(Struct, frozen=True):
    """What a look has found: tasks in the order in which they go, how far it looked, and whether it has seen
    every group. `cut` has a task of each group that may have more than were read, and `floor` is the
    highest priority that other unread tasks may have.
    """

    tasks: list[TaskRow]
    depth: int
    whole: bool
    cut: Sequence[TaskRow] = ()
    floor: int = -PRIORITY_MAX


class Reopening(Struct, frozen=True):
    """The first groups held under one key, up to a rank, in some lanes (a JSON array; None: any)."""

    queue: int
    key: str
    rank: str
    lanes: str | None
    limit: int = GROUPS_LOOKED_AT_AGAIN

    def write(self, tx: Transaction) -> None:
        """Reopen them."""
        tx.save_any("reopen_line" if "*" in self.key else "reopen_held", [self])


class Closing(Struct, frozen=True):
    """All open groups that contain `needle` and rank after `after`, and the key that will hold them."""

    queue: int
    key: str
    needle: str
    after: str


class Openings:
    """The tasks of one queue that may start. Whatever has been handed out counts as started."""

    def __init__(self, tx: Transaction, queue: QueueRow) -> None:
        self._tx = tx
        self._queue = queue
        self._capacity = Capacity(tx, queue, locking=True)
        self._groups: dict[int, GroupRow] = {}
        self._group_of: dict[tuple[int, int, str], int] = {}
        self._served: set[int] = set()
        self._taken: list[TaskRow] = []
        self._looked: dict[Filters, Looked] = {}
        self._drawn: set[str] = set()  # the lanes that were looked at
        self._first_held: dict[str, str] = {}  # by key, of resources that hold more groups than are open

    def first(self, filters: Filters, limit: int, wanted: int, taken: set[int]) -> list[TaskRow]:
        """Up to `limit` tasks that may start together and that no claim has taken. `wanted` is how many all
        the claims may get that look for the same.
        """
        if self._queue.limited == reservations.LOCKING and filters not in self._looked:
            self._capacity.reservations.note_claim(
                msgspec.json.decode(self._matching(*filters), type=set[int])
            )
        looks = 0
        while True:  # deeper each time, past what may not start
            looked = self._looked.get(filters)
            if looked is None or looks:
                depth = wanted + len(taken) if looked is None else 4 * looked.depth
                looked = self._looked[filters] = self._look(filters, depth, wanted + len(taken))
            found, whole = self._fitting(looked, limit, taken)
            looks += 1
            if len(found) == limit or whole or (found and looks == _LOOKS_MAX):
                break
        self._look_at_more(filters, found[-1].priority if found else -PRIORITY_MAX - 1)
        return found

    def take(self, task: TaskRow) -> None:
        """A task is handed out."""
        self._start(task, self._capacity.usages)
        if task.uses is not None:
            self._served.add(self._number(task))
            self._taken.append(task)

    def soonest(self) -> int | None:
        """When time lets something start that may not start now; None: time alone does not."""
        instants = (usage.opens_at(TOGETHER, self._tx.now) for usage in self._capacity.usages.values())
        return min((at for at in instants if 0 < at < NEVER_US), default=None)

    def waits_for_leases(self) -> bool:
        """Whether tasks may be ready that can start once a lease has ended."""
        capacity = self._capacity
        if any(
            capacity.opens_at([(TOGETHER, thing)]) == NEVER_US for thing in capacity.usages if not thing[1]
        ):
            return True
        holds = (capacity.hold(group) for group in self._groups.values())
        if any(hold is not None and hold.until == NEVER_US for hold in holds):
            return True
        return self._tx.one("held_back", queue=self._queue.queue, limit=1).value > 0

    def passed_over(self) -> bool:
        """Whether groups are open that could not be looked at, because others hold them just now."""
        seen, skip = json_text(sorted(self._groups)), self._capacity.skip()
        return any(
            self._tx.one("groups_passed_over", lanes=lanes, seen=seen, skip=skip).value
            for lanes in self._drawn
        )

    def write(self) -> None:
        """Record what this transaction has started, close the groups that are blocked, and reopen the next
        ones of each resource that has room left.
        """
        tx, capacity = self._tx, self._capacity
        for reopening in self._next_held():
            reopening.write(tx)
        self._close()
        for hold in capacity.skipped:
            capacity.usages["", hold.resource].recheck_at(hold.until)
            tx.save_any("close_groups", [Closing(self._queue.queue, hold.key, hold.needle, hold.after)])
        changed = [after for usage in capacity.usages.values() if (after := usage.after()) != usage.row]
        if changed:
            tx.save_all("save_limit_state", changed)
        for after in changed:
            if after.due is not None:
                tx.alarm(after.queue, after.due)
        reservations.fulfil(tx, self._taken)
        capacity.reservations.write()

    def _close(self) -> None:
        """Move served groups to the back, and close those that are empty or blocked."""
        marks, lined_up = [], []
        for number, group in sorted(self._groups.items()):
            hold, held = self._capacity.hold(group), None
            if hold is not None:
                self._capacity.usages["", hold.resource].recheck_at(hold.until)
                if hold.key == hold.resource:
                    held = hold.key
                else:
                    lined_up.append(Mark(number, None, hold.key))
            if number in self._served:
                marks.append(Mark(number, self._tx.now, held))
            elif held is not None or group.head is None:
                marks.append(Mark(number, None, held))
        if marks:
            self._tx.save_all("mark_group", marks)
        if lined_up:
            self._tx.save_any("line_up_group", lined_up)

    def _next_held(self) -> Iterator[Reopening]:
        """The groups to reopen next, for each resource with more. One that admits none stops being asked."""
        for (_, name), usage in self._capacity.usages.items():
            if usage.more:
                admitted = list(self._admitted(name, usage, self._first_held, None))
                usage.more = int(bool(admitted))
                usage.recheck_at(usage.opens_at(TOGETHER, self._tx.now))
                yield from admitted

    def _look(self, filters: Filters, depth: int, needed: int) -> Looked:
        """Read the first `depth` tasks that use nothing, and the first task of as many groups that are not
        blocked. Of a group that may have to supply several tasks, read `needed`.
        """
        tx, queue = self._tx, self._queue.queue
        if self._capacity.opens_at([(TOGETHER, QUEUE)]):
            return Looked([], depth, whole=True)
        lanes, are_all = self._lanes(filters)
        self._drawn.add(lanes)
        loose: list[TaskRow]
        if are_all:
            loose = tx.all("next_ready", queue=queue, limit=depth)
        else:
            loose = tx.all("next_ready_in_lanes", lanes=lanes, limit=depth)
        groups = self._free_groups(lanes, depth)
        floors = [found[-1].priority for found in (loose, groups) if len(found) >= depth]
        # If there are enough groups, those of the lowest priority take turns with one task each.
        several = [one for one in groups if len(groups) < depth or one.priority > groups[-1].priority]
        grouped: list[TaskRow] = []
        cut: list[TaskRow] = []
        for some, each in ((several, needed), (groups[len(several) :], 1)):
            if some:
                numbers = json_text([one.task_group for one in some])
                tasks: list[TaskRow] = tx.all("first_in_groups", groups=numbers, limit=each)
                read = Counter(map(self._number, tasks))
                last = {self._number(task): task for task in tasks}
                cut += [task for number, task in last.items() if read[number] == each]
                grouped += tasks
        ordered = _merged(loose, self._in_turns(grouped))
        return Looked(ordered, depth, not floors, cut, max(floors, default=-PRIORITY_MAX))

    def _number(self, task: TaskRow) -> int:
        """Return the number of a task's group."""
        return self._group_of[task.lane, task.priority, task.uses or ""]

    def _free_groups(self, lanes: str, wanted: int) -> list[GroupRow]:
        """Return the first `wanted` open groups whose first task may start."""
        capacity, limit = self._capacity, wanted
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

    def _without_busy(self, groups: list[GroupRow]) -> list[GroupRow]:
        """Read the resources of some groups. Return the groups for which all could be locked."""
        usages, queue = self._capacity.usages, self._queue.queue
        names = self._capacity.read(groups)
        unread = {name for name in names if ("", name) not in usages}
        busy = {
            row.resource
            for part in reservations.in_parts(sorted(unread))
            for row in self._tx.all("states_named", queue=queue, resources=part)
        }
        if unread - busy:
            raise Overdue(partial(_make_known, queue, sorted(unread - busy)))
        holding = {name: usages["", name] for name in names if name not in busy and usages["", name].more}
        self._first_held |= self._held(holding, None)
        if not busy:
            return groups
        return [one for one in groups if busy.isdisjoint(name for _, name in resources.marked(one.uses))]

    def _held(self, usages: dict[str, Usage], lanes: str | None) -> dict[str, str]:
        """Return the rank of the first held group by key, for the keys that some resources have room for."""
        holds = {hold.key: hold for name, usage in usages.items() for hold in self._with_room(name, usage)}
        if not holds:
            return {}
        rows: list[NamedRank] = self._tx.all(
            "held_in_lanes", queue=self._queue.queue, keys=json_text(sorted(holds)), lanes=lanes
        )
        first = {row.name: row.rank for row in rows if row.rank is not None}
        self._capacity.reservations.read((holds[key].mark, holds[key].resource) for key in first)
        return first

    def _with_room(self, name: str, usage: Usage) -> Iterator[Hold]:
        """Each way in which a resource may have held groups that its usage no longer blocks."""
        for mark in (TOGETHER, ALONE, INSIDE, USED_INSIDE):
            if not usage.opens_at(mark, self._tx.now):
                if mark == TOGETHER:
                    yield Hold(name, mark, NEVER_US)
                if self._queue.limited == reservations.LOCKING:
                    yield Hold(name, mark, NEVER_US, LAST)

    def _admitted(
        self, name: str, usage: Usage, first: dict[str, str], lanes: str | None
    ) -> Iterator[Reopening]:
        """The held groups of a resource that neither its usage nor a reservation of it blocks."""
        for hold in self._with_room(name, usage):
            if hold.key in first:
                rank = self._capacity.reservations.first(hold.mark, name)
                # A reservation's end reopens only lines, so other groups must be reopened to join one.
                if hold.key == name or first[hold.key] <= rank:
                    yield Reopening(self._queue.queue, hold.key, rank, lanes)

    def _matching(self, kinds: str | None, effects: str | None) -> str:
        lanes: str = self._tx.one(
            "lanes_matching", queue=self._queue.queue, kinds=kinds, effects=effects
        ).value
        return lanes

    def _lanes(self, filters: Filters) -> tuple[str, bool]:
        """The lanes that a look may draw from, without those of kinds that may not start, and whether these
        are all of the queue.
        """
        lanes, shut = self._matching(*filters), self._capacity.blocked_kinds()
        if not shut:
            return lanes, filters == (None, None)
        without = self._matching(json_text(shut), None)
        numbers = {*msgspec.json.decode(lanes, type=list[int])}
        return json_text(sorted(numbers - {*msgspec.json.decode(without, type=list[int])})), False

    def _fitting(self, looked: Looked, limit: int, taken: set[int]) -> tuple[list[TaskRow], bool]:
        """The first tasks that may start together, and whether a deeper look would find no more."""
        tried: dict[Thing, Usage] = {}
        found: list[TaskRow] = []
        for task in looked.tasks:
            if len(found) == limit:
                break
            if task.serial not in taken and self._may_start(task, tried):
                higher = (one for one in looked.cut if one.priority > task.priority)
                if task.priority < looked.floor or any(self._may_start(one, tried) for one in higher):
                    return found, False  # an unread task may have a higher priority
                self._start(task, tried)
                found.append(task)
        if self._capacity.opens_at([(TOGETHER, QUEUE)], tried):
            return found, True
        return found, looked.whole and not any(self._may_start(task, tried) for task in looked.cut)

    def _may_start(self, task: TaskRow, tried: dict[Thing, Usage]) -> bool:
        if self._capacity.opens_at(self._things(task), tried):
            return False
        return task.uses is None or reservations.rank(task) <= self._capacity.last_admitted(task.uses)

    def _things(self, task: TaskRow) -> list[tuple[str, Thing]]:
        """Whatever may keep a task from starting, and how the task uses it."""
        own = [(TOGETHER, thing) for thing in (QUEUE, (task.kind, "")) if thing in self._capacity.usages]
        return own + used_by(task.uses or "[]")

    def _start(self, task: TaskRow, usages: dict[Thing, Usage]) -> None:
        for mark, thing in self._things(task):
            if thing not in usages:
                usages[thing] = self._capacity.usages[thing].copy()
            usages[thing].start(mark, self._tx.now)

    def _in_turns(self, tasks: list[TaskRow]) -> list[TaskRow]:
        """Tasks of groups in the order in which they go: by priority, then one of each group in turn."""
        places: Counter[int] = Counter()
        ordered = []
        for task in tasks:
            number = self._number(task)
            ordered.append(((-task.priority, places[number], self._groups[number].turn, number), task))
            places[number] += 1
        return [task for _, task in sorted(ordered, key=lambda one: one[0])]

    def _look_at_more(self, filters: Filters, above: int) -> None:
        """Reopen held groups above a priority that this claim could draw from and whose resource has room,
        then run the claim again. The number doubles with each round, so the total work stays linear.
        """
        tx, capacity = self._tx, self._capacity
        if capacity.opens_at([(TOGETHER, QUEUE)]):
            return
        usages = {
            row.resource: capacity.usages.get(("", row.resource)) or usage_of(tx, capacity.rules, row)
            for row in tx.all("resources_with_more", queue=self._queue.queue, above=above)
        }
        if not usages:
            return
        lanes, _ = self._lanes(filters)
        bound = reservations.priority_rank(above)
        first = {key: rank for key, rank in self._held(usages, lanes).items() if rank < bound}
        admitted = [
            one for name, usage in usages.items() for one in self._admitted(name, usage, first, lanes)
        ]
        if admitted:
            limit = max(GROUPS_LOOKED_AT_MORE, tx.settled)
            chosen = admitted[:limit]
            raise Overdue(
                partial(_reopen, [structs.replace(one, limit=limit // len(chosen)) for one in chosen])
            )


def _merged(loose: list[TaskRow], grouped: list[TaskRow]) -> list[TaskRow]:
    """Tasks that use nothing and the others, each in their order: of two that could be next the older one
    goes.
    """
    if not grouped or not loose:
        return loose or grouped
    left, right = deque(loose), deque(grouped)
    merged = []
    while left and right:
        first = (-left[0].priority, left[0].created_at) < (-right[0].priority, right[0].created_at)
        merged.append((left if first else right).popleft())
    return [*merged, *left, *right]


def _make_known(queue: int, names: list[str], tx: Transaction, runtime: Runtime) -> int:
    """Give resources a row that tasks brought along from another queue."""
    runtime.reach("settle.read")
    tx.save_any("add_limit_state", [Known(queue, name) for name in names])
    runtime.reach("settle.written")
    return len(names)


def _reopen(reopenings: Sequence[Reopening], tx: Transaction, runtime: Runtime) -> int:
    runtime.reach("settle.read")
    for one in reopenings:
        one.write(tx)
    runtime.reach("settle.written")
    return sum(one.limit for one in reopenings)
