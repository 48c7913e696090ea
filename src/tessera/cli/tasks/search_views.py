"""Views of search results, failures, bulk changes, workers and costs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sized
from typing import Final

from tessera import models
from tessera.changes.names import worker_titles
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.cli.tasks.views import shown_state
from tessera.core.error_causes import error_summary
from tessera.core.task_addresses import agent_name
from tessera.core.text.money import NOT_MEASURED, amount_text, total_text
from tessera.core.text.safe_text import one_line, visible
from tessera.core.times.timestamps import moment

NEW_IDS_MAX: Final = 10


@view
def found(answer: models.FoundTasks) -> Renderable:
    """Render search results as a table with one row per task."""
    rows = (
        (
            task.task_id,
            one_line(task.title),
            task.queue,
            "retried" if task.requeued_as else shown_state(task.state, task.wait_reason),
            agent_name(task.worker, task.task_id, task.queue),
            moment(task.updated_at),
            _latest(task),
        )
        for task in answer.tasks
    )
    columns = "task, title*, queue, state, worker-, changed-, error or progress*"
    return text_layout.table(columns, rows, none=f"No matching tasks ({answer.looked} searched).")


def _latest(task: models.FoundTask) -> str:
    text = one_line(task.progress or (error_summary(task.last_error) if task.last_error else ""))
    return f"{text} (retried as {task.requeued_as})".lstrip() if task.requeued_as else text


@view
def count(answer: models.TaskCount) -> Renderable:
    """Render only the number of matching tasks, for use in scripts."""
    return Text(str(answer.count))


@view
def failure_groups(answer: models.FailureGroups) -> Renderable:
    """Render a table of failures. Tasks with similar errors share one row."""
    rows = (
        (
            group.count,
            one_line(group.error),
            _names(group.queues),
            moment(group.last_at),
            group.cause,
        )
        for group in answer.failures
    )
    return text_layout.table(
        "tasks, error*, queues, latest-, cause id", rows, none="No failed tasks need attention."
    )


@view
def requeued(answer: models.Requeued) -> Renderable:
    """Render the number of requeued tasks, their new ids if there are few, and the undo command."""
    lines = [f"{len(answer.requeued)} retried."]
    if len(answer.requeued) <= NEW_IDS_MAX:
        lines += (f"  {old} is now {new}" for old, new in answer.requeued.items())
    return _changed(answer, "\n".join(lines), answer.requeued)


@view
def cancelled(answer: models.CancelledTasks) -> Renderable:
    """Render the number of cancelled tasks and the undo command."""
    descendants = f", plus {text_layout.counted(descendant=answer.descendants)}" if answer.descendants else ""
    return _changed(answer, f"{len(answer.cancelled)} cancelled{descendants}.", answer.cancelled)


@view
def dismissed(answer: models.Dismissed) -> Renderable:
    """Render how many failed tasks were marked as needing no retry, and the command to undo that."""
    return _changed(answer, f"{len(answer.dismissed)} dismissed.", answer.dismissed)


@view
def edited(answer: models.Edited) -> Renderable:
    """Render the number of edited tasks and the undo command."""
    return _changed(answer, f"{len(answer.edited)} edited.", answer.edited)


@view
def undone(answer: models.Undone) -> Renderable:
    """Summarize the result of undoing a bulk change to tasks, such as a requeue or a cancel."""
    parts = (
        (len(answer.cancelled), "cancelled"),
        (len(answer.requeued), "retried"),
        (len(answer.recalled), "no longer dismissed"),
        (len(answer.restored), "restored"),
    )
    summary = ", ".join(f"{number} {word}" for number, word in parts if number) or "nothing was left to undo"
    return Text("\n".join([f"Undone: {summary}.", *_skipped(answer.passed_over)]))


@view
def workers(answer: models.Workers) -> Renderable:
    """Render a row for each leased task, and a line for each worker that stopped responding."""
    held = (
        (
            worker.worker,
            task.task_id,
            task.queue,
            one_line(task.title),
            moment(task.claimed_at),
            moment(task.heard_at),
            moment(task.expires_at),
        )
        for worker in answer.workers
        for task in worker.tasks
    )
    columns = "worker, task, queue, title*, since-, last heartbeat, expires-"
    table = text_layout.table(columns, held, none="No tasks are running.")
    silent = [
        Text(
            f"{worker.worker} stopped responding at {moment(worker.lapsed_at)} "
            f"(expired leases: {worker.lapses})."
        )
        for worker in answer.workers
        if worker.lapsed_at and not (worker.tasks or worker.has_recovered)
    ]
    return Group(table, *silent)


@view
def costs(answer: models.Costs) -> Renderable:
    """Render the total, then tables by queue, worker, model and day."""
    return cost_tables(answer, "LLM call", "calls")


def cost_tables(answer: models.Costs, unit: str, column: str) -> Renderable:
    """Render costs. `unit` names what one job records, and `column` is the heading of their number."""
    priced = answer.looked - answer.unpriced
    total = f"{amount_text(answer.total_usd)} USD for {priced:,} {unit}{'' if priced == 1 else 's'}"
    tokens = f"with {answer.tokens:,} tokens" if answer.tokens else f"with tokens {NOT_MEASURED}"
    unpriced = f"{answer.unpriced:,} {unit}{' has' if answer.unpriced == 1 else 's have'} no price, {tokens}"
    summary = (
        f"{total_text(total, answer.unpriced)}, {tokens}"
        if priced
        else f"Cost {NOT_MEASURED}: {unpriced if answer.unpriced else 'no usage was reported'}"
    )
    parts: list[Renderable] = [Text(f"{summary}.")]
    if not answer.whole:
        parts.append(Text("Older calls are not included. Select a shorter period or one queue."))
    titles = worker_titles([each.name for each in answer.workers], (each.name for each in answer.queues))
    for name, entries in (
        ("label", answer.labels or []),
        ("queue", answer.queues),
        ("worker", answer.workers),
        ("model", answer.models),
        ("day (UTC)", answer.days),
    ):
        if entries:
            rows = (
                (
                    titles.get(cost.name, cost.name) if name == "worker" else cost.name or "(none)",
                    amount_text(cost.cost_usd) if cost.jobs > cost.unpriced else NOT_MEASURED,
                    cost.jobs,
                    cost.unpriced or None,
                )
                for cost in entries
            )
            parts += (Text(), text_layout.table(f"{name}, USD, {column}, without a price?", rows, none=""))
    return Group(*parts)


def _changed(
    answer: models.Requeued | models.CancelledTasks | models.Dismissed | models.Edited,
    summary: str,
    changed: Sized,
) -> Renderable:
    lines = [summary, *_skipped(answer.passed_over)]
    if changed:
        lines.append(f"Undo: tessera tasks undo {answer.change_id}")
    return Text(visible("\n".join(lines)))


def _skipped(passed_over: dict[str, str]) -> list[str]:
    """Count the skipped tasks by reason."""
    reasons = Counter(reason.replace(" requeued", " retried") for reason in passed_over.values())
    return [f"{number} skipped: {reason}" for reason, number in reasons.items()]


def _names(queues: dict[str, int]) -> str:
    first = list(queues)[:3]
    return ", ".join(first) + (f" and {len(queues) - 3} more" if len(queues) > 3 else "")


@view
def _waits(answer: models.WorkflowWaits) -> Renderable:
    rows = (
        (
            each.task_id,
            each.kind,
            f"{each.reason} {each.name}" if each.name else each.reason,
            moment(each.until) if each.until else None,
            f"{each.question.question_id}: {each.question.question}" if each.question else None,
        )
        for each in answer.waits
    )
    return text_layout.table("task, kind, waits for, until, question", rows, none="No task is waiting.")
