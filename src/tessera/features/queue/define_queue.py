"""Operations that create, configure, pause and resume queues."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import UNSET
from msgspec.structs import asdict, replace

from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest
from tessera.core.runtime import Runtime
from tessera.features.access import grants
from tessera.features.access.grants import Caller
from tessera.features.queue.limits import task_groups, turns
from tessera.features.queue.models import DefineQueue, QueueConfig, QueueRef
from tessera.features.queue.rows import QueueRow
from tessera.features.queue.state import tasks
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

    Changing `lease_seconds` does not affect leases that already exist, and `turns_by` does not affect tasks
    that are already queued.
    """
    grants.require_admin(caller)
    grants.require_queue_access(caller, request.name)
    queue: QueueRow | None = tx.one("queue_named", name=request.name)
    if request.turns_by and queue is not None and queue.workspace_id is not None:
        raise InvalidRequest("turns_by: the tasks in a workspace have no labels: omit this setting")
    number = tx.one("next_queue").value if queue is None else queue.queue
    before = DEFAULTS if queue is None else shown(tx, [queue])[0]
    changes = {name: value for name, value in asdict(request).items() if value is not UNSET}
    after = replace(before, **changes)
    after = replace(after, max_crashes=after.max_crashes or UNSET, turns_by=after.turns_by or UNSET)
    runtime.reach("define_queue.read")

    _save(tx, number, before, after)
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


def shown(tx: Transaction, queues: Sequence[QueueRow]) -> list[QueueConfig]:
    """Convert queue rows to their API models."""
    labels = turns.labels_by_queue(tx) if any(queue.limited for queue in queues) else {}
    return [_config(queue, labels.get(queue.queue)) for queue in queues]


def _config(queue: QueueRow, turns_by: str | None) -> QueueConfig:
    settings = asdict(queue)
    del settings["queue"], settings["workspace_id"], settings["limited"], settings["has_budgets"]
    settings.update(paused=bool(queue.paused), max_crashes=queue.max_crashes or UNSET)
    return QueueConfig(**settings, turns_by=turns_by or UNSET)


def _save(tx: Transaction, queue: int, before: QueueConfig, after: QueueConfig) -> None:
    settings = asdict(after) | {"max_crashes": after.max_crashes or 0}
    del settings["turns_by"]
    tx.write("define_queue", queue=queue, **settings)
    if after.turns_by == before.turns_by:
        return
    stored = {"turns_by": after.turns_by} if after.turns_by else {}
    tx.write("save_queue_settings", queue=queue, settings=json_text(stored))
    if after.turns_by:
        task_groups.limit(tx, [(queue, 1)])


def _set_paused(tx: Transaction, runtime: Runtime, caller: Caller, name: str, *, paused: bool) -> QueueConfig:
    grants.require_admin(caller)
    queue = tasks.accessible_queue(tx, caller, name)
    (before,) = shown(tx, [queue])
    after = replace(before, paused=paused)
    runtime.reach("pause_queue.read")
    if paused == queue.paused:
        return after

    _save(tx, queue.queue, before, after)
    _note_pause(tx, caller, queue.queue, paused)
    runtime.reach("pause_queue.written")
    return after


def _note_pause(tx: Transaction, caller: Caller, queue: int, paused: bool) -> None:
    caller.record(tx, "queue_paused" if paused else "queue_resumed", queue)
    if not paused:
        tx.ready(queue)
