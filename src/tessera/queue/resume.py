"""resume: supply what a parked task waits for."""

from __future__ import annotations

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import canonical
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidState
from tessera.core.limits import INPUT_BYTES_MAX
from tessera.core.states import INPUT, WAITING
from tessera.queue import stored_questions, tasks
from tessera.queue.models import Resume, TaskView
from tessera.queue.rows import TaskRow
from tessera.storage.port import Transaction


def resume(tx: Transaction, runtime: Runtime, caller: Caller, ask: Resume) -> TaskView:
    """Store the input that a parked task waits for, and make the task ready. The key that parked it may not
    do so, unless it is an admin key. `park` says which park is meant.
    """
    document = canonical(ask.input, "input", INPUT_BYTES_MAX)
    task = tasks.known(tx, caller, ask.task_id)
    grants.covers_task(caller, tasks.queue_of(tx, task).name, task.kind)
    grants.may_start(caller, task.effect)
    refuse_unless_parked(tx, task)
    grants.may_resume(caller, task.parked_by)
    if ask.park is not None and ask.park != task.parks:
        raise InvalidState(f"the task's current park is {task.parks}, another than the one answered")
    resumption = stored_questions.resumption(tx, runtime, task, document)
    view = tasks.view(tx, caller, resumption.after)
    runtime.reach("resume.read")

    stored_questions.write_resumption(tx, caller, resumption, None)
    runtime.reach("resume.written")
    return view


def refuse_unless_parked(tx: Transaction, task: TaskRow) -> None:
    """Refuse a task that is not parked; one whose last park has its input, as when a form is sent twice, with
    the word that it goes on already.
    """
    if task.state == WAITING and task.wait_reason == INPUT:
        return
    if task.parks and any(one.park == task.parks for one in tx.all("inputs_of", serial=task.serial)):
        raise InvalidState(
            f"the task is not parked: its park {task.parks} has an input, and it was resumed already"
        )
    raise InvalidState("the task is not parked")
