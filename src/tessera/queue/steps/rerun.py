"""The `rerun` operation, which runs a task again as a new task, optionally from one of its steps.

A *step* is a call inside a durable task whose result is recorded. The new task gets a copy of the steps
before `from_step`, followed by a marker, so it reuses their results and runs the rest again.

Why: docs/decisions/applications.md#running-again-from-a-step
"""

from __future__ import annotations

from types import SimpleNamespace

from msgspec import UNSET, Raw
from msgspec.structs import replace

from tessera.access.grants import Caller, require_admin
from tessera.core.canonical_json import json_text
from tessera.core.errors import IdempotencyConflict, InvalidState, NotFound
from tessera.core.names import EFFECT_CLASSES
from tessera.core.runtime import Runtime
from tessera.core.task_addresses import RECIPIENT, SENDER
from tessera.core.text import label_text
from tessera.queue import enqueue
from tessera.queue.lifecycle import handover
from tessera.queue.limits import budgets, resources
from tessera.queue.models import Enqueued, TaskSpec
from tessera.queue.rows import TaskRow
from tessera.queue.state import briefs, lineages, routes, tasks
from tessera.queue.steps import recorded_steps
from tessera.queue.steps.models import NewStep, Rerun
from tessera.queue.steps.rows import StepRow
from tessera.storage.port import Transaction


def rerun(tx: Transaction, runtime: Runtime, caller: Caller, request: Rerun) -> Enqueued:
    """Run a task again as a new, independent task, which reuses the results before `from_step`.

    The original task may be in any state, and does not change. The new one gets its input and its messages,
    a budget of the same size, and new idempotency keys. Nothing waits for it.
    """
    require_admin(caller)  # it keeps the answers that people gave to the original
    task = tasks.writable_task(tx, caller, request.task_id)
    step = None if request.from_step is None else _step(tx, task, request.from_step)
    planned = enqueue.plan(tx, runtime, caller, [_spec(tx, task, request.new_task_id)])
    (new_id,) = planned.task_ids
    if planned.other_briefs or new_id == task.task_id:
        raise IdempotencyConflict("new_task_id: another task has this id: choose a different one")
    data = json_text({"rerun_of": task.task_id, "from_step": request.from_step})
    marker = step and _marker(task.task_id, step, runtime.new_id(""))
    stream = _reused_stream(tx, task, step.number) if step else {}
    runtime.crash_point("rerun.read")

    enqueue.add(tx, caller, replace(planned, event_data={new_id: data}))
    if planned.tasks:
        copy = SimpleNamespace(task_id=new_id, serial=task.serial, before=step.number if step else 0)
        tx.save_any("copy_messages", [copy])
        if marker:
            tx.save_any("copy_steps", [copy])
            tx.save_any("copy_step_blobs", [copy])
            tx.save_any("copy_stream", [SimpleNamespace(task_id=new_id, **stream)])
            tx.write("insert_rerun_step", task_id=new_id, number=copy.before, now=tx.now, **marker)
    runtime.crash_point("rerun.written")
    return Enqueued(new_id)


def _step(tx: Transaction, task: TaskRow, key: str) -> StepRow:
    """Return the recorded step with this key, or raise an error if the task cannot run again from it."""
    # The keys of internal steps. The history must have a format, and be neither upgraded nor a clean-up's.
    wanted = json_text(["format", "upgraded", "cancelled"])
    marks = {row.value for row in tx.all("steps_keyed", task_id=task.task_id, keys=wanted)}
    place = tx.one("last_step_with_prefix", serial=task.serial, first=key, last=key)
    rows = (
        tx.all("steps_between", serial=task.serial, after=place.number - 1, last=place.number)
        if place
        else []
    )
    if not rows or rows[0].kind == "internal":
        raise NotFound(f"from_step: the task has no step with this key: see `tessera steps {task.task_id}`")
    if marks != {"format"}:
        cause = "only cleans up after another" if "cancelled" in marks else "has no history in today's format"
        raise InvalidState(f"the task cannot run again from a step, because it {cause}: omit from_step")
    return rows[0]


def _spec(tx: Transaction, task: TaskRow, new_id: str | None) -> TaskSpec:
    """Describe a new task with the input (`brief`) and the settings of `task`."""
    brief = briefs.each_intact(tx, [task]).get(task.serial)
    budget = budgets.of_task(tx, task)
    if brief is None:
        raise InvalidState("the task's stored input (`brief`) is damaged: enqueue the task again")
    return TaskSpec(
        queue=tasks.queue_of(tx, task).name,
        kind=task.kind,
        brief=Raw(brief.text.encode()),
        layout=brief.layout or UNSET,
        effect_class=EFFECT_CLASSES[task.effect],
        task_id=new_id,
        depends_on=tasks.dependency_ids(tx, task),
        title=handover.stored_titles(tx, [task.serial]).get(task.serial),
        uses=resources.named(routes.own_uses(task), resources.TOGETHER),
        alone=resources.named(routes.own_uses(task), resources.ALONE),
        budget_usd=budget.usd if budget else None,
        budget_tokens=budget.tokens if budget else None,
        labels=label_text.decode(task.labels),
        sender=label_text.value_of(task.labels, SENDER),
        recipient=label_text.value_of(task.labels, RECIPIENT),
        **tasks.facts_by_name(task),
    )


def _marker(origin: str, step: StepRow, scope: str) -> dict[str, object]:
    """Return the columns of the entry that marks where the copied history ends."""
    detail = Raw(json_text({"type": "forked", "scope": scope, "origin": origin}).encode())
    output = recorded_steps.to_model(step).detail
    return recorded_steps.columns_of(
        NewStep(f"forked:{scope}", "forked", "internal", output, detail=detail), ""
    )


def _reused_stream(tx: Transaction, task: TaskRow, before: int) -> dict[str, str]:
    """Return the parameters of `copy_stream` for the steps and children that ended before a step's number."""
    serials = json_text(lineages.history(tx, task))
    steps = tx.all("reused_steps", serials=serials, serial=task.serial, before=before)
    children = [row.value for row in tx.all("reused_children", serial=task.serial, before=before)]
    task_ids = {row.task_id for row in tx.all("streamed_steps", serials=json_text(children))}
    return {"serials": serials, "subjects": json_text([*(row.value for row in steps), *sorted(task_ids)])}
