"""What keeps agents from claiming: a budget that is used up, an account that has reached its limit, and one
failure after the other. The first two are in the store, so they count for every worker that shares it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from tessera.core.errors import Forbidden, InvalidState, NotFound, ScopeDenied, TesseraError
from tessera.core.limits import DAY_SECONDS, SECOND_US, TITLE_CHARS_MAX, WORKER_PAUSE_SECONDS_MAX
from tessera.core.runtime import Runtime
from tessera.core.timestamps import instant_us, rfc3339
from tessera.library import Tessera
from tessera.swarm.runners.permissions import ALLOW, ANSWER_SCHEMA
from tessera.swarm.runners.task_costs import TOKENS, USD, amount
from tessera.triage.causes import cause_of, error_summary

QUEUE: Final = "agent-limits"  # of the questions about budgets; the pauses of accounts are on it, too
ACCOUNT: Final = "account:"
BUDGET: Final = "budget"
FAILURES: Final = "failures"
LOOK_SECONDS: Final = 1.0  # between two looks of a worker
SLOW_AFTER_TASKS: Final = 3  # that have failed in a row with the same error
STOP_AFTER_TASKS: Final = 5
SLOW_SECONDS: Final = 2  # twice as many after each further one
ERROR_CHARS_SHOWN: Final = 300


class Budget(Struct, frozen=True, forbid_unknown_fields=True):
    """What the tasks of a queue may use before a person is asked: in a day (UTC), and in all."""

    day_usd: Annotated[float, Meta(gt=0)] | None = None
    day_tokens: Annotated[int, Meta(gt=0)] | None = None
    usd: Annotated[float, Meta(gt=0)] | None = None
    tokens: Annotated[int, Meta(gt=0)] | None = None


class AgentLimits:
    """Says from which queues the agents of a worker may claim a task."""

    def __init__(
        self,
        store: Tessera,
        budgets: Mapping[str, Budget],
        worker: str,
        account: str,
        say: Callable[[str], object],
        runtime: Runtime,
    ) -> None:
        """`budgets` has every queue of the worker. Makes the queue of questions if it is missing and the key
        may do that.
        """
        self.account = account
        self.queues = list(budgets)
        self._store = store
        self._budgets = budgets
        self._worker = worker
        self._say = say
        self._runtime = runtime
        self._looking = asyncio.Lock()
        self._open: list[str] = []  # the queues, as the last look has found them
        self._look_at_us = 0
        self._changes = 0  # of what a look may find, by this worker
        self._paused_until_us = 0
        self._tidied: set[str] = set()  # the queues whose old questions are closed
        self._failed: set[str] = set()  # the tasks that have failed in a row,
        self._error = ""  # all with this error
        self._slow_until_us = 0
        self._stopped_by: str | None = None  # the task that asks whether to go on after these failures
        with suppress(Forbidden, ScopeDenied):
            if QUEUE not in {one.name for one in store.queues()}:
                store.define_queue(QUEUE)

    async def may_claim(self) -> float | list[str]:
        """The queues that a task may be claimed from, or in how many seconds to ask again."""
        async with self._looking:  # the agents of one worker share a look
            if self._runtime.elapsed_us() >= self._look_at_us:
                changes = self._changes
                self._open = await asyncio.to_thread(self._open_queues)
                if changes == self._changes:
                    self._look_at_us = self._runtime.elapsed_us() + int(LOOK_SECONDS * SECOND_US)
        return self._open or LOOK_SECONDS

    def look_again(self) -> None:
        """Forget what the last look has found: something was spent since."""
        self._changes += 1
        self._look_at_us = 0

    def _open_queues(self) -> list[str]:
        if self._account_paused_until(self.account) > self._runtime.now_us() or self._is_failing():
            return []
        found = [queue for queue, budget in self._budgets.items() if not self._is_spent(queue, budget)]
        for queue in set(found) - self._tidied:
            self._close_old_questions(queue)
            self._tidied.add(queue)
        return found

    # The account

    def pause_account(self, seconds: float, reason: str, account: str | None = None) -> bool:
        """Let nobody claim who uses an account, by default this worker's. Whether it was not paused
        before.
        """
        account, now_us = account or self.account, self._runtime.now_us()
        before_us, until_us = self._account_paused_until(account), now_us + int(seconds * SECOND_US)
        self.look_again()
        if before_us >= until_us:
            return False
        self._paused_until_us = until_us
        pause = partial(self._store.pause_starts, QUEUE, resource=ACCOUNT + account, reason=reason)
        with suppress(TesseraError):  # then this worker pauses alone
            try:
                pause(seconds)
            except ScopeDenied:  # others meet the limit again after that
                pause(WORKER_PAUSE_SECONDS_MAX)
        return before_us <= now_us

    def _account_paused_until(self, account: str) -> int:
        """The instant at which the account's pause ends or has ended; 0 if there was none."""
        try:
            return account_pauses(self._store).get(account, 0)
        except (Forbidden, NotFound):  # the key does not cover that queue
            return self._paused_until_us

    # Failures

    def failed(self, task_id: str, error: str) -> None:
        """An attempt has failed. If other tasks have failed in the same way, the fault is hardly theirs."""
        if cause_of(error) != cause_of(self._error):
            self._failed.clear()
        self._error = error
        self._failed.add(task_id)
        if len(self._failed) >= STOP_AFTER_TASKS:
            self._stopped_by = self._stopped_by or self._runtime.new_id(f"{FAILURES}:")
        elif (more := len(self._failed) - SLOW_AFTER_TASKS) >= 0:
            self._slow_until_us = self._runtime.elapsed_us() + SLOW_SECONDS * 2**more * SECOND_US

    def succeeded(self) -> None:
        """A task is done."""
        self._failed.clear()

    def _is_failing(self) -> bool:
        if self._stopped_by is not None:
            what = (
                f"May the agents of {self._worker} go on? {STOP_AFTER_TASKS} tasks in a row have failed with:"
                f" {error_summary(self._error)[:ERROR_CHARS_SHOWN]}"
            )
            with suppress(Forbidden, NotFound):  # under this key nobody can be asked
                if self._answer(self._stopped_by, what) != ALLOW:
                    return True
            self._stopped_by = None
            self._failed.clear()
        return self._runtime.elapsed_us() < self._slow_until_us

    # The budget

    def _is_spent(self, queue: str, budget: Budget) -> bool:
        """Whether a queue's budget is used up, and no person has allowed as much again."""
        today = rfc3339(self._runtime.now_us())[:10]
        for day, usd, tokens in (
            (today, budget.day_usd, budget.day_tokens),
            (None, budget.usd, budget.tokens),
        ):
            if usd or tokens:
                costs = self._store.costs(queue, since=day and f"{day}T00:00:00Z")
                for bound, spent, unit in ((usd, costs.total_usd, USD), (tokens, costs.tokens, TOKENS)):
                    if bound and self._is_over(queue, day, spent, bound, unit):
                        return True
        return False

    def _is_over(self, queue: str, day: str | None, spent: float, bound: float, unit: str) -> bool:
        allowed = bound
        while spent >= allowed:
            number, when = amount(allowed, unit), f"on {day} (UTC)" if day else "in all"
            what = f"May the agents of the queue {queue} use more than {number} {unit} {when}?"
            if self._answer(f"{BUDGET}:{queue}:{day or 'all'}:{number}-{unit}", what, queue, day) != ALLOW:
                return True
            allowed += bound
        return False

    def _answer(self, task_id: str, what: str, queue: str | None = None, day: str | None = None) -> Any:
        """What a person has said to a question. The first worker that needs to know asks: about a queue only
        when it has ready tasks, and about a day only until that ends.
        """
        try:
            questions = self._store.questions(task_id).questions
        except NotFound:
            if queue is not None and not self._store.backlog(queue).ready:
                return None
            ends: dict[str, Any] = {}
            if day is not None:
                midnight_us = instant_us(f"{day}T00:00:00Z") + DAY_SECONDS * SECOND_US
                ends["cancel_after_seconds"] = max(1.0, (midnight_us - self._runtime.now_us()) / SECOND_US)
            self._store.enqueue(
                queue=QUEUE,
                kind=BUDGET,
                brief={"question": what, "day": day},
                task_id=task_id,
                title=" ".join(what.split())[:TITLE_CHARS_MAX],
                **ends,
            )
            questions = []
        answer = questions[0].answer if questions else None
        if not questions or answer is not None:
            self._ask_or_close()
        return answer

    def _ask_or_close(self) -> None:
        """Put the questions that are due to a person, and end those that are answered."""
        while lease := self._store.claim(QUEUE, self._worker, [BUDGET]):
            if lease.inputs:
                said = lease.inputs[-1].input
                self._store.submit(lease.task_id, lease.fencing_token, said, f"answered:{lease.task_id}")
                continue
            what = lease.brief["question"]
            self._store.park(lease.task_id, lease.fencing_token, what, input_schema=ANSWER_SCHEMA)
            (asked,) = self._store.questions(lease.task_id).questions
            or_until = "the next day, or until " if lease.brief.get("day") else ""
            self._say(
                f"{what}\nNothing more is claimed until {or_until}somebody answers:"
                f" tessera questions answer {asked.question_id} '\"{ALLOW}\"'"
            )

    def _close_old_questions(self, queue: str) -> None:
        """A budget that was raised in the settings answers what was asked about the former one. A new start
        answers whether this worker may go on.
        """
        with suppress(Forbidden, NotFound):
            for asked in self._store.questions(queue=QUEUE, open=True).questions:
                is_own = asked.task_id.startswith(FAILURES) and asked.asked_by == self._worker
                if is_own or asked.task_id.startswith(f"{BUDGET}:{queue}:"):
                    with suppress(InvalidState):  # another worker was quicker
                        self._store.answer(asked.question_id, ALLOW, worker=self._worker)
            self._ask_or_close()


def account_pauses(store: Tessera) -> dict[str, int]:
    """The accounts that were paused, each with the instant at which its pause ends."""
    page = store.limits(QUEUE)
    used = list(page.used)
    while page.next is not None:
        page = store.limits(QUEUE, after=page.next)
        used += page.used
    return {
        one.resource.removeprefix(ACCOUNT): instant_us(one.paused_until)
        for one in used
        if one.resource and one.paused_until
    }
