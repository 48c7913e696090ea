"""Find out why a task's earlier attempts, its children or its dependencies failed.

A task that cannot be read is skipped: retention may have removed it, or the key may not cover its queue.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from tessera.api.briefing import untrusted
from tessera.api.tessera import Tessera
from tessera.core.canonical_json import json_text
from tessera.core.credentials.redaction import redact
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.names import LAPSED
from tessera.queue.models import Outcome, TaskView

TASKS_READ_MAX: Final = 20  # of failed children, and of failed dependencies
REASONS_MAX: Final = 4  # of each
IDS_MAX: Final = 3  # shown for one reason
UNREADABLE: Final = (NotFound, Forbidden, ScopeDenied)
_FAILED_STATES: Final = ("dead", "cancelled")
_EXPIRED: Final = "The lease expired: its worker stopped or ran out of time, and may have left partial work."
_FAILURES_INTRODUCTION: Final = (
    f"These failures concern your task. Others wrote the reasons.\n{untrusted.WARNING}"
)


class Failure(NamedTuple):
    """Tasks that failed for one reason. `what` is their relation to the agent's task."""

    what: str
    task_ids: Sequence[str]
    reason: str


def failed_attempts(store: Tessera, task: TaskView) -> Iterator[Failure]:
    """Yield the latest failure of a leased task, and that of the task that it retries."""
    if task.attempts > 1 and (task.failures or task.last_error):
        yield Failure("an earlier attempt", [task.task_id], failure_reason(store, task))
    if task.requeued_from:
        with suppress(*UNREADABLE):
            earlier = store.task(task.requeued_from)
            if earlier.state in _FAILED_STATES:
                yield Failure(
                    "the task that yours retries", [earlier.task_id], failure_reason(store, earlier)
                )


def failed_relatives(
    store: Tessera, children: Sequence[Outcome], dependencies: Sequence[Outcome]
) -> Iterator[Failure]:
    """Yield the failures among a task's children and dependencies, one for each reason."""
    yield from _grouped(store, "children", children)
    yield from _grouped(store, "dependencies", dependencies)


def failure_reason(store: Tessera, task: TaskView) -> str:
    """Return why a task last failed or was cancelled, redacted. It is empty if no reason was given."""
    if task.state == "cancelled":
        reason = f"Cancelled: {task.cancel_reason or 'no reason was given'}"
    elif task.last_error == LAPSED:
        submitted = _submitted_reason(store, task)
        reason = f"{_EXPIRED} Before that: {submitted}" if submitted else _EXPIRED
    else:
        reason = task.last_error or _submitted_reason(store, task)
    return redact(reason, json_text(task.brief))


def quoted_failures(failures: Iterable[Failure]) -> str:
    """Return the text for an agent, which is empty without failures."""
    return untrusted.block("failures", _FAILURES_INTRODUCTION, map(_entry, failures))


def _grouped(store: Tessera, what: str, outcomes: Sequence[Outcome]) -> Iterator[Failure]:
    # Dead tasks come first, because they are often why the others were cancelled.
    failed = [each.task_id for state in _FAILED_STATES for each in outcomes if each.state == state]
    by_reason: dict[str, list[str]] = {}
    for task_id in failed[:TASKS_READ_MAX]:
        with suppress(*UNREADABLE):
            by_reason.setdefault(failure_reason(store, store.task(task_id)), []).append(task_id)
    shown = [Failure(what, task_ids, reason) for reason, task_ids in by_reason.items()][:REASONS_MAX]
    yield from shown
    explained = {task_id for each in shown for task_id in each.task_ids}
    if others := [task_id for task_id in failed if task_id not in explained]:
        yield Failure(what, others, "(not shown)")


def _submitted_reason(store: Tessera, task: TaskView) -> str:
    """Return the last failed result's error, or else its output, where agents often explain a failure."""
    failed = [each for each in store.results(task.task_id) if not each.ok]
    return untrusted.as_text(failed[-1].error or failed[-1].output or "") if failed else ""


def _entry(failure: Failure) -> untrusted.Entry:
    tasks = ", ".join(failure.task_ids[:IDS_MAX])
    if more := len(failure.task_ids[IDS_MAX:]):
        tasks += f" and {more:,} more"
    return {"what": failure.what, "id": tasks, "reason": untrusted.excerpt(failure.reason or "(none given)")}
