"""Decide when delegated tasks need their sender."""

from __future__ import annotations

from collections.abc import Collection, Container, Iterator, Sequence
from typing import Final

from tessera.changes.names import TEAM_QUEUES
from tessera.changes.sent_rounds import is_rejected
from tessera.core.grouping import group_by
from tessera.core.limits import SECOND_US
from tessera.core.states import ENDED_STATES
from tessera.core.task_addresses import ORIGIN, origin_of
from tessera.core.times.timestamps import instant_us
from tessera.models import SentTask

NOT_STARTED: Final = "has not started, while you hold the task that needs it"
STALLED_SECONDS: Final = 600
RESTART_SECONDS: Final = 120  # for which a missing recipient may just be restarting


def by_waiter(sent: Sequence[SentTask], held: Collection[str]) -> dict[str | None, list[SentTask]]:
    """Group tasks by the id of the held task that waits for them. None stands for the conversation."""
    waiters = {origin_of(task_id): task_id for task_id in held}
    return group_by(sent, lambda task: waiters.get(task.labels.get(ORIGIN, "")))


def wake_reasons(
    sent: Sequence[SentTask],
    held: Collection[str],
    stranded: Container[str],
    changes: Container[str],
    now_us: int,
) -> dict[str, str]:
    """Return why the sender is needed, by task or question.

    No agent works on the `stranded` tasks. The `changes` are reported together, and so are the other tasks.
    """
    batches = group_by(sent, lambda task: task.task_id in changes).values()
    groups = (group for batch in batches for group in by_waiter(batch, held).items())
    found = {stall_of(task.task_id): _stall_reason(task) for task in sent if task.task_id in stranded}
    return found | dict(
        each for waiter, group in groups for each in _group_reasons(group, waiter, stranded, now_us)
    )


def _is_late(task: SentTask, now_us: int) -> bool:
    """Return True if a task has been queued for so long that a missing recipient is worth a wake."""
    return task.state == "ready" and now_us - instant_us(task.since) >= RESTART_SECONDS * SECOND_US


def stall_of(task_id: str) -> str:
    """Return the key under which `wake_reasons` reports that a task makes no progress."""
    return f"stalled {task_id}"


def _stall_reason(task: SentTask) -> str:
    is_held = task.state != "ready" and task.queue not in TEAM_QUEUES
    return "an agent has stopped working on one" if is_held else "no agent takes one"


def _is_stuck(task: SentTask, stranded: Container[str]) -> bool:
    """Return True if a task's agent waits for help, which must not hold back the others' results."""
    if task.queue in TEAM_QUEUES:
        return bool(task.question_id or task.task_id in stranded)
    return task.state != "ready" and task.task_id in stranded


def _group_reasons(
    group: list[SentTask], waiter: str | None, stranded: Container[str], now_us: int
) -> Iterator[tuple[str, str]]:
    is_complete = all(task.state in ENDED_STATES or _is_stuck(task, stranded) for task in group)
    is_stalled = _is_group_stalled(group, now_us)
    for task in group:
        if is_rejected(task):
            yield task.task_id, "one was rejected"
        elif task.state in ("dead", "cancelled"):
            yield task.task_id, "one failed" if task.state == "dead" else "one was cancelled"
        elif task.state == "done":
            if is_complete or is_stalled:  # an absent recipient must not hold back the others' results
                yield task.task_id, "results are ready"
        elif task.question_id:
            yield task.question_id, "one has a question"
        elif waiter and is_stalled and task.state == "ready":  # it may need the held task's place in a limit
            yield stall_of(task.task_id), NOT_STARTED


def _is_group_stalled(group: list[SentTask], now_us: int) -> bool:
    if any(task.state == "leased" or task.wait_reason == "children" for task in group):
        return False
    return now_us - max(instant_us(task.since) for task in group) >= STALLED_SECONDS * SECOND_US
