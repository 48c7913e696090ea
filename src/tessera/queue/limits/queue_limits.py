"""Operations that define and show limits, for one queue or across all, and that pause the start of tasks.

A limit or pause applies to a whole queue, to one task kind, or to a *resource*: a name such as `account:acme`
that tasks declare they use. A *shared* limit counts a resource's use in all queues. `queue.limited` says
which checks the queue's claims make (see `reservations.py`), so a new limit may have to raise it.

Why: docs/decisions/limits.md
Why: docs/decisions/limits.md#a-shared-limit-adds-up-the-queues-counters
"""

from __future__ import annotations

import sys

from msgspec import Struct, structs

from tessera.access.grants import (
    Caller,
    require_admin,
    require_admin_of_all_queues,
    require_task_access,
    sees_queue,
    sees_workspace,
)
from tessera.core.errors import Forbidden, InvalidRequest, NotFound, ScopeDenied
from tessera.core.limits import REASON_BYTES_MAX, SECOND_US, WORKER_PAUSE_SECONDS_MAX
from tessera.core.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.core.timestamps import rfc3339
from tessera.queue.limits import reservations, resources, shared_usage, task_groups, waiting
from tessera.queue.limits.resources import TOGETHER
from tessera.queue.limits.rows import LimitStateRow, Place, SharedLimitRow
from tessera.queue.limits.rules import Rule, Rules, SharedRules
from tessera.queue.limits.shared_usage import SharedResources, SharedUsage
from tessera.queue.limits.task_groups import UsageKey
from tessera.queue.models import (
    AskLimits,
    AskSharedLimits,
    DefineLimit,
    DefineSharedLimit,
    InUse,
    Limits,
    PausedStarts,
    PauseStarts,
    QueueLimit,
    RemovedSharedLimit,
    SharedLimit,
    SharedLimitRef,
    SharedLimits,
)
from tessera.queue.rows import QueueRow, TaskRow
from tessera.queue.state import tasks
from tessera.storage.port import Transaction


class Pause(Struct, frozen=True):
    """A period during which certain tasks may not start.

    It covers a whole queue, one task kind, or the tasks that use one resource.
    """

    queue: int
    resource: str
    kind: str
    paused_until: int
    reason: str | None
    sharing: tuple[QueueRow, ...] = ()  # the other queues that use the resource, if it is shared
    calls: tuple[Place, ...] = ()  # the tasks in lines for shared limits that must ask again


def define_limit(tx: Transaction, runtime: Runtime, caller: Caller, request: DefineLimit) -> QueueLimit:
    """Set the concurrency and rate limits of a queue, a task kind or a resource.

    Omit both `at_once` and `per_minute` to remove the limit. A limit applies to new claims only, so existing
    leases continue.
    """
    require_admin(caller)
    _check_single_target(request.kind, request.resource)
    queue = _queue(tx, caller, request.queue)
    kind = request.kind or ""
    resource = request.resource or ""
    removes = request.at_once is None and request.per_minute is None
    exists = any(
        row.kind == kind and row.resource == resource for row in tx.all("limits_page", queue=queue.queue)
    )
    runtime.crash_point("define_limit.read")

    limit = QueueLimit(queue.name, request.kind, request.resource, request.at_once, request.per_minute)
    if not removes:
        tx.write(
            "define_limit",
            queue=queue.queue,
            kind=kind,
            resource=resource,
            at_once=request.at_once,
            per_minute=request.per_minute,
        )
    elif exists:
        tx.write("remove_limit", queue=queue.queue, kind=kind, resource=resource)
    if not resource:
        tx.save_any("add_limit_state", [UsageKey(queue.queue, "", kind)])
    limited = reservations.RESOURCE_LIMITS if resource else reservations.QUEUE_LIMITS
    if queue.limited < limited:
        tx.write("limit_queue", queue=queue.queue, limited=limited)
    if removes:
        task_groups.disable_unused_checks(tx, queue.queue)
    tx.save_any("open_all_groups", [UsageKey(queue.queue, "")])
    tx.ready(queue.queue)
    caller.record(
        tx,
        "limit_defined",
        queue.queue,
        kind=request.kind,
        resource=request.resource,
        at_once=request.at_once,
        per_minute=request.per_minute,
    )
    runtime.crash_point("define_limit.written")
    return limit


def pause_starts(tx: Transaction, runtime: Runtime, caller: Caller, request: PauseStarts) -> PausedStarts:
    """Temporarily stop a queue's tasks from starting, optionally only for one kind or resource.

    Use this when a provider reports a rate limit. Existing leases continue. If the resource has a shared
    limit, the pause applies to all queues.

    If a longer pause is already in effect, it is kept unless you use an admin key. An admin key can also end
    a pause by setting `seconds` to 0.
    """
    text_sizes.check_text_size(request.reason, "reason", REASON_BYTES_MAX)
    _check_single_target(request.kind, request.resource)
    queue = _queue(tx, caller, request.queue)
    if request.kind is not None:
        require_task_access(caller, queue.name, request.kind)
    elif caller.kinds is not None and request.resource is None:
        raise Forbidden(
            "cannot pause the whole queue: the API key is restricted to some task kinds, so specify a kind"
        )
    check_pause_length(caller, request.seconds)
    if not request.seconds:
        require_admin(caller)
    target = request.kind or "", request.resource or ""
    pauses = plan_pauses(tx, queue, [target], request.seconds, request.reason, may_shorten=caller.admin)
    shared = SharedResources(tx)
    shared.read(filter(None, [request.resource]))
    until = pauses[0].paused_until
    queues = {other.queue: other for other in pauses[0].sharing}
    by_queue = {queue: pauses}
    for usage in shared.usages.values():
        for row in usage.rows.values():
            if row.queue in queues and (row.paused_until or 0) > pauses[0].paused_until:
                if caller.admin and sees_queue(caller, queues[row.queue].name):
                    shortened = structs.replace(pauses[0], queue=row.queue, sharing=(), calls=())
                    by_queue[queues[row.queue]] = [shortened]
                else:
                    until = max(until, row.paused_until or 0)
    runtime.crash_point("pause_starts.read")

    for paused_queue in sorted(by_queue, key=lambda row: row.queue):
        write_pauses(tx, caller, paused_queue, by_queue[paused_queue])
    runtime.crash_point("pause_starts.written")
    paused_until = rfc3339(until) if until > tx.now else None
    return PausedStarts(queue.name, request.kind, request.resource, paused_until, bool(shared.usages))


def limits(tx: Transaction, runtime: Runtime, caller: Caller, request: AskLimits) -> Limits:
    """Get a queue's limits and current usage.

    Usage is reported for the whole queue, for each task kind, and for each resource that tasks use. The
    resources are paginated. The usage of the queue and its kinds appears only on the first page.
    """
    queue = _queue(tx, caller, request.queue)
    rules = Rules(tx, queue.queue)
    rows: list[LimitStateRow] = [] if request.after else tx.all("states_of_queue", queue=queue.queue)
    resource_rows = tx.all(
        "states_page", queue=queue.queue, after=request.after or "", now=tx.now, limit=request.limit + 1
    )
    page, after = page_of(resource_rows, request.limit, "resource")
    shared = SharedResources(tx)
    shared.read(row.resource for row in page)
    return Limits(
        queue=queue.name,
        limits=[
            QueueLimit(queue.name, row.kind or None, row.resource or None, row.at_once, row.per_minute)
            for row in tx.all("limits_page", queue=queue.queue)
        ],
        used=[_used(tx, rules, shared, row) for row in (*rows, *page)],
        held_back=waiting.held_back(tx, queue),
        next=after,
        shared=matching_limits(tx, queue.queue),
        steps=shared_usage.line_counts(tx, queue.queue),
    )


def define_shared_limit(
    tx: Transaction, runtime: Runtime, caller: Caller, request: DefineSharedLimit
) -> SharedLimit:
    """Make a resource's concurrency limit, rate limit and pauses apply across all queues.

    If you omit both `at_once` and `per_minute`, only pauses are shared: pausing the resource in one queue
    pauses it in all queues. Existing leases continue, and count towards the limit. Each queue's own limits
    apply as well. Repeating the request with the same values changes nothing.
    """
    require_admin_of_all_queues(caller, "a shared limit")
    row = SharedLimitRow(request.resource, request.at_once, request.per_minute, request.tokens_per_minute)
    if row in tx.all("shared_limits_page"):
        return _shared_limit_model(row)
    queues = _affected_queues(tx)
    runtime.crash_point("define_shared_limit.read")

    tx.save("define_shared_limit", row)
    _shared_limit_changed(tx, caller, queues, row, shared=True)
    runtime.crash_point("define_shared_limit.written")
    return _shared_limit_model(row)


def remove_shared_limit(
    tx: Transaction, runtime: Runtime, caller: Caller, request: SharedLimitRef
) -> RemovedSharedLimit:
    """Remove a limit that applies to a resource across all queues.

    Afterwards, pausing the resource in one queue no longer pauses it in the others.
    """
    require_admin_of_all_queues(caller, "a shared limit")
    row = next((row for row in tx.all("shared_limits_page") if row.resource == request.resource), None)
    if row is None:
        raise NotFound("no shared limit has this name: list them with `tessera limits show --all-queues`")
    queues = _affected_queues(tx)
    runtime.crash_point("remove_shared_limit.read")

    tx.write("remove_shared_limit", resource=row.resource)
    _shared_limit_changed(tx, caller, queues, SharedLimitRow(row.resource, None, None, None), shared=False)
    runtime.crash_point("remove_shared_limit.written")
    return RemovedSharedLimit(row.resource)


def shared_limits(
    tx: Transaction, runtime: Runtime, caller: Caller, request: AskSharedLimits
) -> SharedLimits:
    """Get the limits that apply across all queues, and the usage of each limited resource.

    The usage is paginated. If you specify `resource`, only that resource's limit is returned. Without
    `resource`, you need an admin key for all queues.
    """
    if request.resource is not None:
        rule = SharedRules(tx).of(request.resource) if sees_workspace(caller, None) else None
        matching = [] if rule is None else [_shared_limit_model(rule)]
        return SharedLimits(limits=matching, used=[], next=None)
    require_admin_of_all_queues(caller, "a shared limit")
    rows = tx.all("shared_in_use", after=request.after or "", now=tx.now, limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "value")
    shared = SharedResources(tx)
    shared.read(row.value for row in page)
    return SharedLimits(
        limits=[_shared_limit_model(row) for row in tx.all("shared_limits_page")],
        used=[_shared_in_use(name, usage, tx.now) for name, usage in shared.usages.items()],
        next=after,
        steps=shared_usage.line_counts(tx),
    )


def check_pause_length(caller: Caller, seconds: float) -> None:
    """Raise `ScopeDenied` if a pause is too long for a caller without an admin key."""
    if seconds > WORKER_PAUSE_SECONDS_MAX and not caller.admin:
        raise ScopeDenied(f"a pause of more than {WORKER_PAUSE_SECONDS_MAX:,} seconds needs an admin key")


def pause_targets(task: TaskRow, resource: str | None) -> list[tuple[str, str]]:
    """Choose which tasks to pause when a worker releases `task` and asks for a pause.

    Return a list of (kind, resource) pairs:

    - `("", resource)`, if `resource` is given.
    - Otherwise, `("", name)` for each resource that `task` uses in shared mode.
    - `(task.kind, "")`, if `task` uses no resource in shared mode.
    """
    shared = resources.named(task.uses, TOGETHER) if resource is None else [resource]
    return [("", name) for name in shared] or [(task.kind, "")]


def plan_pauses(
    tx: Transaction,
    queue: QueueRow,
    targets: list[tuple[str, str]],
    seconds: float,
    reason: str | None,
    *,
    may_shorten: bool,
) -> list[Pause]:
    """Build a pause for each (kind, resource) pair in `targets`, without saving anything.

    If a target is already paused for longer than `seconds`, the longer pause is kept, unless `may_shorten`
    is set.
    """
    until = tx.now + int(seconds * SECOND_US)
    pauses = []
    for kind, resource in targets:
        row: LimitStateRow | None = tx.one("limit_state", queue=queue.queue, resource=resource, kind=kind)
        before = 0 if row is None else row.paused_until or 0
        is_shared = resource and SharedRules(tx).of(resource)
        users = tx.all("queues_with_resource", resource=resource) if is_shared else ()
        sharing = tuple(other for other in users if other.queue != queue.queue)
        if before > until and not may_shorten:
            assert row is not None
            pauses.append(Pause(queue.queue, resource, kind, before, row.reason, sharing))
        else:
            queues = [member.queue for member in (queue, *sharing)]
            calls = (
                shared_usage.lines_affected_by_pause(tx, queues, resource) if before <= tx.now < until else ()
            )
            pauses.append(Pause(queue.queue, resource, kind, until, reason, sharing, tuple(calls)))
    return pauses


def write_pauses(tx: Transaction, caller: Caller, queue: QueueRow, pauses: list[Pause]) -> None:
    """Save `pauses`, which temporarily stop tasks from starting, and log an event for each."""
    only_resources = all(pause.resource for pause in pauses)
    limited = reservations.RESOURCE_LIMITS if only_resources else reservations.QUEUE_LIMITS
    if queue.limited < limited:
        tx.write("limit_queue", queue=queue.queue, limited=limited)
    tx.save_all("pause_starts", pauses)
    for pause in pauses:
        tx.alarm(queue.queue, pause.paused_until)
        shared_usage.call_from_lines(tx, pause.calls)
        caller.record(
            tx,
            "starts_paused",
            queue.queue,
            kind=pause.kind or None,
            resource=pause.resource or None,
            until=rfc3339(pause.paused_until),
        )
    if queue.limited == reservations.LOCKING:
        reservations.recheck(tx, queue.queue)
    if any(pause.paused_until <= tx.now for pause in pauses):
        tx.ready(queue.queue)
    for pause in pauses:
        for other in pause.sharing:
            if other.limited == reservations.LOCKING:
                reservations.recheck_from(tx, other.queue, queue.queue)
            if pause.paused_until <= tx.now:
                tx.ready(other.queue)


def _used(tx: Transaction, rules: Rules, shared: SharedResources, row: LimitStateRow) -> InUse:
    limit = rules.of(row.kind, row.resource)
    paused = row.paused_until is not None and row.paused_until > tx.now
    usage = shared.usages.get(row.resource)
    paused_until = max(row.paused_until or 0, 0 if usage is None else usage.paused_until)
    leased = row.leased + row.alone
    if not row.resource:
        leased = tx.one("leased_of_kind", queue=row.queue, kind=row.kind).value
    return InUse(
        kind=row.kind or None,
        resource=row.resource or None,
        leased=leased,
        at_once=limit.at_once,
        per_minute=limit.per_minute,
        paused_until=rfc3339(paused_until) if paused_until > tx.now else None,
        reason=row.reason if paused else None,  # never that of another queue
    )


def _queue(tx: Transaction, caller: Caller, name: str) -> QueueRow:
    queue = tasks.accessible_queue(tx, caller, name)
    if queue.workspace_id is not None:
        raise Forbidden("limits and pauses are not supported in a queue that belongs to a workspace")
    return queue


def _check_single_target(kind: str | None, resource: str | None) -> None:
    if kind is not None and resource is not None:
        raise InvalidRequest("resource: specify either `resource` or `kind`, not both")


def matching_limits(tx: Transaction, queue: int) -> list[SharedLimit]:
    """Return the cross-queue limits on the resources that tasks in `queue` have used."""
    return [
        _shared_limit_model(row)
        for row in tx.all("shared_limits_of_queue", queue=queue, last=chr(sys.maxunicode))
    ]


def _shared_limit_model(row: SharedLimitRow | Rule) -> SharedLimit:
    """Convert a shared limit's row to its API model."""
    return SharedLimit(row.resource, row.at_once, row.per_minute, row.tokens_per_minute)


def _shared_in_use(name: str, usage: SharedUsage, now: int) -> InUse:
    pause = next((row for row in usage.rows.values() if now < usage.paused_until == row.paused_until), None)
    return InUse(
        kind=None,
        resource=name,
        leased=usage.leased,
        at_once=usage.limit.at_once,
        per_minute=usage.limit.per_minute,
        paused_until=None if pause is None else rfc3339(usage.paused_until),
        reason=None if pause is None else pause.reason,
    )


def _affected_queues(tx: Transaction) -> list[int]:
    """Lock the cross-queue limits, and return the ids of the queues that they could affect.

    Taking the lock waits for running claims to finish. Queues that have never used limits or resources are
    left out.
    """
    shared_usage.lock(tx, exclusive=True)
    return [queue.queue for queue in tx.all("all_queues") if queue.limited]


def _shared_limit_changed(
    tx: Transaction, caller: Caller, queues: list[int], row: SharedLimitRow, *, shared: bool
) -> None:
    tx.save_any("open_groups_everywhere", [UsageKey(0, "")])
    for queue in queues:
        tx.ready(queue)
    numbers = dict(at_once=row.at_once, per_minute=row.per_minute)
    caller.record(tx, "limit_defined", None, kind=None, resource=row.resource, **numbers, shared=shared)
