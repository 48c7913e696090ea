"""Ask a person whether agents may continue after they exceed a budget or keep failing.

Only tasks can ask questions, so each question gets its own task in the `agent-limits` queue. That task is
parked (waiting for input) until a person answers.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from tessera.core.errors import Forbidden, InvalidState, NotFound, ScopeDenied
from tessera.core.limits import DAY_SECONDS, SECOND_US, TITLE_CHARS_MAX
from tessera.core.runtime import Runtime
from tessera.core.timestamps import instant_us
from tessera.library import Tessera
from tessera.queue.models import Question
from tessera.swarm.permissions.rules import ALLOW, ANSWER_SCHEMA

QUEUE: Final = "agent-limits"  # also holds the pauses of accounts
_KIND: Final = "budget"
_WITHDRAWN: Final = "Tessera (no longer needed)"  # the author of an answer that approves nothing


class Approvals:
    """Asks a person whether agents may continue when they exceed a budget or keep failing.

    Workers that need the same approval share one question.
    """

    def __init__(self, store: Tessera, worker: str, say: Callable[[str], object], runtime: Runtime) -> None:
        """Create the `agent-limits` queue, unless it exists or the API key is not allowed to."""
        self.worker = worker
        self._store = store
        self._say = say
        self._runtime = runtime
        with suppress(Forbidden, ScopeDenied):
            if QUEUE not in {queue.name for queue in store.queues()}:
                store.define_queue(QUEUE)

    def is_allowed(self, task_id: str, text: str, queue: str | None = None, day: str | None = None) -> bool:
        """Poll for a person's approval, posting the question `text` on the first call.

        Return True once they have approved, and False until then.

        Args:
            task_id: Identifies the question. Only tasks can ask questions, so a task with this id is created.
            text: The question.
            queue: If given, ask only if this queue has ready tasks.
            day: If given (`YYYY-MM-DD`), withdraw the question when this UTC day ends.
        """
        try:
            questions = self._store.questions(task_id).questions
        except NotFound:
            if queue is not None and not self._store.backlog(queue).ready:
                return False
            self._enqueue(task_id, text, day)
            questions = []
        if questions and (questions[0].answered_by == _WITHDRAWN or questions[0].queue != QUEUE):
            return self.is_allowed(_next_id(task_id), text, queue, day)
        answer = questions[0].answer if questions else None
        if not questions or answer is not None:
            self._process_queue()
        return bool(answer == ALLOW)

    def close(self, is_obsolete: Callable[[Question], bool]) -> None:
        """Withdraw the open questions for which `is_obsolete` returns True.

        Withdrawing approves nothing. If the approval is needed later, the question is asked again.
        """
        with suppress(Forbidden, NotFound):
            for question in filter(is_obsolete, self._store.questions(queue=QUEUE, open=True).questions):
                with suppress(InvalidState):  # another worker answered first
                    self._store.answer(question.question_id, ALLOW, worker=_WITHDRAWN)
            self._process_queue()

    def _enqueue(self, task_id: str, text: str, day: str | None) -> None:
        expiry: dict[str, Any] = {}
        if day is not None:
            midnight_us = instant_us(f"{day}T00:00:00Z") + DAY_SECONDS * SECOND_US
            expiry["cancel_after_seconds"] = max(1.0, (midnight_us - self._runtime.now_us()) / SECOND_US)
        title = " ".join(text.split())[:TITLE_CHARS_MAX]
        brief = {"question": text, "day": day}
        self._store.enqueue(queue=QUEUE, kind=_KIND, brief=brief, task_id=task_id, title=title, **expiry)

    def _process_queue(self) -> None:
        """Process the tasks in the `agent-limits` queue, which each carry one question for a person.

        If a task's question has been answered, complete the task. Otherwise, ask the question.
        """
        while lease := self._store.claim(QUEUE, self.worker, [_KIND]):
            if lease.inputs:
                answer = lease.inputs[-1].input
                self._store.submit(lease.task_id, lease.fencing_token, answer, f"answered:{lease.task_id}")
                continue
            text = lease.brief["question"]
            self._store.park(lease.task_id, lease.fencing_token, text, input_schema=ANSWER_SCHEMA)
            (question,) = self._store.questions(lease.task_id).questions
            or_until = "the next day, or until " if lease.brief.get("day") else ""
            self._say(
                f"{text}\nNothing more is claimed until {or_until}you answer:"
                f" tessera questions answer {question.question_id} '\"{ALLOW}\"'"
            )


def _next_id(task_id: str) -> str:
    """Increment the numeric suffix of a task id: `ID` becomes `ID:2`, and `ID:2` becomes `ID:3`."""
    stem, _, number = task_id.rpartition(":")
    return f"{stem}:{int(number) + 1}" if number.isdigit() else f"{task_id}:2"
