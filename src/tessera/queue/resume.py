"""The `resume` operation, which supplies the input that a parked (waiting) task asked for.

A task is parked with one question at a time. A durable task that waits through `update_waits` can have
several open questions (`KeyedQuestion`), and `resume` answers those too.
"""

from __future__ import annotations

from tessera.access.grants import Caller, may_resume, may_start
from tessera.core.canonical_json import canonical
from tessera.core.errors import InvalidState
from tessera.core.limits import INPUT_BYTES_MAX
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED, INPUT, STATE_WORDS, WAITING
from tessera.queue.limits import budgets
from tessera.queue.models import Resume, TaskView
from tessera.queue.parking import input_schema, stored_questions
from tessera.queue.rows import TaskRow
from tessera.queue.state import tasks
from tessera.queue.waits import questions, suspensions
from tessera.queue.waits.rows import KeyedQuestion
from tessera.storage.port import Transaction


def resume(tx: Transaction, runtime: Runtime, caller: Caller, request: Resume) -> TaskView:
    """Supply the input that a waiting task asked for, and make the task ready.

    The API key that asked for the input cannot supply it, unless the key is an admin key.

    The optional `park` field guards against answering an outdated question. Set it to the task's `parks`
    value, the number of times that the task has stopped for input. The request is rejected if that number has
    changed. If the task has several open questions, `park` selects one, and the default is the oldest.
    """
    document = canonical(request.input, "input", INPUT_BYTES_MAX)
    task, question = resumable_task(tx, caller, request.task_id, request.park)
    if question is not None:
        return _answer(tx, runtime, caller, task, question, document)
    if request.park is not None and request.park != task.parks:
        raise InvalidState(
            f"park: {request.park} does not match the number of times that the task has stopped for input "
            f"({task.parks}), so the answer may be out of date: read and answer the current question"
        )
    resumption = stored_questions.resumption(tx, runtime, caller, task, document)
    view = tasks.view(tx, caller, resumption.after)
    runtime.crash_point("resume.read")

    stored_questions.write_resumption(tx, caller, resumption, worker=None)
    runtime.crash_point("resume.written")
    return view


def _answer(
    tx: Transaction, runtime: Runtime, caller: Caller, task: TaskRow, question: KeyedQuestion, document: str
) -> TaskView:
    if question.answer_schema is not None:
        input_schema.validate_input(document, question.answer_schema, "input")
    after = questions.after_answer(tx, task)
    view = tasks.view(tx, caller, after)
    runtime.crash_point("resume.read")

    questions.write_answer(tx, caller, task, after, question, document, worker=None)
    runtime.crash_point("resume.written")
    return view


def resumable_task(
    tx: Transaction, caller: Caller, task_id: str, park: int | None = None
) -> tuple[TaskRow, KeyedQuestion | None]:
    """Return a task's row, after checking that it is waiting for input and the caller may resume it.

    If the input answers a question of `update_waits`, also return that question.
    """
    task = tasks.writable_task(tx, caller, task_id)
    may_start(caller, task.effect)
    question = questions.open_question(tx, task, park)
    if question is None:
        _require_parked(tx, task)
    may_resume(caller, task.parked_by if question is None else question.key_id)
    return task, question


def _require_parked(tx: Transaction, task: TaskRow) -> None:
    """Raise `InvalidState` if the task is not parked (waiting for input).

    The message tells the user whether the task was already resumed, has ended, or has not asked yet.
    """
    if task.state == WAITING and task.wait_reason == INPUT and not suspensions.suspended(tx, [task.serial]):
        return
    reason = suspensions.wait_reasons(tx, [task]).get(task.serial)
    budget = budgets.of_task(tx, task) if reason == "children" else None
    if reason == "budget" or (budget and budget.to_model().question_id):
        raise InvalidState(
            "the task waits for its budget, which `resume` cannot raise: run `tessera answer TASK allow`"
        )
    if task.parks and any(row.park == task.parks for row in tx.all("inputs_of", serial=task.serial)):
        raise InvalidState("the task is not waiting for an answer: it was already resumed")
    if task.state in ENDED:
        raise InvalidState(f"the task is not waiting for an answer: it has ended ({STATE_WORDS[task.state]})")
    if task.parks and suspensions.of_tasks(tx, [task.serial]):
        raise InvalidState(
            "the task is not waiting for this answer: it was already resumed, or the question is not open: "
            "see `tessera answer`"
        )
    if reason == "messages":
        raise InvalidState("the task waits for a message, not for an answer: use `tessera tell`")
    raise InvalidState(
        "the task is not waiting for an answer yet: try again when its question appears in `tessera answer`"
    )
