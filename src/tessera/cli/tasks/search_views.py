"""Views of many tasks at once: found ones, failures, changes, workers, costs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Shown, Text
from tessera.cli.tasks.views import ERROR_CHARS, TITLE_CHARS
from tessera.core.safe_text import shortened, visible
from tessera.triage.causes import telling_line


def found(answer: models.FoundTasks) -> Shown:
    """A line for each task."""
    rows = (
        (
            t.task_id,
            shortened(t.title, TITLE_CHARS),
            t.queue,
            t.state,
            t.worker,
            text_layout.moment(t.updated_at),
            _last_word(t),
        )
        for t in answer.tasks
    )
    columns = "task, title, queue, state, worker, changed, last word"
    return text_layout.table(columns, rows, none=f"No such tasks among {answer.looked}.")


def _last_word(task: models.FoundTask) -> str:
    if task.requeued_as:
        return f"requeued as {task.requeued_as}"
    return shortened(task.progress or (telling_line(task.last_error) if task.last_error else ""), ERROR_CHARS)


def count(answer: models.TaskCount) -> Shown:
    """The bare number."""
    return Text(str(answer.count))


def failures(answer: models.FailureGroups) -> Shown:
    """A line for each cause."""
    rows = (
        (g.count, shortened(g.error, ERROR_CHARS), _names(g.queues), text_layout.moment(g.last_at), g.cause)
        for g in answer.failures
    )
    return text_layout.table("tasks, error, queues, latest, cause", rows, none="No dead task needs anybody.")


def requeued(answer: models.Requeued) -> Shown:
    """How many, and how to undo it."""
    return _changed(answer, f"{len(answer.requeued)} requeued.", bool(answer.requeued))


def cancelled(answer: models.CancelledTasks) -> Shown:
    """The same for cancelled ones."""
    under = f", and {answer.descendants} under them" if answer.descendants else ""
    return _changed(answer, f"{len(answer.cancelled)} cancelled{under}.", bool(answer.cancelled))


def dismissed(answer: models.Dismissed) -> Shown:
    """The same for dismissed ones."""
    return _changed(answer, f"{len(answer.dismissed)} dismissed.", bool(answer.dismissed))


def edited(answer: models.Edited) -> Shown:
    """The same for edited ones."""
    return _changed(answer, f"{len(answer.edited)} edited.", bool(answer.edited))


def undone(answer: models.Undone) -> Shown:
    """What was taken back."""
    parts = (
        (len(answer.cancelled), "cancelled"),
        (len(answer.requeued), "requeued"),
        (len(answer.recalled), "recalled"),
        (len(answer.restored), "restored"),
    )
    said = ", ".join(f"{number} {word}" for number, word in parts if number) or "nothing was left to undo"
    return Text("\n".join([f"Undone: {said}.", *_passed_over(answer.passed_over)]))


def workers(answer: models.Workers) -> Shown:
    """A line for each task that somebody holds, and for each worker that fell silent."""
    held = (
        (
            w.worker,
            t.task_id,
            t.queue,
            shortened(t.title, TITLE_CHARS),
            text_layout.moment(t.claimed_at),
            text_layout.moment(t.heard_at),
            text_layout.moment(t.expires_at),
        )
        for w in answer.workers
        for t in w.tasks
    )
    columns = "worker, task, queue, title, since, last heard, lapses"
    table = text_layout.table(columns, held, none="Nobody holds a task.")
    silent = [
        Text(f"{w.worker} fell silent at {text_layout.moment(w.lapsed_at)} ({w.lapses} leases lapsed).")
        for w in answer.workers
        if w.lapsed_at and not w.tasks
    ]
    return Group(table, *silent)


def costs(answer: models.Costs) -> Shown:
    """The sums, one table for each kind."""
    parts: list[Shown] = [
        Text(f"{answer.total_usd:.2f} USD for {answer.looked} model jobs, with {answer.tokens:,} tokens.")
    ]
    for name, several in (
        ("queue", answer.queues),
        ("worker", answer.workers),
        ("model", answer.models),
        ("day (UTC)", answer.days),
    ):
        if several:
            parts.append(text_layout.table(f"{name}, USD, jobs, without a price", _rows(several), none=""))
    return Group(*parts)


def _rows(several: Sequence[models.Cost]) -> list[tuple[object, ...]]:
    return [(one.name, f"{one.cost_usd:.2f}", one.jobs, one.unpriced or None) for one in several]


def _changed(
    answer: models.Requeued | models.CancelledTasks | models.Dismissed | models.Edited,
    said: str,
    undoable: bool,
) -> Shown:
    lines = [said, *_passed_over(answer.passed_over)]
    if undoable:
        lines.append(f"Undo: tessera tasks undo {answer.change_id}")
    return Text(visible("\n".join(lines)))


def _passed_over(passed_over: dict[str, str]) -> list[str]:
    """How many were left as they were, by reason."""
    return [f"{number} passed over: {reason}" for reason, number in Counter(passed_over.values()).items()]


def _names(queues: dict[str, int]) -> str:
    first = list(queues)[:3]
    return ", ".join(first) + (f" and {len(queues) - 3} more" if len(queues) > 3 else "")


VIEWS: Final[dict[type, Callable[[Any], Shown]]] = {
    models.FoundTasks: found, models.TaskCount: count, models.FailureGroups: failures,
    models.Requeued: requeued, models.CancelledTasks: cancelled, models.Workers: workers,
    models.Costs: costs, models.Dismissed: dismissed, models.Undone: undone,
    models.Edited: edited,
}  # fmt: skip
