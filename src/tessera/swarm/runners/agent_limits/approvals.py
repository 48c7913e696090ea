"""Ask a person whether agents may continue after they exceed a budget or keep failing.

Only tasks can ask questions, so each question gets its own task in the `agent-limits` queue. That task is
parked (waiting for input) until a person answers.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from tessera.core import old_markers
from tessera.core.errors import Forbidden, InvalidState, NotFound, ScopeDenied
from tessera.core.limits import DAY_SECONDS, SECOND_US, TITLE_CHARS_MAX
from tessera.core.purposes import Subject
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import instant_us, rfc3339
from tessera.features.user_tasks.names import LIMITS_QUEUE
from tessera.library import Tessera
from tessera.swarm.config import Budget
from tessera.swarm.permissions.rules import ALLOW, ANSWER_SCHEMA
from tessera.swarm.runners.costs.spending import reached_limit

QUEUE: Final = LIMITS_QUEUE
_KIND: Final = "budget"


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
        self._within_budget: set[str] = set()  # queues, as of their last check
        with suppress(Forbidden, ScopeDenied):
            if QUEUE not in {queue.name for queue in store.queues()}:
                store.define_queue(QUEUE)

    def may_spend(self, queue: str, budget: Budget, *, has_work: bool = False) -> bool:
        """Return True if a queue is within its budget. Otherwise ask for more, without waiting.

        The question is posted only if the queue has ready tasks or `has_work` is True.
        """
        today = rfc3339(self._runtime.now_us())[:10]
        for period, day, usd, tokens in (
            ("day", today, budget.day_usd, budget.day_tokens),
            ("total", None, budget.usd, budget.tokens),
        ):
            state = (usd or tokens) and self._store.check_budget(
                "queue", queue, period=period, usd=usd, tokens=tokens
            )
            if state and (limit := reached_limit(state)):
                self._within_budget.discard(queue)
                self._ask_for_more(queue, day, limit, has_work)
                return False
        if queue not in self._within_budget:
            self._withdraw_obsolete(queue)
            self._within_budget.add(queue)
        return True

    def is_allowed(self, task_id: str, text: str, subject: Subject, queue: str | None = None) -> bool:
        """Poll for a person's approval, posting the question `text` on the first call.

        Return True once they have approved, and False until then.

        Args:
            task_id: Identifies the question. Only tasks can ask questions, so a task with this id is created.
            text: The question.
            subject: The budget that it is about, or empty for repeated failures. A question about a `day`
                is withdrawn when that day ends.
            queue: If given, ask only if this queue has ready tasks.
        """
        try:
            questions = self._store.questions(task_id).questions
        except NotFound:
            if queue is not None and not self._store.backlog(queue).ready:
                return False
            self._enqueue(task_id, text, subject)
            questions = []
        if questions and (questions[0].withdrawn_at or questions[0].queue != QUEUE):
            return self.is_allowed(_next_id(task_id), text, subject, queue)
        answer = questions[0].answer if questions else None
        if not questions or answer is not None:
            self._process_queue()
        return bool(answer == ALLOW)

    def _ask_for_more(self, queue: str, day: str | None, limit: Subject, has_work: bool) -> None:
        amount = limit["exceeded"]
        unit = limit["unit"]
        when = f"on {day} (UTC)" if day else "in total"
        self.is_allowed(
            f"budget:{queue}:{day or 'all'}:{amount}-{unit}",  # `check_budget` looks for this prefix
            f"May the agents of the queue {queue} use more than {amount} {unit} {when}?",
            {"scope": "queue", "queue": queue, **limit} | ({"day": day} if day else {}),
            None if has_work else queue,
        )

    def _withdraw_obsolete(self, queue: str) -> None:
        """Withdraw the questions about a queue's budget, and this worker's questions about repeated failures.

        Withdrawing approves nothing. If the approval is needed later, the question is asked again.
        """
        with suppress(Forbidden, NotFound):
            for asked in self._store.questions(queue=QUEUE, open=True).questions:
                if asked.subject.get("queue") == queue or (asked.purpose, asked.asked_by) == (
                    "failures",
                    self.worker,
                ):
                    with suppress(InvalidState):  # another worker answered first
                        self._store.answer(asked.question_id, None, withdraw=True)
            self._process_queue()

    def _enqueue(self, task_id: str, text: str, subject: Subject) -> None:
        expiry: dict[str, Any] = {}
        if day := subject.get("day"):
            midnight_us = instant_us(f"{day}T00:00:00Z") + DAY_SECONDS * SECOND_US
            expiry["cancel_after_seconds"] = max(1.0, (midnight_us - self._runtime.now_us()) / SECOND_US)
        title = " ".join(text.split())[:TITLE_CHARS_MAX]
        brief = {"question": text, "day": day, "subject": subject}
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
            subject = lease.brief.get("subject") or old_markers.question_in(text, ANSWER_SCHEMA)[1]
            self._store.park(
                lease.task_id,
                lease.fencing_token,
                text,
                input_schema=ANSWER_SCHEMA,
                purpose="budget" if subject else "failures",
                subject=subject,
            )
            (question,) = self._store.questions(lease.task_id).questions
            or_until = "the next day, or until " if lease.brief.get("day") else ""
            self._say(
                f"{text}\nNothing more is claimed until {or_until}you answer:"
                f" tessera answer {question.question_id} '\"{ALLOW}\"'"
            )


def _next_id(task_id: str) -> str:
    """Increment the numeric suffix of a task id: `ID` becomes `ID:2`, and `ID:2` becomes `ID:3`."""
    stem, _, number = task_id.rpartition(":")
    return f"{stem}:{int(number) + 1}" if number.isdigit() else f"{task_id}:2"
