"""The `park` operation, which makes a task wait for input."""

from __future__ import annotations

from tessera.access.grants import Caller
from tessera.core import text_sizes
from tessera.core.limits import INPUT_SCHEMA_BYTES_MAX, REASON_BYTES_MAX
from tessera.core.models import optional_document
from tessera.core.runtime import Runtime
from tessera.queue import cancelled_jobs, input_schema, leases, stored_questions, tasks, transitions
from tessera.queue.models import Park, TaskView
from tessera.storage.port import Transaction


def park(tx: Transaction, runtime: Runtime, caller: Caller, request: Park) -> TaskView:
    """End a live lease without counting a failure, and make the task wait for input.

    The task waits until `resume` is called or `resume_within` elapses. Its running model jobs are asked to
    stop.
    """
    text_sizes.check_text_size(request.reason, "reason", REASON_BYTES_MAX)
    schema = optional_document(request.input_schema, "input_schema", INPUT_SCHEMA_BYTES_MAX)
    if schema is not None:
        input_schema.validate_schema(schema)
    task, _ = leases.held(tx, caller, request.task_id, request.fencing_token)
    parked = transitions.parked(task, tx.now, request.reason, caller.key_id, request.resume_within)
    view = tasks.view(tx, caller, parked)
    running = cancelled_jobs.running(tx, [task.serial])
    question_id = runtime.new_id("q_")
    runtime.reach("park.read")

    if schema is not None:
        tx.write("insert_park_schema", serial=task.serial, park=parked.parks, input_schema=schema)
    values = stored_questions.question_values(task, caller.key_id, request.reason, schema, park=parked.parks)
    tx.write("insert_question", question_id=question_id, now=tx.now, **values)
    tasks.move(tx, task, parked, "parked", caller.key_id, park=parked.parks)
    cancelled_jobs.request_stop(tx, running, {task.serial: task}, caller.key_id)
    runtime.reach("park.written")
    return view
