"""Explain in the log why an app's tasks are not running.

A task may be waiting for an answer to a question, or may still be leased to a worker that was killed. Logs
must not contain task input or output. Questions often quote both, so their text is never logged.

A task *parks* when it gives up its lease to wait for an answer. A question's `park` numbers that wait.
"""

from __future__ import annotations

import asyncio
import math
import os
import shlex
from collections.abc import Container
from contextlib import suppress
from typing import Final

from tessera import models
from tessera.core.canonical_json import json_text
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.timestamps import instant_us
from tessera.durable.deploying.connection import Connection
from tessera.queue.parking.input_schema import template
from tessera.worker.reports import PARKED, Log, Report, announce

LISTED_MAX: Final = 5  # open questions of a queue, when a worker starts
REMEMBERED_MAX: Final = 1_000


class Notices:
    """Logs why an app's tasks are not running: they need an answer, or another process holds the lease.

    Safe to use from several threads. Errors from the store are ignored.
    """

    def __init__(self, connection: Connection, kinds: Container[str]) -> None:
        self._connection = connection
        self._kinds = kinds
        self._announced: dict[tuple[str, int | None], object] = {}  # by task id and park, oldest first

    def parked(self, task_id: str, park: int | None = None) -> None:
        """Log each of a task's open questions once, with the command that answers it.

        If the question with the number `park` has been logged, the store is not read again.
        """
        if (task_id, park) not in self._announced:
            with suppress(TesseraError):
                for question in self._connection.store.questions(
                    task_id, open=True, limit=LISTED_MAX
                ).questions:
                    if question.park and not question.timed_out and self._is_new(task_id, question.park):
                        announce(self._question_line(question))

    def at_start(self, queues: list[str]) -> list[str]:
        """Return startup log lines about tasks that another worker has leased or that need an answer."""
        lines: list[str] = []
        for queue in queues:
            with suppress(TesseraError):
                lines += self._lease_lines(queue)
            with suppress(TesseraError):
                lines += self._question_lines(queue)
        return lines

    def _is_new(self, task_id: str, park: int | None) -> bool:
        """Remember a question, and return True the first time. `setdefault` makes this thread-safe."""
        mark = object()
        is_new = self._announced.setdefault((task_id, park), mark) is mark
        if len(self._announced) > REMEMBERED_MAX:
            self._announced.pop(next(iter(self._announced.copy())), None)
        return is_new

    def _question_lines(self, queue: str) -> list[str]:
        page = self._connection.store.questions(queue=queue, open=True, limit=LISTED_MAX)
        lines = [
            self._question_line(question)
            for question in page.questions
            if question.kind in self._kinds and question.park and not question.timed_out
            if self._is_new(question.task_id, question.park)
        ]
        if page.next is not None:
            lines.append(f"queue {queue} has more open questions: {self._command('answer')}")
        return lines

    def _question_line(self, question: models.Question) -> str:
        answer = template(None if question.answer_schema is None else json_text(question.answer_schema))
        advice = "Answer"
        if answer == "true|false":
            advice = "Approve (or refuse with false)"
            answer = "true"
        command = self._command("answer", question.question_id, answer)
        return (
            f"task {question.task_id} is waiting for an answer; `tessera status` shows the question. "
            f"{advice}: {command}"
        )

    def _lease_lines(self, queue: str) -> list[str]:
        page = self._connection.store.tasks(queue, state="leased")
        leased = [
            (task.expires_at, task) for task in page.tasks if task.kind in self._kinds and task.expires_at
        ]
        if not leased:
            return []
        expires_at, last = max(leased, key=lambda pair: pair[0])
        seconds = math.ceil((instant_us(expires_at) - self._connection.runtime.now_us()) / SECOND_US)
        others = " and others are" if leased[1:] else " is"
        when = f"after its lease expires in {seconds} s" if seconds > 0 else "shortly: its lease has expired"
        return [
            f"task {last.task_id}{others} still leased by an earlier worker ({last.worker}). If that worker "
            f"was killed, the work is retried {when}"
        ]

    def _command(self, words: str, *arguments: str) -> str:
        """Build a `tessera` shell command for the user to copy.

        If the store is a file, `--store PATH` is added so that the command works in any directory. A store
        URL is not added, because it may need credentials.
        """
        store = ["--store", self._connection.location] if os.path.isabs(self._connection.location) else []
        return shlex.join(["tessera", *words.split(), *arguments, *store])


class NoticeLog(Log):
    """A worker's activity log that also explains why tasks are not running, such as an open question."""

    def __init__(self, notices: Notices, queues: list[str]) -> None:
        self._notices = notices
        self._first_lines = notices.at_start(queues)

    def started(self, line: str) -> None:
        """Log the worker's startup `line`, then the tasks that need an answer or are leased elsewhere."""
        for text in (line, *self._first_lines):
            announce(text)

    def settled(self, report: Report) -> None:
        """Log how an attempt ended. If the task now waits for an answer, also log how to give it."""
        super().settled(report)
        if report.word == PARKED:
            lease = report.lease
            loop = asyncio.get_running_loop()
            loop.run_in_executor(None, self._notices.parked, lease.task_id)
