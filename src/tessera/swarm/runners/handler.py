"""The steps that every task on a repository goes through, whichever kind of agent works on it."""

from __future__ import annotations

import asyncio
import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, ClassVar, Final

import msgspec

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.timestamps import rfc3339
from tessera.queue.models import Lease
from tessera.swarm import blockers
from tessera.swarm.blockers import Blocked, Kind
from tessera.swarm.git.command import GitError, GitKilled
from tessera.swarm.git.repository import Repository
from tessera.swarm.git.worktree import Worktree
from tessera.swarm.git.worktrees import TaskBranch, name_of
from tessera.swarm.landing import tasks as landing_tasks
from tessera.swarm.runners import checkpoint, commit_check, earlier_work, results, task_prompt
from tessera.swarm.runners.agent_limits import AgentLimits
from tessera.swarm.runners.checkpoint import Checkpoint
from tessera.swarm.runners.choices import Choice
from tessera.swarm.runners.fallback import Chooser
from tessera.swarm.runners.permissions import ANSWER_SCHEMA, REFUSE, Request
from tessera.swarm.runners.task_costs import TaskBudget, Used, used_by
from tessera.swarm.runners.usage_limits import is_limit, limited_until
from tessera.swarm.runners.work import Work, title_of
from tessera.swarm.spec import WorkerSpec
from tessera.swarm.workspace.workspaces import SetupFailed, Workspaces
from tessera.worker import Context, Failed, Park, Release, Stopped
from tessera.worker.command_handler import lease_environment

SCRATCH_PREFIX: Final = "tessera-agent."  # of agents' private temporary directories
PROGRESS_CHARS_MAX: Final = 200
SETUP_RETRY_SECONDS: Final = 10.0


class ProgramError(Exception):
    """The agent program failed. The message is the program's own, and may describe a usage limit."""


@dataclass(frozen=True)
class Settings:
    """A worker's spec, and the services that its handler uses."""

    spec: WorkerSpec
    repository: Repository
    workspaces: Workspaces
    limits: AgentLimits
    store_env: Mapping[str, str]  # variables with which a command finds the store
    say: Callable[[str], object]
    runtime: Runtime


class TaskHandler(ABC):
    """Gives each task a branch and a prepared worktree, runs an agent there, and commits the result."""

    rules: ClassVar[str]  # the last section of a task's first prompt
    continues_work: ClassVar[bool] = True  # the agent can continue from the files of an interrupted attempt
    keeps_worktree: ClassVar[bool] = False  # the worktree stays while the task is parked or released

    def __init__(self, settings: Settings) -> None:
        assert settings.spec.agents is not None
        self._settings = settings
        self._block = settings.spec.agents
        self._chooser = Chooser(settings.limits, settings.spec.resumes, settings.say)
        self._repository = settings.repository
        self._workspaces = settings.workspaces

    async def __call__(self, lease: Lease, context: Context) -> Any:
        """Work on a task and return its output, or an outcome that parks or releases it."""
        limits = self._settings.limits
        try:
            outcome = await self._attempt(lease, context)
        except GitKilled:
            return Release(1)
        except Blocked as blocked:
            summary = f"blocked: {_title(context)}"
            return await asyncio.to_thread(blockers.report, context, blocked, summary, self._settings.say)
        except (GitError, Failed) as error:
            limits.failed(lease.task_id, str(error))
            raise Failed(f"git: {error}" if isinstance(error, GitError) else str(error)) from error
        finally:
            limits.invalidate()
        if not isinstance(outcome, Park | Release):
            limits.succeeded()
        return outcome

    # What subclasses provide or override

    @abstractmethod
    async def _work(
        self, context: Context, saved: Checkpoint, worktree: Worktree, prompt: str, used: Used
    ) -> str | Request | None:
        """Run the agent. `used` is what the task has cost so far.

        Return the agent's final message, a request that a person must approve first, or None to release the
        task. Raise `ProgramError` if the program fails.
        """

    def _can_resume(self, saved: Checkpoint) -> bool:
        """Return True if this handler can resume the checkpoint's conversation."""
        return False

    def _budget(self, saved: Checkpoint) -> TaskBudget:
        return TaskBudget(self._block.task_usd, self._block.task_tokens)

    def _shared_worktree(self) -> Worktree | None:
        """Return the worktree that all tasks of this handler use, or None if each gets a new one."""
        return None

    def _environment(self, worktree: Worktree, scratch: Path) -> dict[str, str]:
        """Return the variables that give an agent the store, and git hooks that enforce path locks."""
        return {
            **self._settings.store_env,
            **commit_check.environment(worktree, scratch / "hooks", os.environ),
        }

    # One lease

    async def _attempt(self, lease: Lease, context: Context) -> Any:
        previous = await asyncio.to_thread(lambda: checkpoint.read(context.handover.checkpoint))
        news = [] if previous is None else previous.take_answers(lease)
        if previous is not None and await asyncio.to_thread(self._is_finished, previous, lease):
            return await asyncio.to_thread(self._output, context, previous)
        kept = await asyncio.to_thread(self._resumable_worktree, previous, lease, news) if previous else None
        choose = partial(self._chooser.choose, context, title=_title(context))
        if previous is not None and kept is not None:
            saved, worktree = previous, kept
            if saved.answer is None and not await asyncio.to_thread(choose, saved):
                return Release()
            saved.awaits_fallback = False
        elif choice := await asyncio.to_thread(choose, None):
            saved, worktree, news = await asyncio.to_thread(self._begin, context, previous, choice)
        else:
            return Release()  # the last account was paused while this worker was claiming
        is_resumed, keep = kept is not None, False
        try:
            news += await asyncio.to_thread(self._prepare, context, saved, worktree, is_resumed)
            if is_resumed and saved.session:
                prompt = task_prompt.resumed(lease, news)
            else:
                unfinished = [task_prompt.unfinished_work(saved.worktree)] if is_resumed else []
                prompt = self._first_prompt(context, saved, [*unfinished, *news])
            outcome = await self._run_agent(context, saved, worktree, prompt)
            keep = (self.keeps_worktree or saved.awaits_fallback) and isinstance(outcome, Park | Release)
            return outcome
        except (asyncio.CancelledError, GitKilled, Stopped, Blocked):
            can_continue = saved.answer is not None or (self.keeps_worktree and bool(saved.session))
            keep = can_continue and not context.lost and saved.finished is None
            raise
        finally:
            if not keep or self._shared_worktree() is not None:
                await asyncio.to_thread(
                    self._leave, worktree, saved.worktree, f"Unfinished: {_title(context)}"
                )

    async def _run_agent(self, context: Context, saved: Checkpoint, worktree: Worktree, prompt: str) -> Any:
        if saved.answer is not None:
            return await asyncio.to_thread(self._finish, context, saved, worktree, saved.answer)
        used = await asyncio.to_thread(used_by, context.store, context.lease.task_id)
        over_budget = self._budget(saved).question(saved.decided, used)
        if over_budget is not None and saved.decided.get(over_budget.key) == REFUSE:
            raise Failed(f"a person has refused to spend {over_budget.what}")
        try:
            reply = over_budget or await self._work(context, saved, worktree, prompt, used)
        except ProgramError as error:
            return await asyncio.to_thread(self._pause_or_fail, context, saved, str(error))
        if reply is None or not await asyncio.to_thread(landing_tasks.is_held, context):
            return Release()  # the worker is stopping, or the agent has parked or split the task
        if isinstance(reply, Request):
            return await asyncio.to_thread(self._ask, context, saved, reply)
        if is_limit(reply):
            return await asyncio.to_thread(self._pause_or_fail, context, saved, reply)
        return await asyncio.to_thread(self._finish, context, saved, worktree, reply)

    # Before the agent runs

    def _is_finished(self, saved: Checkpoint, lease: Lease) -> bool:
        """Return True if the previous lease ended after the final commit, and that commit is available."""
        if saved.finished is None or saved.failures != lease.failures:
            return False
        self._remove_worktrees(lease.task_id)
        return self._repository.obtain(saved.finished.commit)

    def _resumable_worktree(self, saved: Checkpoint, lease: Lease, news: list[str]) -> Worktree | None:
        """Return the worktree in which the attempt continues, or None if a new attempt must begin."""
        is_same_attempt = (saved.failures, saved.children) == (lease.failures, len(lease.children))
        takes_over = saved.awaits_fallback and self._shared_worktree() is None
        if not is_same_attempt or not (saved.answer is not None or takes_over or self._can_resume(saved)):
            return None
        worktree = self._repository.worktrees.find(Path(saved.worktree.path).name)
        if (
            worktree is None
            or worktree.is_empty()
            or self._repository.worktrees.task_of(worktree) != lease.task_id
        ):
            return None
        worktree.repair_link()
        if saved.worktree.path != str(worktree.path):
            saved.worktree = msgspec.structs.replace(saved.worktree, path=str(worktree.path))
            news.append(f"Your worktree has moved to {worktree.path}. Work only there from now on.")
        return worktree

    def _begin(
        self, context: Context, previous: Checkpoint | None, choice: Choice
    ) -> tuple[Checkpoint, Worktree, list[str]]:
        """Start an attempt on a new branch. Return its checkpoint, its worktree and notes for the prompt."""
        lease, repository = context.lease, self._repository
        try:
            base = repository.starting_point()
        except GitError as error:
            raise Blocked(Kind.REMOTE, f"cannot fetch {repository.target}: {error}") from error
        works = earlier_work.needed_by(lease, repository, base)
        try:
            self._remove_worktrees(lease.task_id)
            earlier = repository.branches.of_task(name_of(lease.task_id))
            repository.clone.refresh()
            worktree, place = repository.worktrees.begin(
                lease.task_id, lease.attempts, base, self._shared_worktree()
            )
        except (GitError, OSError) as error:
            raise Blocked(
                Kind.SETUP, repository.explain_worktree_error(error), SETUP_RETRY_SECONDS
            ) from error
        interrupted = self._interrupted_work(context, previous, earlier)
        rejected = previous.rejected if previous is not None and interrupted is None else None
        merged = earlier_work.merge(
            repository, worktree, base, [*filter(None, [interrupted]), *works], rejected
        )
        situation = merged.situation
        if interrupted is not None:
            situation.append(task_prompt.unfinished_work(place))
        elif earlier and lease.failures and not rejected:
            branch = next(reversed(earlier))
            situation.append(f"An earlier attempt failed. Its work is on the branch {branch}.")
        if lease.failures and (error_text := context.store.task(lease.task_id).last_error):
            situation.append(task_prompt.quoted("The last attempt failed with:", error_text))
        saved = Checkpoint(
            program=choice.name,
            session="",
            worktree=place,
            failures=lease.failures,
            parks=lease.parks,
            children=len(lease.children),
            decided={} if previous is None else previous.decided,
            other_bases=merged.other_bases,
            includes=[
                commit for commit in merged.includes if not interrupted or commit != interrupted.commit
            ],
        )
        saved.use(choice)
        saved.save(context)
        return saved, worktree, situation

    def _interrupted_work(
        self, context: Context, previous: Checkpoint | None, earlier: Mapping[str, str]
    ) -> Work | None:
        """Return the work of this task's last attempt if that was interrupted rather than failed."""
        if not self.continues_work or not earlier:
            return None
        if previous is not None:
            branch = previous.worktree.branch
            if previous.failures != context.lease.failures or branch not in earlier:
                return None
            base, others = previous.worktree.base, tuple(previous.other_bases)
            work = Work(branch, earlier[branch], base, others, tuple(previous.includes))
        elif context.handover.checkpoint is not None and not context.lease.failures:
            work = Work(*list(earlier.items())[-1])  # the agent replaced the checkpoint with its own
        else:
            return None
        return work if self._repository.clone.import_commit(work.commit) else None

    def _prepare(
        self, context: Context, saved: Checkpoint, worktree: Worktree, is_resumed: bool
    ) -> list[str]:
        """Prepare the workspace, and return notes for the prompt.

        If setup fails on the plain target, the task is blocked. If it fails with the task's earlier work,
        that work may be the cause, so the agent is told.
        """
        has_work = is_resumed or worktree.head() != saved.worktree.base or bool(worktree.staged_files())
        if self._settings.spec.workspace.setup:
            context.progress("preparing the workspace")
        context.shows_life(lambda: True)  # setup has its own time limit
        try:
            self._workspaces.prepare(
                worktree,
                env=lease_environment(context.lease),
                should_stop=lambda: context.lost or context.stopping,
                again=self._shared_worktree() is not None,
            )
        except SetupFailed as failure:
            if not has_work:
                raise Blocked(Kind.SETUP, str(failure), SETUP_RETRY_SECONDS) from failure
            return [
                task_prompt.quoted(
                    "Your worktree's setup failed, perhaps because of its changes:", str(failure)
                )
            ]
        finally:
            context.shows_life(lambda: False)
        if saved.answer is None:
            blockers.resolve(context)
        return []

    def _first_prompt(self, context: Context, saved: Checkpoint, situation: list[str]) -> str:
        return task_prompt.first(
            context.lease, context.handover, saved.worktree, self.rules, self._block.prompt, situation
        )

    # After the agent has run

    def _ask(self, context: Context, saved: Checkpoint, request: Request) -> Park:
        """Park the task until a person decides on a request."""
        saved.asked = request
        saved.save(context)
        self._settings.say(f"{blockers.NEEDS_ANSWER}: {_title(context)}: {request.question}")
        return Park(request.question, input_schema=ANSWER_SCHEMA)

    def _pause_or_fail(self, context: Context, saved: Checkpoint, error: str) -> Release:
        """Pause the account and release the task if `error` describes a usage limit, or raise `Failed`."""
        now_us = self._settings.runtime.now_us()
        limits = (limited_until(part, now_us) for part in (error, *error.splitlines()))
        until_us = next(filter(None, limits), None)
        if until_us is None:
            raise Failed(error)
        assert saved.account is not None
        seconds = (until_us - now_us) / SECOND_US
        if self._settings.limits.pause_account(seconds, error.strip(), saved.account):
            self._settings.say(
                f"{saved.program} has reached its account's usage limit: {error.strip()}\n"
                f"It takes no tasks until {rfc3339(until_us)[:16]} UTC. This does not count as a failure."
            )
        wait_seconds = self._chooser.seconds_until_available(saved.account, seconds)
        if wait_seconds < seconds:
            saved.awaits_fallback = True
            saved.save(context)
        return Release(wait_seconds)

    def _finish(self, context: Context, saved: Checkpoint, worktree: Worktree, answer: str) -> dict[str, Any]:
        launcher = self._workspaces.launcher(worktree)
        run = partial(
            launcher.run,
            timeout=self._settings.spec.workspace.timeout_seconds,
            should_stop=lambda: context.lost,
        )
        context.shows_life(lambda: True)  # hooks and pushes have their own time limits
        results.finish(self._repository, worktree, context, saved, answer, run, self._settings.say)
        return self._output(context, saved)

    def _output(self, context: Context, saved: Checkpoint) -> dict[str, Any]:
        return results.output(self._repository, context, saved, lands=self._settings.spec.lands)

    def _leave(self, worktree: Worktree, place: TaskBranch, message: str) -> None:
        """Save what is left in a worktree and leave it. Delete its branch if that has no commits."""
        try:
            if self._shared_worktree() is None:
                self._workspaces.remove(worktree, message)
            else:
                self._repository.worktrees.detach(worktree, message)
            self._repository.branches.delete(place.branch, if_part_of=place.base)
        except (GitError, GitKilled, OSError) as error:  # this must not replace the task's outcome
            self._settings.say(f"warning: kept the worktree {worktree.path}: {error}")

    def _remove_worktrees(self, task_id: str) -> None:
        """Save and remove the worktrees of a task's earlier attempts."""
        for worktree in self._repository.worktrees.of_task(task_id):
            self._workspaces.remove(worktree, f"Unfinished work on {task_id}")


def _title(context: Context) -> str:
    return title_of(context.handover.title, context.lease.brief) or context.lease.task_id
