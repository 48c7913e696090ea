"""Charge budgets, and pause the tasks of a workflow or label whose budget is spent.

A *workflow* is a task with its descendants. Each of them has the id of the workflow's budget in its `budget`
column. The id of a child's own budget is a path, `PARENT/OWN`, so the enclosing budgets are known without a
query. Budgets of other scopes, such as labels, are found by name (see `named_budgets.py`).

A claim that finds a task with a spent budget suspends it, as if a worker had called `update_waits` with
`await_budget`, and a question asks the user for more. Later claims then skip the task.

Why: docs/decisions/applications.md#budgets
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from itertools import accumulate
from math import inf
from types import SimpleNamespace
from typing import Final

from msgspec.structs import replace

from tessera.core.canonical_json import json_text
from tessera.core.limits import DAY_SECONDS, DELAY_SECONDS_MAX, OVERDUE_BATCH_MAX, SECOND_US
from tessera.core.names import CLEANUP_PREFIX
from tessera.core.purposes import WITHDRAWER
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED, READY
from tessera.core.text import label_text
from tessera.core.timestamps import rfc3339
from tessera.queue.limits.named_budgets import LabelBudgets, waiting_tasks
from tessera.queue.limits.rows import BudgetRow
from tessera.queue.models import Question
from tessera.queue.parking import stored_questions
from tessera.queue.rows import TaskRow
from tessera.queue.state import lineages, tasks, transitions
from tessera.queue.waits import suspensions
from tessera.storage.port import Overdue, Transaction

_ANSWER_SCHEMA: Final = json_text({"enum": ["allow"]})
RECHECK_SECONDS: Final = 600
_WITHDRAWAL: Final = dict(answer="null", answered_by=WITHDRAWER, answer_key=None, closed_as="withdrawn")


def of_task(tx: Transaction, task: TaskRow) -> BudgetRow | None:
    """Return the innermost workflow budget that a task counts against, or None."""
    return None if task.budget is None else tx.one("budget_named", budget=task.budget)


def may_cover(tx: Transaction, task: TaskRow) -> bool:
    """Return False if no budget covers a task, so that `charge` can be skipped."""
    queue = tasks.queue_of(tx, task)
    # A merge queue is named `QUEUE.landing`, and its costs count against the budgets of `QUEUE`.
    return bool(task.budget or task.labels or queue.has_budgets or queue.name.endswith(".landing"))


def charge(tx: Transaction, task: TaskRow, usd: float, tokens: int, unpriced: int) -> None:
    """Add a cost to every budget that covers a task. `unpriced` is the change in tokens without a price."""
    if usd or tokens or unpriced:
        cost = dict(
            usd=usd,
            tokens=tokens,
            unpriced=unpriced,
            serial=task.serial,
            task_id=task.task_id,
            time=rfc3339(tx.now),
        )
        tx.save_any("charge_named_budgets", [SimpleNamespace(**cost)])
        for budget in _path(task):
            tx.save_any("charge_budget", [SimpleNamespace(budget=budget, **cost)])


def need_review(tx: Transaction, task: TaskRow) -> bool:
    """Return False if `Shortage` would find nothing spent and nothing to write. This takes one query."""
    return bool((task.budget or task.labels) and tx.all("budgets_to_review", task_id=task.task_id))


def needs_own(tx: Transaction, task: TaskRow, usd: float | None, tokens: int | None) -> bool:
    """Return True if declared amounts apply: the task has no budget, or has inherited a larger one."""
    if not (usd or tokens) or (budget := of_task(tx, task)) is None:
        return bool(usd or tokens)
    origin = tx.one("task_numbered", serial=lineages.history(tx, task)[0])
    return origin.parent is not None and any(
        declared and (inherited is None or declared < inherited)
        for declared, inherited in ((usd, budget.usd), (tokens, budget.tokens))
    )


def create(tx: Transaction, task: TaskRow, new_id: str, usd: float | None, tokens: int | None) -> None:
    """Give a task its own budget, inside the one that it has inherited."""
    path = f"{task.budget}/{new_id}" if task.budget else new_id
    tasks.save(tx, transitions.revised(task))
    tx.write("insert_budget", budget=path, budget_usd=usd, budget_tokens=tokens)
    tx.write("join_budget", budget=path, task_id=task.task_id)


def awaiting_answer(tx: Transaction, task: TaskRow) -> BudgetRow | None:
    """Return the first of a task's budgets that has asked for more, or None."""
    rows = _read(tx, task, "budget_named")
    if task.labels:
        rows += tx.all("label_budgets", names=json_text(label_text.pairs(task.labels)))
    return next((budget for budget in rows if budget.question_id), None)


class Shortage:
    """Whether a task's budget is spent, and the question that this raises. The constructor only reads.

    Attributes:
        wait_seconds: How long to suspend the task, unless an answer wakes it earlier.
    """

    def __init__(
        self,
        tx: Transaction,
        task: TaskRow,
        *,
        asks: bool = True,
        waits: bool = True,
        with_labels: bool = True,
    ) -> None:
        """Lock a spent budget only if the task `waits` for it, or `asks` and no question is open."""

        def needs_lock(budget: BudgetRow) -> bool:
            return waits or (asks and not tx.one("task_of_open_question", question_id=budget.question_id))

        self._task = task
        self.wait_seconds = 0.0
        self._new: list[BudgetRow] = []
        self._obsolete: list[BudgetRow] = []  # they have a question, but are no longer spent
        owner = task
        budget = next((row for row in _read(tx, task, "budget_named") if row.is_spent), None)
        if budget and needs_lock(budget):
            owner = _owner(tx, task, budget)
            budget = tx.one("budget_to_change", budget=budget.budget)
        if with_labels and task.labels and not (budget and budget.is_spent) and not is_cleanup(tx, task):
            labels = LabelBudgets(tx, label_text.pairs(task.labels))
            owner = task
            budget = self._check_labels(labels)
            if (budget and needs_lock(budget)) or self._new or self._obsolete:
                budget = self._check_labels(LabelBudgets(tx, labels.budgeted(), "label_budgets_to_change"))
        self.is_spent = budget is not None and budget.is_spent
        self._owner = owner
        self._unasked: BudgetRow | None = None
        if budget and self.is_spent and needs_lock(budget):
            asking_task = tx.one("task_of_open_question", question_id=budget.question_id)
            self._unasked = None if asking_task else budget
            # If another task has the question, that task may end without an answer.
            seconds = (
                RECHECK_SECONDS if asking_task and asking_task.value != owner.serial else DELAY_SECONDS_MAX
            )
            until_midnight = DAY_SECONDS - tx.now / SECOND_US % DAY_SECONDS  # when a period can end
            self.wait_seconds = min(seconds, until_midnight) if budget.period else seconds

    def _check_labels(self, label_budgets: LabelBudgets) -> BudgetRow | None:
        """Return a spent budget of the task's labels, or None, and note the rows that must be written."""
        current = [
            label_budgets.current(label) for label in label_budgets.labels if label_budgets.rule(label)
        ]
        spent = {budget.budget: budget for budget in current if budget.is_spent}
        self._new = [_stored(budget) for budget in current if budget.budget not in label_budgets.stored]
        self._obsolete = [
            row for row in label_budgets.stored.values() if row.question_id and row.budget not in spent
        ]
        return next(iter(spent.values()), None)

    @property
    def has_writes(self) -> bool:
        """True if `write` would change anything."""
        return bool(self._new or self._obsolete or self._unasked)

    def leave_to(self, earlier: Shortage) -> None:
        """Drop the writes that an earlier step in the same transaction makes too."""
        self._new = [row for row in self._new if row not in earlier._new]
        self._obsolete = [row for row in self._obsolete if row not in earlier._obsolete]
        if self._unasked and earlier._unasked and self._unasked.budget == earlier._unasked.budget:
            self._unasked = None

    def write(self, tx: Transaction, runtime: Runtime) -> None:
        """Store new budgets, withdraw obsolete questions, and ask for more unless that question is open."""
        for row in self._new:
            tx.save("insert_named_budget", row)
        for row in self._obsolete:
            tx.save("save_budget", replace(row, question_id=None))
            withdrawal = SimpleNamespace(question_id=row.question_id, now=tx.now, **_WITHDRAWAL)
            tx.save_any("answer_question", [withdrawal])
        task = self._task
        owner = self._owner
        budget = self._unasked
        if budget is None:
            return
        question_id = runtime.new_id("q_")
        text = _question(budget, owner.task_id)
        subject = {"scope": budget.scope} | ({"label": budget.name} if budget.name else {})
        values = stored_questions.question_values(
            owner, task.key_id, text, _ANSWER_SCHEMA, None, "budget", subject
        )
        tx.write("insert_question", question_id=question_id, now=tx.now, **values | {"worker": task.worker})
        tx.save("save_budget", _stored(budget, question_id))
        data = json_text({"question_id": question_id})
        tx.event("asked", owner.queue, owner.task_id, task.worker, key_id=task.key_id, data=data)


class Approval:
    """The effect of an answer, if its question asks for more budget. The constructor only reads."""

    def __init__(self, tx: Transaction, task: TaskRow, question: Question) -> None:
        if label := question.subject.get("label"):
            locked = [LabelBudgets(tx, [label], "label_budgets_to_change").current(label)]
        else:
            locked = _read(tx, task, "budget_to_change")
        self._budget = next((budget for budget in locked if budget.question_id == question.question_id), None)
        self._waiting = waiting_tasks(tx, label) if self._budget and label else []
        if self._budget and not label:
            rows = tx.all("waiting_for_budget", budget=self._budget.budget, awaited=suspensions.FOR_BUDGET)
            self._waiting = list(tasks.numbered(tx, (row.value for row in rows)).values())

    def write(self, tx: Transaction, key_id: str | None, withdraws: bool) -> None:
        """Allow the amount again on top of what was spent, unless `withdraws`, and wake the waiting tasks."""
        if self._budget is not None:
            usd, tokens = (0, 0) if withdraws else self._budget.exhausted
            tx.save("save_budget", _stored(self._budget.granted(usd, tokens)))
        for task in self._waiting:
            suspensions.wake(tx, task, key_id)


def require_unspent(tx: Transaction, chosen: Iterable[TaskRow]) -> None:
    """Raise `Overdue` if a task must wait for its budget. The engine suspends it, and reruns the claim."""
    cache: Shortages = {}
    for task in chosen:
        shortage = _shortage(tx, task, cache, asks=False) if task.budget or task.labels else None
        if shortage and (shortage.is_spent or shortage.has_writes):
            raise Overdue(partial(_suspend, task.serial))


def _stored(budget: BudgetRow, question_id: str | None = None) -> BudgetRow:
    """Return the row to save for a budget, with its open question.

    A named budget is stored with amounts of 0, so that its row holds only what people have granted.
    """
    return replace(budget.resized(0, 0) if budget.name else budget, question_id=question_id)


def is_cleanup(tx: Transaction, task: TaskRow) -> bool:
    """Return True if a task cleans up after a cancelled one, which no budget may hold up."""
    may_be = task.requeued_from or task.task_id.startswith(CLEANUP_PREFIX)
    return bool(may_be and tx.all("steps_keyed", task_id=task.task_id, keys=json_text(["cancelled"])))


def _path(task: TaskRow) -> list[str]:
    """Return the ids of a task's workflow budgets, outermost first."""
    return list(accumulate(task.budget.split("/"), "{}/{}".format)) if task.budget else []


def _read(tx: Transaction, task: TaskRow, statement: str) -> list[BudgetRow]:
    return [row for budget in _path(task) if (row := tx.one(statement, budget=budget))]


def _owner(tx: Transaction, task: TaskRow, budget: BudgetRow) -> TaskRow:
    """Return the outermost unfinished task that shares `budget` with a task."""
    while task.parent is not None:
        parent = lineages.current(tx, tx.one("task_numbered", serial=task.parent))
        if budget.budget not in _path(parent) or parent.state in ENDED:
            break
        task = parent
    return task


def _question(budget: BudgetRow, task_id: str) -> str:
    """Return the text of the question that asks for more budget."""
    spent = []
    more = []
    if budget.lacks_usd:
        spent.append(f"{_dollars(budget.spent_usd)} of {_dollars(budget.allowed_usd)}")
        if budget.counted_usd > budget.spent_usd:
            counted = _dollars(budget.counted_usd - budget.spent_usd)
            spent.append(f"{budget.unpriced_tokens:,} tokens without a price, which count as {counted}")
        more.append(_dollars(budget.usd))
    if budget.lacks_tokens:
        spent.append(f"{budget.spent_tokens:,} of {budget.allowed_tokens:,} tokens")
        more.append(f"{budget.tokens:,} tokens")
    advice = "A step that only loads saved responses should call record_cost(0)."
    if budget.name:
        period = f" in {budget.period}" if budget.period else ""
        return (
            f"The tasks with the label {budget.name} have spent {' and '.join(spent)}{period}, and start no "
            f"more steps. May they spend another {' and '.join(more)}? {advice}"
        )
    return (
        f"This workflow has spent {' and '.join(spent)}, and starts no more steps. May it spend another "
        f"{' and '.join(more)}? To stop it instead, cancel the task {task_id}. {advice}"
    )


def _dollars(usd: float | None) -> str:
    """Format an amount with two to six decimal places."""
    exact = f"${usd:,.6f}"
    return exact[:-4] + exact[-4:].rstrip("0")


Shortages = dict[tuple[str | None, str | None], Shortage | None]  # by a task's budget and labels


def _shortage(tx: Transaction, task: TaskRow, cache: Shortages, *, asks: bool) -> Shortage | None:
    """Return the state of a task's budgets, or None if they are in order or do not apply to its claim."""
    key = task.budget, task.labels
    if key not in cache:
        is_needed = (task.budget or tx.one("has_budget_rules").value) and need_review(tx, task)
        cache[key] = Shortage(tx, task, asks=asks, waits=asks) if is_needed else None
    return None if cache[key] is None or _is_exempt(tx, task) else cache[key]


def _is_exempt(tx: Transaction, task: TaskRow) -> bool:
    """Return True for a clean-up task, and for one that may only have to finish work that is paid for.

    A durable task checks its budget before its next step, and a task of the merge queue before its review.
    """
    return (
        task.own_uses is not None  # it is routed
        or tasks.queue_of(tx, task).name.endswith(".landing")
        or bool(tx.one("has_any_step", serial=task.serial).value)
        or is_cleanup(tx, task)
    )


def _suspend(serial: int, tx: Transaction, runtime: Runtime) -> int:
    """Suspend a task if its budget is spent, and those that follow it with the same budgets. Ask for more."""
    first: TaskRow = tx.one("task_numbered", serial=serial)
    is_ready = first.state == READY and first.due is None
    shortage = _shortage(tx, first, {}, asks=True) if is_ready else None
    if shortage is None:
        return 0
    held = {}
    if shortage.is_spent:
        for task in (first, *tx.all("next_ready", queue=first.queue, limit=OVERDUE_BATCH_MAX)):
            if (task.budget, task.labels) == (first.budget, first.labels) and not _is_exempt(tx, task):
                held[task.serial] = task
    waits = suspensions.of_tasks(tx, held)
    runtime.crash_point("settle.read")

    shortage.write(tx, runtime)
    for task in held.values():
        # The first task may end without an answer to its question.
        seconds = min(shortage.wait_seconds, inf if task.serial == serial else RECHECK_SECONDS)
        tasks.edit(tx, task, transitions.delayed(task, tx.now, seconds))
        tx.write(
            "save_waits",
            serial=task.serial,
            attempt=task.attempts,
            needs_cleanup=waits[task.serial].needs_cleanup if task.serial in waits else 0,
            awaited=suspensions.FOR_BUDGET,
        )
    runtime.crash_point("settle.written")
    return len(held) or 1
