"""Run an agent in a throwaway worktree to draft a plan, and ask again if the draft is invalid."""

from __future__ import annotations

import asyncio
import os
import shlex
import signal
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from tessera.changes.usage import total_of
from tessera.core.errors import InvalidRequest
from tessera.core.system.temporary_directories import TemporaryDirectory
from tessera.core.text.safe_text import visible
from tessera.repository.config import Agents
from tessera.repository.git.command import GitError
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import PLAN_WORKTREE
from tessera.repository.workspace import workspaces
from tessera.repository.workspace.workspaces import SCRATCH_PREFIX, SetupFailed, Workspaces
from tessera.team.agents.costs.allowance import Allowance
from tessera.team.agents.costs.shares import Share
from tessera.team.agents.read_only import throwaway
from tessera.team.agents.read_only.agent import Agent, AgentError, OverBudget, ShareUsedUp
from tessera.team.planning import prompt

ROUNDS_MAX: Final = 3  # answers, including the first
_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@dataclass(frozen=True)
class Planner:
    """Runs one planning agent.

    Attributes:
        block: The `[[agents]]` block of `swarm.toml` that configures the agent.
        allowance: The repository's daily budget.
        workspaces: Prepares the agent's worktree and sandbox.
        validate: Called as `validate(draft_path, is_last_attempt)`. Raises `InvalidRequest` to reject the
            draft.
        say: Receives messages for the user.
    """

    block: Agents
    allowance: Allowance
    workspaces: Workspaces
    validate: Callable[[Path, bool], object]
    say: Callable[[str], object]

    def run(self, goal: str, commit: str) -> Path | None:
        """Ask the agent for a plan that achieves `goal`, and return the path of the valid draft.

        Every draft is saved in `.tessera/plans`, even an incomplete one. Return None if a signal interrupts
        the agent. Raise `InvalidRequest` if the agent fails or writes `ROUNDS_MAX` invalid drafts.
        """
        try:
            with closing(Share(self.allowance, "", self.block.program, can_resume=False)) as share:
                if share.usd == 0:
                    raise ShareUsedUp("the daily budget is spent, or reserved for running agents")
                return asyncio.run(self._run(goal, commit, share))
        except asyncio.CancelledError:
            return None
        except OverBudget as error:
            raise InvalidRequest(f"{error}. To raise the budget, pass --task-usd or --task-tokens") from error
        except ShareUsedUp as error:
            raise InvalidRequest(
                f"{error}. To allow more, raise the limits under [budget] in swarm.toml"
            ) from error
        except (AgentError, SetupFailed) as error:
            raise InvalidRequest(str(error)) from error

    async def _run(self, goal: str, commit: str, share: Share) -> Path:
        task = asyncio.current_task()
        assert task is not None
        for number in _SIGNALS:  # a second signal must not interrupt the cleanup
            asyncio.get_running_loop().add_signal_handler(number, lambda: task.cancelling() or task.cancel())
        with self._worktree(commit) as worktree, TemporaryDirectory(SCRATCH_PREFIX) as scratch:
            agent = throwaway.start_agent(self.block, share, self.workspaces, worktree, scratch, self.say)
            try:
                return await self._converse(agent, goal)
            finally:
                ending = asyncio.ensure_future(agent.close())
                while not ending.done():
                    with suppress(asyncio.CancelledError):  # the outcome is already decided
                        await asyncio.shield(ending)
                used = total_of((run.cost_usd, run.usage) for run in agent.runs)
                if used.usd or used.tokens:
                    dollars = f"{used.dollars}, " if used.usd else ""
                    self.say(f"cost: {dollars}{used.tokens:,} tokens")

    async def _converse(self, agent: Agent, goal: str) -> Path:
        request = prompt._first_prompt(goal)
        rounds = 0
        saved = ""
        while True:
            rounds += 1
            try:
                await agent.ask(request)
            except BaseException:
                if agent.answer not in ("", saved):
                    self.say(f"the unfinished answer is in {self._save(agent.answer)}")
                raise
            saved = agent.answer
            draft = self._save(agent.answer)
            try:
                self.validate(draft, rounds == ROUNDS_MAX)
            except InvalidRequest as error:
                if rounds == ROUNDS_MAX:
                    raise InvalidRequest(
                        f"the plan is still invalid after {rounds} answers from the agent: {error}\n"
                        f"The drafts are in {draft.parent}. Fix one by hand, and check it with:"
                        f" tessera up {shlex.quote(str(draft))} --dry-run"
                    ) from None
                self.say(f"answer {rounds} of at most {ROUNDS_MAX} is invalid: {visible(str(error))}")
                request = prompt._correction_prompt(str(error).replace(f"{draft}:", "line "))
            else:
                return draft

    def _save(self, answer: str) -> Path:
        """Extract the plan from the agent's `answer`, save it as a draft, and return the relative path."""
        directory = self.workspaces.repository.checkout.control_path("plans")
        directory.mkdir(exist_ok=True)
        descriptor, name = tempfile.mkstemp(".md", "draft-", directory)
        with open(descriptor, "wb") as file:
            file.write(prompt.extract_plan(answer).encode(errors="replace"))
        return Path(os.path.relpath(name))

    @contextmanager
    def _worktree(self, commit: str) -> Iterator[Worktree]:
        """Yield a new, prepared worktree, and discard it afterwards."""
        with ExitStack() as cleanup:
            try:
                worktree = cleanup.enter_context(
                    workspaces.temporary_worktree(self.workspaces, commit, PLAN_WORKTREE)
                )
            except (GitError, OSError) as error:
                raise InvalidRequest(self.workspaces.repository.explain_worktree_error(error)) from error
            self.workspaces.prepare(worktree)
            yield worktree
