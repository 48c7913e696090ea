"""Build every task that is about to be inserted: from a request, or as a child, a retry or a clean-up."""

from __future__ import annotations

from typing import Any

from tessera.features.queue.limits import turns
from tessera.features.queue.rows import QueueRow, TaskRow
from tessera.features.queue.state import briefs, task_facts, tasks, titles
from tessera.features.queue.state.transitions import NewTask
from tessera.storage.port import Transaction


def build(
    tx: Transaction,
    queue: QueueRow,
    facts: dict[str, Any],
    brief: str,
    title: str | None,
    uses: str | None = None,
    labels: str | None = None,
    **fields: Any,
) -> NewTask:
    """Build a task. `facts` comes from `task_facts.stored`, and `fields` are those of `NewTask`."""
    return NewTask(
        queue=queue.queue,
        brief=brief,
        sha256=briefs.digest(brief),
        title=titles.of_task(title, brief),
        now=tx.now,
        uses=turns.uses_in(tx, queue, uses, labels),
        labels=labels,
        **facts,
        **fields,
    )


def copy_of(
    tx: Transaction, source: TaskRow, brief: briefs.Brief, title: str | None, **changes: Any
) -> NewTask:
    """Build a task with the input and the settings of `source`, but without its links and timers."""
    kept: dict[str, Any] = {
        "kind": source.kind,
        "effect": source.effect,
        "uses": source.uses,
        "labels": source.labels,
        "budget": source.budget,
        "requirement": source.requirement,
        "traceparent": brief.traceparent,
    }
    queue = tasks.queue_of(tx, source)
    return build(tx, queue, task_facts.stored(source), brief.text, title, **kept | changes)
