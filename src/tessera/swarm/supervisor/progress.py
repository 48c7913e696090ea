"""Progress lines about the user's tasks, printed by the workers that `tessera up` starts."""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from typing import Any, Final

from tessera.core.errors import TesseraError
from tessera.core.safe_text import shortened
from tessera.library import Tessera
from tessera.queue.models import Lease
from tessera.swarm import blockers
from tessera.swarm.landing import tasks as landing_tasks
from tessera.swarm.runners.work import title_of
from tessera.swarm.spec import WorkerSpec
from tessera.worker import Context, Release, Report, reports
from tessera.worker.attempt import Handler

TITLE_CHARS: Final = 100
REASON_CHARS: Final = 300


def say(text: str) -> None:
    """Print a message on stderr in one write, so that the lines of different processes do not interleave."""
    with suppress(OSError):  # the terminal was closed, which must not prevent an orderly shutdown
        sys.stderr.write(f"{text}\n")
        sys.stderr.flush()


class TaskProgress:
    """A worker listener that names tasks by title. The lander reports its successes itself."""

    def __init__(self, store: Tessera, spec: WorkerSpec) -> None:
        self._store = store
        self._is_lander = spec.agents is None
        self._titles: dict[str, str] = {}  # of running tasks, by id
        self._unchanged: set[str] = set()  # the tasks that are about to finish without a branch

    def watch(self, handler: Handler, *, is_agent: bool) -> Handler:
        """Wrap an async handler, to report when it starts a task and when its agent asks a question."""

        async def watched(lease: Lease, context: Context) -> Any:
            title = shortened(title_of(context.handover.title, lease.brief) or lease.task_id, TITLE_CHARS)
            self._titles[lease.task_id] = title
            if not any(blockers.kind_of(one) and not one.answered_at for one in context.handover.questions):
                say(f"started: {title}{_occasion(lease)}")  # a blocked task is retried every few seconds
            outcome = await handler(lease, context)
            if isinstance(outcome, Release) and not context.stopping:
                await asyncio.to_thread(self._report_release, lease, title)
            elif isinstance(outcome, dict) and outcome.get("branch") is None:
                self._unchanged.add(lease.task_id)
            return outcome

        return watched

    def settled(self, report: Report) -> None:
        """Print the outcome of an attempt."""
        lease = report.lease
        title = self._titles.pop(lease.task_id, None) or _title_of(lease)
        reason = shortened(report.why, REASON_CHARS)
        is_unchanged = lease.task_id in self._unchanged
        self._unchanged.discard(lease.task_id)
        if report.word == reports.FAILED:
            is_final = report.receipt is not None and report.receipt.state == "dead"
            what = "landing failed" if self._is_lander else "failed"
            say(f"{what}: {title} ({'no retries left' if is_final else 'will be retried'}): {reason}")
        elif report.word == reports.LOST:
            say(f"stopped: {title}: {reason or 'the task was cancelled, or its lease expired'}")
        elif report.word == reports.DONE and not self._is_lander:
            say(f"finished{' without changes' if is_unchanged else ''}: {title} ({report.seconds:.0f} s)")

    def cannot_claim(self, trouble: TesseraError) -> None:
        """Print that a claim failed and will be retried."""
        say(f"could not claim a task ({trouble.code}: {trouble}); retrying")

    def cannot_hand_in(self, lease: Lease, seconds: float) -> None:
        """Print that a result could not be submitted and that the worker is retrying."""
        title = self._titles.get(lease.task_id) or _title_of(lease)
        say(f"could not submit {title} (the store is not responding); retrying for up to {seconds:.0f} s")

    def _report_release(self, lease: Lease, title: str) -> None:
        """Report if the agent itself has parked its task with a question, or has split it."""
        with suppress(TesseraError):
            task = self._store.task(lease.task_id)
            if task.attempts == lease.attempts and task.parks > lease.parks:
                say(f"asks: {title}: {shortened(task.park_reason or '', REASON_CHARS)}")
            elif task.attempts == lease.attempts and task.pending_children:
                say(f"split: {title} (subtasks: {task.pending_children})")


def _title_of(lease: Lease) -> str:
    title = lease.handover.title if lease.handover else ""
    return shortened(title.removeprefix(landing_tasks.TITLE_PREFIX) or lease.task_id, TITLE_CHARS)


def _occasion(lease: Lease) -> str:
    """Return why a task starts again, or an empty string if this is its first start."""
    if lease.failures:
        return f" (retry {lease.failures})"
    if lease.attempts > 1:
        return " (resumed)"
    return " (sent back)" if landing_tasks.original_id(lease.task_id) != lease.task_id else ""
