"""Explain why a task has not landed, and choose the commands with which the user can continue it."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from tessera.changes import acceptance
from tessera.changes.calls import CALL_KIND
from tessera.changes.chains import Status
from tessera.changes.names import TEAM_QUEUES
from tessera.changes.problems import kind_of
from tessera.changes.reviews import questions as review_questions
from tessera.core.needs import RUN
from tessera.landing.dependencies import blocked
from tessera.landing.dependencies.task_status import UserTask
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.repository.permissions.rules import ALLOW
from tessera.team.supervisor.advice import Advice

RESTART: Final = "No work is lost. Once this is fixed"


class NextStep(Struct, frozen=True):
    """What holds a task up, and the commands that deal with it, by purpose."""

    detail: str = ""
    commands: dict[str, str] = {}


class NextSteps:
    """Works out the `NextStep` of many tasks, without a request for each."""

    def __init__(self, store: Tessera, advice: Advice) -> None:
        self._store = store
        self._command = advice.command
        self._blockages: dict[str, NextStep] = {}  # by question

    def of(self, task: UserTask) -> NextStep:
        """Return a task's next step, which is empty if nothing holds the task up."""
        step = NextStep()
        if task.status in (Status.FAILED, Status.REJECTED):
            step = self._failure(task)
        elif task.blockage:
            step = self._blockage(task.blockage)
        elif task.status is Status.BLOCKED:
            first_line, _, details = task.reason.partition("\n")  # the first line names the task
            is_retried = task.last.queue in TEAM_QUEUES  # by the supervisor, which stays
            commands = {} if is_retried else {RESTART: self._command("up", "--drain")}
            step = NextStep(details.rpartition("\n")[0] or first_line, commands)
        elif (asked := task.state.question) and kind_of(asked) is None:
            step = self._question(asked)
        if link := task.pull_request:
            return NextStep(f"{step.detail}\n{link}".lstrip(), step.commands)
        return step

    def redo(self, task: UserTask) -> str:
        """Return the command that runs a finished task again. A call is repeated with its workflow."""
        if task.first.kind == CALL_KIND and (workflow := self._store.task(task.task_ids[0]).parent_id):
            return self._command("retry", workflow, "--copy")
        return self._command("retry", task.task_ids[0], "-m", "Do it again.")

    def _failure(self, task: UserTask) -> NextStep:
        last_id = task.last.task_id
        detail = task.reason if last_id in task.task_ids else f"could not land: {task.reason}"
        if task.status is Status.REJECTED:
            redo = self._command("retry", task.task_ids[0], "-m", "COMMENT")
            return NextStep(detail, {} if task.first.kind == CALL_KIND else {"To send it back": redo})
        logs = self._command("logs", last_id)
        retry = self._command("retry", last_id)
        return NextStep(detail, {"To see why": logs, "To try again": retry})

    def _blockage(self, blockage: blocked.Blockage) -> NextStep:
        asked = blockage.question
        if asked.question_id not in self._blockages:
            commands = {"To unblock": self._command(*blockage.fix)} if blockage.dependency.retry_id else {}
            which = "the first" if len(blockage.task_ids) > 1 else "it"
            drop = self._command("tasks", "cancel", asked.task_id, "--reason", "dropped")
            commands[f"To start {which} anyway"] = self._command("answer", asked.task_id, RUN)
            commands[f"To drop {which}"] = drop
            detail = blocked.describe(self._store, blockage.dependency)
            self._blockages[asked.question_id] = NextStep(detail, commands)
        return self._blockages[asked.question_id]

    def _question(self, asked: Question) -> NextStep:
        if task_id := review_questions.task_of(asked.purpose, asked.subject):
            detail = "needs review"
            commands = {"To review it": self._command("answer", task_id)}
        elif task_id := acceptance.task_of(asked.purpose, asked.subject):
            detail = (
                f"needs acceptance: {asked.question}\n"
                "Tasks that you add with `report=true` at the end of their line need no acceptance."
            )
            commands = {
                "To accept it (or answer refuse)": self._command("answer", task_id, acceptance.ACCEPT),
                "To send it back": self._command("retry", task_id, "-m", "COMMENT"),
            }
        elif asked.purpose in ("budget", "landing", "permission"):
            detail = asked.question
            commands = {"To allow it (or answer refuse)": self._command("answer", asked.task_id, ALLOW)}
        else:
            detail = asked.question
            commands = {"To answer": self._command("answer", asked.task_id, "ANSWER")}
        return NextStep(detail, commands)
