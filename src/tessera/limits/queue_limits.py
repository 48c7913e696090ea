"""define_limit, limits, pause_starts: how much of a queue may start.

Why: docs/decisions/limits.md
"""

from __future__ import annotations

from msgspec import Struct

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core import text_sizes
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import Forbidden, InvalidRequest, ScopeDenied
from tessera.core.limits import REASON_BYTES_MAX, SECOND_US, WORKER_PAUSE_SECONDS_MAX
from tessera.core.timestamps import rfc3339, rfc3339_or_none
from tessera.limits import reservations, resources, waiting
from tessera.limits.resources import TOGETHER
from tessera.limits.rows import LimitStateRow
from tessera.limits.task_groups import Freed, Known
from tessera.limits.usage import Rules
from tessera.queue import tasks
from tessera.queue.models import (
    AskLimits,
    DefineLimit,
    InUse,
    Limits,
    PausedStarts,
    PauseStarts,
    QueueLimit,
)
from tessera.queue.rows import QueueRow, TaskRow
from tessera.storage.port import Transaction


class Pause(Struct, frozen=True):
    """Until when nothing of a thing starts."""

    queue: int
    resource: str
    kind: str
    paused_until: int
    reason: str | None


def define_limit(tx: Transaction, runtime: Runtime, caller: Caller, ask: DefineLimit) -> QueueLimit:
    """Limit a queue, a kind of its tasks or what they use; without a number, limit it no more. It counts
    from now on: leases beyond a new limit live on.
    """
    grants.is_admin(caller)
    _refuse_both(ask.kind, ask.resource)
    queue = _queue(tx, caller, ask.queue)
    kind, resource = ask.kind or "", ask.resource or ""
    removes = ask.at_once is ask.per_minute is None
    known = any(
        row.kind == kind and row.resource == resource for row in tx.all("limits_page", queue=queue.queue)
    )
    runtime.reach("define_limit.read")

    limit = QueueLimit(queue.name, ask.kind, ask.resource, ask.at_once, ask.per_minute)
    if not removes:
        tx.write(
            "define_limit",
            queue=queue.queue,
            kind=kind,
            resource=resource,
            at_once=ask.at_once,
            per_minute=ask.per_minute,
        )
    elif known:
        tx.write("remove_limit", queue=queue.queue, kind=kind, resource=resource)
    if not resource:
        tx.save_any("add_limit_state", [Known(queue.queue, "", kind)])
    limited = 1 if resource else 2
    if queue.limited < limited:
        tx.write("limit_queue", queue=queue.queue, limited=limited)
    if removes:
        _relax(tx, queue.queue)
    tx.save_any("open_all_groups", [Known(queue.queue, "")])
    tx.ready(queue.queue)
    said = {"kind": ask.kind, "resource": ask.resource, "at_once": ask.at_once, "per_minute": ask.per_minute}
    tx.event("limit_defined", queue.queue, key_id=caller.key_id, data=json_text(said))
    runtime.reach("define_limit.written")
    return limit


def pause_starts(tx: Transaction, runtime: Runtime, caller: Caller, ask: PauseStarts) -> PausedStarts:
    """Let nothing of a queue, of a kind or of a resource start for some seconds, as when a provider has
    said "too many requests". Leases live on. A pause that would end earlier than the one there is changes
    nothing, unless an admin key asks; so does 0, which ends it.
    """
    text_sizes.refuse_longer(ask.reason, "reason", REASON_BYTES_MAX)
    _refuse_both(ask.kind, ask.resource)
    queue = _queue(tx, caller, ask.queue)
    if ask.kind is not None:
        grants.covers_task(caller, queue.name, ask.kind)
    elif caller.kinds is not None and ask.resource is None:
        raise Forbidden("the key does not cover every kind of this queue: name one")
    refuse_long(caller, ask.seconds)
    if not ask.seconds:
        grants.is_admin(caller)
    pauses = planned(tx, caller, queue, [(ask.kind or "", ask.resource or "")], ask.seconds, ask.reason)
    runtime.reach("pause_starts.read")

    write(tx, caller, queue, pauses)
    runtime.reach("pause_starts.written")
    until = pauses[0].paused_until
    return PausedStarts(queue.name, ask.kind, ask.resource, rfc3339(until) if until > tx.now else None)


def refuse_long(caller: Caller, seconds: float) -> None:
    """Refuse a pause that is an operator's to make."""
    if seconds > WORKER_PAUSE_SECONDS_MAX and not caller.admin:
        raise ScopeDenied(f"a pause of more than {WORKER_PAUSE_SECONDS_MAX:,} seconds needs an admin key")


def things_of(task: TaskRow, resource: str | None) -> list[tuple[str, str]]:
    """What a task's holder pauses, each a kind or a resource: the one that it names, else what the task uses
    together with others, else its kind.
    """
    shared = resources.named(task.uses, TOGETHER) if resource is None else [resource]
    return [("", name) for name in shared] or [(task.kind, "")]


def planned(
    tx: Transaction,
    caller: Caller,
    queue: QueueRow,
    things: list[tuple[str, str]],
    seconds: float,
    reason: str | None,
) -> list[Pause]:
    """Pauses to be written: none ends earlier than before, unless an admin key says so."""
    until = tx.now + int(seconds * SECOND_US)
    pauses = []
    for kind, resource in things:
        row: LimitStateRow | None = tx.one("limit_state", queue=queue.queue, resource=resource, kind=kind)
        before = 0 if row is None else row.paused_until or 0
        if before > until and not caller.admin:
            assert row is not None
            pauses.append(Pause(queue.queue, resource, kind, before, row.reason))
        else:
            pauses.append(Pause(queue.queue, resource, kind, until, reason))
    return pauses


def write(tx: Transaction, caller: Caller, queue: QueueRow, pauses: list[Pause]) -> None:
    """Let pauses begin."""
    limited = 1 if all(pause.resource for pause in pauses) else 2
    if queue.limited < limited:
        tx.write("limit_queue", queue=queue.queue, limited=limited)
    tx.save_all("pause_starts", pauses)
    for pause in pauses:
        tx.alarm(queue.queue, pause.paused_until)
        said = {
            "kind": pause.kind or None,
            "resource": pause.resource or None,
            "until": rfc3339(pause.paused_until),
        }
        tx.event("starts_paused", queue.queue, key_id=caller.key_id, data=json_text(said))
    if queue.limited == reservations.LOCKING:
        reservations.recheck(tx, queue.queue)
    if any(pause.paused_until <= tx.now for pause in pauses):
        tx.ready(queue.queue)


def settle(tx: Transaction, queue: int, due: list[LimitStateRow]) -> None:
    """Time lets something start again: what waited for it is looked at."""
    for row in due:
        tx.write("end_pause", queue=queue, resource=row.resource, kind=row.kind, now=tx.now)
        if row.resource:
            tx.write("end_more", queue=queue, resource=row.resource)
            tx.save_any("look_again", [Freed(queue, row.resource, 0, 0, 0)])
    if any(row.resource.startswith(reservations.LANE) for row in due):
        reservations.recheck(tx, queue)
    if due:
        _relax(tx, queue)
        tx.ready(queue)


def _relax(tx: Transaction, queue: int) -> None:
    tx.save_any("relax_queue", [reservations.Moment(queue, tx.now)])


def limits(tx: Transaction, runtime: Runtime, caller: Caller, ask: AskLimits) -> Limits:
    """The limits of a queue, and how far they are used. The queue and its kinds come first, on the first
    page only.
    """
    queue = _queue(tx, caller, ask.queue)
    rules = Rules(tx, queue.queue)
    rows: list[LimitStateRow] = [] if ask.after else tx.all("states_of_queue", queue=queue.queue)
    page: list[LimitStateRow] = tx.all(
        "states_page", queue=queue.queue, after=ask.after or "", now=tx.now, limit=ask.limit + 1
    )
    more = len(page) > ask.limit
    page = page[: ask.limit]
    return Limits(
        queue=queue.name,
        limits=[
            QueueLimit(queue.name, row.kind or None, row.resource or None, row.at_once, row.per_minute)
            for row in tx.all("limits_page", queue=queue.queue)
        ],
        used=[_used(tx, rules, row) for row in rows + page],
        held_back=held_back(tx, queue),
        next=page[-1].resource if more else None,
    )


def held_back(tx: Transaction, queue: QueueRow) -> int:
    """How many ready tasks of a queue may not start because of a limit or a pause, counted up to a bound."""
    return waiting.held_back(tx, queue)


def _used(tx: Transaction, rules: Rules, row: LimitStateRow) -> InUse:
    limit = rules.of(row.kind, row.resource)
    paused = row.paused_until is not None and row.paused_until > tx.now
    leased = row.leased + row.alone
    if not row.resource:
        leased = tx.one("leased_of_kind", queue=row.queue, kind=row.kind).value
    return InUse(
        kind=row.kind or None,
        resource=row.resource or None,
        leased=leased,
        at_once=limit.at_once,
        per_minute=limit.per_minute,
        paused_until=rfc3339_or_none(row.paused_until) if paused else None,
        reason=row.reason if paused else None,
    )


def _queue(tx: Transaction, caller: Caller, name: str) -> QueueRow:
    queue = tasks.queue_known(tx, caller, name)
    grants.covers_queue(caller, name)
    if queue.workspace_id is not None:
        raise Forbidden("a workspace's queue has no limits: its tasks are won by claim-next")
    return queue


def _refuse_both(kind: str | None, resource: str | None) -> None:
    if kind is not None and resource is not None:
        raise InvalidRequest("resource: give either kind or resource")
