"""The handler behind `tessera work --agent`: a conversation with an agent program for each lease."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.limits import SECOND_US
from tessera.core.temporary_directories import TemporaryDirectory
from tessera.core.timestamps import instant_us
from tessera.queue.models import Lease
from tessera.swarm.runners import commit_check, task_prompt
from tessera.swarm.runners.checkpoint import Checkpoint
from tessera.swarm.runners.conversation import CannotStart, Conversation, Ended, Turn
from tessera.swarm.runners.handler import (
    FOLDERS,
    PROGRESS_CHARS_MAX,
    Settings,
    Trouble,
    WorktreeHandler,
    save,
)
from tessera.swarm.runners.permissions import ALLOW, Request, Rules
from tessera.swarm.runners.programs import Program, tool_server
from tessera.swarm.runners.task_costs import ModelJob, TaskBudget, Used, used_by
from tessera.swarm.workspace import editable_installs
from tessera.worker import Context, Failed, Unfit

LAST_SECONDS: Final = 60.0  # of a lease, in which the agent is stopped and the task given back
NOTE_SECONDS: Final = 2.0  # between two notes of what a turn has used


@dataclass(frozen=True)
class Agent:
    """A program, with what it may do and use without a question."""

    program: Program
    rules: Rules
    budget: TaskBudget


class AgentHandler(WorktreeHandler):
    """Gives each lease to a process that speaks the Agent Client Protocol."""

    rules = task_prompt.FOR_AGENTS
    keeps_worktree = True

    def __init__(self, settings: Settings, agents: Sequence[Agent]) -> None:
        """The first one begins conversations. The others only go on with their own."""
        super().__init__(settings)
        self._agents = {agent.program.name: agent for agent in reversed(agents)}

    def _budget(self, saved: Checkpoint) -> TaskBudget:
        return self._agents[saved.program].budget

    def _goes_on(self, saved: Checkpoint, lease: Lease) -> bool:
        """It does if it is here, and the attempt has not failed. With the work of children a new
        one begins.
        """
        is_same = (saved.failures, saved.children) == (lease.failures, len(lease.children))
        is_known = bool(saved.session) and saved.program in self._agents
        folder = Path(saved.worktree.path)
        return is_same and is_known and folder in self._worktrees.paths() and (folder / ".git").exists()

    async def _work(
        self, context: Context, saved: Checkpoint, prompt: str, used: Used
    ) -> str | Request | None:
        budget, job, turn = self._budget(saved), ModelJob(context), None
        with TemporaryDirectory(FOLDERS) as scratch:
            conversation = Conversation(
                self._agents[saved.program].program,
                Path(saved.worktree.path),
                scratch / "stderr",
                partial(self._decide, saved),
                lambda line, fraction: context.progress(line and line[:PROGRESS_CHARS_MAX], fraction),
                lambda run: budget.question(saved.decided, used.plus(run)),
            )
            try:
                goes_on = await self._open(conversation, context, saved, used, scratch)
                if saved.session and not goes_on:
                    prompt = f"{self._from_the_start(context, saved)}\n\n{prompt}"
                saved.session = conversation.session_id
                await asyncio.to_thread(save, context, saved)
                turn = await _turn(conversation, context, prompt, job)
            except CannotStart as error:  # this machine's fault, not the task's
                raise Unfit(str(error)) from InvalidRequest(str(error))
            except Ended as error:
                raise Trouble(str(error)) from error
            finally:
                await conversation.close()
                await asyncio.to_thread(_note_end, conversation, job, turn)
        if turn is None and goes_on and not (context.stopping or conversation.has_worked):
            raise Failed("the agent seems stuck: it has done nothing for the length of a whole lease")
        if turn is None:
            return None
        if turn.unanswered is None and turn.stop_reason != "end_turn":
            raise Failed(f"the agent stopped ({turn.stop_reason}): {turn.answer}")
        return turn.unanswered or turn.answer

    async def _open(
        self, conversation: Conversation, context: Context, saved: Checkpoint, used: Used, scratch: Path
    ) -> bool:
        """Start the program and its session. Whether the session is the one of before."""
        env = {**os.environ, **self._settings.store_env, **_about(context.lease)}
        env |= await asyncio.to_thread(
            commit_check.environment, self._repository, saved.worktree.path, scratch / "hooks", env
        )
        env |= editable_installs.environment(self._repository.root, saved.worktree.path, env)
        before = await asyncio.to_thread(used_by, context.store, context.lease.task_id, saved.session)
        await conversation.start(env)
        goes_on = await conversation.open(
            *tool_server(self._settings.store_env, scratch),
            saved.session or None,
            before.usd,
            usd_max=self._budget(saved).usd_left(saved.decided, used),
        )
        if mode := self._agents[saved.program].program.mode:
            await conversation.set_mode(mode)
        return goes_on

    def _from_the_start(self, context: Context, saved: Checkpoint) -> str:
        """A prompt for an agent that knows nothing of the task yet, though its work has begun."""
        return task_prompt.first(
            context.lease, context.handover, saved.worktree, self.rules, own=self._settings.prompt, begun=True
        )

    def _decide(self, saved: Checkpoint, request: Request) -> str | None:
        if request.key in saved.decided:
            return saved.decided[request.key]
        return ALLOW if self._agents[saved.program].rules.allow(request, saved.worktree.path) else None


async def _turn(conversation: Conversation, context: Context, prompt: str, job: ModelJob) -> Turn | None:
    """One turn; None if the worker has to stop before its end, or if the lease cannot last longer."""
    turn, told = asyncio.ensure_future(conversation.ask(prompt)), asyncio.ensure_future(context.told())
    noting = asyncio.ensure_future(_keep_noting(conversation, job))
    try:
        await asyncio.wait(
            {turn, told}, return_when=asyncio.FIRST_COMPLETED, timeout=_turn_seconds(context.lease)
        )
        return turn.result() if turn.done() else None
    finally:
        for one in (told, turn, noting):
            one.cancel()


async def _keep_noting(conversation: Conversation, job: ModelJob) -> None:
    while True:
        await conversation.news.wait()
        conversation.news.clear()
        await asyncio.to_thread(job.note, conversation.run)
        await asyncio.sleep(NOTE_SECONDS)


def _note_end(conversation: Conversation, job: ModelJob, turn: Turn | None) -> None:
    """Note what the turn has used, however it has ended."""
    run = conversation.run
    if turn is not None or conversation.has_worked or run.cost_usd:
        job.note(run, "completed" if turn is not None and turn.stop_reason == "end_turn" else "incomplete")


def _turn_seconds(lease: Lease) -> float:
    """How long a turn may take. Longer work goes on under another lease, in the same conversation."""
    seconds = (instant_us(lease.hard_expires_at) - instant_us(lease.claimed_at)) / SECOND_US
    return seconds - min(LAST_SECONDS, seconds / 4)


def _about(lease: Lease) -> dict[str, str]:
    return {
        "TESSERA_TASK_ID": lease.task_id,
        "TESSERA_FENCING_TOKEN": str(lease.fencing_token),
        "TESSERA_QUEUE": lease.queue,
        "TESSERA_KIND": lease.kind,
        "TESSERA_WORKER": lease.worker,
        "TESSERA_ATTEMPT": str(lease.attempts),
    }
