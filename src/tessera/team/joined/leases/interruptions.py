"""Hold a task whose agent the user has interrupted, until the user decides.

The hold is a question in the store, so the user and the sender see it, and it outlasts the agent.

Why: docs/decisions/clients-and-workers.md#stop-means-stop
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from tessera.core.errors import InvalidRequest, InvalidState, TesseraError
from tessera.core.purposes import INTERRUPTED_AT
from tessera.core.times.timestamps import instant_us
from tessera.mcp.tool_catalog import Execute, internal
from tessera.queue.models import Question
from tessera.team.joined.leases.held_lease import HeldLease
from tessera.team.joined.sessions.holder import Holder

_INTERRUPTED_QUESTION: Final = (
    "{worker} was interrupted in its terminal, so this task waits for the user. To continue, prompt that "
    "agent, or answer this question. Otherwise cancel the task."
)


class Interruptions:
    """The interruptions of one lease, which was claimed at `claimed_at`. Each is known by its time."""

    def __init__(self, execute: Execute, held: HeldLease, holder: Holder, claimed_at: str) -> None:
        self._execute = execute
        self._held = held
        self._holder = holder
        self._claimed_us = instant_us(claimed_at)
        self._last_us = 0
        self._asked_us = 0
        self._decided_us = 0
        self._open: set[str] = set()  # the ids of the questions that have no answer

    @property
    def is_pending(self) -> bool:
        """True if the user has not decided on the last interruption that is known."""
        return max(self._last_us, self._asked_us) > self._decided_us

    async def observe(self, conversation: str) -> bool:
        """Look for a new interruption, and return `is_pending`."""
        turn = await asyncio.to_thread(self._holder.last_turn, conversation)
        # The store's clock may differ, but an idle holder's last turn cannot precede its claim.
        is_last = turn.stop == "interrupted" and await self._is_idle(conversation)
        if is_last or turn.interrupted_us > self._claimed_us:
            self._last_us = turn.interrupted_us
        return self.is_pending

    def read(self, questions: list[Question]) -> None:
        """Note which interruptions the task's questions are about, and which have an answer."""
        own = [each for each in questions if INTERRUPTED_AT in each.subject]
        self._open = {each.question_id for each in own if not each.answered_at}
        for each in own:
            at_us = int(each.subject[INTERRUPTED_AT])
            self._asked_us = max(self._asked_us, at_us)
            if each.answered_at:
                self._decided_us = max(self._decided_us, at_us)

    async def ask(self) -> bool:
        """Ask the user about a pending interruption. Return False if they have already been asked."""
        if self._asked_us > self._decided_us:
            return False
        question = _INTERRUPTED_QUESTION.format(worker=self._held.lease.worker)
        meaning = {"purpose": "session", "subject": {INTERRUPTED_AT: str(self._last_us)}}
        with suppress(InvalidRequest, InvalidState):  # the agent keeps its lease all the same
            await self._held.run(internal("ask"), {"question": question, **meaning})
        return True

    async def end(self, conversation: str) -> None:
        """Note that the agent has continued, which only the user can have made it do."""
        if await self.observe(conversation):
            self._decided_us = max(self._last_us, self._asked_us)
            for question_id in self._open:
                with suppress(TesseraError):  # a person may have answered it meanwhile
                    request = {"question_id": question_id, "answer": None, "withdraw": True}
                    await self._execute(internal("answer"), request)

    async def _is_idle(self, conversation: str) -> bool:
        return await asyncio.to_thread(self._holder.activity, conversation) not in ("busy", "blocked")
