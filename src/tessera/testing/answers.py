"""Scripted answers to the questions that tasks ask in a test."""

from __future__ import annotations

import inspect
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from enum import Enum
from typing import Any, Final

from tessera import models
from tessera.core.documents.plain_json import plain_json
from tessera.core.errors import InvalidRequest
from tessera.core.limits import PAGE_MAX
from tessera.durable.waits.kinds import REJECTED
from tessera.library import Tessera

Approvals = Sequence[Any] | Mapping[str, Any] | Callable[[str], Any]


class _Special(Enum):
    TIMEOUT = "TIMEOUT"


TIMEOUT: Final = _Special.TIMEOUT  # in place of an answer: let the question time out


class Answers:
    """Gives scripted answers to the questions that tasks ask in a test.

    `script` is the `approvals` argument of `run_task`. `questions` lists what the tasks asked, in order.
    """

    def __init__(self, store: Tessera, script: Approvals) -> None:
        if isinstance(script, str) or not (callable(script) or isinstance(script, Sequence | Mapping)):
            raise TypeError(f"`approvals` must be a list, dict or function; write approvals=[{script!r}]")
        self.questions: list[str] = []
        self._store = store
        self._script = script
        self._remaining = deque(script if isinstance(script, Sequence) else ())
        self._handled: set[str] = set()  # the ids of questions
        self._given: dict[tuple[str, str], Any] = {}  # by task and question

    async def answer(self, task: models.TaskView) -> None:
        """Answer the first question that `task` waits for and that the test does not let time out."""
        for asked in self._store.questions(task.task_id, open=True, limit=PAGE_MAX).questions:
            if asked.park is not None and asked.question_id not in self._handled:
                self._handled.add(asked.question_id)
                if await self._answer(task, asked.question, asked.park):
                    return

    async def _answer(self, task: models.TaskView, question: str, park: int) -> bool:
        text, is_repeated, _ = question.partition(REJECTED)
        if is_repeated:
            raise AssertionError(
                f"task {task.kind} rejected the test's answer {self._given[task.task_id, text]!r} and asked "
                f"again; correct the answer in `approvals`. The question: {question}"
            )
        self.questions.append(question)
        answer = self._next(task.kind, question)
        answer = self._given[task.task_id, text] = await answer if inspect.isawaitable(answer) else answer
        if answer is TIMEOUT:
            if task.resume_at is None and not task.pending_children:
                raise AssertionError(
                    f"the test answers {question!r} with TIMEOUT, but the question has no timeout and would "
                    "wait forever. Give the question a timeout, or replace TIMEOUT with a real answer"
                )
            return False
        try:
            self._store.resume(task.task_id, plain_json(answer), park=park)
        except InvalidRequest as error:
            raise AssertionError(
                f"{answer!r} is not a valid answer to {question!r}: {error.detail}"
            ) from None
        return True

    def _next(self, kind: str, question: str) -> Any:
        script = self._script
        if isinstance(script, Mapping):
            if matching := [part for part in script if part in question]:
                return script[max(matching, key=len)]
        elif callable(script):
            return script(question)
        elif self._remaining:
            return self._remaining.popleft()
        raise AssertionError(
            f"task {kind} asked {question!r}, but the test has no answer for it. Add one to `approvals`, or "
            "add tessera.testing.TIMEOUT to let the question time out"
        )
