"""Keep an agent's lease while it works, because it cannot call a tool during a long command.

`judge` decides, and `Heartbeats` acts: it sends heartbeats, renews, reminds and releases. While it
does, it watches for `News` (notes and answers on the task) and for `Interruptions` by the user.

Heartbeats keep a lease only until its hard deadline. A *renewal* moves that deadline. The `Holder` is the
agent's conversation, and a task's *handover* has its notes and questions.

Why: docs/decisions/clients-and-workers.md#the-lease-follows-the-work
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection, Container
from contextlib import suppress
from enum import Enum, auto
from math import inf
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.errors import (
    InvalidRequest,
    InvalidState,
    RateLimited,
    StaleLease,
    TesseraError,
    Unavailable,
)
from tessera.core.limits import SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.purposes import INTERRUPTED_AT
from tessera.core.runtime import Runtime
from tessera.core.timestamps import instant_us
from tessera.mcp.tool_catalog import Execute, internal
from tessera.queue.models import Handover, Lease, Note, Question
from tessera.team.joined.conversation import Holder
from tessera.team.joined.leases import held_lease
from tessera.team.joined.leases.held_lease import HeldLease
from tessera.team.joined.notices import BETWEEN_TURNS, Announcer, Notice
from tessera.team.joined.programs.agent import Activity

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
_INTERRUPTED_QUESTION: Final = (
    "{worker} was interrupted in its terminal, so this task waits for the user. To continue, prompt that "
    "agent, or answer this question. Otherwise cancel the task."
)
WORK_SECONDS_MAX: Final = 8 * 3_600  # after the claim, a lease is no longer renewed
IDLE_SECONDS: Final = 60  # before the reminder, and again before the release
UNREACHABLE_SECONDS: Final = 240  # for which a reminder that cannot be sent is retried
PROGRESS_SECONDS: Final = 600  # for which a progress report counts as work; doubles with each reminder
BACKGROUND_SECONDS: Final = 1_800  # before the reminder, if a background command runs; it doubles too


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
        self._work = Work(self._elapsed(), self._elapsed())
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
        self._work = _after_report(self._work, self._elapsed())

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
                    if not is_transient(error):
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
        self._work = _after_observation(self._work, activity, self._elapsed(), is_waiting=self._is_waiting)
        verdict = judge(self._work, activity, self._elapsed())
        turn = await asyncio.to_thread(self._holder.last_turn, self.conversation)
        if verdict is Verdict.REMIND and turn.resets_us > self._runtime.now_us():
            await held_lease.return_after_limit(self._execute, self.held)
            return False
        reminder = Notice(f"reminder {self._work.reminders}", self._text(_REMINDER), BETWEEN_TURNS)
        if verdict is Verdict.REMIND and await asyncio.to_thread(self.announcer.prompt, reminder):
            self._work = _after_reminder(self._work, self._elapsed())
        if verdict is Verdict.RELEASE and self._holder.has_joined:
            await self._give_back(activity)
            return False
        # Other agents keep a lease until its first hard deadline. After that, a late call reclaims it.
        if verdict is Verdict.RELEASE and self._was_renewed_for_agent:
            return False
        await self._beat(may_renew=verdict in (Verdict.RENEW, Verdict.REMIND))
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
            self._work = _after_notice(self._work, self._elapsed())

    async def read_news(self, prompts_when: Collection[Activity] = ()) -> Notice | None:
        """Find the agent's open question, and return a notice if it has not seen a note or an answer."""
        if self.news is None:
            return None
        try:
            handover: Handover = await self._execute(internal("handover"), {"task_id": self._task_id})
        except TesseraError as error:
            if is_transient(error):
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
            park_request = {"reason": self._question.question, "input_schema": schema}
            if self._question.purpose == "session":
                park_request |= {"purpose": "session", "subject": self._question.subject}
            await self.held.run(internal("park"), park_request)
        elif activity == "ended":
            await held_lease.decline(self._execute, self.held, "its conversation was cleared or closed.")
        elif self.has_delegated:
            await held_lease.decline(self._execute, self.held, "the tasks that it delegated have not ended.")
        else:
            await held_lease.decline(self._execute, self.held, "it stopped without submitting a result.")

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


def is_transient(error: TesseraError) -> bool:
    """Return True if the same request may succeed later."""
    return not error.definite or isinstance(error, Unavailable | RateLimited)


class News:
    """The notes and answers that have arrived since an agent claimed a task, and which of them it has seen.

    `own_notes` has the ids of the notes that the agent wrote.
    """

    def __init__(self, lease: Lease, own_notes: Container[str], since: str | None = None) -> None:
        self.since = since or lease.claimed_at
        self._worker = lease.worker
        self._own_notes = own_notes
        self._seen: set[str] = set()

    def show(self, handover: Handover) -> Handover:
        """Return the handover with only its news, and mark those as seen."""
        self._seen.update(self.unseen(handover))
        return replace(handover, notes=self._notes(handover), questions=self._answers(handover))

    def unseen(self, handover: Handover) -> list[str]:
        """Return the ids of the task's own notes and answers that the agent has not seen."""
        notes = [note.note_id for note in self._notes(handover) if note.task_id is not None]
        answers = [question.question_id for question in self._answers(handover)]
        return [item_id for item_id in notes + answers if item_id not in self._seen]

    def open_question(self, handover: Handover) -> Question | None:
        """Return the last question that the agent has asked and that has no answer yet."""
        asked = [
            question
            for question in handover.questions
            if question.asked_at >= self.since and question.park is None
        ]
        return next((question for question in reversed(asked) if question.answered_at is None), None)

    def _notes(self, handover: Handover) -> list[Note]:
        # The store credits the holder with any unsigned note under its key, or without a key.
        return [
            replace(note, worker=None) if note.worker == self._worker else note
            for note in handover.notes
            if note.created_at > self.since and note.note_id not in self._own_notes
        ]

    def _answers(self, handover: Handover) -> list[Question]:
        answered = (question for question in handover.questions if (question.answered_at or "") > self.since)
        return [question for question in answered if not question.withdrawn_at]


class Interruptions:
    """Holds a task whose agent the user has interrupted, until the user decides.

    The hold is a question in the store, so the user and the sender see it, and it outlasts the agent. Each
    interruption is identified by its time. The lease was claimed at `claimed_at`.

    Why: docs/decisions/clients-and-workers.md#stop-means-stop
    """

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
        about_interruptions = [question for question in questions if INTERRUPTED_AT in question.subject]
        self._open = {question.question_id for question in about_interruptions if not question.answered_at}
        for question in about_interruptions:
            at_us = int(question.subject[INTERRUPTED_AT])
            self._asked_us = max(self._asked_us, at_us)
            if question.answered_at:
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


# The policy. Times are seconds on a monotonic clock.


class Verdict(Enum):
    """What to do with a lease."""

    RENEW = auto()
    REMIND = auto()  # and renew
    RELEASE = auto()
    LET_EXPIRE = auto()  # keep it alive until its hard deadline


class Work(Struct, frozen=True):
    """What has been observed since a task was claimed."""

    started_at: float
    active_at: float  # when the agent was last working, waiting for an answer, or prompted
    reported_until: float = -inf  # until when its last progress report counts as work
    reminders: int = 0
    is_reminded: bool = False  # and it has not reported progress or received news since


def _after_observation(work: Work, activity: Activity, now: float, *, is_waiting: bool) -> Work:
    """Record the agent's current activity. It may be waiting for an answer or for delegated tasks."""
    is_active = activity in ("busy", "blocked") or is_waiting
    return replace(work, active_at=now) if is_active else work


def _after_report(work: Work, now: float) -> Work:
    """Record a progress report."""
    until = now + (PROGRESS_SECONDS << work.reminders)
    return replace(work, active_at=now, reported_until=until, is_reminded=False)


def _after_notice(work: Work, now: float) -> Work:
    """Record that the agent was woken for a note or an answer."""
    return replace(work, active_at=now, is_reminded=False)


def _after_reminder(work: Work, now: float) -> Work:
    """Record a reminder."""
    return replace(work, active_at=now, reminders=work.reminders + 1, is_reminded=True)


def judge(work: Work, activity: Activity, now: float) -> Verdict:
    """Return what to do with the lease now."""
    if activity == "moved":  # its new server adopts the lease
        return Verdict.LET_EXPIRE
    verdict = _by_activity(work, activity, now)
    if verdict is not Verdict.RELEASE and is_overdue(work, now):
        return Verdict.LET_EXPIRE if activity in ("busy", "blocked", "unknown") else Verdict.RELEASE
    return verdict


def is_overdue(work: Work, now: float) -> bool:
    """Return True if the task has been held for as long as it can be."""
    return now - work.started_at >= WORK_SECONDS_MAX


def _by_activity(work: Work, activity: Activity, now: float) -> Verdict:
    if activity == "ended":
        return Verdict.RELEASE
    if activity == "unknown":
        return Verdict.RENEW if now < work.reported_until else Verdict.LET_EXPIRE
    patience = BACKGROUND_SECONDS << work.reminders if activity == "background" else IDLE_SECONDS
    overdue_seconds = now - max(work.active_at + patience, work.reported_until)
    if overdue_seconds < 0:
        return Verdict.RENEW
    if work.is_reminded or overdue_seconds >= UNREACHABLE_SECONDS:
        return Verdict.RELEASE
    return Verdict.REMIND
