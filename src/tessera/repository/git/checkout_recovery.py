"""Guard an update of the user's checkout against concurrent git commands and against interruption.

Git's lock files are not enough. `git switch` reads a branch before it takes a lock, and releases the index
before it moves HEAD. `git commit` holds no lock while its editor is open. An update therefore also waits
for the commands that are running.

A journal records each update before it starts. Only files that exactly match the new version are restored,
so the user's later edits are never overwritten.

Why: docs/decisions/coding-agents.md#one-routine-updates-the-checkout

Why: docs/decisions/coding-agents.md#git-may-be-killed-too
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from itertools import filterfalse
from pathlib import Path
from typing import Final, TypeVar

import msgspec
import psutil
from msgspec.structs import replace

from tessera.changes.problems import Kind
from tessera.core.documents import lenient
from tessera.core.limits import SECOND_US
from tessera.core.locations import checkout_update
from tessera.core.locations.checkout_update import Update
from tessera.core.retries import retried
from tessera.core.runtime import Runtime
from tessera.core.system.file_lock import locked
from tessera.core.system.processes import PROCESS_ERRORS
from tessera.repository.blockers import Blocked
from tessera.repository.git import checkout_copies, checkout_formats, stale_locks
from tessera.repository.git.checkout import CONTROL_DIRECTORY, HEADS, Checkout
from tessera.repository.git.checkout_files import CheckoutFiles, Edited, changes_between, flush, listed
from tessera.repository.git.command import GitError
from tessera.repository.git.state_directory import remove_tree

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
_EDITED: Final = (
    "Tessera has restored every file except {names}, which matches neither version. Look at it with"
    " `git diff`, and set it aside with `git stash -u`. Or answer this question, to keep it as your own edit"
)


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
        if lock.exists() and not _is_own_lock(lock):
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


def _is_own_lock(lock: Path) -> bool:
    """Return True if an update has created the file `lock`. While none runs, that update was killed."""
    try:
        return lock.stat().st_size == len(_MARK) and lock.read_bytes() == _MARK
    except FileNotFoundError:
        return False


@contextmanager
def _locked(lock: Path) -> Iterator[None]:
    if _is_own_lock(lock):  # it keeps the user from committing a partial update, until that is undone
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
    """Yield the process id and name of each git command that may be writing in one of `worktrees`.

    Git changes to a worktree's root before it reads anything, and runs an alias as a further process.
    """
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


class _Move(msgspec.Struct):
    """The journal as it was stored in `.tessera/landing.move`."""

    branch: str
    before: str
    after: str
    folder: str | None


@contextmanager
def exclusive(checkout: Checkout, runtime: Runtime, answered: Collection[str] = ()) -> Iterator[int]:
    """Keep other updates out, undo an interrupted one, and yield the descriptor of the lock.

    `answered` are the questions that the user has answered. Raise `Blocked` if that update stays incomplete.
    """
    checkout.state.mkdir(exist_ok=True)
    with locked(checkout.state / checkout_update.LOCK) as lock:
        worktrees = {
            git_dir: CheckoutFiles(checkout.git, git_dir, root)
            for git_dir, root in checkout.worktrees().items()
        }
        try:
            _recover(checkout, worktrees, runtime, answered)
            yield lock
        finally:
            for files in worktrees.values():
                files.clean_up()
            if not (checkout.state / checkout_update.JOURNAL).exists():
                remove_tree(checkout.state / checkout_update.ORIGINALS)


def recover(checkout: Checkout, runtime: Runtime, answered: Collection[str] = ()) -> None:
    """Undo an interrupted update, if there is one. See `exclusive`."""
    with exclusive(checkout, runtime, answered):
        pass


def undo_unless_finished(
    checkout: Checkout, update: Update, files: CheckoutFiles | None, answered: Collection[str] = ()
) -> None:
    """Undo `update` unless it has finished, and delete its journal. The caller holds the locks of `files`.

    If that fails, keep the journal and raise `Blocked`.
    """
    stale_locks.remove(branch_locks(checkout, update.branch), checkout.directories())
    try:
        has_patch = update.is_uncommitted and checkout_update.patch(checkout.state, update.after).exists()
        originals = checkout.state / checkout_update.ORIGINALS
        edited = _undo(files, update, originals) if files and not has_patch else ()
    except (GitError, OSError, Edited) as error:
        raise _incomplete(checkout, update, f"Tessera could not undo it yet: {error}") from None
    problem = _EDITED.format(names=listed(edited))
    if edited and not any(replace(update, problem=problem).describe() in question for question in answered):
        raise _incomplete(checkout, update, problem)
    checkout_update.forget(checkout.state)


def branch_locks(checkout: Checkout, branch: str) -> list[Path]:
    """Return the lock files that keep git from moving `branch`, in either of its formats of refs."""
    locks = (checkout.common_dir / name for name in (f"{HEADS}{branch}.lock", "reftable/tables.list.lock"))
    return list(filter(Path.exists, locks))


def _recover(
    checkout: Checkout, worktrees: Mapping[Path, CheckoutFiles], runtime: Runtime, answered: Collection[str]
) -> None:
    _migrate(checkout)
    try:
        if update := checkout_update.read(checkout.state):
            git_dir = None if update.git_dir is None else (checkout.common_dir / update.git_dir).resolve()
            _resume(checkout, update, worktrees.get(git_dir) if git_dir else None, runtime, answered)
    finally:
        for lock in filter(_is_own_lock, locks_in(worktrees)):
            lock.unlink()


def _resume(
    checkout: Checkout,
    update: Update,
    files: CheckoutFiles | None,
    runtime: Runtime,
    answered: Collection[str],
) -> None:
    def attempt() -> None:
        with hold_locks(guarded, runtime):
            undo_unless_finished(checkout, update, files, answered)

    guarded = {files.git_dir: files.root} if files else {}
    if not update.problem:  # a power cut can erase the mark by which Tessera knows its own locks
        stale_locks.remove(filterfalse(_is_own_lock, locks_in(guarded)), checkout.directories())
    try:
        retry_while_busy(attempt, runtime)
    except (Busy, OSError) as error:
        raise _incomplete(checkout, update, f"Tessera could not undo it yet: {error}") from None


def _undo(files: CheckoutFiles, update: Update, originals: Path) -> set[str]:
    """Restore what is exactly as `update` leaves it. Return the files that match neither version."""
    git = files.git
    head = git.resolve("HEAD")
    if head is None or git.is_ancestor(update.after, head):
        return set()
    # The user has decided about these since.
    committed = set() if update.is_uncommitted else set(git.changed_files(update.before, head))
    # These changes lead backwards: `old` is what the update wrote, and `new` is the original.
    all_changes = changes_between(git, update.after, update.before)
    changes = [change for change in all_changes if change.name not in committed]
    untouched = set(map(os.fsdecode, update.untouched))
    written = [change for change in changes if change.name not in untouched]
    original = files.matching({change.name: change.new for change in written})
    written = [change for change in written if change.name not in original]
    stamps = {change.name: files.stamp(change.name) for change in written}
    updated = files.matching({change.name: change.old for change in written})
    updated -= checkout_formats.with_hidden_content(files, git, (c for c in written if c.name in updated))
    index = files.indexed([change.name for change in changes])
    entries = [each for each in changes if index[each.name].entry == each.old and not update.is_uncommitted]
    edited = stamps.keys() - updated
    skipped = {name for name, each in index.items() if each.is_skipped}
    if updated or entries:
        staging = files.stage(update.after, update.before, all_changes)
        skipped.update(staging.sparse)
        for name in updated.intersection(checkout_copies.files_below(originals)):
            checkout_copies.copy_file(originals, staging.directory, name)  # with what git does not see
            flush([staging.directory / name])
        for change in (change for change in written if change.name in updated):
            if any(files.in_the_way(change)):
                edited.add(change.name)
            else:
                files.place(change, staging, stamps[change.name])
        if not update.is_uncommitted:
            files.install_index(files.prepare_index(entries, skipped))
            files.refresh_index()
    files.finish_directories(changes, skipped)
    return edited


def _incomplete(checkout: Checkout, update: Update, problem: str) -> Blocked:
    stuck = replace(update, problem=problem)
    if stuck != checkout_update.read(checkout.state):
        with suppress(OSError):  # the disk may be full; the earlier journal then stays
            checkout_update.save(checkout.state, stuck)
    return Blocked(Kind.CHECKOUT, stuck.describe())


def _migrate(checkout: Checkout) -> None:
    """Convert the journal of an earlier release, if there is one, to the current format."""
    file = checkout.root / CONTROL_DIRECTORY / "landing.move"
    if move := lenient.read(file, _Move):
        git_dirs = [git_dir for git_dir, root in checkout.worktrees().items() if str(root) == move.folder]
        git_dir = os.path.relpath(git_dirs[0], checkout.common_dir) if git_dirs else None
        checkout_update.save(checkout.state, Update(move.branch, move.before, move.after, git_dir))
        file.unlink()
