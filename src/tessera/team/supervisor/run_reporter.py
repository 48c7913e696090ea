"""Compare the store with git when `tessera up` starts, and print the run's report when it waits or ends."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final

from msgspec import structs

from tessera.changes.state import Status
from tessera.core.redaction import redact
from tessera.landing.dependencies import task_status
from tessera.landing.lifecycle.team_tasks import read_title
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.repository.git.repository import Repository
from tessera.repository.permissions.rules import ALLOW
from tessera.team.agents import agent_limits
from tessera.team.supervisor import last_run, report, summary
from tessera.team.supervisor.advice import Advice
from tessera.team.supervisor.report import RESTART, Report, Row, Run
from tessera.team.supervisor.target_check import Target

# The first and the last line of an interim report.
WAITING: Final = "Nothing more can run without you. So far:"
STILL_RUNNING: Final = "Still running: work continues as soon as you respond."


class RunReporter:
    """Reports one run, and records it for `tessera status`."""

    def __init__(
        self, store: Tessera, repository: Repository, advice: Advice, say: Callable[[str], object]
    ) -> None:
        self._store = store
        self._state = repository.clone.state
        self._advice = advice
        self._say = say
        self._target = Target(repository.checkout, repository.target, repository.landing.push)
        self._previous = last_run.read(repository.checkout)
        self._reported = self._previous.missing if self._previous else frozenset()

    def begin(self, run: Run) -> Run:
        """Record the start of `run`, and return it with the earlier tasks that its report must include.

        These are the tasks of a run that was killed before its report, and those that have newly gone missing
        from the target.
        """
        previous = self._previous
        branch = self._target.branch
        if previous and not previous.has_ended and previous.branch == branch:
            run = structs.replace(run, started_at=previous.run.started_at)
        self._reported |= run.superseded
        earlier = [
            task
            for queue in run.queues
            for task in task_status.of_queue(self._store, queue)
            if task.landed and task.landed.into == branch and not task.change.followed_by
            if task.task.task_id not in self._reported and task.change_id not in run.listed
        ]
        verdicts = report.verdicts_of(earlier, self._target)
        if missing := {task_id for task_id, verdict in verdicts.items() if verdict.status is Status.MISSING}:
            status = self._advice.command("status")
            self._say(
                f"warning: earlier tasks that are no longer in {branch}: {len(missing):,}. See: {status}"
            )
        run = structs.replace(run, missing=run.missing | missing)
        last_run.write(self._state, last_run.Record(run, branch, missing=self._reported))
        return run

    def interim(self, run: Run, questions: Iterable[Question]) -> None:
        """Print the report of a run that waits for people, with the `questions` that belong to no task."""
        tasks = [task for queue in run.queues for task in task_status.of_queue(self._store, queue)]
        run_report = self._read(run, tasks, questions)
        for row in run_report.tasks:
            row.commands.pop(RESTART, None)
        self._say("\n".join(["", WAITING, *self._lines(run_report), STILL_RUNNING]))

    def end(
        self, run: Run, tasks: Sequence[task_status.UserTask], questions: Iterable[Question] = ()
    ) -> None:
        """Print the report of `run`, given all `tasks` of its queues."""
        run_report = self._read(run, tasks, questions)
        self._say("\n".join(self._lines(run_report)))
        missing = {row.last_id for row in run_report.tasks if row.status is Status.MISSING}
        record = last_run.Record(run, self._target.branch, has_ended=True, missing=self._reported | missing)
        last_run.write(self._state, record)

    def _read(self, run: Run, tasks: Sequence[task_status.UserTask], questions: Iterable[Question]) -> Report:
        run_report = report.read(self._store, run, self._target, self._advice, tasks)
        return structs.replace(run_report, tasks=[*run_report.tasks, *map(self._row_of, questions)])

    def _row_of(self, question: Question) -> Row:
        if question.queue == agent_limits.QUEUE:
            title = "Agents have stopped taking tasks"
            commands = {"To continue": self._advice.command("answer", question.question_id, ALLOW)}
        else:
            title = read_title(self._store, question.task_id)
            commands = {"To answer": self._advice.command("answer", question.question_id, "ANSWER")}
        row = Row(question.task_id, question.task_id, question.queue, title, Status.WAITING, needs_you=True)
        return structs.replace(row, detail=redact(question.question), commands=commands)

    def _lines(self, run_report: Report) -> Iterator[str]:
        has_styles = sys.stderr.isatty() and not os.environ.get("NO_COLOR")
        for line in summary.lines(run_report, self._advice, summary.width_of(sys.stderr)):
            yield _styled(line) if has_styles and line.style else line.text


def _styled(line: summary.Line) -> str:
    from rich.style import Style

    return Style.parse(line.style).render(line.text)
