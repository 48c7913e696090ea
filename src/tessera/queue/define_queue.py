"""Operations that create, configure, pause and resume queues.

Pausing a queue also notifies the tasks that wait in line for a limit that its tasks share with them, because
their turn may have come (see `limits/shared_usage.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache

from msgspec import UNSET
from msgspec.structs import asdict, fields

from tessera.access.grants import Caller, require_admin, require_queue_access
from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime
from tessera.queue.limits import shared_usage, task_groups
from tessera.queue.limits.reservations import RESOURCE_LIMITS
from tessera.queue.models import DefineQueue, QueueConfig, QueueRef
from tessera.queue.rows import QueueRow
from tessera.queue.state import queue_settings, tasks
from tessera.storage.port import Transaction


def define_queue(tx: Transaction, runtime: Runtime, caller: Caller, request: DefineQueue) -> QueueConfig:
    """Create a queue, or update the given settings of an existing one.

    Changing `lease_seconds` does not affect leases that already exist, and `turns_by` does not affect tasks
    that are already queued.
    """
    require_admin(caller)
    require_queue_access(caller, request.name)
    queue: QueueRow | None = tx.one("queue_named", name=request.name)
    if request.turns_by and queue is not None and queue.workspace_id is not None:
        raise InvalidRequest("turns_by: the tasks in a workspace have no labels: omit this setting")
    # A queue's `queue` column is its number.
    number = tx.one("next_queue").value if queue is None else queue.queue
    before = queue_settings.defaults() if queue is None else queue_settings.read(tx, [queue])[0]
    changes = {name: value for name, value in asdict(request).items() if value is not UNSET}
    after = {**before, **changes, "pinned": queue_settings.pinned_after(before, changes)}
    places_to_notify = (
        shared_usage.lines_affected_by_pause(tx, [number])
        if queue and after["paused"] and not queue.paused
        else []
    )
    runtime.crash_point("define_queue.read")

    queue_settings.save(tx, number, after)
    if after["turns_by"] and after["turns_by"] != before["turns_by"]:
        task_groups.enable_checks(tx, [(number, RESOURCE_LIMITS)])
    if queue is None:
        tx.write("start_counts", queue=number)
    caller.record(tx, "queue_defined", number)
    if after["paused"] != before["paused"]:
        _note_pause(tx, caller, number, after["paused"])
    shared_usage.call_from_lines(tx, places_to_notify)
    runtime.crash_point("define_queue.written")
    return _config(after)


def pause_queue(tx: Transaction, runtime: Runtime, caller: Caller, request: QueueRef) -> QueueConfig:
    """Pause a queue, so that none of its tasks can be claimed.

    All other operations keep working. Pausing a paused queue has no effect.
    """
    return _set_paused(tx, runtime, caller, request.name, paused=True)


def resume_queue(tx: Transaction, runtime: Runtime, caller: Caller, request: QueueRef) -> QueueConfig:
    """Resume a paused queue, so that its tasks can be claimed again.

    Resuming a queue that is not paused has no effect.
    """
    return _set_paused(tx, runtime, caller, request.name, paused=False)


def to_models(tx: Transaction, queues: Sequence[QueueRow]) -> list[QueueConfig]:
    """Convert queue rows to their API models."""
    return [_config(settings) for settings in queue_settings.read(tx, queues)]


def _config(settings: queue_settings.Settings) -> QueueConfig:
    """Build a response. It omits optional settings that have their default value."""
    defaults = {**queue_settings.defaults(), "pinned": []}
    omitted = {name: UNSET for name in _optional_settings() if settings[name] == defaults[name]}
    return QueueConfig(**{**settings, **omitted})


@cache
def _optional_settings() -> list[str]:
    return [field.name for field in fields(QueueConfig) if field.default is UNSET]


def _set_paused(tx: Transaction, runtime: Runtime, caller: Caller, name: str, *, paused: bool) -> QueueConfig:
    require_admin(caller)
    queue = tasks.accessible_queue(tx, caller, name)
    (before,) = queue_settings.read(tx, [queue])
    after = {**before, "paused": paused}
    places_to_notify = (
        shared_usage.lines_affected_by_pause(tx, [queue.queue]) if paused and not queue.paused else []
    )
    runtime.crash_point("pause_queue.read")
    if paused == queue.paused:
        return _config(after)

    queue_settings.save(tx, queue.queue, after)
    _note_pause(tx, caller, queue.queue, paused)
    shared_usage.call_from_lines(tx, places_to_notify)
    runtime.crash_point("pause_queue.written")
    return _config(after)


def _note_pause(tx: Transaction, caller: Caller, queue: int, paused: bool) -> None:
    caller.record(tx, "queue_paused" if paused else "queue_resumed", queue)
    if not paused:
        tx.ready(queue)
