"""The `park` operation, which makes a task wait for input.

A parked task has given up its lease, and shows a question to the user. `task.parks` counts how often it was
parked, and that number ties a question and its answer's schema to one wait.
"""

from __future__ import annotations

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.limits import QUESTIONS_WITH_LEASE_MAX, REASON_BYTES_MAX
from tessera.core.purposes import meaning_of
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.queue.lifecycle import dependents, handover, leases
from tessera.queue.models import Park, TaskView
from tessera.queue.parking import input_schema, stored_questions
from tessera.queue.rows import TaskRow
from tessera.queue.state import stored_jobs, tasks, transitions
from tessera.storage.port import Transaction


def park(tx: Transaction, runtime: Runtime, caller: Caller, request: Park) -> TaskView:
    """End a live lease without counting a failure, and make the task wait for input.

    The task waits until `resume` is called or `resume_within` elapses. Its running LLM calls are asked to
    stop.

    Put your question in `reason`. It appears in the list of open questions. If you have already asked an
    identical question that is still open, no duplicate is created.
    """
    text_sizes.check_text_size(request.reason, "reason", REASON_BYTES_MAX)
    schema = stored_questions.checked_schema(request.input_schema, "input_schema", request.subject)
    task, _ = leases.require_held(tx, caller, request.task_id, request.fencing_token)
    parked = transitions.parked(task, tx.now, request.reason, caller.key_id, request.resume_within)
    view = tasks.view(tx, caller, parked)
    running = stored_jobs.running(tx, [task.serial])
    existing_id = None if schema is None else _open_question(tx, caller, task, request, schema)
    question_id = existing_id or runtime.new_id("q_")
    needed_id = request.subject.get("task") if request.purpose == "dependency" else None
    retry = dependents.missed_retry(tx, parked, question_id, needed_id) if needed_id else None
    runtime.crash_point("park.read")

    if schema is not None:
        tx.write("insert_park_schema", serial=task.serial, park=parked.parks, input_schema=schema)
    if existing_id:
        tx.write("park_question", question_id=question_id, park=parked.parks)
    else:
        values = stored_questions.question_values(
            task, caller.key_id, request.reason, schema, parked.parks, request.purpose, request.subject
        )
        tx.write("insert_question", question_id=question_id, now=tx.now, **values)
    tasks.move(tx, task, parked, "parked", caller.key_id, park=parked.parks)
    stored_jobs.request_stop(tx, running, {task.serial: task}, caller.key_id)
    if retry:
        retry.write(tx)
    runtime.crash_point("park.written")
    return view


def _open_question(tx: Transaction, caller: Caller, task: TaskRow, request: Park, schema: str) -> str | None:
    """Return the id of an identical, unanswered question from the same caller, or None.

    Only questions that were asked without pausing the task can match.
    """
    serials = json_text([task.serial])
    newest = tx.all("question_numbers_of_task", serials=serials, limit=QUESTIONS_WITH_LEASE_MAX)
    meaning = (request.purpose, request.subject) if request.purpose else ("general", {})
    for row in handover.question_rows(tx, [number.value for number in newest]):
        if (
            (row.text, row.key_id, row.park, row.answered_at) == (request.reason, caller.key_id, None, None)
            and input_schema.are_equal(row.answer_schema or "{}", schema)
            and meaning_of(row.purpose, row.subject) == meaning
        ):
            return row.question_id
    return None
