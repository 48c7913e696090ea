"""Build every task that is about to be inserted: from a request, or as a child, a retry or a clean-up."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from tessera.queue.limits import resources
from tessera.queue.rows import QueueRow, TaskRow
from tessera.queue.state import briefs, tasks, titles
from tessera.queue.state.transitions import NewTask
from tessera.storage.port import Transaction


def build(
    tx: Transaction,
    facts: list[Any],
    task_id: str,
    queue: QueueRow,
    kind: str,
    effect: int,
    brief: str,
    title: str | None = None,
    uses: str | None = None,
    labels: str | None = None,
) -> NewTask:
    """Build a task that has no links, timers or budget yet. `facts` comes from `tasks.fact_values`."""
    sha256 = briefs.digest(brief)
    title = titles.of_task(title, brief)
    uses = resources.uses_in_queue(tx, queue, uses, labels)
    # Keyword arguments would slow down a batch of enqueues by several percent.
    return NewTask(*[*facts, task_id, queue.queue, kind, effect, brief, sha256, title, tx.now, uses, labels])


def copy_of(
    tx: Transaction, source: TaskRow, task_id: str, brief: briefs.Brief, title: str | None
) -> NewTask:
    """Build a task with the input and the settings of `source`, but without its links and timers."""
    facts = tasks.fact_values(source)
    queue = tasks.queue_of(tx, source)
    task = build(
        tx, facts, task_id, queue, source.kind, source.effect, brief.text, title, source.uses, source.labels
    )
    return replace(task, budget=source.budget, requirement=source.requirement, traceparent=brief.traceparent)
