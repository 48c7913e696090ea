"""`tessera plan`: an agent studies the repository in a temporary worktree, and drafts a plan.

A *plan* is a Markdown checklist of tasks. An invalid draft goes back to the agent with the error.
"""

from __future__ import annotations

import asyncio
import os
import re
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
from tessera.core.system.disk_writes import atomic_write
from tessera.core.system.temporary_directories import TemporaryDirectory
from tessera.core.text.safe_text import strip_escapes, visible
from tessera.plans import doubts, importer, preview, tasks
from tessera.repository.config import Agents, TeamConfig
from tessera.repository.git.command import GitError
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import PLAN_WORKTREE
from tessera.repository.workspace import workspaces
from tessera.repository.workspace.workspaces import SCRATCH_PREFIX, SetupFailed, Workspaces
from tessera.team.agents import read_only_start
from tessera.team.agents.daily_budget import Allowance, Share
from tessera.team.agents.read_only_agent import Agent, AgentError, OverBudget, ShareUsedUp
from tessera.team.supervisor import validation

ROUNDS_MAX: Final = 3  # answers, including the first
_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_INSTRUCTIONS: Final = """\
Study this repository, and write a plan for the goal below. Do not implement it. You can only read: changes
are discarded, other requests may be refused, and you cannot ask questions, so state your assumptions.

Each task of the plan goes to a separate coding agent, which sees the repository, the task's text and the
headings above it. Tasks run in parallel unless the plan orders them. Each one is merged separately, so it
must leave the project working and include its own tests. Prefer a few substantial tasks to many small ones.

Your final message must be the complete plan in Markdown, and nothing else. Use this format:

# Export reports as CSV

- [ ] Add a CSV writer id=writer alone=path:src/export
  What to change, in which files, and how to verify the result.
- [ ] Add the --csv option id=option after=writer alone=path:src/cli.py alone=path:tests/test_cli.py
  Details, indented below the task.

- Use a checkbox only for a task, and put the settings at the end of its first line, without backticks.
- Give each task a short, unique `id=`.
- `after=` lists the ids of the tasks whose work it needs, separated by commas.
- `alone=path:` locks a file or directory that it changes, so that tasks with overlapping paths take turns.
  Paths are relative to the repository's root, and have no wildcards or spaces.

The goal:

"""
_CONVERSION: Final = """\
Convert the document below, {name}, to that format. Keep its scope and its order, and leave out work that it
marks as finished, cancelled or deferred. The steps and acceptance criteria of one change belong to one task.
The agents will not see the document, so copy the details that each task needs. Text between the title and the
first task reaches all of them."""
_BOX: Final = re.compile(r"^ *(?:[-*+]|\d+[.)]) +\[.\]", re.MULTILINE)
_HEADING: Final = re.compile(r"^#+ ", re.MULTILINE)
_FENCE: Final = re.compile(r"^(`{3,}|~{3,})[ \w]*\n", re.MULTILINE)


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
            with closing(
                Share(self.allowance, queue="", program=self.block.program, can_resume=False)
            ) as share:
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
            agent = read_only_start.start_agent(
                self.block, share, self.workspaces, worktree, scratch, self.say
            )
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
        request = _first_prompt(goal)
        answers = 0
        saved_answer = ""
        while True:
            answers += 1
            try:
                await agent.ask(request)
            except BaseException:
                if agent.answer not in ("", saved_answer):
                    self.say(f"the unfinished answer is in {self._save(agent.answer)}")
                raise
            saved_answer = agent.answer
            draft = self._save(agent.answer)
            try:
                self.validate(draft, answers == ROUNDS_MAX)
            except InvalidRequest as error:
                if answers == ROUNDS_MAX:
                    raise InvalidRequest(
                        f"the plan is still invalid after {answers} answers from the agent: {error}\n"
                        f"The drafts are in {draft.parent}. Fix one by hand, and check it with:"
                        f" tessera up {shlex.quote(str(draft))} --dry-run"
                    ) from None
                self.say(f"answer {answers} of at most {ROUNDS_MAX} is invalid: {visible(str(error))}")
                request = _correction_prompt(str(error).replace(f"{draft}:", "line "))
            else:
                return draft

    def _save(self, answer: str) -> Path:
        """Extract the plan from the agent's `answer`, save it as a draft, and return the relative path."""
        directory = self.workspaces.repository.checkout.control_path("plans")
        directory.mkdir(exist_ok=True)
        descriptor, name = tempfile.mkstemp(".md", "draft-", directory)
        with open(descriptor, "wb") as file:
            file.write(extract_plan(answer).encode(errors="replace"))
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


def _first_prompt(goal: str) -> str:
    """Return the prompt that asks for a plan."""
    return _INSTRUCTIONS + goal


def conversion_goal(name: str, text: str, wishes: str | None) -> str:
    """Return the goal of converting the document `name` to a plan. `wishes` is the user's own text."""
    return "\n\n".join(
        filter(None, [_CONVERSION.format(name=name), wishes, f"<document>\n{text}\n</document>"])
    )


def _correction_prompt(problem: str) -> str:
    """Return the prompt that asks for a rejected plan to be fixed."""
    return (
        f"The plan cannot be used:\n\n{problem}\n\nReply with the complete, corrected plan and nothing else."
    )


def extract_plan(answer: str) -> str:
    """Extract the Markdown plan from an agent's answer, dropping any preamble or code fence."""
    text = strip_escapes(answer).replace("\r\n", "\n").strip() + "\n"
    if box := _BOX.search(text):
        fences = list(_FENCE.finditer(text, 0, box.start()))
        if len(fences) % 2:
            text = text[fences[-1].end() :]
            text = text.rpartition(f"\n{fences[-1][1]}\n")[0] or text
        elif not fences and (heading := _HEADING.search(text, 0, box.start())):
            text = text[heading.start() :]
    return text.strip() + "\n"


def validate_draft(settings: TeamConfig, draft: Path, allow_warnings: bool) -> None:
    """Raise `InvalidRequest` if a drafted plan has no open task or cannot be run by this team.

    Warnings from parsing the plan also count as errors, unless `allow_warnings` is set.
    """
    plan = doubts.settled(importer.read_plan(draft))  # raises if the draft may have been misread
    if not any(item.is_open and item.box is not None for item in plan.items):
        raise InvalidRequest(f"{draft}:1: the plan has no open task. Start each task with `- [ ]`")
    planned = tasks.of(plan, settings.queues[0])
    validation.require_agents_for(planned, settings)
    if not allow_warnings and (warnings := preview.warnings(plan)):
        raise InvalidRequest("\n".join(warnings))


def publish_draft(draft: Path, output: Path, *, replace: bool) -> None:
    """Copy a drafted plan to `output`.

    Raise `InvalidRequest` if that fails, or if `output` exists and `replace` is false.
    """
    content = draft.read_bytes()
    try:
        with atomic_write(output.resolve(), mode=0o666) if replace else output.open("xb") as file:
            file.write(content)
    except OSError as error:
        raise InvalidRequest(f"cannot write {output}: {error.strerror}. The plan is in {draft}") from None


def task_tree(settings: TeamConfig, file: Path) -> str:
    """Return the tasks of a plan as `tessera up --dry-run` shows them."""
    plan = importer.read_plan(file)
    return preview.tree(plan, tasks.of(plan, settings.queues[0]))
