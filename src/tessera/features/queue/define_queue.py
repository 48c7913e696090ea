"""Operations that create, configure, pause and resume queues."""

from __future__ import annotations

from msgspec import UNSET
from msgspec.structs import asdict, replace

from tessera.core.runtime import Runtime
from tessera.features.access import grants
from tessera.features.access.grants import Caller
from tessera.features.queue import tasks
from tessera.features.queue.models import DefineQueue, QueueConfig, QueueRef
from tessera.features.queue.rows import QueueRow
from tessera.storage.port import Transaction

DEFAULTS = QueueConfig(
    name="",
    heartbeat_seconds=60,
    miss_limit=3,
    lease_seconds=600,
    max_attempts=3,
    backoff_base_seconds=30,
    backoff_cap_seconds=900,
    weight=1,
    paused=False,
    max_crashes=0,
)


def define_queue(tx: Transaction, runtime: Runtime, caller: Caller, request: DefineQueue) -> QueueConfig:
    """Create a queue, or update the given settings of an existing one.

    Changing `lease_seconds` does not affect leases that already exist.
    """
    grants.require_admin(caller)
    grants.require_queue_access(caller, request.name)
    queue: QueueRow | None = tx.one("queue_named", name=request.name)
    number = tx.one("next_queue").value if queue is None else queue.queue
    before = DEFAULTS if queue is None else shown(queue)
    changes = {name: value for name, value in asdict(request).items() if value is not UNSET}
    after = replace(before, **changes)
    after = replace(after, max_crashes=after.max_crashes or UNSET)
    runtime.reach("define_queue.read")

    tx.write("define_queue", queue=number, **asdict(after) | {"max_crashes": after.max_crashes or 0})
    if queue is None:
        tx.write("start_counts", queue=number)
    caller.record(tx, "queue_defined", number)
    if after.paused != before.paused:
        _note_pause(tx, caller, number, after.paused)
    runtime.reach("define_queue.written")
    return after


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


def shown(queue: QueueRow) -> QueueConfig:
    """Convert a queue row to its API model."""
    settings = asdict(queue)
    del settings["queue"], settings["workspace_id"], settings["limited"], settings["has_budgets"]
    return QueueConfig(
        **{**settings, "paused": bool(queue.paused), "max_crashes": queue.max_crashes or UNSET}
    )


def _set_paused(tx: Transaction, runtime: Runtime, caller: Caller, name: str, *, paused: bool) -> QueueConfig:
    grants.require_admin(caller)
    queue = tasks.accessible_queue(tx, caller, name)
    after = replace(shown(queue), paused=paused)
    runtime.reach("pause_queue.read")
    if paused == queue.paused:
        return after

    tx.write("define_queue", queue=queue.queue, **asdict(after) | {"max_crashes": after.max_crashes or 0})
    _note_pause(tx, caller, queue.queue, paused)
    runtime.reach("pause_queue.written")
    return after


def _note_pause(tx: Transaction, caller: Caller, queue: int, paused: bool) -> None:
    caller.record(tx, "queue_paused" if paused else "queue_resumed", queue)
    if not paused:
        tx.ready(queue)
