"""Explain to an agent why it no longer holds a task."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tessera.core.credentials.redaction import redact
from tessera.core.errors import Forbidden, NotFound, ScopeDenied, StaleLease, TesseraError
from tessera.core.text.safe_text import shortened
from tessera.mcp.tool_catalog import Execute, internal
from tessera.queue.models import TaskView

REASON_CHARS_MAX: Final = 500
LOSS_ADVICE: Final = "Stop working on it, and do not submit it."


async def readable_task(execute: Execute, task_id: str) -> TaskView | None:
    """Return a task, or None if it was removed or the API key cannot read it."""
    try:
        task: TaskView = await execute(internal("task"), {"task_id": task_id})
    except (Forbidden, NotFound, ScopeDenied):
        return None
    return task


async def _explained_loss(execute: Execute, task_id: str, stale: StaleLease) -> StaleLease:
    """Return the error for a call under a lost lease, with the reason if the task was cancelled."""
    with suppress(TesseraError):
        task = await readable_task(execute, task_id)
        if task is not None and task.state == "cancelled":
            return StaleLease(describe_loss(task), next=LOSS_ADVICE)
    return stale


def describe_loss(task: TaskView) -> str:
    """Return a sentence about a task that the agent has lost."""
    if task.state == "cancelled":
        reason = shortened(redact(task.cancel_reason or ""), REASON_CHARS_MAX)
        return f'Your Tessera task {task.task_id} was cancelled: "{reason}".'
    now = f"{task.worker} has it now" if task.worker else f"it is now {task.state}"
    return f"Your lease on the Tessera task {task.task_id} has ended, and {now}."
