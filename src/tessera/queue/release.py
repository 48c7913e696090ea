"""release: give a lease back unharmed."""

from __future__ import annotations

from tessera.access.grants import Caller
from tessera.core.clock_and_chance import Runtime
from tessera.limits import queue_limits
from tessera.queue import cancelled_jobs, leases, tasks, transitions
from tessera.queue.models import Release, TaskView
from tessera.storage.port import Transaction


def release(tx: Transaction, runtime: Runtime, caller: Caller, ask: Release) -> TaskView:
    """End the live lease without a failure; the task is ready again, at once or after a delay. Its running
    model jobs are asked to stop. A holder whose provider has said "too many requests" may pause what the task
    uses with it.
    """
    queue_limits.refuse_long(caller, ask.pause_seconds)
    task, queue = leases.held(tx, caller, ask.task_id, ask.fencing_token)
    released = transitions.released(task, tx.now, ask.delay_seconds)
    view = tasks.view(tx, caller, released)
    running = cancelled_jobs.running(tx, [task.serial])
    pauses = []
    if ask.pause_seconds:
        things = queue_limits.things_of(task, ask.resource)
        pauses = queue_limits.planned(tx, caller, queue, things, ask.pause_seconds, None)
    runtime.reach("release.read")

    tasks.move(tx, task, released, "released", caller.key_id)
    if pauses:
        queue_limits.write(tx, caller, queue, pauses)
    cancelled_jobs.ask_to_stop(tx, running, {task.serial: task}, caller.key_id)
    runtime.reach("release.written")
    return view
