"""Keep the user's git commands out of their worktrees while Tessera updates one.

Git's lock files are not enough. `git switch` reads a branch before it takes a lock, and releases the index
before it moves HEAD. `git commit` holds no lock while its editor is open. An update therefore also waits
for the commands that are running.

Why: docs/decisions/coding-agents.md#one-routine-updates-the-checkout
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Final, TypeVar

import psutil

from tessera.core.limits import SECOND_US
from tessera.core.retries import retried
from tessera.core.runtime import Runtime
from tessera.core.system.processes import PROCESS_ERRORS

POLL_SECONDS: Final = 0.02
BUSY_SECONDS: Final = 10.0
LATE_COMMAND_SECONDS: Final = 2.0  # for a command that started during an update to fail at a lock
# `git merge` leaves these even if it fails at the index's lock. The next commit would claim the merge.
_FAILED_MERGE: Final = ("MERGE_MSG", "MERGE_MODE", "MERGE_HEAD")
_MARK: Final = b"Tessera is updating this checkout.\n"  # distinguishes its locks from git's
# The commands that read HEAD, a branch or the index in one step, and write in another.
_WRITERS: Final = (
    *("am", "bisect", "checkout", "cherry-pick", "clean", "commit", "merge"),
    *("pull", "rebase", "reset", "revert", "stash", "switch", "worktree"),
)
_PAGED: Final = (["stash", "list"], ["stash", "show"])  # these only read, and may stay open in a pager
_OPTIONS_WITH_VALUE: Final = ("-c", "-C", "--git-dir", "--work-tree", "--namespace", "--config-env")

Worktrees = Mapping[Path, Path]  # the root of each worktree, by its git directory
T = TypeVar("T")


class Busy(Exception):
    """One of the user's git commands is running. The message says what has to end."""


@contextmanager
def hold_locks(worktrees: Worktrees, runtime: Runtime, other_locks: Iterable[Path] = ()) -> Iterator[None]:
    """Lock the index and HEAD of `worktrees` at a moment when no command is writing there.

    Raise `Busy` if one is, or if one of `other_locks` exists. A lock would break a command that is between
    two steps, so the search for commands comes both before and after it.
    """
    pids = psutil.pids()
    _require_no_writer(worktrees, pids)
    for lock in (*locks_in(worktrees), *other_locks):
        if lock.exists() and not is_own_lock(lock):
            raise _taken(lock)
    _require_no_writer(worktrees, {*psutil.pids()} - {*pids})  # these started during the first search
    with ExitStack() as locks:
        for git_dir in worktrees:
            locks.enter_context(_locked(git_dir / "index.lock"))
        _require_no_writer(worktrees, reversed(psutil.pids()))  # the newest first, to release the lock sooner
        for git_dir in worktrees:
            locks.enter_context(_locked(git_dir / "HEAD.lock"))
        not_merging = [git_dir for git_dir in worktrees if not (git_dir / "MERGE_HEAD").exists()]
        try:
            yield
        finally:
            _wait_for_late_commands(worktrees, runtime)
            for git_dir in not_merging:
                for name in _FAILED_MERGE if (git_dir / "MERGE_HEAD").exists() else ():
                    (git_dir / name).unlink(missing_ok=True)


def locks_in(git_dirs: Iterable[Path]) -> list[Path]:
    """Return the paths of the lock files that `hold_locks` creates."""
    return [git_dir / name for git_dir in git_dirs for name in ("index.lock", "HEAD.lock")]


def has_writer(worktrees: Worktrees) -> bool:
    """Return True if a git command may be changing one of `worktrees`."""
    return any(_writers(worktrees, psutil.pids()))


def retry_while_busy(attempt: Callable[[], T], runtime: Runtime) -> T:
    """Repeat `attempt` while it raises `Busy`, for up to `BUSY_SECONDS`. Then raise it."""
    deadline_us = cache(lambda: runtime.elapsed_us() + BUSY_SECONDS * SECOND_US)  # from the first failure
    return retried(
        attempt,
        Busy,
        gives_up=lambda _: deadline_us() <= runtime.elapsed_us(),
        pause=lambda: runtime.sleep(POLL_SECONDS),
    )


def is_own_lock(lock: Path) -> bool:
    """Return True if an update has created the file `lock`. While none runs, that update was killed."""
    try:
        return lock.stat().st_size == len(_MARK) and lock.read_bytes() == _MARK
    except FileNotFoundError:
        return False


@contextmanager
def _locked(lock: Path) -> Iterator[None]:
    if is_own_lock(lock):  # it keeps the user from committing a partial update, until that is undone
        yield
        return
    try:
        file = lock.open("xb", buffering=0)
    except FileExistsError:
        raise _taken(lock) from None
    try:
        with file:
            file.write(_MARK)
        yield
    finally:
        lock.unlink(missing_ok=True)


def _taken(lock: Path) -> Busy:
    return Busy(f"{lock} exists. If no git command is running, delete that file")


def _wait_for_late_commands(worktrees: Worktrees, runtime: Runtime) -> None:
    """Wait for the commands that started under the locks, and may have read the state before the update."""
    deadline_us = runtime.elapsed_us() + LATE_COMMAND_SECONDS * SECOND_US
    while has_writer(worktrees) and runtime.elapsed_us() < deadline_us:
        runtime.sleep(POLL_SECONDS)


def _require_no_writer(worktrees: Worktrees, pids: Iterable[int]) -> None:
    for pid, command in _writers(worktrees, pids):
        raise Busy(f"your `git {command}` is still running, as process {pid}: finish it")


def _writers(worktrees: Worktrees, pids: Iterable[int]) -> Iterator[tuple[int, str]]:
    """Git changes to a worktree's root before it reads anything, and runs an alias as a further process."""
    for pid in pids:
        words = []
        with suppress(*PROCESS_ERRORS):  # the process has exited or belongs to another user
            process = psutil.Process(pid)
            if process.name() == "git" and Path(process.cwd()) in worktrees.values():
                words = process.cmdline()[1:]
        while words and words[0].startswith("-"):
            words = words[2:] if words[0] in _OPTIONS_WITH_VALUE else words[1:]
        if words and words[0] in _WRITERS and words[:2] not in _PAGED:
            yield pid, words[0]
