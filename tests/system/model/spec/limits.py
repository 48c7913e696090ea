"""Concurrency limits, rate limits, pauses and locks: which tasks may start.

`blocker` returns what forbids a start (safety). With `possible=True` it also returns what merely allows the
store to hold a task back; a task without such a blocker must start (progress).
"""

from __future__ import annotations

from tests.system.model.expect import Fields
from tests.system.model.spec.entities import SECOND, Limit, Task, after, wire_time
from tests.system.model.spec.state import Model, Scope, operation

# A waiting lock reserves its resources certainly (60 s) or possibly (90 s) after a claim that could take it.
RESERVED_CERTAINLY = 60 * SECOND
RESERVED_POSSIBLY = 90 * SECOND


@operation
def define_limit(
    model: Model,
    queue: str,
    kind: str | None = None,
    resource: str | None = None,
    at_once: int | None = None,
    per_minute: int | None = None,
) -> Fields:
    model.queue(queue)
    previous = model.limits.pop((queue, kind, resource), None)
    if at_once or per_minute:
        model.limits[queue, kind, resource] = Limit(at_once, per_minute, len(model.starts))
    elif previous and not previous.per_minute and (pattern := _limit(model, (queue, kind, resource))):
        pattern.first_start = len(model.starts)  # no rate limit applied, so the starts were not counted
    return Fields(queue=queue, kind=kind, resource=resource, at_once=at_once, per_minute=per_minute)


@operation
def pause_starts(
    model: Model, queue: str, seconds: float, kind: str | None = None, resource: str | None = None
) -> Fields:
    model.queue(queue)
    until = model.pauses[queue, kind, resource] = after(model.now, seconds)
    return Fields(paused_until=wire_time(until) if seconds else None)


def pause_after_release(model: Model, task: Task, seconds: float) -> None:
    for scope in [(task.queue, None, name) for name in _shared(task)] or [(task.queue, task.kind, None)]:
        model.pauses[scope] = max(model.pauses.get(scope, 0), after(model.now, seconds))


def scopes(task: Task, *, with_locks: bool = True) -> list[Scope]:
    """Return everything that a limit can name to cover the task."""
    names = [*_shared(task), *(_locks(task) if with_locks else ())]
    return [(task.queue, None, None), (task.queue, task.kind, None), *((task.queue, None, n) for n in names)]


def blocker(model: Model, task: Task, *, possible: bool) -> str | None:
    tasks = model.tasks_in(task.queue)
    leased = [other for other in tasks if other.lease]
    # Shared resources are kept only if the queue has had a lock.
    leased += [other for other in model.stopping(task.queue) if possible or other.alone]
    if any(_excludes(task, other) or _excludes(other, task) for other in leased):
        return "a lock"
    if _paused(model, task):
        return "a pause"
    for scope in scopes(task, with_locks=False):
        limit = _limit(model, scope)
        running = [other for other in leased if scope in scopes(other, with_locks=False)]
        running = [other for other in running if other.lease or scope[2]]
        if limit and limit.at_once and len(running) >= limit.at_once:
            return "a concurrency limit"
    for scope in scopes(task):
        if (limit := _limit(model, scope)) and limit.per_minute:
            # Starts are counted in whole seconds. Those from before the limit was defined may count.
            starts, window = (model.starts, 61) if possible else (model.starts[limit.first_start :], 60)
            recent = [at for at, used in starts if scope in used and at > after(model.now, -window)]
            if len(recent) >= limit.per_minute:
                return "a rate limit"
    if any(_excludes(other, task) and _reserves(model, other, task, possible) for other in tasks):
        return "a reservation"
    return None


def _reserves(model: Model, waiting: Task, task: Task, possible: bool) -> bool:
    """Return True if a ready task keeps a later one out of the resources that it waits for."""
    if waiting.state != "ready" or waiting.not_before or waiting.rank >= task.rank or _paused(model, waiting):
        return False
    if possible:
        claimed_at = model.last_claims.get((waiting.queue, waiting.kind, waiting.effect_class), 0)
        return model.now - claimed_at <= RESERVED_POSSIBLY
    return model.now - waiting.wanted_at < RESERVED_CERTAINLY


def _paused(model: Model, task: Task) -> bool:
    return any(
        scope in scopes(task) or (scope[2] and any(_within(lock, scope[2]) for lock in _locks(task)))
        for scope, until in model.pauses.items()
        if scope[0] == task.queue and until > model.now
    )


def _limit(model: Model, scope: Scope) -> Limit | None:
    """Return the limit with the exact name, else the one with the longest matching prefix."""
    queue, _, resource = scope
    patterns = [f"{resource[:length]}*" for length in range(len(resource), -1, -1)] if resource else []
    candidates = [scope, *((queue, None, pattern) for pattern in patterns)]
    return next((model.limits[candidate] for candidate in candidates if candidate in model.limits), None)


def _excludes(task: Task, other: Task) -> bool:
    """Return True if one of the task's locks conflicts with a resource of the other."""
    return any(
        any(_within(name, lock) for name in (*other.uses, *other.alone))
        or any(_within(lock, name) for name in other.alone)
        for lock in task.alone
    )


def _locks(task: Task) -> list[str]:
    return [
        name for name in task.alone if not any(name != lock and _within(name, lock) for lock in task.alone)
    ]


def _shared(task: Task) -> list[str]:
    return [name for name in task.uses if name not in task.alone]


def _within(inner: str, outer: str) -> bool:
    return inner == outer or inner.startswith(f"{outer}/")
