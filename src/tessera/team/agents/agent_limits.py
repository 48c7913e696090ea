"""Stop agents from claiming tasks after a provider's usage limit, a spent budget or repeated failures.

`AgentLimits` makes the decision for a worker. Usage limits and queues' budgets are tracked in the store, so
they apply to every worker that shares it.

To continue after a spent budget or repeated failures, a worker asks a person. A question's `subject` is a
dict that identifies the budget. An `Allowance` is the set of budgets that cover a login, and a `Share` is the
part of them that one run may spend.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial
from typing import Any, Final

from tessera import models
from tessera.changes.names import LIMITS_QUEUE
from tessera.core import account_errors, retries
from tessera.core.account_errors import AccountError
from tessera.core.error_causes import cause_of, error_summary
from tessera.core.errors import Forbidden, InvalidState, NotFound, ScopeDenied, TesseraError
from tessera.core.limits import DAY_SECONDS, SECOND_US, TITLE_CHARS_MAX, WORKER_PAUSE_SECONDS_MAX
from tessera.core.paging import all_pages
from tessera.core.purposes import Subject
from tessera.core.runtime import Runtime
from tessera.core.timestamps import instant_us, rfc3339
from tessera.library import Tessera
from tessera.repository import transcript
from tessera.repository.config import Budget
from tessera.repository.permissions.rules import ALLOW, ANSWER_SCHEMA
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.agents.budgets import queue_budgets, reached_limit
from tessera.team.agents.daily_budget import Allowance, Share, is_subscription
from tessera.team.agents.launching.choices import Choice, choices_of

POLL_SECONDS: Final = 1.0  # how long a decision is reused, unless the worker polls more often
_ACCOUNT_PREFIX: Final = "account:"
QUEUE: Final = LIMITS_QUEUE
_KIND: Final = "budget"
FAILURES_PREFIX: Final = "failures:"  # begins the ids of tasks that ask about repeated failures
SLOW_AFTER_TASKS: Final = 3
STOP_AFTER_TASKS: Final = 5
BACKOFF_SECONDS: Final = 2  # doubles with each further task
ERROR_CHARS_SHOWN: Final = 300
OUTAGE_REASON: Final = "provider outage"  # begins the reason of an account's pause
RETRYING: Final = "the provider is unavailable; the agent program is retrying"


class AgentLimits:
    """Decides which queues a worker may claim from, given LLM usage limits, budgets and failures.

    Attributes:
        queues: All of the worker's queues.
        choices: The agent programs and models that the worker may use, in order of preference.
        accounts: Tracks which LLM provider accounts are paused.
    """

    def __init__(
        self, store: Tessera, spec: WorkerSpec, say: Callable[[str], object], runtime: Runtime
    ) -> None:
        assert spec.agents is not None
        self.queues = list(spec.queues)
        self.choices = choices_of(spec.agents, spec.argv)
        self.accounts = Accounts(store, say, runtime)
        self._runtime = runtime
        self._approvals = LimitApprovals(store, spec.name, say, runtime)
        self._failures = FailureStreak(self._approvals, runtime)
        self._allowance = cache(
            lambda choice: Allowance.of(
                spec, store, runtime, is_included=is_subscription(choice.name, choice.model)
            )
        )
        self._is_capped = spec.agents.program is not None and not spec.agents.live
        self._poll_seconds = min(POLL_SECONDS, spec.poll_seconds)
        self._lock = asyncio.Lock()
        self._open_queues: list[str] = []
        self._valid_until_us = 0
        self._generation = 0  # detects an invalidation during a poll

    async def may_claim(self) -> float | list[str]:
        """Return the queues from which a task may be claimed, or the seconds to wait if there are none."""
        async with self._lock:  # the agents of one worker share a poll
            if self._runtime.elapsed_us() >= self._valid_until_us:
                generation = self._generation
                self._open_queues = await asyncio.to_thread(self._poll)
                if generation == self._generation:
                    self._valid_until_us = self._runtime.elapsed_us() + int(self._poll_seconds * SECOND_US)
        return self._open_queues or self._poll_seconds

    def invalidate(self) -> None:
        """Discard the cached result of `may_claim`. Call this after an agent spends money or tokens."""
        self._generation += 1
        self._valid_until_us = 0

    def share(self, queue: str, choice: Choice) -> Share | None:
        """Return what an agent may spend on a task of `queue`. Without room, ask for more and return None."""
        allowance = self._allowance(choice)
        if not self._approvals.may_start(allowance, queue, has_work=True):
            return None
        share = Share(allowance, queue, choice.name if self._is_capped else None, can_resume=True)
        if share.usd == 0:  # another agent was faster
            share.close()
            return None
        return share

    def has_fallback(self, scope: str, choices: Sequence[Choice]) -> bool:
        """Return True if one of `choices` could take over now from the account or model `scope`."""
        paused = self.accounts.paused()
        return any(scope not in choice.scopes and not choice.wait_seconds(paused) for choice in choices)

    def failed(self, task_id: str, error: str) -> None:
        """Record a failed attempt."""
        self._failures.add(task_id, error)

    def succeeded(self) -> None:
        """Record a completed task, which resets the count of consecutive failures."""
        self._failures.reset()

    def _poll(self) -> list[str]:
        paused = self.accounts.paused()
        choice = next((option for option in self.choices if not option.wait_seconds(paused)), None)
        if choice is None or self._failures.blocks_claims():
            return []
        return [queue for queue in self.queues if self._approvals.may_start(self._allowance(choice), queue)]


class Accounts:
    """Pauses LLM provider accounts and reports which are paused. Pauses apply to all workers."""

    def __init__(self, store: Tessera, say: Callable[[str], object], runtime: Runtime) -> None:
        self._store = store
        self._say = say
        self._outages = retries.OutageBackoff()
        self._runtime = runtime
        self._own_pauses: dict[str, int] = {}  # used if the API key cannot access the shared pauses

    def paused(self) -> dict[str, float]:
        """Return the accounts that are paused now, each with the seconds until its pause ends."""
        try:
            pauses = {account: end_us for account, (end_us, _) in account_pauses(self._store).items()}
        except (Forbidden, NotFound):
            pauses = dict(self._own_pauses)
        now_us = self._runtime.now_us()
        return {
            account: (end_us - now_us) / SECOND_US for account, end_us in pauses.items() if end_us > now_us
        }

    def pause_after(self, error: AccountError | None, task_id: str, choice: Choice, agent: str) -> float:
        """Pause the account of `choice` after `agent` has failed, or only its model, and report it.

        Return the pause in seconds. It is 0 if the failure counts against the task: `error` is None, or the
        task has met outages for hours.
        """
        if error is None:
            self._outages.reset(task_id)
            return 0
        now_us = self._runtime.now_us()
        reason = transcript.current().redact(error.advice(agent) if error.remedy else error.message)
        state = "has reached its account's usage limit" if error.kind == "limit" else "is paused"
        seconds = account_errors.UNKNOWN_RESET_SECONDS
        if error.kind == "outage":
            seconds = self._outages.next_seconds(task_id)
            reason = f"{OUTAGE_REASON}: {reason}"
        elif reset_us := error.reset_us(now_us):
            seconds = (reset_us - now_us) / SECOND_US
        scope = choice.scope_of(error)
        if error.is_for_model:
            reason += "\nAgents with other models continue."
        reason += f"\nTo end the pause sooner, run: {end_command(scope)}"
        if seconds and self.pause(scope, seconds, reason):
            until = rfc3339(now_us + round(seconds * SECOND_US))[:16]
            self._say(
                f"{agent} {state}: {reason}\n"
                f"It takes no tasks until {until} UTC. This does not count as a failure."
            )
        return seconds

    def pause(self, account: str, seconds: float, reason: str) -> bool:
        """Pause an account for `seconds`. Return True if it was not already paused.

        An existing pause is never shortened.
        """
        remaining = self.paused().get(account, 0)
        if remaining >= seconds:
            return False
        self._own_pauses[account] = self._runtime.now_us() + int(seconds * SECOND_US)
        pause = partial(self._store.pause_starts, QUEUE, resource=_ACCOUNT_PREFIX + account, reason=reason)
        with suppress(TesseraError):  # on an error, the pause applies only to this worker
            try:
                pause(seconds)
            except ScopeDenied:  # a worker's key may only pause briefly; the limit is then detected again
                pause(WORKER_PAUSE_SECONDS_MAX)
        return not remaining


def end_command(account: str) -> str:
    """Return the command that ends an account's pause."""
    return f"tessera limits pause {QUEUE} 0 --resource {shlex.quote(_ACCOUNT_PREFIX + account)}"


def account_pauses(store: Tessera) -> dict[str, tuple[int, str]]:
    """Map each paused LLM provider account to the time when agents may use it again, and the reason.

    Times are in microseconds since the epoch, and may be in the past.
    """
    used = [usage for page in all_pages(store.limits, QUEUE) for usage in page.used]
    return {
        limit.resource.removeprefix(_ACCOUNT_PREFIX): (instant_us(limit.paused_until), limit.reason or "")
        for limit in used
        if limit.resource and limit.paused_until
    }


class LimitApprovals:
    """Asks a person whether agents may continue when they exceed a budget or keep failing.

    Workers that need the same approval share one question.

    Only tasks can ask questions, so each question gets a task in the `agent-limits` queue. That task is
    parked (waiting for input) until a person answers.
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
        queue_limits = allowance.of_queue(queue)
        if not (
            self._is_within(queue, queue_limits, has_work)
            and self._is_within_day(allowance, queue, queue_limits, has_work)
        ):
            self._within_budget.discard(queue)
            return False
        self._withdraw_obsolete(queue, allowance)
        return allowance.share_usd(queue, allowance.ledger.read(), queue_limits) > 0

    def may_spend(self, queue: str, budget: Budget, *, has_work: bool = False) -> bool:
        """Like `may_start`, for a worker without a repository."""
        if not self._is_within(queue, queue_budgets(self._store, queue, budget), has_work):
            self._within_budget.discard(queue)
            return False
        self._withdraw_obsolete(queue, None)
        return True

    def _is_within(self, queue: str, queue_limits: Mapping[str, models.Budget], has_work: bool) -> bool:
        """Return True if none of a queue's own budgets is spent. Otherwise ask a person for more."""
        for period, state in queue_limits.items():
            if limit := reached_limit(state):
                day = rfc3339(self._runtime.now_us())[:10] if period == "day" else None
                self._ask_for_more(queue, day, limit, has_work)
                return False
        return True

    def _is_within_day(
        self, allowance: Allowance, queue: str, queue_limits: Mapping[str, models.Budget], has_work: bool
    ) -> bool:
        """Return True if the repository's daily budget has room. Otherwise ask a person for more.

        Once they approve, the ledger grants what was spent so far, so that the budget starts again.
        """
        ledger = allowance.ledger
        day = ledger.read()
        state = allowance.of_day(day, queue_limits)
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
                state = allowance.of_day(latest, queue_limits)
                if reached_limit(state) == limit:  # otherwise another worker was first
                    if limit["unit"] == "USD":
                        latest.granted_usd = state.spent_usd
                    else:
                        latest.granted_tokens = state.spent_tokens
            return self._is_within_day(allowance, queue, queue_limits, has_work)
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
            # This id is taken by a withdrawn question or another queue's task, so ask under a new one.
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
            for question in self._store.questions(queue=QUEUE, open=True).questions:
                is_about_own_failures = (question.purpose, question.asked_by) == ("failures", self.worker)
                is_daily = allowance is not None and allowance.is_held_by(question.subject)
                if is_about_own_failures or is_daily or question.subject.get("queue") == queue:
                    with suppress(InvalidState):  # another worker answered first
                        self._store.answer(question.question_id, None, withdraw=True)
            self._process_queue()

    def _enqueue(self, task_id: str, text: str, subject: Subject) -> None:
        expiry: dict[str, Any] = {}
        if day := subject.get("day"):
            midnight_us = instant_us(f"{day}T00:00:00Z") + DAY_SECONDS * SECOND_US
            expiry["cancel_after_seconds"] = max(1.0, (midnight_us - self._runtime.now_us()) / SECOND_US)
        title = " ".join(text.split())[:TITLE_CHARS_MAX]
        brief = {"question": text, "day": day, "subject": subject}
        # The question is about every agent, so it must not inherit one task's labels.
        self._store.enqueue(
            queue=QUEUE, kind=_KIND, brief=brief, task_id=task_id, title=title, labels={}, **expiry
        )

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


class FailureStreak:
    """Slows down and then stops a worker when task after task fails with the same error.

    Such failures are unlikely to be the tasks' fault. If the worker kept going, every task in the queue would
    run out of retries.
    """

    def __init__(self, approvals: LimitApprovals, runtime: Runtime) -> None:
        self._approvals = approvals
        self._runtime = runtime
        self._tasks: set[str] = set()
        self._error = ""
        self._backoff_until_us = 0
        self._question: str | None = None  # the id of the task that asks a person for approval to continue

    def add(self, task_id: str, error: str) -> None:
        """Record that a task failed with `error`. A different cause of failure restarts the count."""
        if cause_of(error) != cause_of(self._error):
            self._tasks.clear()
        self._error = error
        self._tasks.add(task_id)
        if len(self._tasks) >= STOP_AFTER_TASKS:
            self._question = self._question or self._runtime.new_id(FAILURES_PREFIX)
        elif (doublings := len(self._tasks) - SLOW_AFTER_TASKS) >= 0:
            self._backoff_until_us = self._runtime.elapsed_us() + BACKOFF_SECONDS * 2**doublings * SECOND_US

    def reset(self) -> None:
        """Reset the count of consecutive failures."""
        self._tasks.clear()

    def blocks_claims(self) -> bool:
        """Return True if the worker must not claim tasks now, because too many have failed in a row.

        After 3 failures the worker backs off briefly. After 5 failures, this method posts a question that
        asks a person whether to continue, and returns True until they agree.
        """
        if self._question is not None:
            text = (
                f"May the agents of {self._approvals.worker} continue? {STOP_AFTER_TASKS} tasks in a row have"
                f" failed with: {error_summary(self._error)[:ERROR_CHARS_SHOWN]}"
            )
            with suppress(Forbidden, NotFound):  # this API key cannot ask questions
                if not self._approvals.is_allowed(self._question, text, {}):
                    return True
            self._question = None
            self.reset()
        return self._runtime.elapsed_us() < self._backoff_until_us
