"""Decide an agent's permission requests: by rules, by people's earlier answers, or by asking a person.

The worker keeps its lease while it waits, so after a quick answer the agent simply continues its turn. If no
answer arrives in time, the agent is stopped and the task is parked (waiting for input) with the same
question. A later answer resumes the conversation under a new lease.

Approvals are looked up by the subject of their question, so an answer allows only what the person read. An
agent must not be able to approve its own requests: its tools can neither ask nor answer such questions, and
approvals are never read from data that it can write, such as the task's saved state.

The answer "always" is a standing approval, which also covers later tasks of the same queue. It lasts until
the task that asked is deleted, or the user revokes it. An answer cannot be changed, so a note records that.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, InvalidRequest, NotFound, ScopeDenied, TesseraError
from tessera.core.limits import PAGE_MAX, REASON_BYTES_MAX
from tessera.core.paging import all_pages
from tessera.core.purposes import Subject
from tessera.landing.lifecycle.team_tasks import is_held
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.repository import transcript
from tessera.repository.git.worktree import Worktree
from tessera.repository.permissions.rules import ALLOW, ALWAYS, REFUSE, Request, Rules
from tessera.worker import Context

POLL_SECONDS: Final = 0.25
_UNREADABLE: Final = (Forbidden, NotFound, ScopeDenied)  # removed by retention, or hidden from this key


class Asker:
    """Allows or refuses an agent's permission requests, using rules or by asking a person.

    Call `decide` for one request at a time.

    Attributes:
        pending: The request that a person must answer before the agent can continue, or None.
    """

    def __init__(
        self,
        context: Context,
        worktree: Worktree,
        long_requests: Path,
        rules: Rules,
        mode_rules: Rules | None,
        approvals: Approvals,
        wait_seconds: float,
        announce: Callable[[Request], object],
    ) -> None:
        """Set up the handling of an agent's permission requests for one lease of a task.

        Args:
            context: The task's handler context.
            worktree: The agent's worktree.
            long_requests: The directory for requests that are too long to show in a question.
            rules: What the agent may do without asking.
            mode_rules: Stricter rules for a read-only mode such as `plan`, or None. They apply until the
                agent is allowed to leave that mode.
            approvals: The answers that people have already given for this task.
            wait_seconds: How long to wait for a person's answer.
            announce: Called with each request that a person is asked about.
        """
        self._context = context
        self._worktree = worktree
        self._long_requests = long_requests
        self._rules = rules
        self._mode_rules = mode_rules
        self._approvals = approvals
        self._wait_seconds = wait_seconds
        self._announce = announce
        self._question: Question | None = None  # about `pending`, if it was asked under this lease
        self.pending: Request | None = None

    async def decide(self, request: Request) -> str | None:
        """Return `ALLOW` or `REFUSE` for a permission request, asking a person if necessary.

        If no answer arrives in time, store the request in `pending` and return None.
        """
        rules = self._mode_rules or self._rules
        worktree = self._worktree
        is_allowed = await asyncio.to_thread(
            rules.allow, request, str(worktree.path), worktree.agent.attachments
        )
        leaves_mode = request.kind == "switch_mode"
        if not is_allowed:
            request = await asyncio.to_thread(self._fitted, request)
        decision = None
        self._question = None
        with suppress(TesseraError):  # the worker retries when it parks the task
            decision = await asyncio.to_thread(self._earlier_decision, request, is_allowed)
            if decision is None and self._wait_seconds:
                self.pending = request  # also if the wait is cancelled
                decision = await self._ask(request)
        if leaves_mode and decision == ALLOW:
            self._mode_rules = None
        self.pending = request if decision is None else None
        return decision

    def was_just_answered(self) -> bool:
        """Return True if a person has now answered the permission request that timed out.

        This makes a blocking query to the store.
        """
        with suppress(TesseraError):
            return self._question is not None and self._context.answer_to(self._question) is not None
        return False

    def _fitted(self, request: Request) -> Request:
        """Return `request`, shortened if necessary to fit in a question.

        An oversized request is written to a file, and the returned request asks the person to read that file.
        """
        text = request.question.encode()
        if len(text) <= REASON_BYTES_MAX:
            return request
        file = self._long_requests / f"{hashlib.sha256(text).hexdigest()}.txt"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(text + b"\n")
        what = f"The request is too long to show here. Read it in {file}"
        return Request("other", what, is_complete=request.is_complete)

    def _earlier_decision(self, request: Request, is_allowed: bool) -> str | None:
        """Decide without asking: by earlier answers, and by whether the rules allow the request."""
        if is_allowed:
            return self._approvals.decision(request) or ALLOW
        if not request.is_complete:
            return None
        self._approvals.refresh()
        if decision := self._approvals.decision(request):
            return decision
        context = self._context
        return ALLOW if standing_approvals(context.store, context.lease.queue, request.subject) else None

    async def _ask(self, request: Request) -> str | None:
        self._context.progress("waiting for an answer")
        question = self._question = await asyncio.to_thread(self._open_question, request)
        with suppress(TimeoutError):
            async with asyncio.timeout(self._wait_seconds):
                while not (answered := await asyncio.to_thread(self._context.answer_to, question)):
                    await asyncio.sleep(POLL_SECONDS)
            if await asyncio.to_thread(is_held, self._context):
                self._context.progress("working")
                return ALLOW if answered.answer in (ALLOW, ALWAYS) else REFUSE
        return None

    def _open_question(self, request: Request) -> Question:
        """Ask a person whether to grant an agent's permission `request`, and return the question.

        If the task already has the same question open, for example from a worker that was killed, reuse it.
        """
        store = self._context.store
        task_id = self._context.lease.task_id
        for question in store.questions(task_id, open=True, limit=PAGE_MAX).questions:
            # If the description is incomplete, the same subject may stand for a different action.
            is_same = question.purpose == request.purpose and question.subject == request.subject
            if is_same and request.is_complete:
                return question
        transcript.of(self._context).flush()  # so that the question follows what has led to it
        question = self._context.ask(
            request.question,
            answer_schema=request.answer_schema,
            purpose=request.purpose,
            subject=request.subject,
        )
        self._announce(request)
        return question


class Approvals:
    """The answers that people have given to one task's permission and spending requests.

    The constructor and `refresh` query the store. A task created by a requeue inherits the original task's
    granted permissions, but not its refusals or spending approvals. Requests from before `since` belong to
    another round or phase, and do not count.
    """

    def __init__(self, store: Tessera, task_id: str, since: str = "") -> None:
        self._store = store
        self._since = since
        self._task_id = task_id
        self._inherited = [
            question for other in _predecessors(store, task_id) for question in _allowed(store, other)
        ]
        self.refresh()

    def refresh(self) -> None:
        """Reload the answers to this task's questions from the store."""
        self._decided = self._inherited + _decided(self._store, self._task_id)

    def decision(self, request: Request) -> str | None:
        """Return the latest answer to `request` (`ALLOW` or `REFUSE`), or None if it has no answer."""
        wanted = request.purpose, request.subject
        for question in reversed(self._decided):
            if (question.purpose, question.subject) == wanted and question.asked_at >= self._since:
                return REFUSE if question.answer == REFUSE else ALLOW
        return None


def _predecessors(store: Tessera, task_id: str) -> Iterator[str]:
    with suppress(*_UNREADABLE):
        while (earlier := store.task(task_id).requeued_from) is not None:
            task_id = earlier
            yield task_id


def _allowed(store: Tessera, task_id: str) -> list[Question]:
    """Return a task's permission requests whose latest answer allows them."""
    with suppress(*_UNREADABLE):
        latest = {
            json_text(question.subject): question
            for question in _decided(store, task_id)
            if question.purpose == "permission"
        }
        return [question for question in latest.values() if question.answer != REFUSE]
    return []


def _decided(store: Tessera, task_id: str) -> list[Question]:
    """Return the questions of a task that a person has allowed or refused, oldest first."""
    pages = all_pages(store.questions, task_id, limit=PAGE_MAX)
    return [
        question
        for page in pages
        for question in page.questions
        if question.answer in (ALLOW, ALWAYS, REFUSE)
    ]


def standing_approvals(
    store: Tessera, queue: str | None = None, subject: Subject | None = None
) -> list[Question]:
    """Return the permission questions that were answered with "always" and have not been revoked.

    If `subject` is given, return only the questions with exactly that subject.
    """
    return [
        question
        for page in all_pages(store.questions, queue=queue, limit=PAGE_MAX)
        for question in page.questions
        if (question.purpose, question.answer) == ("permission", ALWAYS)
        and subject in (None, question.subject)
        and not _is_revoked(store, question)
    ]


def revoke(store: Tessera, question_id: str) -> list[Question]:
    """Revoke a standing approval, which a person gave by answering "always" to a permission request.

    Identical approvals in the same queue are revoked too. Return the questions whose answers were revoked.
    """
    approval = store.question(question_id)
    if (approval.purpose, approval.answer) != ("permission", ALWAYS):
        raise InvalidRequest(
            f'nothing to revoke: question {question_id} was not answered with "{ALWAYS}".'
            " To list the approvals that you can revoke, run `tessera questions always`"
        )
    revoked = standing_approvals(store, approval.queue, approval.subject)
    for question in revoked:
        text = f'The answer "always" to question {question.question_id} is revoked.'
        store.note(text, question.task_id, kind="revocation", subject=question.question_id)
    return revoked


def _is_revoked(store: Tessera, question: Question) -> bool:
    pages = all_pages(store.notes, question.task_id, limit=PAGE_MAX)
    return any(
        (note.kind, note.subject) == ("revocation", question.question_id)
        for page in pages
        for note in page.notes
    )
