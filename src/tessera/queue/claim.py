"""claim, claim_batch: lease the tasks that go first. Written once, for any number of claims and callers."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from functools import partial
from itertools import islice

from msgspec import Struct, structs

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import RETRY_AFTER_SECONDS_MAX, RETRY_HELD_SECONDS
from tessera.core.many_callers import only, refusal_or
from tessera.handover.rows import ShownRow
from tessera.limits.openings import Filters, Openings, Start, first_start
from tessera.limits.rows import GroupedRow
from tessera.queue import (
    briefs,
    leases,
    overdue,
    queue_shares,
    retry_after,
    similar_claims,
    tasks,
    transitions,
)
from tessera.queue.briefs import Brief
from tessera.queue.leases import Contents
from tessera.queue.models import Claim, ClaimBatch, Empty, Lease, Leases
from tessera.queue.rows import QueueRow, TaskRow
from tessera.schedules import slot_clock
from tessera.storage.port import Overdue, Transaction

Line = tuple[int, str | None, str | None]  # a queue's number; kinds and effects as JSON, None: any
Sources = tuple[list[QueueRow], Filters]


class Pick(Struct, frozen=True):
    """A task that a claim gets: as it was, as it becomes, and what goes with it."""

    queue: QueueRow
    before: TaskRow
    after: TaskRow
    contents: Contents
    shown: Sequence[ShownRow] = ()  # the instructions that its worker is shown with it


class Heads:
    """The tasks that go first, each handed out once however many claims look at it."""

    def __init__(self, tx: Transaction, asks: Sequence[tuple[Caller, Claim]]) -> None:
        self._tx = tx
        self._asks = asks
        self._alike: dict[tuple[object, ...], int] = {}  # how much is wanted by claims that look the same
        self.picks: list[Pick] = []  # of all claims so far
        # A line's first tasks, and whether these are all.
        self._read: dict[Line, tuple[deque[TaskRow], bool]] = {}
        self._briefs: dict[int, Brief] = {}  # of the tasks read, those that are whole
        self._taken: set[int] = set()
        self._keyed: dict[tuple[str | None, str], list[Pick]] = {}
        self._openings: dict[int, Openings] = {}  # of queues with limits
        self._starts: dict[int, Start] = {}  # by task, of those found the short way
        self._started: Start | None = None
        self._last: tuple[tuple[object, ...], Sources] | None = None

    def sources(self, runtime: Runtime, caller: Caller, ask: Claim) -> Sources:
        """The queues that a claim may draw from, settled, and what it may take of them; or a refusal. A claim
        that asks what the one before it asked is not checked again.
        """
        asked = (caller, ask.queue, ask.queues, ask.kinds, ask.effect_classes)
        if self._last is None or self._last[0] != asked:
            self._last = asked, _sources(self._tx, runtime, caller, ask)
        return self._last[1]

    def first(self, queue: QueueRow, filters: Filters, caller: Caller, ask: Claim) -> list[TaskRow]:
        """The tasks that a claim may have of a queue: those before the others that no claim has taken. A line
        is read once, as far as all the claims that look alike will need it.
        """
        limit = similar_claims.limit(ask)
        if queue.limited:
            found = self._first_limited(queue, filters, limit, self._wanted(caller, ask, limit))
            new = [
                task for task in found if not isinstance(task, GroupedRow) and task.serial not in self._briefs
            ]
            if new:
                self._briefs |= briefs.each_intact(self._tx, new)
            return found
        line = (queue.queue, *filters)
        if line not in self._read:
            self._look(line, self._wanted(caller, ask, limit))
        while True:
            tasks_, whole = self._read[line]
            while tasks_ and tasks_[0].serial in self._taken:
                tasks_.popleft()
            if limit == 1 and tasks_:
                return [tasks_[0]]
            free = list(islice((task for task in tasks_ if task.serial not in self._taken), limit))
            if len(free) == limit or whole:
                return free
            self._look(line, limit)

    def _wanted(self, caller: Caller, ask: Claim, limit: int) -> int:
        """How many tasks a claim may get, together with those that look like it."""
        if len(self._asks) == 1:
            return limit
        if not self._alike:
            for whose, other in self._asks:
                looks = similar_claims.looks(whose, other)
                self._alike[looks] = self._alike.get(looks, 0) + similar_claims.limit(other)
        return self._alike[similar_claims.looks(caller, ask)]

    def _first_limited(self, queue: QueueRow, filters: Filters, limit: int, wanted: int) -> list[TaskRow]:
        """The same where tasks may be held back. A claim that is alone and wants one task has the short
        way.
        """
        openings = self._openings.get(queue.queue)
        if openings is None:
            is_lone = len(self._asks) == 1 and limit == 1
            if is_lone and queue.limited == 1 and (start := first_start(self._tx, queue, filters)):
                self._starts[start.task.serial] = start
                if isinstance(start.task, GroupedRow) and (brief := briefs.read(start.task)) is not None:
                    self._briefs[start.task.serial] = brief
                return [start.task]
            openings = self._openings[queue.queue] = Openings(self._tx, queue)
        return openings.first(filters, limit, wanted, self._taken)

    def brief(self, task: TaskRow) -> Brief | None:
        """A task's brief; None if it is damaged."""
        return self._briefs.get(task.serial)

    def take(self, task: TaskRow) -> None:
        """Hand a task out."""
        self._taken.add(task.serial)
        if task.queue in self._openings:
            self._openings[task.queue].take(task)
        elif task.serial in self._starts:
            self._started = self._starts[task.serial]

    def write(self) -> None:
        """Keep what limits have to know of the tasks that were handed out."""
        if self._started is not None:
            self._started.write(self._tx)
        for openings in self._openings.values():
            openings.write()

    def seconds_until_open(self, queue: QueueRow) -> int:
        """When limits may let something start that they hold back now."""
        openings = self._openings.get(queue.queue)
        if openings is None:
            return RETRY_AFTER_SECONDS_MAX
        if openings.passed_over():
            return 1
        seconds = retry_after.seconds_until(openings.soonest(), self._tx.now)
        return min(seconds, RETRY_HELD_SECONDS) if openings.waits_for_leases() else seconds

    def add(self, caller: Caller, ask: Claim, picks: list[Pick]) -> None:
        """Note what a claim has got: for claims after it under the same key, and for when it falls due."""
        if ask.idempotency_key is not None:
            self._keyed.setdefault((caller.key_id, ask.idempotency_key), []).extend(picks)
        self.picks += picks

    def under(self, caller: Caller, queues: list[QueueRow], claim_key: str) -> list[Pick]:
        """What claims before this one got from these queues under the same key."""
        numbers = {queue.queue for queue in queues}
        picks = self._keyed.get((caller.key_id, claim_key), [])
        return [pick for pick in picks if pick.queue.queue in numbers]

    def due(self, queue: QueueRow) -> int | None:
        """When the first lease of the claims before this one lapses."""
        lapses = (pick.after.expires_at for pick in self.picks if pick.queue.queue == queue.queue)
        return min(filter(None, lapses), default=None)

    def passed_over(self, line: Line) -> bool:
        """Whether tasks of a line are ready that could not be read, because others hold them just now."""
        queue, kinds, effects = line
        taken = json_text(sorted(self._taken))
        if kinds is None and effects is None:
            found = self._tx.one("passed_over", queue=queue, taken=taken)
        else:
            lanes = self._tx.one("lanes_matching", queue=queue, kinds=kinds, effects=effects).value
            found = self._tx.one("passed_over_in_lanes", lanes=lanes, taken=taken)
        return bool(found.value)

    def _look(self, line: Line, wanted: int) -> None:
        """Read a line so far that `wanted` tasks of it are free, if there are so many."""
        queue, kinds, effects = line
        limit = wanted + len(self._taken)
        if kinds is None and effects is None:
            found = self._tx.all("next_ready", queue=queue, limit=limit)
        else:
            lanes = self._tx.one("lanes_matching", queue=queue, kinds=kinds, effects=effects).value
            found = self._tx.all("next_ready_in_lanes", lanes=lanes, limit=limit)
        self._read[line] = deque(found), len(found) < limit
        if found:
            self._briefs |= briefs.each_intact(self._tx, found)


def claims(
    tx: Transaction, runtime: Runtime, asks: Sequence[tuple[Caller, Claim]]
) -> list[Lease | Leases | Empty | TesseraError]:
    """Several callers' claims, in order; each is answered, or refused, as if it were alone."""
    heads = Heads(tx, asks)
    decided = [refusal_or(_decide, tx, runtime, caller, ask, heads) for caller, ask in asks]
    runtime.reach("claim.read")

    if heads.picks:
        _write(tx, heads.picks)
    heads.write()
    runtime.reach("claim.written")
    return [
        _shown(ask, one) if isinstance(one, list) else one
        for (_, ask), one in zip(asks, decided, strict=True)
    ]


def claim(tx: Transaction, runtime: Runtime, caller: Caller, ask: Claim) -> Lease | Empty:
    """Lease the next task: the one of the highest priority, then the oldest, then the one with the smallest
    id. If there is none, say when to come back. The same idempotency key gets the same live lease.
    """
    return only(claims(tx, runtime, [(caller, ask)]))


def claim_batch(tx: Transaction, runtime: Runtime, caller: Caller, ask: ClaimBatch) -> Leases | Empty:
    """Lease up to `limit` tasks at once. The same idempotency key gets those of its leases that are still
    live.
    """
    return only(claims(tx, runtime, [(caller, ask)]))


def _decide(
    tx: Transaction, runtime: Runtime, caller: Caller, ask: Claim, heads: Heads
) -> list[Pick] | list[Lease] | Empty:
    """What a claim gets: tasks, or the leases it has already, or word when to come back; or a refusal."""
    queues, filters = heads.sources(runtime, caller, ask)
    if (key := ask.idempotency_key) is not None:
        same = _same_leases(tx, caller, ask, queues, key, heads)
        if same:
            return same
    picked = _picked(runtime, caller, ask, queues, filters, heads)
    picks = [_pick(tx, caller, ask, task, queue, heads.brief(task)) for task, queue in picked]
    heads.add(caller, ask, picks)
    return picks or _empty(tx, runtime, queues, filters, heads)


def _write(tx: Transaction, picks: list[Pick]) -> None:
    before, after, key_ids = [], [], []
    shown: dict[tuple[int, str, str], ShownRow] = {}
    for pick in picks:
        before.append(pick.before)
        after.append(pick.after)
        key_ids.append(pick.after.key_id)
        for row in pick.shown:
            shown[row.queue, row.worker, row.kind] = row
    tasks.move_all(tx, before, after, "claimed", key_ids)
    if shown:
        tx.save_all("show_instructions", list(shown.values()))


def _sources(tx: Transaction, runtime: Runtime, caller: Caller, ask: Claim) -> Sources:
    queues = [tasks.queue_known(tx, caller, name) for name in _names(ask)]
    for queue in queues:
        grants.covers_queue(caller, queue.name)
        grants.claims_directly(queue.workspace_id)
    kinds, effects = grants.may_claim(caller, ask)
    for queue in queues:
        overdue.settled(tx, queue)
        slot_clock.settled(tx, runtime, queue.queue)
    return queues, (_text(kinds), _text(effects))


def _picked(
    runtime: Runtime,
    caller: Caller,
    ask: Claim,
    queues: list[QueueRow],
    filters: Filters,
    heads: Heads,
) -> list[tuple[TaskRow, QueueRow]]:
    """The tasks that go first. Of several queues each draw serves one, in proportion to their weights."""
    if len(queues) == 1:
        line = [] if queues[0].paused else heads.first(queues[0], filters, caller, ask)
        picked = [(task, queues[0]) for task in line]
    else:
        lines = [[] if queue.paused else heads.first(queue, filters, caller, ask) for queue in queues]
        draws = (runtime.uniform(0.0, 1.0) for _ in range(similar_claims.limit(ask)))
        dealt = queue_shares.deal([queue.weight for queue in queues], [len(line) for line in lines], draws)
        waiting = [iter(line) for line in lines]
        picked = [(next(waiting[index]), queues[index]) for index in dealt]
    for task, _ in picked:
        heads.take(task)
    return picked


def _pick(
    tx: Transaction, caller: Caller, ask: Claim, task: TaskRow, queue: QueueRow, brief: Brief | None
) -> Pick:
    if brief is None:
        raise Overdue(partial(overdue.settle_unreadable, task.serial))
    if task.cancel_at is not None and task.cancel_at <= tx.now:  # another node settles the queue just now
        raise Overdue(partial(overdue.settle_task, task.serial))
    after = transitions.leased(task, queue, tx.now, ask.worker, caller.key_id, ask.idempotency_key)
    contents = leases.contents(tx, task, brief)
    if not ask.handover:
        return Pick(queue, task, after, contents)
    contents, shown = _with_handover(tx, queue, after, contents)
    return Pick(queue, task, after, contents, shown)


def _with_handover(
    tx: Transaction, queue: QueueRow, leased: TaskRow, contents: Contents
) -> tuple[Contents, list[ShownRow]]:
    """What a lease carries, with all that others pass on, and which instructions its worker is shown."""
    from tessera.handover import handover  # here, for most claims do not ask

    assert leased.worker is not None
    assert leased.claimed_at is not None
    told, shown = handover.instructions_for(tx, queue, leased, leased.worker, leased.claimed_at)
    return structs.replace(contents, handover=handover.of_task(tx, queue, leased, told)), shown


def _shown(ask: Claim, decided: list[Pick] | list[Lease]) -> Lease | Leases:
    return Leases(leases=list(map(_lease, decided))) if isinstance(ask, ClaimBatch) else _lease(decided[0])


def _lease(one: Pick | Lease) -> Lease:
    return leases.shown(one.queue, one.after, one.contents) if isinstance(one, Pick) else one


def _names(ask: Claim) -> list[str]:
    """The queues asked for, each once: either `queue` or `queues` names them."""
    if (ask.queue is None) == (ask.queues is None):
        raise InvalidRequest("queue: give either queue or queues")
    return [ask.queue] if ask.queue is not None else list(dict.fromkeys(ask.queues or []))


def _text(names: Sequence[object] | None) -> str | None:
    return None if names is None else json_text(names)


def _same_leases(
    tx: Transaction, caller: Caller, ask: Claim, queues: list[QueueRow], claim_key: str, heads: Heads
) -> list[Lease]:
    """The live leases that this key claimed before: an answer that got lost costs no attempt."""
    numbered = {queue.queue: queue for queue in queues}
    held: list[TaskRow] = tx.all(
        "tasks_claimed_under",
        claim_key=claim_key,
        key_id=caller.key_id,
        queues=json_text(list(numbered)),
    )
    found = {pick.after.serial: (pick.after, _lease(pick)) for pick in heads.under(caller, queues, claim_key)}
    for task in held:
        if task.expires_at is not None and tx.now < task.expires_at:
            contents = leases.contents(tx, task, briefs.for_holder(tx, task))
            if ask.handover:
                contents, _ = _with_handover(tx, numbered[task.queue], task, contents)
            found[task.serial] = task, leases.shown(numbered[task.queue], task, contents)
    in_order = sorted(found.values(), key=lambda one: _order(one[0]))
    return [lease for _, lease in in_order]


def _order(task: TaskRow) -> tuple[object, ...]:
    """The order in which leases were claimed: by time, and within one claim as tasks go."""
    return task.claimed_at, -task.priority, task.created_at, task.task_id


def _empty(
    tx: Transaction,
    runtime: Runtime,
    queues: list[QueueRow],
    filters: Filters,
    heads: Heads,
) -> Empty:
    """Come back when the next thing falls due, at the latest in half a minute; soon, if there is something
    that others hold and may let go of.
    """
    seconds = RETRY_AFTER_SECONDS_MAX
    for queue in queues:
        if not queue.paused and heads.passed_over((queue.queue, *filters)):
            seconds = 1
        seconds = min(seconds, heads.seconds_until_open(queue))
        earliest, slot = (
            tx.one("earliest_due", queue=queue.queue).value,
            slot_clock.next_due(tx, runtime, queue.queue),
        )
        for due in (earliest, slot, heads.due(queue)):
            seconds = min(seconds, retry_after.seconds_until(due, tx.now))
    return Empty(retry_after_seconds=seconds)
