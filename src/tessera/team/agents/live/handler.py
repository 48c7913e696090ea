"""The task handler for live sessions (interactive agents in tmux).

The worker claims a task only when the agent is idle, and then sends the task to the agent as a prompt.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.failures.account_errors import ProgramError
from tessera.core.limits import SECOND_US
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint, Report
from tessera.library import Tessera
from tessera.queue.limits.models import Budget
from tessera.repository.git.command import GitError
from tessera.repository.git.worktree import Worktree
from tessera.repository.permissions.rules import Request
from tessera.team.agents.budgets import request_for_more
from tessera.team.agents.costs.shares import Share
from tessera.team.agents.handler import Settings, TaskHandler
from tessera.team.agents.launching import missing_login
from tessera.team.agents.live.session import LiveSession
from tessera.team.agents.live.task import POLL_SECONDS, RESPONSE_SECONDS, SCREEN_LINES, LiveTask
from tessera.team.agents.permissions.approvals import Approvals
from tessera.team.agents.prompts import task_prompt
from tessera.team.agents.turn_ending import Ending
from tessera.worker import Context

EXPIRY_SECONDS: Final = 60  # between empty claims, which make the store process expired leases and timers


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

    rules = task_prompt.FOR_LIVE_SESSIONS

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
        session = self._session
        answer = None
        has_reached_model = False
        earlier_commands = await asyncio.to_thread(session.commands)
        try:
            if not await task.begin(prompt):
                await _sleep(context, self._poll_seconds)
                return None
            while not context.stopping:
                await _sleep(context, POLL_SECONDS)
                answer = await task.poll()
                if not has_reached_model and (answer or task.run.usage):
                    has_reached_model = True
                    await asyncio.to_thread(missing_login.close_problem, context)
                if answer is not None:
                    saved.model = session.activity.model or saved.model
                    return answer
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
            await asyncio.to_thread(task.end, is_finished=answer is not None)
            await asyncio.to_thread(share.report_run, task.run)
            await asyncio.to_thread(session.end_commands, earlier_commands)


async def _sleep(context: Context, seconds: float) -> None:
    """Sleep, but return early if the worker is stopping or the lease is lost."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await context.told()
