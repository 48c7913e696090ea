"""Landing: finished branches are merged one at a time, once a command has passed on the merged state.

Each landing is a task of its own, which depends on the task that the branch is of. So a landing that is cut
off is tried again, and its result tells which commit a branch became.
"""

from __future__ import annotations

import asyncio
import fcntl
import hashlib
import os
import shutil
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from tessera.core.errors import Forbidden, ScopeDenied
from tessera.core.limits import TITLE_CHARS_MAX
from tessera.core.process_group import Leash
from tessera.library import Tessera
from tessera.queue.models import Lease, TaskView
from tessera.swarm import strays
from tessera.swarm.repository import GitFailed, GitKilled, Repository
from tessera.swarm.target_branch import TargetBranch
from tessera.swarm.task_prompt import NOT_LANDED, parted
from tessera.swarm.worktrees import Worktrees
from tessera.worker import Context, Failed, Release

KIND: Final = "land"
TITLE_BEGIN: Final = "Land: "
QUEUE_ENDING: Final = ".landing"
SENT_BACK_MAX: Final = 5  # how often a task comes back before somebody has to look
OUTPUT_BYTES_MAX: Final = 20_000  # of a command that failed: the end
MOVED_MAX: Final = 10  # how often in a row the branch may get other commits meanwhile
IN_THE_WAY_SECONDS: Final = 30.0  # before the next look whether the user's own changes still are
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
        queue=queue, kind=KIND, brief={"task": task_id, "alone": list(alone)},
        task_id=_derived("land", task_id),
        depends_on=[task_id], title=f"{TITLE_BEGIN}{title}"[:TITLE_CHARS_MAX],
    )  # fmt: skip


class LandingHandler:
    """Merges one branch after another into `into`. `check` is a command line for the shell. `push` names a
    remote that gets each landing.
    """

    def __init__(
        self, repository: Repository, into: str, check: str | None, say: Callable[[str], object], *,
        push: str | None = None, force: bool = False,
    ) -> None:  # fmt: skip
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
            with _alone(self._repository.folder("landing.lock")):
                outcome = await self._land(lease, context)
        except BlockingIOError:
            return Release(1)  # another process lands in this repository
        except GitKilled:
            return Release(1)
        except GitFailed as error:
            raise Failed(f"git: {error}") from error
        if isinstance(outcome, dict) and "sent_back_as" in outcome:
            why = outcome["why"].partition("\n")[0].rstrip(":.")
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
        done = next((one.output for one in lease.dependencies if one.task_id == task.task_id), None)
        if not isinstance(done, dict) or not done.get("commit"):
            return {"landed": None, "why": "the task's result names no commit"}
        branch, commit = done["branch"], done["commit"]
        for _ in range(MOVED_MAX):
            before = repository.commit_of(into)
            if repository.has_commit(commit, in_branch=into):
                return await asyncio.to_thread(self._landed, task, branch, commit)
            folder = await asyncio.to_thread(self._worktree, before)
            message = f"Merge {branch}\n\n{context.handover.title}\nTask: {task.task_id}"
            context.progress(f"merging {branch}")
            conflicts = await asyncio.to_thread(repository.merge, commit, cwd=folder, message=message)
            if conflicts:
                why = repository.both_sides(before, commit, conflicts)
                repository.git("merge", "--abort", cwd=folder)
                return await asyncio.to_thread(_send_back, context, lease, task, branch, commit, why)
            if self._check is not None:
                context.progress(f"running {self._check}")
                printed = await self._failure_of(self._check, folder, context)
                if printed is not None:
                    why = f"`{self._check}` fails on the merged state:\n\n{printed}"
                    return await asyncio.to_thread(_send_back, context, lease, task, branch, commit, why)
            merged = repository.git("rev-parse", "HEAD", cwd=folder)
            if (trouble := self._target.forward(before, merged)) is not None:
                if repository.commit_of(into) != before:
                    continue  # somebody has committed meanwhile: merge and check again
                self._say(
                    f"{branch} waits, and {into} is unchanged. Commit or undo what is in its way: {trouble}"
                )
                return Release(IN_THE_WAY_SECONDS)
        raise Failed(f"{into} got new commits during each of {MOVED_MAX} checks")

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
            raise Failed(
                f"{branch} has landed in {into}, but {self._push} has not taken it: {error}"
            ) from error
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

    async def _failure_of(self, check: str, folder: Path, context: Context) -> str | None:
        """What the command printed at its end if it failed. It ends with this process, or when the lease is
        lost.
        """
        log = self._repository.folder("landing.log")
        env = os.environ | strays.marks(folder)
        leash = Leash()
        try:
            with log.open("wb") as file:
                process = await asyncio.create_subprocess_shell(
                    check, cwd=folder, env=env, stdin=asyncio.subprocess.DEVNULL, stdout=file, stderr=file,
                    start_new_session=True,
                )  # fmt: skip
            try:
                leash.hold(process.pid)
                context.shows_life(_has_grown(log))
                code = await process.wait()
            finally:
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(process.pid, signal.SIGKILL)
                await process.wait()
        finally:
            leash.let_go()
        await asyncio.to_thread(strays.end_of_worktree, str(folder))
        if code == 0:
            return None
        if code in (-signal.SIGKILL, 128 + signal.SIGKILL):  # the second is how a shell tells it
            raise Failed(f"`{check}` was killed, which says nothing about the branch. Is memory short?")
        with log.open("rb") as file:
            file.seek(max(0, log.stat().st_size - OUTPUT_BYTES_MAX))
            return f"{file.read().decode(errors='replace').strip()}\n(exit code {code})"


def _has_grown(log: Path) -> Callable[[], bool]:
    """Tells whether a file has grown since it was asked last."""
    size = 0

    def look() -> bool:
        nonlocal size
        before, size = size, log.stat().st_size
        return size > before

    return look


def _send_back(context: Context, lease: Lease, task: TaskView, branch: str, commit: str, why: str) -> Any:
    """Put the work on its queue again, with the reason. Fails after some times: then people have to look."""
    brief, before = parted(task.brief)
    times = before.get("times", 0) + 1
    first = before.get("task", task.task_id)
    if times > SENT_BACK_MAX:
        raise Failed(f"{branch} has come back {SENT_BACK_MAX} times and still does not land: {why}")
    told = {"branch": branch, "commit": commit, "why": why, "times": times, "task": first}
    back = context.store.enqueue(
        queue=task.queue, kind=task.kind, effect_class=task.effect_class, priority=task.priority,
        brief={**brief, NOT_LANDED: told}, task_id=_derived(f"again{times}", first),
        title=context.handover.title.removeprefix(TITLE_BEGIN), alone=lease.brief.get("alone", []),
    )  # fmt: skip
    return {"landed": None, "sent_back_as": back, "branch": branch, "why": why}


def _derived(word: str, task_id: str) -> str:
    """The id of a task that follows from another one, always the same."""
    derived = f"{word}:{task_id}"
    if len(derived) <= TASK_ID_CHARS_MAX:
        return derived
    return f"{word}:{hashlib.sha256(task_id.encode()).hexdigest()}"


@contextmanager
def _alone(path: Path) -> Iterator[None]:
    """Hold a file's lock, which ends with this process. Raises BlockingIOError if somebody has it."""
    with path.open("wb") as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
