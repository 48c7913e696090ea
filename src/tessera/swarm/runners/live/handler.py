"""The handler behind `tessera work --agent PROGRAM --live`: an idle session is woken with the next task."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.library import Tessera
from tessera.queue.models import Lease
from tessera.swarm.git.repository import Worktree
from tessera.swarm.runners import task_prompt
from tessera.swarm.runners.checkpoint import Checkpoint
from tessera.swarm.runners.handler import Settings, Trouble, WorktreeHandler
from tessera.swarm.runners.live.session import LiveSession
from tessera.swarm.runners.live.task import LOOK_SECONDS, PATIENCE_SECONDS, SCREEN_LINES, LiveTask
from tessera.swarm.runners.permissions import Request
from tessera.swarm.runners.task_costs import Used
from tessera.worker import Context

SETTLE_SECONDS: Final = 60  # between two claims for no kind, which get nothing but settle what is overdue


class LiveHandler(WorktreeHandler):
    """Gives one lease after the other to a live session."""

    rules = task_prompt.FOR_LIVE_SESSIONS

    def __init__(self, settings: Settings, session: LiveSession, store: Tessera, poll_seconds: float) -> None:
        super().__init__(settings)
        self._session = session
        self._store = store
        self._poll_seconds = poll_seconds
        self._starting_since_us: int | None = None  # until it has been at its prompt
        self._settle_at_us = 0

    async def may_claim(self) -> float | list[str]:
        """The queues that a task may be claimed from, or in how many seconds to ask again. Keeps the session
        running.
        """
        if await asyncio.to_thread(self._may_have_work):
            allowed = await self._settings.limits.may_claim()
            if not isinstance(allowed, list) or await asyncio.to_thread(self._is_free):
                return allowed
        return self._poll_seconds if self._starting_since_us is None else LOOK_SECONDS

    def _may_have_work(self) -> bool:
        """Whether the session has started and a task is ready. This is all that an idle worker does."""
        session, now_us = self._session, self._settings.runtime.elapsed_us()
        if not session.terminal.is_running:
            if self._starting_since_us is not None:
                said = session.terminal.last_lines(SCREEN_LINES)
                raise InvalidRequest(f"{self._settings.name} has ended before it came to its prompt:\n{said}")
            session.start()
            self._starting_since_us = now_us
        if (self._starting_since_us is not None or session.waits_for) and not self._is_free():
            return False
        queues = self._settings.limits.queues
        if now_us >= self._settle_at_us:
            self._settle_at_us = now_us + SETTLE_SECONDS * SECOND_US
            self._store.claim(queues, session.worker, kinds=[])
        return any(self._store.backlog(queue).ready for queue in queues)

    def _is_free(self) -> bool:
        """Whether the session can take a task. If a person has to act first, they are told."""
        session, now_us = self._session, self._settings.runtime.elapsed_us()
        status = session.look(anew=True).status
        if status == "unknown":
            if now_us > (self._starting_since_us or 0) + PATIENCE_SECONDS * SECOND_US:
                session.tell("it is not at its prompt, and may want a login, your trust or a first message")
            return False
        self._starting_since_us = None
        if status != "idle":
            session.tell("it waits for you at its terminal" if status == "blocked" else "")
            return False
        is_changed = bool(
            self._repository.git("--no-optional-locks", "status", "--short", cwd=session.folder)
        )
        session.tell("commit or undo the changes in its folder" if is_changed else "")
        return not is_changed

    def _new_worktree(self, lease: Lease) -> Worktree:
        return self._worktrees.begin(lease.task_id, lease.attempts, self._settings.base, self._session.folder)

    def _leave(self, worktree: Worktree, message: str) -> None:
        self._worktrees.leave_branch(worktree.path, message)

    async def _work(
        self, context: Context, saved: Checkpoint, prompt: str, used: Used
    ) -> str | Request | None:
        session, task = self._session, LiveTask(self._session, context, self._settings)
        said = None
        try:
            if not await task.begin(prompt):
                await _rest(context, self._poll_seconds)
                return None
            while not context.stopping:
                await _rest(context, LOOK_SECONDS)
                if (said := await task.last_words()) is not None:
                    return said
                over = self._budget(saved).question(saved.decided, used.plus(task.run))
                if over is not None and session.activity.status == "busy":
                    return over
            return None
        except Trouble:
            if session.terminal.has_quit():
                return None
            raise
        finally:
            await asyncio.to_thread(task.end, is_over=said is not None)


async def _rest(context: Context, seconds: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await context.told()
