"""The `claim` and `claim_batch` operations, which lease ready tasks to workers.

One transaction serves any number of claims, in three phases:

1. Expired leases, due retries and due schedules are processed. So these work even without a running service.
2. `plan` chooses the tasks for each claim, which `claiming/candidates.py` finds. It only reads.
3. `PlannedClaims.write` saves the leases.

For phase 1, the code raises `Overdue(callback)`: the storage engine runs the callback, and then reruns the
claims. A task's *serial* is its row number, and its *brief* is its input. `queue.queue` is a queue's number.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial

from msgspec import Struct, field, structs

from tessera.access.grants import Caller, may_claim, reject_workspace_queue, require_queue_access, sees_queue
from tessera.core.batch_outcomes import only, result_or_error
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import RETRY_AFTER_SECONDS_MAX
from tessera.core.names import LANDING_QUEUE_SUFFIX
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import is_merge_worker
from tessera.queue.claiming import queue_shares
from tessera.queue.claiming.candidates import (
    CandidateTasks,
    LimitCapacity,
    addresses_of,
    only_addressed_in,
    retry_after,
    tasks_wanted,
)
from tessera.queue.claiming.startable_tasks import Filters
from tessera.queue.lifecycle import handover, leases, overdue
from tessera.queue.limits import budgets, shared_usage
from tessera.queue.models import (
    Claim,
    ClaimableTask,
    ClaimableTasks,
    ClaimBatch,
    Empty,
    Lease,
    Leases,
    ListClaimable,
)
from tessera.queue.parking import blocked_tasks
from tessera.queue.rows import QueueRow, ShownRow, TaskRow
from tessera.queue.schedules.rows import SlotClock
from tessera.queue.schedules.slot_clock import is_due, wall_clock
from tessera.queue.state import briefs, lease_terms, tasks, transitions
from tessera.queue.state.lapses import read_lapse
from tessera.storage.port import Overdue, Transaction

Sources = tuple[list[QueueRow], Filters]  # the queues that a claim draws from, and the tasks it accepts


def claim(tx: Transaction, runtime: Runtime, caller: Caller, request: Claim) -> Lease | Empty:
    """Lease the next ready task.

    Tasks are ordered by highest priority, then oldest, then smallest id. If no task is ready, the response
    says when to retry. Repeating a request with the same idempotency key returns the same lease while it is
    live.
    """
    return only(claims(tx, runtime, [(caller, request)]))


def claim_batch(tx: Transaction, runtime: Runtime, caller: Caller, request: ClaimBatch) -> Leases | Empty:
    """Lease up to `limit` tasks in one request.

    Repeating a request with the same idempotency key returns the original leases that are still live.
    """
    return only(claims(tx, runtime, [(caller, request)]))


def claims(
    tx: Transaction, runtime: Runtime, requests: Sequence[tuple[Caller, Claim]]
) -> list[Lease | Leases | Empty | TesseraError]:
    """Process several claims in order, in one transaction.

    Each claim gets the same result or error as if it had run in a separate transaction.
    """
    planned = plan(tx, runtime, requests)
    planned.write(tx, runtime)
    return planned.responses()


def plan(tx: Transaction, runtime: Runtime, requests: Sequence[tuple[Caller, Claim]]) -> PlannedClaims:
    """Decide the outcome of each claim, without writing anything."""
    capacity = LimitCapacity(tx)
    assignments = Assignments()
    group = _ClaimGroup(CandidateTasks(tx, requests, capacity), assignments)
    outcomes = [result_or_error(_decide, tx, runtime, caller, request, group) for caller, request in requests]
    runtime.crash_point("claim.read")
    return PlannedClaims(requests, outcomes, assignments, capacity)


def claimable(tx: Transaction, runtime: Runtime, caller: Caller, request: ListClaimable) -> ClaimableTasks:
    """List the tasks that a claim with the same API key could lease now, without leasing them.

    Like a claim, this first processes expired leases, due retries and schedules, and it counts as a waiting
    worker for locks and shared limits. For a workspace's queue, agents' roles are not considered.
    """
    if request.queue is None:
        queues = [
            queue_row for queue_row in tasks.visible_queues(tx, caller) if sees_queue(caller, queue_row.name)
        ]
    else:
        queues = [tasks.accessible_queue(tx, caller, request.queue)]
    as_claim = ClaimBatch(
        worker="",
        kinds=request.kinds,
        effect_classes=request.effect_classes,
        addresses=request.addresses,
        only_addressed=request.only_addressed,
        runner=request.runner,
        limit=request.limit,
    )
    filters = _filters(caller, as_claim)
    candidates = CandidateTasks(tx, [(caller, as_claim)], LimitCapacity(tx))
    _require_current(tx, runtime, queues)
    claimable_tasks: list[ClaimableTask] = []
    for queue in queues:
        ready = [] if queue.paused else candidates.first(queue, filters, caller, as_claim)
        _require_needed_work(tx, ready)
        claimable_tasks += (ClaimableTask(queue.name, task.task_id, task.attempts) for task in ready)
    runtime.crash_point("claimable.read")

    candidates.capacity.write()  # keeps the queue's place in line for shared resources
    runtime.crash_point("claimable.written")
    return ClaimableTasks(claimable_tasks)


class Assignment(Struct, frozen=True):
    """A task chosen for a claim: its row before and after leasing, and the data for its worker."""

    queue: QueueRow
    before: TaskRow
    after: TaskRow
    contents: leases.Contents
    shown: Sequence[ShownRow] = ()  # versions of the instructions that the worker receives with this lease


class Assignments(Struct):
    """The tasks that this transaction has chosen for workers, but has not leased yet.

    Database queries do not see these assignments until they are written.
    """

    all: list[Assignment] = field(default_factory=list)
    _by_key: dict[tuple[str | None, str], list[Assignment]] = field(default_factory=dict)

    def add(self, caller: Caller, request: Claim, assigned: list[Assignment]) -> None:
        """Record the tasks assigned to one claim."""
        if request.idempotency_key is not None:
            self._by_key.setdefault((caller.key_id, request.idempotency_key), []).extend(assigned)
        self.all += assigned

    def with_key(self, caller: Caller, queues: list[QueueRow], idempotency_key: str) -> list[Assignment]:
        """Return the tasks in `queues` that `caller` has already claimed using `idempotency_key`."""
        numbers = {queue.queue for queue in queues}
        earlier = self._by_key.get((caller.key_id, idempotency_key), [])
        return [assignment for assignment in earlier if assignment.queue.queue in numbers]

    def first_expiry(self, queue: QueueRow) -> int | None:
        """Return the earliest expiry time of the new leases in `queue`, or None if there are none."""
        expiries = (each.after.expires_at for each in self.all if each.queue.queue == queue.queue)
        return min(filter(None, expiries), default=None)


class _ClaimGroup(Struct):
    """State shared by the claims of one transaction."""

    candidates: CandidateTasks
    assignments: Assignments
    last_checked: tuple[tuple[object, ...], Sources] | None = None  # lets a repeated request skip its checks


class PlannedClaims(Struct, frozen=True):
    """The tasks chosen for a batch of claim requests. `write` saves their leases to the database."""

    requests: Sequence[tuple[Caller, Claim]]
    outcomes: list[list[Assignment] | list[Lease] | Empty | TesseraError]
    assignments: Assignments
    capacity: LimitCapacity

    def write(self, tx: Transaction, runtime: Runtime) -> None:
        """Save the new leases, and count them against the concurrency and rate limits."""
        if self.assignments.all:
            _write(tx, self.assignments.all)
        self.capacity.write()
        runtime.crash_point("claim.written")

    def responses(self) -> list[Lease | Leases | Empty | TesseraError]:
        """Return the result or error of each claim."""
        return [
            _response(request, outcome) if isinstance(outcome, list) else outcome
            for (_, request), outcome in zip(self.requests, self.outcomes, strict=True)
        ]


def repeated(tx: Transaction, caller: Caller, request: ClaimBatch) -> Leases | None:
    """Return the live leases that were claimed with the request's idempotency key, or None."""
    key = request.idempotency_key
    if key is None:
        return None
    queues, _ = _permitted_sources(tx, caller, request)
    existing = _existing_leases(tx, caller, request, queues, key, Assignments())
    return Leases(leases=existing) if existing else None


def _decide(
    tx: Transaction, runtime: Runtime, caller: Caller, request: Claim, group: _ClaimGroup
) -> list[Assignment] | list[Lease] | Empty:
    """Decide the outcome of one claim.

    Return the newly assigned tasks, or `Empty` if no task is available. If the claim repeats an earlier
    request, return the existing leases instead.
    """
    signature = (
        caller,
        request.queue,
        request.queues,
        request.kinds,
        request.effect_classes,
        request.addresses,
        request.only_addressed,
    )
    if group.last_checked is None or group.last_checked[0] != signature:
        queues, filters = _permitted_sources(tx, caller, request)
        _require_current(tx, runtime, queues)
        group.last_checked = signature, (queues, filters)
    queues, filters = group.last_checked[1]
    key = request.idempotency_key
    if key is not None:
        existing = _existing_leases(tx, caller, request, queues, key, group.assignments)
        if existing:
            return existing
    chosen = _choose(runtime, caller, request, queues, filters, group.candidates)
    _require_needed_work(tx, (task for task, _ in chosen))
    _require_attempts(chosen, request)
    budgets.require_unspent(tx, (task for task, _ in chosen))
    intact_briefs = group.candidates.intact_briefs
    assigned = [
        _assign(tx, caller, request, task, queue, intact_briefs.get(task.serial)) for task, queue in chosen
    ]
    group.assignments.add(caller, request, assigned)
    return assigned or _empty(tx, runtime, queues, filters, group)


def _choose(
    runtime: Runtime,
    caller: Caller,
    request: Claim,
    queues: list[QueueRow],
    filters: Filters,
    candidates: CandidateTasks,
) -> list[tuple[TaskRow, QueueRow]]:
    """Take the next tasks for a claim.

    If the claim names several queues, choose a queue at random for each task, in proportion to the queues'
    weights.
    """
    if len(queues) == 1:
        ready = [] if queues[0].paused else candidates.first(queues[0], filters, caller, request)
        chosen = [(task, queues[0]) for task in ready]
    else:
        offers = [
            [] if queue.paused else candidates.first(queue, filters, caller, request) for queue in queues
        ]
        draws = (runtime.uniform(0.0, 1.0) for _ in range(tasks_wanted(request)))
        order = queue_shares.deal([queue.weight for queue in queues], [len(offer) for offer in offers], draws)
        remaining = [iter(offer) for offer in offers]
        chosen = [(next(remaining[index]), queues[index]) for index in order]
    taken = []
    for task, queue in chosen:
        if queue.limited or filters.addresses:
            if len(queues) > 1 and not candidates.capacity.admits(task):
                continue
            candidates.capacity.take(task)
        candidates.taken.add(task.serial)
        taken.append((task, queue))
    return taken


def _assign(
    tx: Transaction,
    caller: Caller,
    request: Claim,
    task: TaskRow,
    queue: QueueRow,
    brief: briefs.Brief | None,
) -> Assignment:
    """Prepare the lease of a chosen task. `brief` is None if the stored input is corrupt."""
    if brief is None:
        raise Overdue(partial(overdue.dead_letter_unreadable, task.serial))
    if task.cancel_at is not None and task.cancel_at <= tx.now:  # another node is still expiring this queue
        raise Overdue(partial(overdue.process_task, task.serial))
    claimed = _as_claimed(task, request)
    after = transitions.leased(claimed, queue, tx.now, request.worker, caller.key_id, request.idempotency_key)
    contents = leases.contents(tx, task, brief)
    if not request.handover:
        return Assignment(queue, task, after, contents)
    contents, shown = _with_handover(tx, queue, after, contents)
    return Assignment(queue, task, after, contents, shown)


def _as_claimed(task: TaskRow, request: Claim) -> TaskRow:
    """Return `task` with the attempts that an app's claim gives it, or with none for any other claim."""
    app_attempts = (request.max_attempts or {}).get(task.kind, 0) if request.runner == "app" else None
    return task if task.app_attempts == app_attempts else structs.replace(task, app_attempts=app_attempts)


def _require_attempts(chosen: list[tuple[TaskRow, QueueRow]], request: Claim) -> None:
    """Raise `Overdue` if a chosen task has used up the attempts that its app allows."""
    steps = []
    for task, queue in chosen:
        claimed = _as_claimed(task, request) if request.runner == "app" else task
        if lease_terms.is_exhausted(queue, claimed) and not _may_still_run(task, request):
            steps.append(partial(overdue.dead_letter_exhausted, task))
    if steps:
        raise Overdue(*steps)


def _may_still_run(task: TaskRow, request: Claim) -> bool:
    """Return True if an app's worker claims the task that it has just lost. It continues or releases it."""
    lapse = read_lapse(task.lapse)
    return request.runner == "app" and (lapse.worker, lapse.fencing_token) == (
        request.worker,
        task.fencing_token,
    )


def _with_handover(
    tx: Transaction, queue: QueueRow, leased: TaskRow, contents: leases.Contents
) -> tuple[leases.Contents, list[ShownRow]]:
    """Add the task's instructions, notes, questions and checkpoint to the data sent to its worker.

    Return the new `Contents` and a list of rows to store. The rows record which versions of the instructions
    the worker was given.
    """
    assert leased.worker is not None
    assert leased.claimed_at is not None
    instructions, shown = handover.instructions_for(tx, queue, leased, leased.worker, leased.claimed_at)
    return structs.replace(contents, handover=handover.of_task(tx, queue, leased, instructions)), shown


def _require_needed_work(tx: Transaction, chosen: Iterable[TaskRow]) -> None:
    """Raise `Overdue` if a chosen task lists another one in `needs` that has not succeeded."""
    if marked := [
        task for task in chosen if task.labels and blocked_tasks.is_marked(task) and not task.own_uses
    ]:
        from tessera.queue.claiming import needed_work  # imported lazily: most claims need nothing

        needed_work.require_done(tx, marked)


def _write(tx: Transaction, assignments: list[Assignment]) -> None:
    before = []
    after = []
    key_ids = []
    shown: dict[tuple[int, str, str], ShownRow] = {}
    for assignment in assignments:
        before.append(assignment.before)
        after.append(assignment.after)
        key_ids.append(assignment.after.key_id)
        for row in assignment.shown:
            shown[row.queue, row.worker, row.kind] = row
    tasks.move_all(tx, before, after, "claimed", key_ids)
    if shown:
        tx.save_all("show_instructions", list(shown.values()))


def _require_current(tx: Transaction, runtime: Runtime, queues: list[QueueRow]) -> None:
    """Raise `Overdue` if a queue has an expired lease, a due retry or a due schedule.

    The storage engine then processes those items and reruns the claim.
    """
    if shared_usage.apply_to(tx, queues):
        shared_usage.lock(tx)
    for queue in queues:
        overdue.require_none(tx, queue)
        _require_no_due_schedule(tx, runtime, queue.queue)


def _permitted_sources(tx: Transaction, caller: Caller, request: Claim) -> Sources:
    queues = [tasks.get_queue(tx, caller, name) for name in _queue_names(request)]
    for queue in queues:
        require_queue_access(caller, queue.name)
        reject_workspace_queue(queue.workspace_id)
    filters = _filters(caller, request)
    if any(map(is_merge_worker, filters.addresses)):
        for queue in queues:
            require_queue_access(caller, queue.name.removesuffix(LANDING_QUEUE_SUFFIX) + LANDING_QUEUE_SUFFIX)
    return queues, filters


def _filters(caller: Caller, request: Claim) -> Filters:
    kinds, effects = may_claim(caller, request)
    if request.only_addressed and not request.addresses:
        raise InvalidRequest("only_addressed: the worker would get no tasks: also set `addresses`")
    return Filters(
        _json_or_none(kinds), _json_or_none(effects), addresses_of(request), only_addressed_in(request)
    )


def _response(request: Claim, outcome: list[Assignment] | list[Lease]) -> Lease | Leases:
    return (
        Leases(leases=list(map(_lease, outcome))) if isinstance(request, ClaimBatch) else _lease(outcome[0])
    )


def _lease(item: Assignment | Lease) -> Lease:
    return leases.to_model(item.queue, item.after, item.contents) if isinstance(item, Assignment) else item


def _queue_names(request: Claim) -> list[str]:
    """Return the distinct queue names of a request, which must set exactly one of `queue` and `queues`."""
    if (request.queue is None) == (request.queues is None):
        raise InvalidRequest("queue: set either `queue` or `queues`, but not both")
    return [request.queue] if request.queue is not None else list(dict.fromkeys(request.queues or []))


def _json_or_none(names: Sequence[object] | None) -> str | None:
    return None if names is None else json_text(names)


def _existing_leases(
    tx: Transaction,
    caller: Caller,
    request: Claim,
    queues: list[QueueRow],
    key: str,
    assignments: Assignments,
) -> list[Lease]:
    """Return the live leases that were already claimed with this idempotency key.

    A worker that lost the response can then repeat its claim without using up one of the task's attempts.
    """
    by_number = {queue.queue: queue for queue in queues}
    held: list[TaskRow] = tx.all(
        "tasks_claimed_under", claim_key=key, key_id=caller.key_id, queues=json_text(list(by_number))
    )
    if not (held or assignments.all):
        return []
    by_serial = {
        assignment.after.serial: (assignment.after, _lease(assignment))
        for assignment in assignments.with_key(caller, queues, key)
    }
    for task in held:
        if task.expires_at is not None and tx.now < task.expires_at:
            contents = leases.contents(tx, task, briefs.for_holder(tx, task))
            if request.handover:
                contents, _ = _with_handover(tx, by_number[task.queue], task, contents)
            by_serial[task.serial] = task, leases.to_model(by_number[task.queue], task, contents)
    in_order = sorted(by_serial.values(), key=lambda pair: _claim_order(pair[0]))
    return [lease for _, lease in in_order]


def _claim_order(task: TaskRow) -> tuple[object, ...]:
    """Return a sort key for a leased task: its claim time, then its priority, age and id."""
    return task.claimed_at, -task.priority, task.created_at, task.task_id


def _empty(
    tx: Transaction, runtime: Runtime, queues: list[QueueRow], filters: Filters, group: _ClaimGroup
) -> Empty:
    """Build the response for a claim that found no task.

    The suggested retry delay is the time until more work is due, capped at `RETRY_AFTER_SECONDS_MAX`. If
    ready tasks were skipped because another transaction had locked them, or because they must run apart from
    the worker's other tasks, the delay is one second.
    """
    seconds = 1 if group.candidates.has_skipped_suspects else RETRY_AFTER_SECONDS_MAX
    for queue in queues:
        if not queue.paused and group.candidates.skipped_locked(queue, filters):
            seconds = 1
        seconds = min(seconds, group.candidates.capacity.seconds_until_available(queue))
        earliest = tx.one("earliest_due", queue=queue.queue).value
        next_scheduled = _next_scheduled(tx, runtime, queue.queue)
        for due in (earliest, next_scheduled, group.assignments.first_expiry(queue)):
            seconds = min(seconds, retry_after(due, tx.now))
    return Empty(retry_after_seconds=seconds)


def _require_no_due_schedule(tx: Transaction, runtime: Runtime, queue: int) -> None:
    """Raise `Overdue` if one of the queue's schedules is due.

    The storage engine then enqueues the scheduled tasks and reruns the worker's claim, which can now find
    them.
    """
    clock: SlotClock = tx.one("slot_clock", queue=queue)
    if (clock.next_at is not None or clock.settled_at is not None) and is_due(clock, wall_clock(runtime)):
        raise Overdue(partial(_run_due_schedules, queue))


def _next_scheduled(tx: Transaction, runtime: Runtime, queue: int) -> int | None:
    """Return the next time at which one of the queue's schedules is due.

    Schedules use the wall clock, which can be set back. The result is converted to the transaction's clock
    (`tx.now`), which never goes back.
    """
    clock: SlotClock = tx.one("slot_clock", queue=queue)
    return None if clock.next_at is None else tx.now + clock.next_at - runtime.now_us()


def _run_due_schedules(queue: int, tx: Transaction, runtime: Runtime) -> int:
    from tessera.queue.schedules.schedules import (
        process_due_schedules,  # loads cronsim and zoneinfo, which are slow
    )

    return process_due_schedules(queue, tx, runtime)
