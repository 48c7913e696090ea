"""Streams, messages and budgets. The model of `update_waits` has neither children nor questions."""

from __future__ import annotations

import json
from typing import Any

from tests.system.model.expect import Fields
from tests.system.model.spec.entities import (
    BUDGET,
    DAY,
    SECOND,
    Budget,
    Message,
    Question,
    Refused,
    Task,
    wire_time,
)
from tests.system.model.spec.state import Model, operation

LONGEST_DELAY = 30 * DAY
RECHECK_DELAY = 600 * SECOND


@operation
def append_streams(model: Model, appends: list[dict[str, Any]]) -> Fields:
    held = [model.live_lease(each["task_id"], each["fencing_token"])[0] for each in appends]
    stored = 0
    for task, append in zip(held, appends, strict=True):
        if task.stream_key != append["key"]:
            task.stream_key = append["key"]
            stored += len(append["parts"])
            for part in append["parts"]:
                if part["chunks"] is None:
                    task.stream.append(("reset", part["step"], None))
                else:
                    task.stream += [("chunk", part["step"], chunk) for chunk in json.loads(part["chunks"])]
    return Fields(stored=stored)


def stream_view(model: Model, task: Task) -> list[tuple[str, str | None, Any]]:
    """Return the type, step and data of each event of a task's stream, including its successors'."""
    events = list(task.stream)
    for later in model.lineage(task):
        if task.failed and later.serial > task.serial:
            is_from_scratch = not any(step["inherited"] for step in later.steps.values())
            events += [("reset", None, None)] * is_from_scratch + later.stream
            model.reach("a stream continues after a requeue", task.stream and later.stream)
    return events


@operation
def send_message(
    model: Model, task_id: str, value: Any, mailbox: str = "default", key: str | None = None
) -> Fields:
    task = model.current(model.task(task_id))
    message = next((each for each in task.messages if key and each.key == key), None)
    if message is None:
        if task.ended:
            raise Refused("invalid_state")
        message = Message(len(task.messages) + 1, mailbox, key, value, model.now)
        task.messages.append(message)
        model.reach("a message wakes a task", mailbox in task.awaited and task.not_before)
        if mailbox in task.awaited:
            task.wake()
    elif (message.mailbox, message.value) != (mailbox, value):
        raise Refused("idempotency_conflict")
    return Fields(number=message.number, sent_at=wire_time(message.sent_at))


@operation
def update_waits(
    model: Model,
    task_id: str,
    fencing_token: int,
    mailboxes: list[dict[str, Any]] = (),
    suspend: bool = False,
    await_budget: bool = False,
) -> Fields:
    task = model.tasks.get(task_id)
    if (
        suspend
        and task
        and not task.ended
        and (task.token, task.suspended_in) == (fencing_token, task.attempts)
    ):
        return Fields(messages=[])  # a repeated suspension
    task, _ = model.live_lease(task_id, fencing_token)
    messages = []
    for box in mailboxes:
        later = [each for each in task.messages if each.mailbox == box["name"] and each.number > box["after"]]
        messages += [Fields(mailbox=each.mailbox, number=each.number, value=each.value) for each in later[:1]]
    model.reach("a requeued task receives a message", messages and task.requeued_from)
    if suspend:
        delay = LONGEST_DELAY if mailboxes and not messages else 0
        if await_budget:
            delay = _ask_for_budget(model, task)
        task.suspended_in = task.attempts
        task.suspended_for = {BUDGET} if await_budget else {box["name"] for box in mailboxes}
        model.log("released", task)
        model.stop_jobs(task)
        model.make_ready(task, model.now + delay)
    return Fields(messages=messages)


@operation
def start_step(model: Model, task_id: str, fencing_token: int, budget_usd: float | None = None) -> Fields:
    task, _ = model.live_lease(task_id, fencing_token)
    if task.budget is None and budget_usd:
        task.budget = Budget(budget_usd, budget_usd)
    is_spent = _ask_for_budget(model, task) > 0
    return Fields(may_start=not is_spent, is_over_budget=is_spent)


def _ask_for_budget(model: Model, task: Task) -> int:
    """Ask for more if the budget is spent and no question is open. Return how long the task would wait."""
    budget = task.budget
    if budget is None or budget.spent < budget.allowed:
        return 0
    owner = _owner(model, task)
    if budget.question is None or budget.question.task.ended:
        budget.question = Question(model.observed.question_id, owner, None, owner.token, None)
        model.questions.append(budget.question)
        model.reach("a child spends its parent's budget", owner is not task)
    return LONGEST_DELAY if budget.question.task is owner else RECHECK_DELAY


def lacks_budget(task: Task) -> bool:
    """Return True if a claim must not take a task. One with steps asks before its next step."""
    return bool(task.budget and task.budget.spent >= task.budget.allowed and not task.steps)


def suspend_over_budget(model: Model) -> None:
    """Suspend the tasks that this claim has found without a budget. The store chooses how long they wait."""
    held = [
        task
        for task in model.tasks.values()
        if task.state == "ready"
        and not (task.not_before and task.not_before > model.now)
        and lacks_budget(task)
        if model.observed.tasks[task.task_id].get("wait_reason") == "budget"
    ]
    asked = {each["task_id"]: each["data"] for each in model.observed.events if each["type"] == "asked"}
    for task in sorted(held, key=lambda task: task.task_id not in asked):
        if data := asked.get(_owner(model, task).task_id):
            model.observed.question_id = data["question_id"]
        delay = _ask_for_budget(model, task)
        is_short = model.observed.tasks[task.task_id]["not_before"] == wire_time(model.now + RECHECK_DELAY)
        task.suspended_in = task.attempts
        task.suspended_for = {BUDGET}
        model.make_ready(task, model.now + (RECHECK_DELAY if is_short else delay))


def _owner(model: Model, task: Task) -> Task:
    owner = task
    while owner.parent and (parent := model.current(owner.parent)).budget is task.budget and not parent.ended:
        owner = parent
    return owner


def allow_more(model: Model, question: Question) -> None:
    """Raise the budget that a question is about, if there is one, and wake the tasks that wait for it."""
    budget = question.task.budget
    if budget is None or budget.question is not question:
        return
    budget.question = None
    if budget.spent >= budget.allowed:
        budget.allowed = budget.spent + budget.amount
    for task in model.tasks.values():
        if task.budget is budget and BUDGET in task.awaited:
            model.reach("an answer wakes a task that waits for budget", task.not_before)
            task.wake()
