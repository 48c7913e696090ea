"""Which tasks of a limited queue may start now, as one transaction of claims sees it.

Why: docs/decisions/limits.md
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache, partial

import msgspec
from msgspec import Struct, structs

from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.limits import GROUPS_CLOSED_EACH_MAX, GROUPS_LOOKED_AT_MORE, NEVER_US, SECOND_US
from tessera.limits import resources
from tessera.limits.resources import ALONE, INSIDE, TOGETHER
from tessera.limits.rows import GroupedRow, GroupRow, LimitStateRow
from tessera.limits.task_groups import Freed, Known
from tessera.queue.rows import (
    QueueRow,
    TaskRow,
)
from tessera.storage.port import Overdue, Transaction

Thing = tuple[str, str]  # what may be limited: a kind and a resource; one of them is empty, for a queue both
Filters = tuple[str | None, str | None]  # kinds and effects as JSON, None: any
MINUTE_US = 60 * SECOND_US
_STATES = msgspec.json.Decoder(list[LimitStateRow])
_LOOKS_MAX = 3  # for the rest of a batch, once some of it is found


class Rule(Struct, frozen=True, array_like=True):
    """How many may be leased at once, and how many may start in a minute; None: any number."""

    kind: str
    resource: str
    at_once: int | None
    per_minute: int | None


UNLIMITED = Rule("", "", None, None)


@lru_cache(maxsize=256)
def _rules(text: str) -> tuple[Mapping[Thing, Rule], Sequence[Rule]]:
    """The limits of a queue by what they are about, and those of every resource whose name begins in a
    certain way, the longest beginning first.
    """
    found = msgspec.json.decode(text, type=list[Rule])
    exact = {(one.kind, one.resource): one for one in found}
    wide = sorted((one for one in found if one.resource.endswith("*")), key=lambda one: -len(one.resource))
    return exact, wide


@lru_cache(maxsize=65_536)
def _rule(text: str, kind: str, resource: str) -> Rule:
    exact, wide = _rules(text)
    if (found := exact.get((kind, resource))) is not None:
        return found
    return next((one for one in wide if resource and resource.startswith(one.resource[:-1])), UNLIMITED)


class Rules:
    """The limits of a queue."""

    def __init__(self, tx: Transaction, queue: int) -> None:
        self._text: str = tx.one("limits_of", queue=queue).value

    def of(self, kind: str, resource: str) -> Rule:
        """What counts for a kind, a resource or, without either, for the queue."""
        return _rule(self._text, kind, resource)


class Usage:
    """How far one thing is used, with what this transaction has started."""

    __slots__ = ("alone", "due", "inside", "leased", "limit", "row", "starts")

    def __init__(self, row: LimitStateRow, limit: Rule, leased: int, now: int) -> None:
        self.row = row
        self.limit = limit
        self.leased, self.alone, self.inside, self.due = leased, row.alone, row.inside, row.due
        self.starts: list[tuple[int, int]] = []
        if limit.per_minute is not None:
            found = msgspec.json.decode(row.started, type=list[tuple[int, int]])
            self.starts = [(at, tasks) for at, tasks in found if now < at + MINUTE_US]

    def copy(self) -> Usage:
        """The same, to try on it what would come of a start."""
        other = Usage.__new__(Usage)
        for name in Usage.__slots__:
            setattr(other, name, getattr(self, name))
        other.starts = list(self.starts)
        return other

    def opens_at(self, mark: str, now: int) -> int:
        """When a task that uses it in a certain way may start: 0: now; `NEVER_US`: once a lease has ended."""
        if self.row.paused_until is not None and now < self.row.paused_until:
            return self.row.paused_until
        if self.alone or (mark == ALONE and (self.leased or self.inside)):
            return NEVER_US
        if mark == INSIDE:
            return 0
        if self.limit.at_once is not None and self.leased >= self.limit.at_once:
            return NEVER_US
        if self.limit.per_minute is not None:
            over = 1 + sum(tasks for _, tasks in self.starts) - self.limit.per_minute
            for at, tasks in self.starts:
                if over <= 0:
                    break
                over -= tasks
                if over <= 0:
                    return at + MINUTE_US
        return 0

    def start(self, mark: str, now: int) -> None:
        """One more task starts that uses it."""
        if mark == INSIDE:
            self.inside += 1
            return
        if mark == ALONE:
            self.alone += 1
        else:
            self.leased += 1
        if self.limit.per_minute is not None:
            last, tasks = self.starts[-1] if self.starts else (0, 0)
            if last // SECOND_US == now // SECOND_US:  # so a minute has no more than 61 entries
                self.starts[-1] = now, tasks + 1
            else:
                self.starts.append((now, 1))

    def used(self) -> Used:
        """What one start has changed."""
        row = self.row
        started = json_text(self.starts) if self.limit.per_minute is not None else "[]"
        return Used(
            row.queue, row.resource, self.leased - row.leased, self.alone - row.alone,
            self.inside - row.inside, started, self.due, row.leased, row.alone, row.inside,
        )  # fmt: skip

    def after(self) -> LimitStateRow:
        """The row as it becomes. The leases of a queue and of its kinds are counted, not kept."""
        counted = not self.row.resource
        started = json_text(self.starts) if self.limit.per_minute is not None else "[]"
        return structs.replace(
            self.row, leased=0 if counted else self.leased, alone=self.alone, inside=self.inside,
            started=started, due=self.due,
        )  # fmt: skip


def usage_of(tx: Transaction, rules: Rules, row: LimitStateRow) -> Usage:
    """How far something is used. The leases of a queue and of its kinds are counted, if their number
    matters.
    """
    limit, leased = rules.of(row.kind, row.resource), row.leased
    if not row.resource and limit.at_once is not None:
        leased = tx.one("leased_of_kind", queue=row.queue, kind=row.kind).value
    return Usage(row, limit, leased, tx.now)


class Used(Struct, frozen=True):
    """One more task that uses a resource, and how far that was used before."""

    queue: int
    resource: str
    leased: int
    alone: int
    inside: int
    started: str
    due: int | None
    was_leased: int
    was_alone: int
    was_inside: int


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
        or (first is None and tx.all("next_groups", lanes=lanes, limit=1))
    ):
        return None
    loose = tx.all("next_ready", queue=queue.queue, limit=1)
    return Start(loose[0]) if loose else None


def _start(tx: Transaction, queue: QueueRow, task: GroupedRow) -> Start | None:
    assert task.uses is not None
    rules, now, held = Rules(tx, queue.queue), tx.now, None
    states = {row.resource: row for row in _STATES.decode(task.states or "[]")}
    uses = []
    for mark, name in resources.marked(task.uses):
        row = states.get(name)
        if row is None:
            return None
        usage = Usage(row, rules.of("", name), row.leased, now)
        if usage.opens_at(mark, now):
            return None
        usage.start(mark, now)
        if at := usage.opens_at(mark, now):
            held = name
            if at < NEVER_US and (row.due is None or at < row.due):
                usage.due = at
        uses.append(usage.used())
    return Start(task, Mark(task.task_group, now, held), uses)


class Looked(Struct, frozen=True):
    """What a look has found: tasks in the order in which they go, how far it looked, and whether it has seen
    every group. `cut` has a task of each group that may have more than were read.
    """

    tasks: list[TaskRow]
    depth: int
    whole: bool
    cut: Sequence[TaskRow] = ()


class Openings:
    """The tasks of one queue that may start. Whatever has been handed out counts as started."""

    def __init__(self, tx: Transaction, queue: QueueRow) -> None:
        self._tx = tx
        self._queue = queue
        self._rules = Rules(tx, queue.queue)
        self._usages: dict[Thing, Usage] = {}
        self._groups: dict[int, GroupRow] = {}
        self._group_of: dict[tuple[int, int, str], int] = {}
        self._with_tasks: set[int] = set()
        self._served: set[int] = set()
        self._looked: dict[Filters, Looked] = {}
        self._drawn: set[str] = set()  # the lanes that were looked at
        for row in tx.all("queue_states", queue=queue.queue):
            self._usages[row.kind, ""] = usage_of(tx, self._rules, row)

    def first(self, filters: Filters, limit: int, wanted: int, taken: set[int]) -> list[TaskRow]:
        """Up to `limit` tasks that may start together and that no claim has taken. `wanted` is how many all
        the claims may get that look for the same.
        """
        looks = 0
        while True:  # deeper each time, past what may not start
            looked = self._looked.get(filters)
            if looked is None or looks:
                depth = wanted + len(taken) if looked is None else 4 * looked.depth
                looked = self._looked[filters] = self._look(filters, depth)
            found, whole = self._fitting(looked, limit, taken)
            looks += 1
            if len(found) == limit or whole or (found and looks == _LOOKS_MAX):
                break
            self._close_many()
        if not found:
            self._look_at_more(filters)
        return found

    def take(self, task: TaskRow) -> None:
        """A task is handed out."""
        self._start(task, self._usages)
        if task.uses is not None:
            self._served.add(self._group_of[task.lane, task.priority, task.uses])

    def soonest(self) -> int | None:
        """When time lets something start that may not start now; None: time alone does not."""
        instants = [
            at for thing in self._usages if 0 < (at := self._opens_at([(TOGETHER, thing)])[0]) < NEVER_US
        ]
        return min(instants, default=None)

    def waits_for_leases(self) -> bool:
        """Whether tasks may be ready that can start once a lease has ended."""
        things = [(TOGETHER, thing) for thing in self._usages if not thing[1]]
        if any(self._opens_at([one])[0] == NEVER_US for one in things):
            return True
        if any(self._opens_at(_used_by(group))[0] == NEVER_US for group in self._groups.values()):
            return True
        return self._tx.one("held_back", queue=self._queue.queue, limit=1).value > 0

    def passed_over(self) -> bool:
        """Whether groups are open that could not be looked at, because others hold them just now."""
        seen = json_text(sorted(self._groups))
        return any(self._tx.one("groups_passed_over", lanes=lanes, seen=seen).value for lanes in self._drawn)

    def write(self) -> None:
        """Keep what this transaction has started, and close groups of which nothing may start."""
        marks = list(self._marks())
        if marks:
            self._tx.save_all("mark_group", marks)
        changed = [after for usage in self._usages.values() if (after := usage.after()) != usage.row]
        if changed:
            self._tx.save_all("save_limit_state", changed)
        for after in changed:
            if after.due is not None:
                self._tx.alarm(after.queue, after.due)

    def _marks(self) -> Iterator[Mark]:
        for number, group in sorted(self._groups.items()):
            at, thing = self._opens_at(_used_by(group))
            held = None
            if at:
                assert thing is not None
                held = thing[1]
                usage = self._usages[thing]
                if at < NEVER_US and (usage.due is None or at < usage.due):
                    usage.due = at
            if number in self._served:
                yield Mark(number, self._tx.now, held)
            elif held is not None or number not in self._with_tasks:
                yield Mark(number, None, held)

    def _look(self, filters: Filters, depth: int) -> Looked:
        """Read the first `depth` tasks that use nothing, and the first task of as many groups; of few
        groups more.
        """
        tx, queue = self._tx, self._queue.queue
        if self._opens_at([(TOGETHER, ("", ""))])[0]:
            return Looked([], depth, whole=True)
        lanes, are_all = self._lanes(filters)
        self._drawn.add(lanes)
        loose: list[TaskRow]
        if are_all:
            loose = tx.all("next_ready", queue=queue, limit=depth)
        else:
            loose = tx.all("next_ready_in_lanes", lanes=lanes, limit=depth)
        groups: list[GroupRow] = tx.all("next_groups", lanes=lanes, limit=depth)
        each = 1 if len(groups) >= depth else depth
        grouped: list[TaskRow] = []
        if groups:
            grouped = tx.all(
                "first_in_groups", groups=json_text([one.task_group for one in groups]), limit=each
            )
        cut = self._note(groups, grouped, each)
        whole = len(loose) < depth and len(groups) < depth
        return Looked(_merged(loose, self._in_turns(grouped)), depth, whole, cut)

    def _close_many(self) -> None:
        """If one resource keeps a great many groups from starting, go on only once all of them are closed."""
        if len(self._groups) <= GROUPS_CLOSED_EACH_MAX:
            return
        holding = Counter(self._opens_at(_used_by(group)) for group in self._groups.values())
        (at, thing), number = holding.most_common(1)[0]
        if at == NEVER_US and thing is not None and 2 * number > GROUPS_CLOSED_EACH_MAX:
            raise Overdue(partial(_close, self._queue.queue, thing[1]))

    def _note(self, groups: list[GroupRow], tasks: list[TaskRow], each: int) -> list[TaskRow]:
        """Keep what was read of some groups, `each` of their tasks at most, and read how far what they use is
        used. Returns a task of each group that may have more.
        """
        for group in groups:
            self._groups[group.task_group] = group
            self._group_of[group.lane, group.priority, group.uses] = group.task_group
        read = Counter(self._group_of[task.lane, task.priority, task.uses or ""] for task in tasks)
        self._with_tasks |= read.keys()
        names = {name for group in groups for _, name in resources.marked(group.uses)}
        if new := sorted(name for name in names if ("", name) not in self._usages):
            self._read_usages(new)
        last = {self._group_of[task.lane, task.priority, task.uses or ""]: task for task in tasks}
        return [task for group, task in last.items() if read[group] == each]

    def _read_usages(self, new: list[str]) -> None:
        """Read how far some resources are used, in the order of their names."""
        queue = self._queue.queue
        rows: list[LimitStateRow] = self._tx.all("resource_states", queue=queue, resources=json_text(new))
        if len(rows) < len(new):
            missing = sorted({*new} - {row.resource for row in rows})
            raise Overdue(partial(_make_known, queue, missing))
        for row in rows:
            self._usages["", row.resource] = usage_of(self._tx, self._rules, row)

    def _lanes(self, filters: Filters) -> tuple[str, bool]:
        """The lanes that a look may draw from, without those of kinds that may not start, and whether these
        are all of the queue.
        """
        kinds, effects = filters
        things = [thing for thing in self._usages if thing[0]]
        shut = [kind for kind, _ in things if self._opens_at([(TOGETHER, (kind, ""))])[0]]
        lanes: str = self._tx.one(
            "lanes_matching", queue=self._queue.queue, kinds=kinds, effects=effects
        ).value
        if not shut:
            return lanes, kinds is effects is None
        without = self._tx.one(
            "lanes_matching", queue=self._queue.queue, kinds=json_text(sorted(shut)), effects=None
        ).value
        numbers = {*msgspec.json.decode(lanes, type=list[int])}
        return json_text(sorted(numbers - {*msgspec.json.decode(without, type=list[int])})), False

    def _fitting(self, looked: Looked, limit: int, taken: set[int]) -> tuple[list[TaskRow], bool]:
        """The first tasks that may start together, and whether a deeper look would find no more."""
        tried: dict[Thing, Usage] = {}
        found: list[TaskRow] = []
        for task in looked.tasks:
            if len(found) == limit:
                break
            if task.serial not in taken and not self._opens_at(self._things(task), tried)[0]:
                self._start(task, tried)
                found.append(task)
        if self._opens_at([(TOGETHER, ("", ""))], tried)[0]:
            return found, True
        more = any(not self._opens_at(self._things(task), tried)[0] for task in looked.cut)
        return found, looked.whole and not more

    def _things(self, task: TaskRow) -> list[tuple[str, Thing]]:
        """Whatever may keep a task from starting, and how the task uses it."""
        own = [(TOGETHER, thing) for thing in (("", ""), (task.kind, "")) if thing in self._usages]
        return own + [(mark, ("", name)) for mark, name in resources.marked(task.uses or "[]")]

    def _opens_at(
        self, things: Sequence[tuple[str, Thing]], tried: Mapping[Thing, Usage] | None = None
    ) -> tuple[int, Thing | None]:
        """When all of some things let a task start, 0 for now, and the one that does so last."""
        latest: tuple[int, Thing | None] = 0, None
        for mark, thing in things:
            usage = (tried or self._usages).get(thing) or self._usages.get(thing)
            if usage is not None and (at := usage.opens_at(mark, self._tx.now)) > latest[0]:
                latest = at, thing
        return latest

    def _start(self, task: TaskRow, usages: dict[Thing, Usage]) -> None:
        for mark, thing in self._things(task):
            if thing not in usages:
                usages[thing] = self._usages[thing].copy()
            usages[thing].start(mark, self._tx.now)

    def _in_turns(self, tasks: list[TaskRow]) -> list[TaskRow]:
        """Tasks of groups in the order in which they go: by priority, then one of each group in turn."""
        places: Counter[int] = Counter()
        ordered = []
        for task in tasks:
            number = self._group_of[task.lane, task.priority, task.uses or ""]
            ordered.append(((-task.priority, places[number], self._groups[number].turn, number), task))
            places[number] += 1
        return [task for _, task in sorted(ordered, key=lambda one: one[0])]

    def _look_at_more(self, filters: Filters) -> None:
        """If a resource is free that many groups have waited for, go on only once more of them are open."""
        queue = self._queue.queue
        for row in self._tx.all("resources_with_more", queue=queue):
            usage = self._usages.get(("", row.resource))
            if usage is None:
                usage = usage_of(self._tx, self._rules, row)
            if usage.opens_at(INSIDE, self._tx.now) and usage.opens_at(TOGETHER, self._tx.now):
                continue
            lanes, _ = self._lanes(filters)
            if self._tx.one("held_in_lanes", queue=queue, resource=row.resource, lanes=lanes).value:
                raise Overdue(partial(_look_at_more, queue, row.resource, lanes))


def _used_by(group: GroupRow) -> list[tuple[str, Thing]]:
    """What the tasks of a group use, and how."""
    return [(mark, ("", name)) for mark, name in resources.marked(group.uses)]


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


def _look_at_more(queue: int, resource: str, lanes: str | None, tx: Transaction, runtime: Runtime) -> int:
    """Open more of the groups that have waited for a resource."""
    runtime.reach("settle.read")
    tx.save_any("look_again", [Freed(queue, resource, 0, 0, 0, lanes, GROUPS_LOOKED_AT_MORE)])
    tx.write("end_more", queue=queue, resource=resource)
    runtime.reach("settle.written")
    return GROUPS_LOOKED_AT_MORE


def _close(queue: int, resource: str, tx: Transaction, runtime: Runtime) -> int:
    """Close every group that uses a resource, other than for what is inside it: none of them may start."""
    runtime.reach("settle.read")
    together, alone = (json_text(mark + resource) for mark in (TOGETHER, ALONE))
    tx.write("close_groups", queue=queue, resource=resource, together=together, alone=alone)
    runtime.reach("settle.written")
    return 1
