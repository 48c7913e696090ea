"""The `release` operation, which gives up a lease without counting a failure."""

from __future__ import annotations

from tessera.access.grants import Caller
from tessera.core.runtime import Runtime
from tessera.queue.lifecycle import leases
from tessera.queue.limits import held_locks, queue_limits
from tessera.queue.models import Release, TaskView
from tessera.queue.state import stored_jobs, tasks, transitions
from tessera.storage.port import Transaction


def release(tx: Transaction, runtime: Runtime, caller: Caller, request: Release) -> TaskView:
    """End a live lease without counting a failure.

    The task becomes ready again, immediately or after a delay. Its running LLM calls are asked to stop.

    After hitting a provider's rate limit, set `pause_seconds` to also pause other tasks that use the same
    resources. If this task uses no resources, tasks of the same `kind` are paused. A longer pause that is
    already in effect is kept.

    If the task was cancelled, the request is rejected, but shows that the worker has stopped, which frees the
    task's locks.
    """
    queue_limits.check_pause_length(caller, request.pause_seconds)
    row = tx.one("task_named", task_id=request.task_id)
    held_locks.note_stop(tx, caller, row, request.fencing_token)
    task, queue = leases.require_held(tx, caller, request.task_id, request.fencing_token, row)
    released = transitions.released(task, tx.now, request.delay_seconds)
    view = tasks.view(tx, caller, released)
    running = stored_jobs.running(tx, [task.serial])
    pauses = []
    if request.pause_seconds:
        targets = queue_limits.pause_targets(task, request.resource)
        pauses = queue_limits.plan_pauses(tx, queue, targets, request.pause_seconds, None, may_shorten=False)
    runtime.crash_point("release.read")

    tasks.move(tx, task, released, "released", caller.key_id)
    if pauses:
        queue_limits.write_pauses(tx, caller, queue, pauses)
    stored_jobs.request_stop(tx, running, {task.serial: task}, caller.key_id)
    runtime.crash_point("release.written")
    return view
