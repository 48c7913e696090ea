"""Enqueue, follow, steer and cancel the tasks that a user's own agent delegates to a team.

It is for an agent that cannot be woken, and so waits in `status`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from tessera.api.untrusted import attributed
from tessera.changes import acceptance, steering, stored
from tessera.changes.assignments import Assignment, with_assignment
from tessera.changes.change import Phase
from tessera.changes.git_history import landed
from tessera.changes.git_history.reader import Reader
from tessera.changes.lookups import checkpoint_of, facts_of, latest_output, newest_change, output_of
from tessera.changes.models import StoredChange
from tessera.changes.state import Facts, state_of
from tessera.core.error_causes import error_excerpt
from tessera.core.errors import InvalidRequest, InvalidState, NotFound
from tessera.core.names import DELEGATED_PREFIX
from tessera.core.redaction import redact
from tessera.core.system.identity import user_name
from tessera.core.text.safe_text import shortened
from tessera.library import Tessera
from tessera.queue.models import TaskView
from tessera.team.lead.blocking_tools import Cancel, Delegate, Tell

ANSWER_CHARS_MAX: Final = 5_000  # Codex shows 12,000 characters of a result
FILES_CHARS_MAX: Final = 2_000
TEXT_CHARS_MAX: Final = 800  # of a question, an error or a progress line
TITLE_CHARS_MAX: Final = 100
_NO_TEAM: Final = "No team is running, so the task cannot continue. Ask the user to run `tessera up`."


class Progress(msgspec.Struct, omit_defaults=True):
    """The result of every delegation tool: what has become of a task. Empty fields are omitted."""

    task_id: str
    status: str
    finished: bool
    replayed: bool = False  # an earlier call created the task
    delivery: str = ""  # when the agent receives a message
    waits_for: str = ""
    question: str = ""
    user_action: str = ""  # set if the task needs the user
    reason: str = ""  # why the task or its last landing attempt failed, or it was rejected or cancelled
    commit: str | None = None
    pull_request: str | None = None
    file_count: int = 0
    files: list[str] = []  # fewer than `file_count` if the list is too long
    warnings: list[str] = []
    answer_offset: int = 0  # where the rest of a truncated answer starts
    answer: str = ""


@dataclass(frozen=True)
class Delegation:
    """The delegation tools of one team. `queues` are those from which its agents take tasks."""

    store: Tessera
    queues: Sequence[str]
    is_running: bool
    git: Reader | None = None  # of the repository in which work lands

    def delegate(self, request: Delegate) -> Progress:
        """Enqueue a task, unless an identical call has done so."""
        queue = request.queue or self.queues[0]
        text = request.task.strip()
        if queue not in self.queues:
            raise InvalidRequest(f"queue: no agent works on this queue; use one of: {', '.join(self.queues)}")
        if not text:
            raise InvalidRequest("task: the text is empty; describe what the agent should do")
        task_id = task_id_of([queue, text, request.report, request.idempotency_key])
        with suppress(NotFound):
            return msgspec.structs.replace(self.progress(task_id), replayed=True)
        brief: dict[str, Any] = {"do": attributed("task", text)}
        if request.report:
            brief = {"do": f"{brief['do']}\n\nDo not change any file.", acceptance.REPORT: True}
        brief = with_assignment(brief, Assignment(is_read_only=request.report))
        self.store.enqueue(queue=queue, kind="task", brief=brief, task_id=task_id, title=title_of(text))
        return self.progress(task_id)

    def tell(self, request: Tell) -> Progress:
        """Send a message to the agent of a task."""
        text = attributed("message", request.message)
        name = f"the AI agent of {user_name()}"
        try:
            delivery = steering.tell(self.store, request.task_id, text, name)
        except InvalidState:  # its advice is for people
            raise InvalidState(
                "no agent will read the message, because none works on the task any more",
                next="Call `status`. If more work is needed, delegate a new task.",
            ) from None
        return msgspec.structs.replace(self.progress(request.task_id), delivery=delivery)

    def cancel(self, request: Cancel) -> Progress:
        """Cancel a task, unless it is too late."""
        task_id = newest_change(self.store, request.task_id).task.task_id
        with suppress(InvalidState):  # it is too late, as the result shows
            self.store.cancel(task_id, request.reason or "Cancelled by the delegating agent")
        return self.progress(request.task_id)

    def progress(self, task_id: str, offset: int = 0) -> Progress:
        """Return what has become of a task or its last follow-up, with the answer from character `offset`."""
        found = newest_change(self.store, task_id)
        facts = facts_of(self.store, found)
        progress = Progress(task_id, state_of(found.change, facts).status.value, found.has_ended)
        progress.reason = shortened(reason_of(found.task), TEXT_CHARS_MAX)
        output = latest_output(found) or output_of(self.store, found.task.task_id)
        if isinstance(output, dict):
            _add_answer(progress, output, offset)
            _add_files(progress, output)
        if found.change.landed:
            self._add_landing(progress, found.task_ids, found.change.landed)
        elif publication := checkpoint_of(found).pull_request:
            progress.pull_request = publication.record.link
        if not progress.finished:
            self._add_wait(progress, found, facts)
        return progress

    def _add_landing(self, progress: Progress, task_ids: list[str], outcome: stored.Landed) -> None:
        verdict = landed.in_own_branch(self.git, task_ids, outcome)
        progress.status = verdict.status.value
        progress.reason = verdict.detail
        progress.commit = verdict.commit
        progress.pull_request = outcome.pull_request
        if outcome.dependency_files and verdict.commit:
            progress.user_action = f"The change affects dependencies. {stored.NOT_INSTALLED}"

    def _add_wait(self, progress: Progress, found: StoredChange, facts: Facts) -> None:
        task = found.task
        is_landing = found.change.phase is Phase.LANDING
        if task.state == "leased":
            progress.status = "landing" if is_landing else "working"
        if is_landing and task.last_error:
            error = shortened(error_excerpt(task.last_error), TEXT_CHARS_MAX)
            progress.reason = f"An earlier attempt to land it failed: {error}"
        if question := state_of(found.change, facts).question:
            progress.waits_for = "the user's answer"
            progress.user_action = ask_user(question.question_id)
            progress.question = shortened(question.question, TEXT_CHARS_MAX)
        elif task.wait_reason:
            progress.waits_for = f"its {task.wait_reason}"
        elif is_landing:
            progress.waits_for = facts.checkpoint.pull_request_waits_for or "the merge queue"
        else:
            progress.waits_for = "its agent" if task.state == "leased" else "a free agent"
        if not self.is_running:
            progress.user_action = f"{_NO_TEAM} {progress.user_action}".strip()


def _add_answer(progress: Progress, output: dict[str, Any], offset: int) -> None:
    answer = output.get("answer", "")
    end = offset + ANSWER_CHARS_MAX
    progress.answer = answer[offset:end]
    progress.answer_offset = end if len(answer) > end else 0
    progress.warnings = output.get(stored.WARNINGS, [])


def _add_files(progress: Progress, output: dict[str, Any]) -> None:
    files = output.get("files", [])
    progress.file_count = output.get("file_count", len(files))
    while len(msgspec.json.encode(files)) > FILES_CHARS_MAX:
        files = files[: len(files) * 3 // 4]
    progress.files = files


def reason_of(task: TaskView) -> str:
    """Return why a task has failed or was cancelled, or ""."""
    reasons = {"dead": task.last_error, "cancelled": task.cancel_reason}
    return redact(reasons.get(task.state) or "")


def ask_user(question_id: str) -> str:
    """Tell an agent what to do with a question that is meant for its user."""
    return (
        f"Show the question to the user, who can answer it with `tessera answer {question_id}` or in "
        "`tessera top`. Do not answer it, and do not run that command yourself."
    )


def task_id_of(identity: list[Any]) -> str:
    """Derive a task's id from a call's arguments, so that repeating the call adds no second task."""
    return DELEGATED_PREFIX + hashlib.sha256(msgspec.json.encode(identity)).hexdigest()[:12]


def title_of(text: str) -> str:
    """Return the title of a delegated task, whose text must not be blank."""
    return shortened(text.strip().splitlines()[0], TITLE_CHARS_MAX)
