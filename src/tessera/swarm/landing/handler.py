"""Landing: finished branches are merged one at a time, once a command has passed on the merged state.

Each landing is a task of its own, which depends on the task that the branch is of. So a landing that is cut
off is tried again, and its result tells which commit a branch became.
"""

from __future__ import annotations

import asyncio
import hashlib
import shutil
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from tessera.core.errors import Forbidden, ScopeDenied, TesseraError
from tessera.core.file_lock import locked
from tessera.core.limits import TITLE_CHARS_MAX
from tessera.library import Tessera
from tessera.queue.models import Lease, TaskView
from tessera.swarm.git import submodules
from tessera.swarm.git.repository import GitFailed, GitKilled, Repository
from tessera.swarm.git.target_branch import TargetBranch
from tessera.swarm.git.worktrees import Worktrees
from tessera.swarm.landing import check as landing_check
from tessera.swarm.runners.permissions import ALLOW, ANSWER_SCHEMA
from tessera.swarm.runners.task_prompt import NOT_LANDED, parted
from tessera.swarm.workspace import strays
from tessera.worker import Context, Failed, Park, Release

KIND: Final = "land"
TITLE_BEGIN: Final = "Land: "
QUEUE_ENDING: Final = ".landing"
OTHER_BASES: Final = "other_bases"  # in an output: what merged work began from, and its own base lacks
NOT_PUSHED: Final = "has not taken it"  # in the error of a landing, after the remote's name
SENT_BACK_MAX: Final = 5  # how often a task comes back before somebody has to look
LINE_CHARS_MAX: Final = 200
QUESTION_CHARS_MAX: Final = 1_500
PRINTED_CHARS_MAX: Final = 800  # of a check, in a question
MOVED_MAX: Final = 10  # how often in a row the branch may get other commits meanwhile
IN_THE_WAY_SECONDS: Final = 15.0  # before the next look whether the user's own changes still are
FAILS_ANYWAY: Final = "fails without the branch too"  # in a question
TASK_ID_CHARS_MAX: Final = 128


def queue_for(queue: str) -> str:
    """The queue of landings for a queue of tasks."""
    return f"{queue}{QUEUE_ENDING}"


def define_queue_for(store: Tessera, queue: str) -> str:
    """The same, made if it is not there. A key that may define no queue relies on somebody else having done
    so.
    """
    with suppress(Forbidden, ScopeDenied):
        store.define_queue(queue_for(queue))
    return queue_for(queue)


def hand_over(store: Tessera, queue: str, task_id: str, title: str, alone: Sequence[str]) -> None:
    """Have a task's branch merged once the task is done. To be called before that, so that nothing is
    forgotten; a second call changes nothing. `alone` is what the task must have again if it comes back.
    """
    store.enqueue(
        queue=queue,
        kind=KIND,
        brief={"task": task_id, "alone": list(alone)},
        task_id=_derived("land", task_id),
        depends_on=[task_id],
        title=f"{TITLE_BEGIN}{title}"[:TITLE_CHARS_MAX],
    )


def bases_of(work: Mapping[str, Any]) -> list[str]:
    """The commits that a task's output began from, with those of the work that it has merged."""
    named = [work.get("base"), *work.get(OTHER_BASES, ())]
    return [commit for commit in named if isinstance(commit, str) and commit.isalnum()]


class _InTheWay(Exception):
    """Something of the user's keeps a branch from landing."""

    def __init__(self, what: str, seconds: float = IN_THE_WAY_SECONDS) -> None:
        super().__init__(what)
        self.seconds = seconds  # until the next look


class LandingHandler:
    """Merges one branch after another into `into`. `check` is a command line for the shell. `push` names a
    remote that gets each landing.
    """

    def __init__(
        self,
        repository: Repository,
        into: str,
        check: str | None,
        say: Callable[[str], object],
        *,
        push: str | None = None,
        force: bool = False,
    ) -> None:
        self._repository = repository
        self._worktrees = Worktrees(repository)
        self._target = TargetBranch(repository, into)
        self._push = push
        self._force = force
        self._into = into
        self._check = check
        self._say = say

    async def __call__(self, lease: Lease, context: Context) -> Any:
        """Which commit the branch became; or the task that its work went back to."""
        try:
            with locked(self._repository.folder("landing.lock"), busy=BlockingIOError()):
                outcome = await self._land(lease, context)
        except BlockingIOError:
            return Release(1)  # another process lands in this repository
        except GitKilled:
            return Release(1)
        except GitFailed as error:
            raise Failed(f"git: {error}") from error
        if isinstance(outcome, dict):
            await asyncio.to_thread(_close_questions, context)
        if isinstance(outcome, dict) and "pushed_to" in outcome:
            await asyncio.to_thread(_dismiss_failed_pushes, context)
        if isinstance(outcome, dict) and "sent_back_as" in outcome:
            why, *more = filter(None, outcome["why"].splitlines())
            why = f"{why} {' '.join(more[-2:])[-LINE_CHARS_MAX:]}" if why.endswith(":") else why.rstrip(".")
            self._say(
                f"{outcome['branch']} has not landed: {why}. It goes back as {outcome['sent_back_as']}."
                f" {self._into} is unchanged, and no merge is left to resolve"
            )
        return outcome

    async def _land(self, lease: Lease, context: Context) -> Any:
        repository, into = self._repository, self._into
        if not await asyncio.to_thread(self._target.mend):
            return Release(1)
        task = await asyncio.to_thread(context.store.task, lease.brief["task"])
        if task.state != "done":
            task = await asyncio.to_thread(context.store.task, task.task_id, follow=True)
        done = await asyncio.to_thread(_finished_work, context, task)
        branch, commit = done["branch"], done["commit"]
        has_tried = bool(parted(task.brief)[1]) and not any(
            FAILS_ANYWAY in one.question and one.answered_at for one in context.handover.questions
        )
        for _ in range(MOVED_MAX):
            before = repository.commit_of(into)
            if repository.has_commit(commit, in_branch=into):
                return await asyncio.to_thread(self._landed, task, branch, commit)
            if (held := self._hold_for_foreign_commits(lease, done, before)) is not None:
                return held
            context.progress(f"merging {branch}")
            message = f"Merge {branch}\n\n{context.handover.title}\nTask: {task.task_id}"
            try:
                if why := await self._merge(before, commit, message, context, has_tried=has_tried):
                    return await asyncio.to_thread(_send_back, context, lease, task, done, why)
            except _InTheWay as obstacle:
                if repository.commit_of(into) == before:  # else somebody has committed: merge and check again
                    return await asyncio.to_thread(self._wait, context, branch, obstacle)
        raise Failed(f"{into} got new commits during each of {MOVED_MAX} checks")

    def _hold_for_foreign_commits(self, lease: Lease, done: dict[str, Any], target: str) -> Any:
        """A question to a person, or their refusal, if the work began from commits that the target does not
        have: it is another branch, or was rewritten. None if the work may land.
        """
        foreign = self._repository.git(
            "log", "--format=%h %s", "--max-count=5", *bases_of(done), f"^{target}", "--"
        )
        if not foreign or (lease.inputs and lease.inputs[-1].input == ALLOW):
            return None
        branch, into = done["branch"], self._into
        if lease.inputs:
            return {"landed": None, "branch": branch, "why": "a person has refused it"}
        question = f"May {branch} land in {into}? It began from commits that would come with it:\n{foreign}"
        self._say(f"{lease.task_id} waits for an answer (`tessera questions`): {question}")
        return Park(question[:QUESTION_CHARS_MAX], input_schema=ANSWER_SCHEMA)

    async def _merge(
        self, before: str, commit: str, message: str, context: Context, *, has_tried: bool
    ) -> str | None:
        """Merge, check, and move the target. Says what is wrong with the branch if it cannot land. Raises
        `_InTheWay` for what is not the branch's fault.
        """
        repository = self._repository
        folder = await asyncio.to_thread(self._worktree, before)
        if conflicts := await asyncio.to_thread(repository.merge, commit, cwd=folder, message=message):
            repository.git("merge", "--abort", cwd=folder)
            return repository.both_sides(before, commit, conflicts)
        merged = repository.git("rev-parse", "HEAD", cwd=folder)
        if why := await asyncio.to_thread(submodules.check_out, repository, folder, before):
            return why
        if self._check is not None:
            if obstacle := await asyncio.to_thread(self._target.obstacle, before, merged):
                raise _InTheWay(obstacle)
            if why := await self._checked(self._check, folder, before, context, has_tried=has_tried):
                return why
        if obstacle := self._target.forward(before, merged):
            raise _InTheWay(obstacle)
        return None

    async def _checked(
        self, check: str, folder: Path, before: str, context: Context, *, has_tried: bool
    ) -> str | None:
        """Why the check fails on the merged state, if it does. If it fails without the branch too, the agent
        has one try at it, for that may be its task. Then a person is asked, since each try costs money.
        """
        context.progress(f"running {check}"[:LINE_CHARS_MAX])
        run = partial(landing_check.run, check, self._repository, folder, context)
        began = asyncio.get_running_loop().time()
        code, printed = await run()
        if not code:
            return None
        if has_tried or code in landing_check.CANNOT_RUN:
            await asyncio.to_thread(self._worktree, before)
            await asyncio.to_thread(submodules.check_out, self._repository, folder, before)
            code_without, printed_without = await run()
            if code_without == code and code in landing_check.CANNOT_RUN:
                raise _InTheWay(
                    f"the check `{check}` cannot run, with the branch or without: {printed}\n"
                    f"It runs in {folder}, without the files that git ignores: name those by a full path."
                )
            if code_without and has_tried:
                raise _InTheWay(
                    f"the check {FAILS_ANYWAY}. Any answer sends the task back to its agent.\n"
                    f"`{check}` on {self._into}: {printed_without[-PRINTED_CHARS_MAX:]}",
                    max(IN_THE_WAY_SECONDS, asyncio.get_running_loop().time() - began),
                )
        return f"`{check}` fails on the merged state:\n\n{printed}\n(exit code {code})"

    def _wait(self, context: Context, branch: str, obstacle: _InTheWay) -> Release:
        """Tell a person, once, and look again later."""
        told = f"{branch} cannot land: {str(obstacle)[:QUESTION_CHARS_MAX]}\n{self._into} is unchanged."
        told += " Can you mend that? Then it lands by itself."
        asked = context.handover.questions
        is_news = FAILS_ANYWAY in told and not any(FAILS_ANYWAY in one.question for one in asked)
        if is_news:  # what was in the way before is so no more
            _close_questions(context)
        if is_news or not any(one.answered_at is None or one.question == told for one in asked):
            context.ask(told)
            self._say(told)
        return Release(obstacle.seconds)

    def _landed(self, task: TaskView, branch: str, commit: str) -> dict[str, Any]:
        """Remove the task's branches that are merged by now, push, and tell which commit the work became."""
        repository, into = self._repository, self._into
        came_back = parted(task.brief)[1].get("branch")
        for name in {branch, came_back or branch, *self._worktrees.branches_of(task.task_id)}:
            repository.drop_branch(name, landed_in=into)
        landed = {"landed": repository.merge_with(commit, into) or commit, "into": into, "branch": branch}
        if self._push is None:
            return landed
        try:
            self._target.push(self._push, force=self._force)
        except GitFailed as error:
            raise Failed(f"{branch} has landed in {into}, but {self._push} {NOT_PUSHED}: {error}") from error
        return landed | {"pushed_to": self._push}

    def _worktree(self, commit: str) -> Path:
        """The worktree for merged states, at that commit. It is kept, with what commands have built in it."""
        repository, path = self._repository, self._repository.folder("landing")
        strays.end_of_worktree(str(path))
        self._worktrees.mend()
        if (path / ".git").exists():  # else git would take the user's own folder, which is around this one
            with suppress(GitFailed):
                repository.git("reset", "--quiet", "--hard", commit, cwd=path)
                repository.git("clean", "--quiet", "-d", "--force", cwd=path)
                return path
        shutil.rmtree(path, ignore_errors=True)  # it is damaged, and nothing in it is anybody's work
        self._worktrees.add(path, commit, "--detach")
        return path


def _close_questions(context: Context) -> None:
    for asked in context.handover.questions:
        if asked.answered_at is None:
            with suppress(TesseraError):  # a person was quicker, or this key may not answer
                context.store.answer(asked.question_id, "It is mended.", worker=context.lease.worker)


def _dismiss_failed_pushes(context: Context) -> None:
    """Landings that have died of a refused push need nobody any more: their commits went with this one."""
    store, queue = context.store, context.lease.queue
    with suppress(TesseraError):  # this key may not
        dead = store.find_tasks(queue=queue, state="dead", error=NOT_PUSHED, unresolved=True).tasks
        store.dismiss_tasks(task.task_id for task in dead)


def _finished_work(context: Context, task: TaskView) -> dict[str, Any]:
    """Return the output of a finished task, which names the commit to merge."""
    output = next((one.output for one in context.lease.dependencies if one.task_id == task.task_id), None)
    if output is None:  # an earlier release requeued landings without their dependency
        output = next((one.output for one in context.store.results(task.task_id) if one.ok), None)
    if not isinstance(output, dict) or not output.get("commit"):
        raise Failed(f"nothing to merge: {task.task_id} is {task.state}, and no result of it names a commit")
    return output


def _send_back(context: Context, lease: Lease, task: TaskView, done: dict[str, Any], why: str) -> Any:
    """Put the work on its queue again, with the reason. Fails after some times: then people have to look."""
    branch, commit = done["branch"], done["commit"]
    brief, before = parted(task.brief)
    times = before.get("times", 0) + 1
    first = before.get("task", task.task_id)
    if times > SENT_BACK_MAX:
        raise Failed(f"{branch} has come back {SENT_BACK_MAX} times and still does not land: {why}")
    told = {"branch": branch, "commit": commit, "why": why, "times": times, "task": first}
    told[OTHER_BASES] = bases_of(done)
    back = context.store.enqueue(
        queue=task.queue,
        kind=task.kind,
        effect_class=task.effect_class,
        priority=task.priority,
        brief={**brief, NOT_LANDED: told},
        task_id=_derived(f"again{times}", first),
        title=context.handover.title.removeprefix(TITLE_BEGIN),
        alone=lease.brief.get("alone", []),
    )
    return {"landed": None, "sent_back_as": back, "branch": branch, "why": why}


def _derived(word: str, task_id: str) -> str:
    """The id of a task that follows from another one, always the same."""
    derived = f"{word}:{task_id}"
    if len(derived) <= TASK_ID_CHARS_MAX:
        return derived
    return f"{word}:{hashlib.sha256(task_id.encode()).hexdigest()}"
