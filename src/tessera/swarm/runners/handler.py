"""What is the same for each task on a repository, whoever works on it: a branch, a budget, and a result."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, Final

import msgspec

from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.timestamps import rfc3339
from tessera.queue.models import Lease
from tessera.swarm.git import submodules
from tessera.swarm.git.repository import GitFailed, GitKilled, Repository, Worktree
from tessera.swarm.git.worktrees import Worktrees
from tessera.swarm.landing import handler as landing
from tessera.swarm.runners import checkpoint, commit_check, task_prompt
from tessera.swarm.runners.agent_limits import AgentLimits
from tessera.swarm.runners.checkpoint import Checkpoint, Finished
from tessera.swarm.runners.permissions import ANSWER_SCHEMA, REFUSE, Request
from tessera.swarm.runners.task_costs import TaskBudget, Used, used_by
from tessera.swarm.runners.usage_limits import is_limit, limited_until
from tessera.worker import Context, Failed, Park, Release

FOLDERS: Final = "tessera-agent."  # how the names of private directories begin
PROGRESS_CHARS_MAX: Final = 200
SAVED_ANSWER_CHARS_MAX: Final = 8_000  # a checkpoint has 64 KiB


class Trouble(Exception):
    """The program has failed. The text is why, as far as it says: it may be a limit of its account."""


@dataclass(frozen=True)
class Settings:
    """How tasks are worked on."""

    name: str  # of the program
    repository: Repository
    base: str  # the branch that each attempt begins from
    prompt: str
    lands: bool
    budget: TaskBudget
    limits: AgentLimits
    store_env: Mapping[str, str]  # in which a command finds the store
    say: Callable[[str], object]
    runtime: Runtime


class WorktreeHandler(ABC):
    """Works on a lease in a worktree. The output has the last words, the branch, its commits and its diff."""

    rules: ClassVar[str]  # the end of a task's first prompt
    continues_work: ClassVar[bool] = True  # whether it can go on from work that was cut off
    keeps_worktree: ClassVar[bool] = False  # of a task that waits or was given back

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._repository = settings.repository
        self._worktrees = Worktrees(settings.repository, settings.say)

    async def __call__(self, lease: Lease, context: Context) -> Any:
        """What came of the lease."""
        limits = self._settings.limits
        try:
            outcome = await self._attempt(lease, context)
        except GitKilled:
            return Release(1)
        except (GitFailed, Failed) as error:
            limits.failed(lease.task_id, str(error))
            raise Failed(f"git: {error}" if isinstance(error, GitFailed) else str(error)) from error
        finally:
            limits.look_again()
        if not isinstance(outcome, Park | Release):
            limits.succeeded()
        return outcome

    @abstractmethod
    async def _work(
        self, context: Context, saved: Checkpoint, prompt: str, used: Used
    ) -> str | Request | None:
        """Have the work done. Returns the last words, or what a person has to allow first, or None if the
        task is to be given back. Raises `Trouble`. `used` is what the task has used before.
        """

    def _goes_on(self, saved: Checkpoint, lease: Lease) -> bool:
        """Whether this lease goes on with that conversation, in its worktree."""
        return False

    def _budget(self, saved: Checkpoint) -> TaskBudget:
        return self._settings.budget

    def _new_worktree(self, lease: Lease) -> Worktree:
        return self._worktrees.begin(lease.task_id, lease.attempts, self._settings.base)

    def _leave(self, worktree: Worktree, message: str) -> None:
        """Commit what is left, and let go of the branch."""
        self._worktrees.put_away(worktree.path, message)

    async def _attempt(self, lease: Lease, context: Context) -> Any:
        before = await asyncio.to_thread(lambda: checkpoint.read(context.handover.checkpoint))
        told = [] if before is None else before.take_answers(lease)
        if before is not None and await asyncio.to_thread(self._is_finished, before, lease):
            return await asyncio.to_thread(self._output, context, before)
        if before is not None and await asyncio.to_thread(self._goes_on, before, lease):
            saved, prompt = before, task_prompt.again(lease, told)
        else:
            saved, prompt = await asyncio.to_thread(self._begin, lease, context, before)
        waits = False  # for a later lease, without a failure
        try:
            outcome = await self._outcome(context, saved, prompt)
            waits = isinstance(outcome, Park | Release)
            return outcome
        except (asyncio.CancelledError, GitKilled):
            waits = not context.lost and saved.finished is None
            raise
        finally:
            if not (waits and self.keeps_worktree):
                await asyncio.to_thread(self._put_away, saved.worktree, f"Unfinished: {_title(context)}")

    async def _outcome(self, context: Context, saved: Checkpoint, prompt: str) -> Any:
        used = await asyncio.to_thread(used_by, context.store, context.lease.task_id)
        over = self._budget(saved).question(saved.decided, used)
        if over is not None and saved.decided.get(over.key) == REFUSE:
            raise Failed(f"a person has refused to spend {over.what}")
        try:
            said = over or await self._work(context, saved, prompt, used)
        except Trouble as trouble:
            return await asyncio.to_thread(self._after_trouble, saved, str(trouble))
        if said is None or not await asyncio.to_thread(is_held, context):  # the agent has parked or split it
            return Release()
        if isinstance(said, Request):
            return await asyncio.to_thread(self._ask, context, saved, said)
        if is_limit(said):
            return await asyncio.to_thread(self._after_trouble, saved, said)
        return await asyncio.to_thread(self._finish, context, saved, said)

    # Before

    def _is_finished(self, saved: Checkpoint, lease: Lease) -> bool:
        """Whether the lease before this one ended between the last commit and the result."""
        if saved.finished is None or saved.failures != lease.failures:
            return False
        if not self._repository.succeeds("cat-file", "-e", "--", saved.finished.commit):
            return False  # that was in another clone
        self._worktrees.put_away_all(lease.task_id)
        return True

    def _begin(self, lease: Lease, context: Context, before: Checkpoint | None) -> tuple[Checkpoint, str]:
        """A new branch for this attempt, and the first prompt."""
        settings, repository = self._settings, self._repository
        earlier = self._worktrees.branches_of(lease.task_id)
        if before is not None:
            cut_off = [before.worktree.branch] if before.failures == lease.failures else []
        else:  # the agent may have saved a checkpoint of its own
            cut_off = [] if context.handover.checkpoint is None or lease.failures else earlier[-1:]
        own = [(name, name) for name in cut_off if name in earlier and self.continues_work]
        worktree = self._new_worktree(lease)
        others = _work_before(lease)
        commits = [*own, *((name, work["commit"]) for name, work in others)]
        conflicts, unmerged = self._merge_all(worktree, commits)
        bases = {base for _, work in others for base in landing.bases_of(work)}
        if own and before is not None:
            bases |= {before.worktree.base, *before.other_bases}
        prompt = task_prompt.first(
            lease,
            context.handover,
            worktree,
            self.rules,
            own=settings.prompt,
            conflicts=conflicts,
            begun=bool(own),
            earlier=earlier[-1] if earlier and lease.failures and not own else "",
            error=context.store.task(lease.task_id).last_error if lease.failures else None,
            unmerged=unmerged,
        )
        saved = Checkpoint(
            settings.name,
            "",
            worktree,
            lease.failures,
            lease.parks,
            children=len(lease.children),
            decided={} if before is None else before.decided,
            account=settings.limits.account,
            other_bases=[one for one in bases if not repository.has_commit(one, in_branch=worktree.base)],
        )
        save(context, saved)
        return saved, prompt

    def _merge_all(self, worktree: Worktree, commits: list[tuple[str, str]]) -> tuple[list[str], list[str]]:
        """Merge named commits up to the first conflict. Returns its files, and the commits after it."""
        for place, (name, commit) in enumerate(commits):
            if conflicts := self._repository.merge(commit, cwd=worktree.path, message=f"Begin with {name}"):
                return conflicts, [later for _, later in commits[place + 1 :]]
        return [], []

    # After

    def _ask(self, context: Context, saved: Checkpoint, request: Request) -> Park:
        """Let the task wait for a person, and save what the answer will be about."""
        saved.asked = request
        save(context, saved)
        task_id = context.lease.task_id
        self._settings.say(f"{task_id} waits for an answer (`tessera questions`): {request.question}")
        return Park(request.question, input_schema=ANSWER_SCHEMA)

    def _after_trouble(self, saved: Checkpoint, said: str) -> Release:
        """Raises the failure, unless the account has reached a limit: then the task is given back, its
        conversation goes on later, and nobody who uses the account claims anything until then.
        """
        now_us = self._settings.runtime.now_us()
        until_us = next(
            (at for part in (said, *said.splitlines()) if (at := limited_until(part, now_us))), None
        )
        if until_us is None:
            raise Failed(said)
        seconds = (until_us - now_us) / SECOND_US
        if self._settings.limits.pause_account(seconds, said.strip(), saved.account):
            self._settings.say(
                f"{saved.program} has reached a limit of its account: {said.strip()}\nNothing"
                f" is claimed with it until {rfc3339(until_us)[:16]} UTC. No task has failed by it"
            )
        return Release(seconds)

    def _finish(self, context: Context, saved: Checkpoint, answer: str) -> dict[str, Any]:
        """Commit what is left, and tell what there is."""
        repository, worktree, lease = self._repository, saved.worktree, context.lease
        if marks := repository.marks_left(worktree):
            raise Failed(f"the marks of a merge are left in {', '.join(marks)}")
        last = task_prompt.last_line(answer)
        if last.startswith(task_prompt.FAILED):
            raise Failed(last.removeprefix(task_prompt.FAILED).strip(" *") or answer)
        if why := submodules.why_files_cannot_land(repository, worktree.path):
            raise Failed(why)
        repository.git("add", "--all", cwd=worktree.path)
        files = repository.staged(worktree.path)
        if why := commit_check.refusal(context.store, lease.queue, lease.task_id, files, at_end=True):
            raise Failed(f"the agent has changed what it may not: {why}")
        repository.save(worktree.path, f"{_title(context)}\n\nTask: {lease.task_id}")
        saved.finished = Finished(answer, repository.git("rev-parse", "HEAD", cwd=worktree.path))
        if saved.finished.commit == worktree.base and (ignored := repository.ignored_in(worktree.path)):
            self._settings.say(
                f"{lease.task_id} has written only files that git ignores, such as {ignored[0]}"
            )
        if len(answer) <= SAVED_ANSWER_CHARS_MAX:
            save(context, saved)
        return self._output(context, saved)

    def _output(self, context: Context, saved: Checkpoint) -> dict[str, Any]:
        assert saved.finished is not None
        store, lease = context.store, context.lease
        work = self._repository.work_in(saved.worktree, saved.finished.commit)
        if work is None:
            return {"answer": saved.finished.answer, "branch": None}
        if self._settings.lands:
            alone = commit_check.alone_of(store, lease.task_id)
            landing.hand_over(store, landing.queue_for(lease.queue), lease.task_id, _title(context), alone)
        bases = {landing.OTHER_BASES: sorted(saved.other_bases)} if saved.other_bases else {}
        return {"answer": saved.finished.answer, **msgspec.to_builtins(work), **bases}

    def _put_away(self, worktree: Worktree, message: str) -> None:
        """Leave a worktree whose work is over. Its branch goes if there is nothing on it."""
        self._leave(worktree, message)
        self._repository.drop_branch(worktree.branch, landed_in=worktree.base)


def save(context: Context, saved: Checkpoint) -> None:
    """Keep the checkpoint in the store."""
    context.checkpoint(msgspec.to_builtins(saved))


def is_held(context: Context) -> bool:
    """Whether the lease is still this worker's, renewed or not."""
    task = context.store.task(context.lease.task_id)
    return task.state == "leased" and task.attempts == context.lease.attempts


def _title(context: Context) -> str:
    return context.handover.title or context.lease.task_id


def _work_before(lease: Lease) -> list[tuple[str, dict[str, Any]]]:
    """Work that this one begins with, by name: that of tasks that it depends on, and what could not land."""
    came_back = task_prompt.parted(lease.brief)[1]
    named = [(one.task_id, one.output) for one in (*lease.dependencies, *lease.children)]
    return [
        (name, work)
        for name, work in (*named, (came_back.get("branch", ""), came_back))
        if isinstance(work, dict) and isinstance(work.get("commit"), str)
    ]
