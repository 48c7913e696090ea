"""The task handler for live sessions (interactive agents in tmux).

The worker claims a task only when the agent is idle, and then sends the task to the agent as a prompt, called
a *wake*. It polls the session until the turn is over, and `Ending` decides whether the task is too.
"""

from __future__ import annotations

import asyncio
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any, Final

from tessera.core.account_errors import ProgramError, Signal, diagnose
from tessera.core.errors import InvalidRequest, TesseraError
from tessera.core.limits import SECOND_US
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint, Report
from tessera.landing.lifecycle.team_tasks import is_held
from tessera.library import Tessera
from tessera.queue.limits.models import Budget
from tessera.repository import transcript
from tessera.repository.git.command import GitError
from tessera.repository.git.worktree import Worktree
from tessera.repository.permissions.rules import Request
from tessera.team.agents import prompts
from tessera.team.agents.budgets import request_for_more
from tessera.team.agents.daily_budget import Share
from tessera.team.agents.handler import Settings, TaskHandler, progress_line
from tessera.team.agents.launching import logins
from tessera.team.agents.live.activity import Event
from tessera.team.agents.live.session import LiveSession
from tessera.team.agents.mailbox import Mailbox
from tessera.team.agents.permissions import Approvals
from tessera.team.agents.task_costs import ModelJob
from tessera.team.agents.turn_ending import Ending
from tessera.wake.message_text import mentioned
from tessera.worker import Context
from tessera.worker.agent_runs import AgentRun

EXPIRY_SECONDS: Final = 60  # between empty claims, which make the store process expired leases and timers
POLL_SECONDS: Final = 0.5  # while a session is starting or has a task
STABLE_POLLS: Final = 3  # without a change before a turn counts as over, since transcripts are written late
BLOCKED_POLLS: Final = 8  # before a dialog is reported, since a hook may answer it
RESPONSE_SECONDS: Final = 30  # for a program to reach its prompt, or to react to a wake
QUESTION_CHARS_MAX: Final = 1_500
WAKE_CHARS_MAX: Final = 24_000  # Codex receives a wake as a command-line argument
SCREEN_LINES: Final = 8


@contextmanager
def live_handler(settings: Settings, store: Tessera) -> Iterator[LiveHandler]:
    """Context manager that sets up an interactive agent in tmux and yields a task handler for it.

    On entry, raise `InvalidRequest` if the agent program cannot run interactively, or if a worker with the
    same name already has a session.

    Await the handler's `may_claim` before each claim, to start the agent and check that it is idle.
    """
    with closing(LiveSession(settings)) as session:
        yield LiveHandler(settings, session, store)


class LiveHandler(TaskHandler):
    """Gives tasks to a live session (an interactive agent in tmux), one at a time."""

    rules = prompts.FOR_LIVE_SESSIONS

    def __init__(self, settings: Settings, session: LiveSession, store: Tessera) -> None:
        super().__init__(settings)
        self._session = session
        self._store = store
        self._poll_seconds = settings.spec.poll_seconds
        self._starting_since_us: int | None = None  # set until the program first reaches its prompt
        self._expire_at_us = 0

    async def may_claim(self) -> float | list[str]:
        """Return the queues from which a task may be claimed, or the seconds to wait before the next call.

        This also starts the worker's interactive agent in tmux if necessary. No task may be claimed until
        that agent is idle.
        """
        if not self._session.terminal.is_running:
            await self._start()
        if await asyncio.to_thread(self._may_have_work):
            queues = await self._settings.limits.may_claim()
            if not isinstance(queues, list) or await asyncio.to_thread(self._is_free):
                return queues
        return self._poll_seconds if self._starting_since_us is None else POLL_SECONDS

    async def _start(self) -> None:
        """Start the agent program in its terminal.

        Raise `InvalidRequest` if the previous start failed, so that a broken program is not restarted
        forever.
        """
        session = self._session
        if self._starting_since_us is not None:
            screen = session.terminal.last_lines(SCREEN_LINES)
            raise InvalidRequest(f"{session.program} exited during start-up. Its screen showed:\n{screen}")
        cancelled = threading.Event()
        try:
            await asyncio.to_thread(session.start, cancelled.is_set)
        finally:
            cancelled.set()
        self._starting_since_us = self._settings.runtime.elapsed_us()

    def _may_have_work(self) -> bool:
        """Return True if the agent has finished starting and one of the worker's queues has a ready task.

        An idle worker calls this on every poll, so it must be cheap.
        """
        now_us = self._settings.runtime.elapsed_us()
        if (self._starting_since_us is not None or self._session.waits_for) and not self._is_free():
            return False
        queues = self._settings.limits.queues
        if now_us >= self._expire_at_us:
            self._expire_at_us = now_us + EXPIRY_SECONDS * SECOND_US
            # No task matches, but any claim makes the store process expired leases and timers.
            self._store.claim(queues, self._settings.spec.name, kinds=[])
        return any(self._store.backlog(queue).ready for queue in queues)

    def _is_free(self) -> bool:
        """Return True if the interactive agent is idle and its worktree has no uncommitted changes.

        If the user must do something first, such as log in or commit those changes, notify them.
        """
        session = self._session
        now_us = self._settings.runtime.elapsed_us()
        status = session.poll(search=True).status
        if status == "unknown":
            if now_us > (self._starting_since_us or 0) + RESPONSE_SECONDS * SECOND_US:
                session.wait_for_user(
                    "it is not at its prompt, and may need a login, your trust or a first message"
                )
            return False
        self._starting_since_us = None
        if status != "idle":
            session.wait_for_user("it is waiting for you in its terminal" if status == "blocked" else "")
            return False
        try:
            action = "commit or undo the changes in its worktree" if session.worktree.has_changes() else ""
        except GitError as error:
            action = f"quit the program to get a new worktree, because git fails in this one: {error}"
        session.wait_for_user(action)
        return not action

    def _shared_worktree(self) -> Worktree:
        return self._session.worktree

    async def _work(
        self,
        context: Context,
        saved: Checkpoint,
        worktree: Worktree,
        prompt: str,
        budget: Budget,
        share: Share,
        approvals: Approvals,
    ) -> Report | Request | None:
        ending = Ending(context, saved, worktree)
        await asyncio.to_thread(ending.begin)
        with self._session.tools.serving(context, ending.receive):
            task = LiveTask(self._session, context, self._settings, ending, saved)
            return await self._watch(task, context, saved, prompt, budget, share)

    async def _watch(
        self,
        task: LiveTask,
        context: Context,
        saved: Checkpoint,
        prompt: str,
        budget: Budget,
        share: Share,
    ) -> Report | Request | None:
        """Send the prompt, then poll until the agent reports, a budget is spent or the worker stops."""
        session = self._session
        report = None
        has_reached_model = False
        earlier_commands = await asyncio.to_thread(session.commands)
        try:
            if not await task.begin(prompt):
                await _sleep(context, self._poll_seconds)
                return None
            while not context.stopping:
                await _sleep(context, POLL_SECONDS)
                report = await task.poll()
                if not has_reached_model and (report or task.run.usage):
                    has_reached_model = True
                    await asyncio.to_thread(logins.close_problem, context)
                if report is not None:
                    saved.model = session.activity.model or saved.model
                    return report
                over_budget = request_for_more(budget, task.run)
                must_stop = await asyncio.to_thread(share.report_run, task.run)
                if (over_budget or must_stop) and session.activity.status == "busy":
                    return over_budget
            return None
        except ProgramError:
            if session.terminal.has_quit():
                return None
            raise
        finally:
            await asyncio.to_thread(task.end, is_finished=report is not None)
            await asyncio.to_thread(share.report_run, task.run)
            await asyncio.to_thread(session.end_commands, earlier_commands)


async def _sleep(context: Context, seconds: float) -> None:
    """Sleep, but return early if the worker is stopping or the lease is lost."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await context.told()


class LiveTask:
    """Runs one task on an interactive agent in tmux.

    It sends the prompt, tracks progress, forwards the agent's questions to the user and delivers the answers.
    """

    def __init__(
        self, session: LiveSession, context: Context, settings: Settings, ending: Ending, saved: Checkpoint
    ) -> None:
        self._ending = ending
        self._saved = saved
        self._mailbox = Mailbox(context, saved, session.worktree)
        self._session = session
        self._context = context
        self._settings = settings
        self._job = ModelJob(context)
        self._tokens_before = Counter(session.activity.tokens)
        self._usd_before = session.activity.usd or 0
        self._prompt = ""
        self._prompted_conversation = session.conversation
        self._wake: str | None = None
        self._signature: tuple[Any, ...] = ()  # of the activity at the last poll
        self._stable_polls = 0
        self._open_question: str | None = None
        self._undelivered_answers: list[str] = []
        self._is_waiting_for_user = False
        self._recorder = transcript.current()
        self._is_report_stale = False  # in the transcript, a prompt follows the last call of `report`
        self._has_started = False  # the task has reached the model

    @property
    def run(self) -> AgentRun:
        """An `AgentRun` with the tokens and cost that the agent has used since it received the task."""
        activity = self._session.activity
        return AgentRun(
            self._session.conversation,
            activity.model or self._session.program,
            usage=dict(activity.tokens - self._tokens_before),
            cost_usd=None if activity.usd is None else round(activity.usd - self._usd_before, 9),
        )

    async def begin(self, prompt: str) -> bool:
        """Send the task's `prompt` to the agent. Return False if it could not be delivered."""
        self._context.shows_life(lambda: self._is_waiting_for_user)
        self._prompt = prompt
        self._session.on_event = self._record
        return await self._send(self._prompt)

    async def poll(self) -> Report | None:
        """Check the agent's progress. Return its report if the task is over, or else None.

        Raise `ProgramError` if the agent program fails.
        """
        if await asyncio.to_thread(self._mailbox.has_unsent):
            self._undelivered_answers.append(prompts.resumed(await asyncio.to_thread(self._mailbox.take)))
        report = await asyncio.to_thread(self._read_activity)
        if report is None and self._open_question is not None:
            question = await asyncio.to_thread(self._context.store.question, self._open_question)
            if question.answered_at is not None:
                report = None if self._undelivered_answers else self._saved.accepted_by(question.answer)
                self._undelivered_answers.append(prompts.answered(question))
                self._open_question = None
        if report is None and self._undelivered_answers:
            await self._deliver_answers()
        return report

    def end(self, *, is_finished: bool) -> None:
        """Record the task's tokens and cost, and stop the agent program if it was interrupted mid-task.

        If the agent finished the task, or is idle after an error, the program stays open for the next task.
        """
        activity = self._session.activity
        self._session.on_event = None
        if self._wake is None:
            return
        if not (is_finished or (activity.error and activity.status == "idle")):
            self._session.stop()
        self._job.note(self.run, "completed" if is_finished else "incomplete")
        self._close_question("The session no longer has the task.")

    async def _deliver_answers(self) -> None:
        """Send the user's answers to the agent. On failure, keep them for the next poll.

        If the agent has switched to a new conversation, it may not accept messages from Tessera yet. In that
        case, ask the user to type the first message.
        """
        if self._session.activity.status != "unknown":
            if await self._send("\n".join(self._undelivered_answers)):
                self._undelivered_answers.clear()
        elif self._open_question is None:
            self._is_waiting_for_user = False
            text = "its conversation is new. Send a first message in its terminal, so that it gets the answer"
            await asyncio.to_thread(self._ask, text)

    async def _send(self, text: str) -> bool:
        """Send `text` to the agent as a prompt. Return True if it was delivered.

        If the user has started a new conversation since the last prompt, the task's original prompt is
        prepended, because the new conversation has not seen it.
        """
        session = self._session
        await asyncio.to_thread(session.poll, search=True)
        if session.conversation != self._prompted_conversation and text != self._prompt:
            text = f"{self._prompt}\n\nYour worktree may have unfinished work on this task.\n\n{text}"
        await asyncio.to_thread(self._ending.forget)
        self._recorder.add("prompt", text)
        if len(text) > WAKE_CHARS_MAX or "\0" in text:
            file = session.scratch / "message.md"
            file.write_text(text)
            text = f"Read all of {file}, and follow its instructions."
        wake = await session.wake(text)
        if wake is not None:
            self._wake = wake
            self._prompted_conversation = session.conversation
        return wake is not None

    def _record(self, event: Event) -> None:
        """Add `event` to the task's transcript. Events from before the task's prompt are ignored."""
        if event.kind == "prompt" or (
            event.kind == "tool" and event.text.partition("\n")[0].endswith("report")
        ):
            self._is_report_stale = event.kind == "prompt"
        if event.kind == "prompt" and self._wake in mentioned(event.text + event.end):
            self._has_started = True  # `_send` has recorded this prompt
        elif self._has_started and event.kind == "exit":
            self._recorder.add_exit(event.exit_code, event.label, event.text)
        elif self._has_started:
            with self._recorder.stream(event.kind, event.label) as stream:
                stream.write(event.text)
                stream.write(event.end, event.omitted_bytes)

    def _read_activity(self) -> Report | None:
        """Poll the agent once. Return its report if it has finished the task, or else None.

        This also records the task's progress and token usage, and checks whether the agent has stalled.
        """
        terminal = self._session.terminal
        if not terminal.is_running:
            raise ProgramError(
                "the interactive agent exited before it finished the task. Its screen showed:"
                f" {terminal.last_lines(SCREEN_LINES)}"
            )
        activity = self._session.poll()
        status = activity.status
        tool = activity.last_tool
        error = activity.error
        if status == "unknown" and self._open_question is not None:  # a new conversation is not an answer
            return None
        has_wake = self._wake in activity.wakes
        signature = (
            status,
            self._wake,
            has_wake,
            activity.final_message,
            tool,
            activity.tokens.total(),
            error,
        )
        self._stable_polls = self._stable_polls + 1 if signature == self._signature else 1
        self._signature = signature
        if self._stable_polls == 1:
            self._is_waiting_for_user = False
            self._close_question("Answered in the terminal.")
            self._context.progress(progress_line(tool) if has_wake and tool else "woken")
        if self.run.usage:
            self._job.note(self.run)
        cause = diagnose(error, Signal(activity.error_code)) if error else None
        if status == "busy" and has_wake and cause and cause.kind != "outage":  # retrying cannot help
            raise ProgramError(error, cause)
        if status == "idle" and has_wake and self._stable_polls >= STABLE_POLLS:
            if error:
                raise ProgramError(error, cause)
            return self._end_of_turn()
        polls_max = BLOCKED_POLLS if status == "blocked" else RESPONSE_SECONDS / POLL_SECONDS
        if status != "busy" and self._stable_polls >= polls_max:
            self._ask(f"it is waiting for an answer in its terminal:\n{terminal.last_lines(SCREEN_LINES)}")
        return None

    def _end_of_turn(self) -> Report | None:
        """Return the agent's report if the task is over. Otherwise prompt it again or ask the user."""
        activity = self._session.activity
        if (self._is_waiting_for_user or self._undelivered_answers) and is_held(self._context):
            return None
        if self._is_report_stale:
            self._ending.forget()
        message = activity.final_message.strip()
        if not (message or self._ending.report) and is_held(self._context):
            self._ask("its turn was interrupted. What should it do?")
        elif isinstance(next_step := self._ending.after_turn(message), Report):
            return next_step
        elif isinstance(next_step, str):
            self._undelivered_answers.append(next_step)
        elif question := self._ending.open_question():
            self._open_question = question.question_id
            self._is_waiting_for_user = True
            self._saved.seen.append(question.question_id)
        else:
            self._ask(next_step.reason)
        return None

    def _ask(self, text: str) -> None:
        """Ask the user the question `text`. Do nothing if the task is already waiting for the user."""
        if not self._is_waiting_for_user:
            name = self._session.name
            self._is_waiting_for_user = True
            question = f"{name}: {self._recorder.redact(text)[-QUESTION_CHARS_MAX:]}\n(tessera open {name})"
            self._open_question = self._context.ask(question, purpose="session").question_id
            self._context.progress("waiting for an answer")
            self._settings.say(question)

    def _close_question(self, answer: str) -> None:
        if self._open_question is not None:
            with suppress(TesseraError):  # the user answered first, or this key may not answer
                self._context.store.answer(self._open_question, answer, worker=self._context.lease.worker)
            self._open_question = None
