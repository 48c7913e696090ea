"""Keep an agent's lease while it works, because it cannot call a tool during a long command.

`lease_policy` decides, and this module acts: it sends heartbeats, renews, reminds and releases.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection
from typing import Final

from tessera.core.errors import RateLimited, StaleLease, TesseraError, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import instant_us
from tessera.mcp.tool_catalog import Execute, internal
from tessera.queue.models import Handover, Question
from tessera.team.joined.leases import declines, lease_policy
from tessera.team.joined.leases.held_lease import HeldLease
from tessera.team.joined.leases.interruptions import Interruptions
from tessera.team.joined.leases.news import News
from tessera.team.joined.notices import BETWEEN_TURNS, Announcer, Notice
from tessera.team.joined.sessions.holder import Activity, Holder

log = get_logger("tessera.mcp")
CHECK_SECONDS: Final = 2.0
RETRY_SECONDS_MAX: Final = 5
RENEWAL_SECONDS_MAX: Final = 30  # before the first hard deadline, so that the agent's own token lasts long

_NEWS: Final = (
    "Your Tessera task {task_id} has a new note or answer. Call heartbeat with task_id {task_id} and "
    "fencing_token {token} to read it, then continue the task."
)
_REMINDER: Final = (
    "You still hold the Tessera task {task_id} (fencing_token {token}). Finish it and call submit, or call "
    "ask if you need a person, or heartbeat with progress if you are waiting for a command. Otherwise the "
    "task returns to its queue."
)


class Heartbeats:
    """Looks after one lease until it ends.

    Attributes:
        held: The lease.
        news: Its notes and answers, or None if the agent's tools cannot show any.
        conversation: The conversation that last used the lease.
        interruptions: Its interruptions by the user.
        announcer: Wakes the idle agent for this lease.
        has_delegated: True while the task waits for others that the agent has delegated.
    """

    def __init__(
        self, execute: Execute, held: HeldLease, holder: Holder, news: News | None, runtime: Runtime
    ) -> None:
        self._execute = execute
        self._holder = holder
        self._runtime = runtime
        self.held = held
        self.news = news
        self.conversation = holder.conversation()
        self.has_delegated = False
        self._task_id = held.lease.task_id
        self._work = lease_policy.Work(self._elapsed(), self._elapsed())
        self._question: Question | None = None
        self.interruptions = Interruptions(execute, held, holder, self.claimed_at)
        self.announcer = Announcer(holder, runtime)
        self._beat_at = self._wall()
        seconds = (instant_us(held.lease.hard_expires_at) - instant_us(held.lease.claimed_at)) / SECOND_US
        self._first_deadline = held.lease.hard_expires_at
        self._first_renewal_at = self._beat_at + seconds - min(RENEWAL_SECONDS_MAX, seconds / 3)

    @property
    def claimed_at(self) -> str:
        """When the agent claimed the task, which may precede a renewal or a restart."""
        return self.news.since if self.news else self.held.lease.claimed_at

    def report_progress(self) -> None:
        """Record that the agent has reported progress."""
        self._work = lease_policy.reported(self._work, self._elapsed())

    def renew_early(self) -> None:
        """Do not put off the first renewal, because the lease is older than this object."""
        self._first_renewal_at = 0

    async def run(self) -> None:
        """Return when the lease has ended, or is left to expire."""
        self._holder.unfinished.add(self._task_id)
        try:
            seconds = min(CHECK_SECONDS, self._interval)
            while True:
                await asyncio.sleep(seconds)
                seconds = min(CHECK_SECONDS, self._interval)
                try:
                    if self.held.has_ended or not await self._step():
                        return
                except TesseraError as error:
                    if not is_passing(error):
                        return  # the agent's next call gets the same error
                    seconds = min(self._interval, RETRY_SECONDS_MAX)
                except Exception:  # the lease matters more than whatever failed
                    log.exception("cannot look after a lease; trying again")
                    seconds = self._interval
        finally:
            self._holder.unfinished.discard(self._task_id)
            await asyncio.to_thread(self.announcer.announce, [])

    async def _step(self) -> bool:
        """Act on the agent's current activity. Return False if there is nothing more to do."""
        activity = await self._activity()
        await self.interruptions.observe(self.conversation)
        if activity in ("idle", "background", "ended") or self.interruptions.is_pending:
            await self._check_news(may_wake=activity in ("idle", "background"))
        self._work = lease_policy.observed(self._work, activity, self._elapsed(), is_waiting=self._is_waiting)
        verdict = lease_policy.judge(self._work, activity, self._elapsed())
        turn = await asyncio.to_thread(self._holder.last_turn, self.conversation)
        if verdict is lease_policy.Verdict.REMIND and turn.resets_us > self._runtime.now_us():
            await declines.return_after_limit(self._execute, self.held)
            return False
        reminder = Notice(f"reminder {self._work.reminders}", self._text(_REMINDER), BETWEEN_TURNS)
        if verdict is lease_policy.Verdict.REMIND and await asyncio.to_thread(
            self.announcer.prompt, reminder
        ):
            self._work = lease_policy.reminded(self._work, self._elapsed())
        if verdict is lease_policy.Verdict.RELEASE and self._holder.has_joined:
            await self._give_back(activity)
            return False
        # Other agents keep a lease until its first hard deadline. After that, a late call reclaims it.
        if verdict is lease_policy.Verdict.RELEASE and self._was_renewed_for_agent:
            return False
        await self._beat(may_renew=verdict in (lease_policy.Verdict.RENEW, lease_policy.Verdict.REMIND))
        return True

    async def _activity(self) -> Activity:
        if not self.conversation:
            return "unknown"
        return await asyncio.to_thread(self._holder.activity, self.conversation)

    async def _check_news(self, *, may_wake: bool) -> None:
        """Wake the agent for notes and answers that it has not seen, and report whether it waits."""
        if self.news is None:
            return
        notice = await self.read_news(BETWEEN_TURNS)
        if self.interruptions.is_pending:
            self._holder.unfinished.add(self._task_id)
            await asyncio.to_thread(self.announcer.announce, [])
            if await self.interruptions.ask():
                await self.read_news()
            return
        if self._is_waiting:  # other tasks may wake it, or two agents could wait for each other
            self._holder.unfinished.discard(self._task_id)
        else:
            self._holder.unfinished.add(self._task_id)
        if notice and may_wake and await asyncio.to_thread(self.announcer.prompt, notice):
            self._work = lease_policy.informed(self._work, self._elapsed())

    async def read_news(self, prompts_when: Collection[Activity] = ()) -> Notice | None:
        """Find the agent's open question, and return a notice if it has not seen a note or an answer."""
        if self.news is None:
            return None
        try:
            handover: Handover = await self._execute(internal("handover"), {"task_id": self._task_id})
        except TesseraError as error:
            if is_passing(error):
                raise
            return None  # the task is gone, or the key may not read it
        self._question = self.news.open_question(handover)
        self.interruptions.read(handover.questions)
        unseen = self.news.unseen(handover)
        return Notice(" ".join(unseen), self._text(_NEWS), prompts_when) if unseen else None

    def _text(self, template: str) -> str:
        return template.format(task_id=self._task_id, token=self.held.chain.first)

    async def _give_back(self, activity: Activity) -> None:
        """End the lease. A task with an open question waits for the answer, and any other is declined."""
        if self._question is not None:
            # With a schema, the store reuses the open question instead of asking it again.
            schema = json.loads(bytes(self._question.answer_schema)) or {}
            asked = {"reason": self._question.question, "input_schema": schema}
            if self._question.purpose == "session":
                asked |= {"purpose": "session", "subject": self._question.subject}
            await self.held.run(internal("park"), asked)
        elif activity == "ended":
            await declines.decline(self._execute, self.held, "its conversation was cleared or closed.")
        elif self.has_delegated:
            await declines.decline(self._execute, self.held, "the tasks that it delegated have not ended.")
        else:
            await declines.decline(self._execute, self.held, "it stopped without submitting a result.")

    async def _beat(self, *, may_renew: bool) -> None:
        """Send a heartbeat or a renewal if one is due. Times are on the wall clock, which counts sleep."""
        lease = self.held.lease
        now = self._wall()
        is_early = lease.hard_expires_at == self._first_deadline and now < self._first_renewal_at
        renew = may_renew and lease.expires_at == lease.hard_expires_at and not is_early
        is_first_renewal = renew and lease.hard_expires_at == self._first_deadline
        if abs(now - self._beat_at) < self._interval and not is_first_renewal:
            return
        try:
            await self.held.extend(renew=renew)
        except StaleLease:
            if renew or not may_renew:
                raise
            await self.held.extend(renew=True)  # the hard deadline may have passed unnoticed
        self._beat_at = now

    @property
    def _is_waiting(self) -> bool:
        return self._question is not None or self.has_delegated or self.interruptions.is_pending

    @property
    def _was_renewed_for_agent(self) -> bool:
        return self.held.chain.current != self.held.chain.first

    @property
    def _interval(self) -> float:
        return self.held.lease.heartbeat_seconds / 2  # a queue may allow no missed heartbeat

    def _elapsed(self) -> float:
        return self._runtime.elapsed_us() / SECOND_US

    def _wall(self) -> float:
        return self._runtime.now_us() / SECOND_US


def is_passing(error: TesseraError) -> bool:
    """Return True if the same request may succeed later."""
    return not error.definite or isinstance(error, Unavailable | RateLimited)
