"""Ask a person whether agents may continue after they exceed a budget or keep failing.

Only tasks can ask questions, so each question gets its own task in the `agent-limits` queue. That task is
parked (waiting for input) until a person answers.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from tessera import models
from tessera.changes.names import LIMITS_QUEUE
from tessera.core.errors import Forbidden, InvalidState, NotFound, ScopeDenied
from tessera.core.limits import DAY_SECONDS, SECOND_US, TITLE_CHARS_MAX
from tessera.core.purposes import Subject
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import instant_us, rfc3339
from tessera.library import Tessera
from tessera.repository.config import Budget
from tessera.repository.permissions.rules import ALLOW, ANSWER_SCHEMA
from tessera.team.agents.budgets import queue_budgets, reached_limit
from tessera.team.agents.daily_budget import Allowance

QUEUE: Final = LIMITS_QUEUE
_KIND: Final = "budget"


class LimitApprovals:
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

    def may_start(self, allowance: Allowance, queue: str, *, has_work: bool = False) -> bool:
        """Return True if an agent of `queue` can get a share. If a budget is spent, ask for more.

        The question is posted only if the queue has ready tasks or `has_work` is True.
        """
        own = allowance.of_queue(queue)
        if not (
            self._is_within(queue, own, has_work) and self._is_within_day(allowance, queue, own, has_work)
        ):
            self._within_budget.discard(queue)
            return False
        self._withdraw_obsolete(queue, allowance)
        return allowance.share_usd(queue, allowance.ledger.read(), own) > 0

    def may_spend(self, queue: str, budget: Budget, *, has_work: bool = False) -> bool:
        """Like `may_start`, for a worker without a repository."""
        if not self._is_within(queue, queue_budgets(self._store, queue, budget), has_work):
            self._within_budget.discard(queue)
            return False
        self._withdraw_obsolete(queue, None)
        return True

    def _is_within(self, queue: str, own: Mapping[str, models.Budget], has_work: bool) -> bool:
        for period, state in own.items():
            if limit := reached_limit(state):
                day = rfc3339(self._runtime.now_us())[:10] if period == "day" else None
                self._ask_for_more(queue, day, limit, has_work)
                return False
        return True

    def _is_within_day(
        self, allowance: Allowance, queue: str, own: Mapping[str, models.Budget], has_work: bool
    ) -> bool:
        """Check the repository's daily budget, and enter an approval in its ledger."""
        ledger = allowance.ledger
        day = ledger.read()
        state = allowance.of_day(day, own)
        if (limit := reached_limit(state)) is None:
            return True
        prices = " at list prices" if limit["unit"] == "USD" and state.spent_usd > day.usd else ""
        if self.is_allowed(
            f"daily:{ledger.id}:{day.date}:{limit['exceeded']}-{limit['unit']}",
            f"May this repository's agents use more than {limit['exceeded']} {limit['unit']}{prices} on"
            f" {day.date} (UTC)? To change the daily budget, edit [budget] in swarm.toml.",
            {"scope": "repository", "repository": ledger.id, "day": day.date, **limit},
            None if has_work else queue,
        ):
            with ledger.changing() as latest:
                state = allowance.of_day(latest, own)
                if reached_limit(state) == limit:  # otherwise another worker was first
                    latest.granted_usd = state.spent_usd if limit["unit"] == "USD" else latest.granted_usd
                    latest.granted_tokens = (
                        state.spent_tokens if limit["unit"] != "USD" else latest.granted_tokens
                    )
            return self._is_within_day(allowance, queue, own, has_work)
        return False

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

    def _withdraw_obsolete(self, queue: str, allowance: Allowance | None) -> None:
        """Once a queue has room again, withdraw its budgets' questions, and this worker's about failures.

        Withdrawing approves nothing. If the approval is needed later, the question is asked again.
        """
        if queue in self._within_budget:
            return
        self._within_budget.add(queue)
        with suppress(Forbidden, NotFound):
            for asked in self._store.questions(queue=QUEUE, open=True).questions:
                is_own = (asked.purpose, asked.asked_by) == ("failures", self.worker)
                is_daily = allowance is not None and allowance.is_held_by(asked.subject)
                if is_own or is_daily or asked.subject.get("queue") == queue:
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
            subject = lease.brief.get("subject") or {}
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
