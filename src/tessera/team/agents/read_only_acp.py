"""A read-only agent that implements the Agent Client Protocol (ACP).

It plans or reviews. Besides its own budget, it has a `Share`: its part of the repository's daily budget.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tessera.core.account_errors import ProgramError
from tessera.core.errors import InvalidRequest
from tessera.core.text.safe_text import shortened
from tessera.queue.limits.models import Budget
from tessera.repository.git.worktree import Worktree
from tessera.repository.permissions.rules import ALL, ALLOW, REFUSE, Request, Rules
from tessera.repository.sandbox.policy import Access
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents.acp_client.acp_process import AcpProcess, CannotStart
from tessera.team.agents.acp_client.acp_updates import TurnUsage
from tessera.team.agents.acp_client.conversation import Conversation
from tessera.team.agents.budgets import request_for_more
from tessera.team.agents.daily_budget import USED_UP, Share
from tessera.team.agents.launching.choices import Choice
from tessera.team.agents.launching.programs import Program, program_for, with_usage_plugin
from tessera.team.agents.read_only_agent import AgentError, CannotRun, OverBudget, ShareUsedUp
from tessera.worker.agent_runs import AgentRun

PROGRESS_CHARS_MAX: Final = 100
_CLAUDE_ASKS_FOR: Final = ("Bash", "Edit", "Write", "NotebookEdit")  # even if the user's settings allow them


class AcpAgent:
    """A conversation with a planning or reviewing agent over the Agent Client Protocol (ACP).

    Without a sandbox, the agent may only read. In a sandbox it may also edit files and run commands, because
    it works in a temporary copy of the repository that is then discarded.
    """

    def __init__(
        self,
        choice: Choice,
        budget: Budget,
        share: Share,
        workspaces: Workspaces,
        worktree: Worktree,
        scratch: Path,
        say: Callable[[str], object],
        env: Mapping[str, str],
    ) -> None:
        """Start the agent program, with its temporary files in `scratch`. Raise `CannotRun` on failure."""
        self._name = choice.name
        self._budget = budget
        self._share = share
        self._must_stop = False
        self._worktree = worktree
        self._say = say
        self._last_line = ""
        try:
            program = program_for(replace(choice, mode=None), workspaces, say)
            self._rules = Rules([ALL])
        except InvalidRequest as error:
            raise CannotRun(str(error)) from error
        if workspaces.sandbox is None:
            program = _read_only(program)
            self._rules = Rules(read_only=True)
        self._usage = TurnUsage(program, lambda run: request_for_more(budget, run) or share.exceeded_by(run))
        with_plugin = with_usage_plugin(program, scratch, workspaces)
        access = Access(read=(scratch,))
        try:
            process = AcpProcess(with_plugin, workspaces, worktree, env, scratch / "stderr", access)
        except CannotStart as error:
            raise CannotRun(str(error)) from error
        self._conversation = Conversation(program, process, self._decide, self._progress, self._usage)

    @property
    def answer(self) -> str:
        """The agent's latest message."""
        return self._conversation.message

    @property
    def runs(self) -> list[AgentRun]:
        """The tokens and cost of the conversation so far. Empty before the session starts."""
        return [self._usage.run] if self._usage.run.session else []

    async def ask(self, prompt: str) -> None:
        """Send `prompt` and wait for the agent's answer.

        Raise `AgentError` if the agent program fails or stops early, or if its budget is spent.
        """
        conversation = self._conversation
        charging = asyncio.ensure_future(self._keep_charging())
        try:
            if not conversation.session_id:
                await conversation.start()
                usd_max = self._share.cap(self._budget.usd)
                await conversation.open(
                    self._worktree.path,
                    tools=(),
                    session_id=None,
                    session_usd=0,
                    usd_max=usd_max,
                    is_share=usd_max == self._share.usd,
                )
                await conversation.configure()
            self._require_budget()
            turn = await conversation.ask(prompt)
        except CannotStart as error:
            raise CannotRun(str(error)) from error
        except ProgramError as error:
            self._require_budget()
            raise AgentError(f"{self._name} failed: {error}", error.account_error) from error
        finally:
            charging.cancel()
        if turn.stop_reason != "end_turn":
            self._require_budget()
            raise AgentError(f"{self._name} stopped ({turn.stop_reason}): {shortened(turn.answer, 200)}")

    async def close(self) -> None:
        """Cancel any prompt in progress, and terminate the agent program."""
        await self._conversation.close()
        await asyncio.to_thread(self._share.report_run, self._usage.run)

    async def _keep_charging(self) -> None:
        while not self._must_stop:
            await self._usage.updated.wait()
            self._usage.updated.clear()
            self._must_stop = await asyncio.to_thread(self._share.report_run, self._usage.run)
        await self._conversation.stop_spending(USED_UP)

    def _require_budget(self) -> None:
        if request_for_more(self._budget, self._usage.run) is not None:
            raise OverBudget("the agent has used up its budget")
        if self._must_stop or self._share.exceeded_by(self._usage.run):
            raise ShareUsedUp("the agent has used up what remains of the daily budget")

    async def _decide(self, request: Request) -> str:
        worktree = self._worktree
        if await asyncio.to_thread(
            self._rules.allow, request, str(worktree.path), worktree.agent.attachments
        ):
            return ALLOW
        self._progress(f"refused: {request.key}", None)
        return REFUSE

    def _progress(self, line: str | None, fraction: float | None) -> None:
        if line and line != self._last_line:
            self._last_line = line
            self._say(f"  {shortened(line.replace(f'{self._worktree.path}/', ''), PROGRESS_CHARS_MAX)}")


def _read_only(program: Program) -> Program:
    """Configure `program` to ask before it edits files or runs commands, so Tessera can refuse."""
    if program.name == "codex":
        return replace(program, mode="read-only")
    if program.name == "claude":
        return replace(program, settings={"permissions": {"ask": list(_CLAUDE_ASKS_FOR)}})
    return program
