"""Undo an interrupted update of the user's checkout.

A journal records each update before it starts. Only files that exactly match the new version are restored,
so the user's later edits are never overwritten.

Why: docs/decisions/coding-agents.md#git-may-be-killed-too
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from itertools import filterfalse
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.changes.problems import Kind
from tessera.core.documents import lenient
from tessera.core.locations import checkout_update
from tessera.core.locations.checkout_update import Update
from tessera.core.runtime import Runtime
from tessera.core.system.file_lock import locked
from tessera.repository.blockers import Blocked
from tessera.repository.git import checkout_locks, stale_locks
from tessera.repository.git.checkout import CONTROL_DIRECTORY, HEADS, Checkout
from tessera.repository.git.checkout_files import CheckoutFiles, Edited, changes_between, listed
from tessera.repository.git.checkout_locks import Busy
from tessera.repository.git.command import GitError

_EDITED: Final = (
    "Tessera has restored every file except {names}, which matches neither version. Look at it with"
    " `git diff`, and set it aside with `git stash -u`. Or answer this question, to keep it as your own edit"
)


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
        edited = _undo(files, update) if files and not has_patch else ()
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
        for lock in filter(checkout_locks.is_own_lock, checkout_locks.locks_in(worktrees)):
            lock.unlink()


def _resume(
    checkout: Checkout,
    update: Update,
    files: CheckoutFiles | None,
    runtime: Runtime,
    answered: Collection[str],
) -> None:
    def attempt() -> None:
        with checkout_locks.hold_locks(guarded, runtime):
            undo_unless_finished(checkout, update, files, answered)

    guarded = {files.git_dir: files.root} if files else {}
    if not update.problem:  # a power cut can erase the mark by which Tessera knows its own locks
        stale_locks.remove(
            filterfalse(checkout_locks.is_own_lock, checkout_locks.locks_in(guarded)), checkout.directories()
        )
    try:
        checkout_locks.retry_while_busy(attempt, runtime)
    except (Busy, OSError) as error:
        raise _incomplete(checkout, update, f"Tessera could not undo it yet: {error}") from None


def _undo(files: CheckoutFiles, update: Update) -> set[str]:
    """Restore what is exactly as `update` leaves it. Return the files that match neither version."""
    git = files.git
    head = git.resolve("HEAD")
    if head is None or git.is_ancestor(update.after, head):
        return set()
    # The user has decided about these since.
    committed = set() if update.is_uncommitted else set(git.changed_files(update.before, head))
    all_changes = changes_between(git, update.after, update.before)
    changes = [change for change in all_changes if change.name not in committed]
    untouched = set(map(os.fsdecode, update.untouched))
    written = [change for change in changes if change.name not in untouched]
    original = files.matching({change.name: change.new for change in written})
    written = [change for change in written if change.name not in original]
    stamps = {change.name: files.stamp(change.name) for change in written}
    landed = files.matching({change.name: change.old for change in written})
    index = files.indexed([change.name for change in changes])
    entries = [each for each in changes if index[each.name].entry == each.old and not update.is_uncommitted]
    edited = stamps.keys() - landed
    skipped = {name for name, each in index.items() if each.is_skipped}
    if landed or entries:
        staging = files.stage(update.after, update.before, all_changes)
        skipped.update(staging.sparse)
        for change in (change for change in written if change.name in landed):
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
    file = checkout.root / CONTROL_DIRECTORY / "landing.move"
    if move := lenient.read(file, _Move):
        git_dirs = [git_dir for git_dir, root in checkout.worktrees().items() if str(root) == move.folder]
        git_dir = os.path.relpath(git_dirs[0], checkout.common_dir) if git_dirs else None
        checkout_update.save(checkout.state, Update(move.branch, move.before, move.after, git_dir))
        file.unlink()
