"""Operations that define, remove and list the limits that apply across all queues.

Why: docs/decisions/limits.md#a-shared-limit-adds-up-the-queues-counters
"""

from __future__ import annotations

import sys

from tessera.access.grants import Caller, require_admin_of_all_queues, sees_workspace
from tessera.core.errors import NotFound
from tessera.core.operations.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import rfc3339
from tessera.queue.limits import lines, shared_usage
from tessera.queue.limits.rows import SharedLimitRow
from tessera.queue.limits.rules import Rule, SharedRules
from tessera.queue.limits.shared_usage import SharedResources, SharedUsage
from tessera.queue.limits.task_groups import Known
from tessera.queue.models import (
    AskSharedLimits,
    DefineSharedLimit,
    InUse,
    RemovedSharedLimit,
    SharedLimit,
    SharedLimitRef,
    SharedLimits,
)
from tessera.storage.port import Transaction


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
        return shared_limit_model(row)
    queues = _affected_queues(tx)
    runtime.reach("define_shared_limit.read")

    tx.save("define_shared_limit", row)
    _shared_limit_changed(tx, caller, queues, row, shared=True)
    runtime.reach("define_shared_limit.written")
    return shared_limit_model(row)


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
    runtime.reach("remove_shared_limit.read")

    tx.write("remove_shared_limit", resource=row.resource)
    _shared_limit_changed(tx, caller, queues, SharedLimitRow(row.resource, None, None, None), shared=False)
    runtime.reach("remove_shared_limit.written")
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
        found = [] if rule is None else [shared_limit_model(rule)]
        return SharedLimits(limits=found, used=[], next=None)
    require_admin_of_all_queues(caller, "a shared limit")
    rows = tx.all("shared_in_use", after=request.after or "", now=tx.now, limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "value")
    shared = SharedResources(tx)
    shared.read(row.value for row in page)
    return SharedLimits(
        limits=[shared_limit_model(row) for row in tx.all("shared_limits_page")],
        used=[_shared_in_use(name, usage, tx.now) for name, usage in shared.usages.items()],
        next=after,
        steps=lines.counts(tx),
    )


def matching_limits(tx: Transaction, queue: int) -> list[SharedLimit]:
    """Return the cross-queue limits on the resources that tasks in `queue` have used."""
    return [
        shared_limit_model(row)
        for row in tx.all("shared_limits_of_queue", queue=queue, last=chr(sys.maxunicode))
    ]


def shared_limit_model(row: SharedLimitRow | Rule) -> SharedLimit:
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
    tx.save_any("open_groups_everywhere", [Known(0, "")])
    for queue in queues:
        tx.ready(queue)
    numbers = dict(at_once=row.at_once, per_minute=row.per_minute)
    caller.record(tx, "limit_defined", None, kind=None, resource=row.resource, **numbers, shared=shared)
