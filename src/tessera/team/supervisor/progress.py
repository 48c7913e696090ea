"""Progress lines about the user's tasks, printed by `tessera up` and its workers.

A task is *parked* while it waits for a person's answer. The *lander* is the merge worker.
"""

from __future__ import annotations

import asyncio
import re
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from tessera.changes.change import Cause, Change
from tessera.changes.events import Submitted
from tessera.changes.problems import Kind, kind_of
from tessera.core.errors import TesseraError
from tessera.core.text.safe_text import shortened
from tessera.landing.lifecycle.held_change import change_of
from tessera.landing.lifecycle.team_tasks import TITLE_CHARS, read_title, with_id
from tessera.landing.lifecycle.work import title_of
from tessera.library import Tessera
from tessera.queue.models import Lease
from tessera.repository import blockers
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.supervisor.advice import REASON_CHARS, abridged
from tessera.worker import Context, Release, Report, reports
from tessera.worker.attempt import Handler
from tessera.worker.outcomes import HandOn

_ERROR_CODE: Final = re.compile(r"^[a-z_]+: ")  # with which the worker introduces the store's rejection


def say(text: str) -> None:
    """Print a message on stderr in one write, so that the lines of different processes do not interleave."""
    with suppress(OSError):  # the terminal was closed, which must not prevent an orderly shutdown
        sys.stderr.write(f"{text}\n")
        sys.stderr.flush()


class TaskProgress:
    """Prints a line, with the task's title, when a worker starts, finishes or fails a task.

    Successful merges are not printed here, because the merge worker prints them itself.
    """

    def __init__(self, store: Tessera, spec: WorkerSpec, say: Callable[[str], object] = say) -> None:
        self._say = say
        self._store = store
        self._is_lander = spec.agents is None
        self._titles: dict[str, str] = {}  # of running tasks, by id
        self._finished: dict[str, dict[str, Any]] = {}  # the outputs that agents are submitting, by id

    def watch(self, handler: Handler, *, is_agent: bool) -> Handler:
        """Wrap an async handler, to report when it starts a task and when its agent asks a question."""

        async def watched(lease: Lease, context: Context) -> Any:
            title = shortened(title_of(context.handover.title, lease.brief) or lease.task_id, TITLE_CHARS)
            self._titles[lease.task_id] = title = with_id(title, lease)
            open_kinds = {
                kind_of(question) for question in context.handover.questions if not question.answered_at
            }
            if open_kinds <= {None, Kind.DEPENDENCY}:  # a blocked task is retried every few seconds
                has_run = context.handover.checkpoint is not None and lease.attempts > 1
                occasion = _occasion(lease, change_of(context), is_agent=is_agent, has_run=has_run)
                self._say(f"started: {title}{occasion}")
            outcome = await handler(lease, context)
            if isinstance(outcome, Release) and not context.stopping:
                await asyncio.to_thread(self._report_release, lease, title)
            elif isinstance(outcome, HandOn) and isinstance(outcome.event, Submitted):
                self._finished[lease.task_id] = outcome.output or {}
            return outcome

        return watched

    def settled(self, report: Report) -> None:
        """Print a line that says whether an attempt at a task finished, failed or lost its lease."""
        lease = report.lease
        title = self._titles.pop(lease.task_id, None)
        if title is None and report.word in (reports.FAILED, reports.LOST):
            title = read_title(self._store, lease.task_id)
        output = self._finished.pop(lease.task_id, None)
        if report.word == reports.FAILED:
            what = "landing failed" if self._is_lander else "failed"
            self._say(f"{what}: {title} {_failure(report)}")
        elif report.word == reports.LOST:
            why = _ERROR_CODE.sub("", report.why)
            self._say(f"stopped: {title}: {shortened(why, REASON_CHARS) or 'its lease has ended'}")
        elif output is not None and output.get("files"):
            self._say(f"finished: {title} ({report.seconds:.0f} s)")
        elif output is not None:
            message = abridged(str(output.get("answer") or ""))
            line = f"finished without changes: {title} ({report.seconds:.0f} s)"
            self._say(f"{line}: {message}" if message else line)

    def cannot_claim(self, trouble: TesseraError) -> None:
        """Print that a claim failed and will be retried."""
        self._say(f"could not claim a task ({trouble}); retrying")

    def cannot_hand_in(self, lease: Lease, seconds: float) -> None:
        """Print that a result could not be submitted and that the worker is retrying."""
        title = self._titles.get(lease.task_id, lease.task_id)
        self._say(
            f"could not submit {title} (the store is not responding); retrying for up to {seconds:.0f} s"
        )

    def _report_release(self, lease: Lease, title: str) -> None:
        """Print a line if a released task is now waiting for an answer or was split into subtasks."""
        with suppress(TesseraError):
            task = self._store.task(lease.task_id)
            if task.attempts == lease.attempts and task.parks > lease.parks:
                if task.park_reason is not None:  # otherwise the question has been answered already
                    self._say(
                        f"{blockers.NEEDS_ANSWER}: {title}: {shortened(task.park_reason, REASON_CHARS)}"
                    )
            elif task.attempts == lease.attempts and task.pending_children:
                self._say(f"split: {title} (subtasks: {task.pending_children})")


class OpenQuestions:
    """Polls the store for questions from agents that are still working, and prints them.

    If an agent stops to wait for the answer, its worker prints the question instead.
    """

    def __init__(self, store: Tessera, queues: Sequence[str], say: Callable[[str], object]) -> None:
        self._store = store
        self._queues = queues
        self._say = say
        self._reported: set[str] = set()

    def report_new(self) -> None:
        """Print each new question from a running agent. A question is printed only once."""
        for queue in self._queues:
            for question in blockers.all_open_questions(self._store, queue):
                if (
                    question.park is None
                    # The worker prints these itself.
                    and question.purpose not in ("problem", "permission")
                    and question.subject.get("scope") != "task"
                    and question.question_id not in self._reported
                ):
                    self._reported.add(question.question_id)
                    title = read_title(self._store, question.task_id)
                    text = shortened(question.question, REASON_CHARS)
                    self._say(f"{blockers.NEEDS_ANSWER}: {title}: {text}")


def _failure(report: Report) -> str:
    """Format a failed attempt as text, such as `(no retries left): ERROR`."""
    state, separator, error = report.why.partition("; ")
    if report.receipt is None or not separator:
        state = ""
        error = report.why
    if report.receipt is not None and report.receipt.state == "dead":
        outlook = "no retries left"
    else:
        outlook = "will be retried" + state.partition("will be retried")[2]
    return f"({outlook}): {abridged(error)}"


def _occasion(lease: Lease, change: Change, *, is_agent: bool, has_run: bool) -> str:
    """Return a suffix such as ` (retry 2)` that says why a task is starting again.

    The suffix is empty for a task's first start.
    """
    if lease.failures:
        return f" (retry {lease.failures})"
    returned = change.returned
    if returned and returned.cause in (Cause.TAKE_OVER, Cause.HAND_BACK):
        return " (taken over by a person)"
    if has_run:
        return " (resumed)" if is_agent else " (restarted)"
    return " (sent back)" if returned else ""
