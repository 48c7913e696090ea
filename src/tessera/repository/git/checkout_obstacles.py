"""Decide whether a fast-forward would overwrite the user's work, and which files it must leave in place."""

from __future__ import annotations

import tempfile
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from tessera.repository.blockers import Blocked, Kind
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.checkout_files import CheckoutFiles, Indexed, PathChange, changes_between, is_file
from tessera.repository.git.command import Git, joined

FILES_SHOWN_MAX: Final = 10
_HIDDEN: Final = (
    "your changes to {}, which git hides: clear that with `git update-index --no-skip-worktree` or"
    " `--no-assume-unchanged`, and stash them"
)
_LEFT_OUT: Final = (
    "{}, whose content the agent did not get, as it is ignored, too large or may have a secret: move or stash"
    " that, or cancel the task"
)
# Aborting one of these operations would undo a landing. Each file in a git directory marks one.
_OF_A_BRANCH: Final = ("rebase-merge/head-name", "rebase-apply/head-name", "BISECT_START")
_OF_A_WORKTREE: Final = {
    "MERGE_HEAD": "a merge",
    "CHERRY_PICK_HEAD": "a cherry-pick",
    "REVERT_HEAD": "a revert",
    "sequencer": "a cherry-pick or revert",
    "rebase-apply": "`git am`",
}


class Clearance(NamedTuple):
    """What an update must know about a worktree in which nothing is in its way."""

    kept: Collection[str]  # the deleted paths whose files stay
    indexed: Mapping[str, Indexed]  # by each changed path


def require_no_operation(branch: str, git_dirs: Iterable[Path], holder: CheckoutFiles | None) -> None:
    """Raise `Blocked` during an operation of the user's on `branch`, which `holder` has checked out."""
    for file in (git_dir / name for git_dir in git_dirs for name in _OF_A_BRANCH):
        with suppress(FileNotFoundError):
            if file.read_text().strip().removeprefix(HEADS) == branch:
                raise Blocked(
                    Kind.CHECKOUT, f"a rebase or bisect of {branch} is in progress: finish or abort it"
                )
    for name, operation in _OF_A_WORKTREE.items():
        if holder and (holder.git_dir / name).exists():
            raise Blocked(Kind.CHECKOUT, f"{operation} is in progress on {branch}: finish or abort it")


def require_no_edits(
    files: CheckoutFiles, objects: Git, before: str, after: str, removed: Collection[str]
) -> Clearance:
    """Raise `Blocked` if the user's work is in the way between two commits of the repository `objects`."""
    changes = changes_between(objects, before, after)
    needed = {name for change in changes if change.new for name in files.in_the_way(change)}
    kept = _untracked_and_ignored(files, objects, changes, after).difference(needed, removed)
    index = files.indexed([change.name for change in changes])
    written = [change for change in changes if change.name not in kept]

    edited = {change.name for change in changes if index[change.name].entry != change.old}
    edited.update(change.name for change in written if index[change.name].is_edited)
    _refuse(edited, "your changes: commit or stash {}")

    hidden = {
        each.name: each.old for each in written if index[each.name].is_hidden and files.stamp(each.name)
    }
    _refuse(hidden.keys() - files.matching(hidden), _HIDDEN)

    # By stamp, because a disk that ignores case finds a renamed file under both names.
    replaced = {None, *(files.stamp(change.name) for change in written if is_file(change.old))}
    found = {change.name for change in written if change.new and not is_file(change.old)}
    found.update(name for change in written for name in files.in_the_way(change))
    untracked = [name for name in found if files.stamp(name) not in replaced]
    _refuse(untracked, "{}, which git does not track: move or delete that")
    return Clearance(kept, index)


def require_same_files(
    files: CheckoutFiles, objects: Git, before: str, after: str, removed: Collection[str]
) -> Clearance:
    """Raise `Blocked` unless each file that differs in `after` is exactly as in the snapshot `before`."""
    changes = changes_between(objects, before, after)
    if modules := [each.name for each in changes if not all(map(is_file, filter(None, each[1:])))]:
        raise Blocked(
            Kind.CHECKOUT,
            f"the submodule {listed(modules)} cannot change without a commit: cancel this task, commit your"
            " edits, and delegate it again",
        )
    needed = {name for change in changes if change.new for name in files.in_the_way(change)}
    kept = _untracked_and_ignored(files, objects, changes, after).difference(needed, removed)
    expected = {change.name: change.old for change in changes if change.name not in kept}
    _refuse((expected.keys() - files.matching(expected)) | (needed - expected.keys()), _LEFT_OUT)
    return Clearance(kept, {change.name: Indexed() for change in changes})


def listed(names: Collection[str]) -> str:
    """Join the first few of `names` for a message."""
    more = len(names) - FILES_SHOWN_MAX
    return ", ".join(sorted(names)[:FILES_SHOWN_MAX]) + (f" and {more} more" if more > 0 else "")


def _refuse(names: Collection[str], template: str) -> None:
    if names:
        raise Blocked(Kind.CHECKOUT, f"it would overwrite {template.format(listed(names))}")


def _untracked_and_ignored(
    files: CheckoutFiles, objects: Git, changes: Sequence[PathChange], after: str
) -> set[str]:
    """Return the files that `changes` delete and that the commit `after` ignores. The user's copies stay."""
    deleted = [change.name for change in changes if is_file(change.old) and not change.new]
    if not deleted:
        return set()
    rules = {str(parent / ".gitignore") for name in deleted for parent in Path(name).parents}
    with tempfile.TemporaryDirectory() as directory:
        for name in rules.intersection(objects.fields("ls-tree", "-r", "-z", "--name-only", after)):
            file = Path(directory, name)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(objects.run("cat-file", "blob", f"{after}:{name}"))
        git = replace(files.git, work_tree=Path(directory))
        paths = joined(f"./{name}" for name in deleted)  # a leading colon would be syntax
        ignored = git.fields("check-ignore", "--no-index", "-z", "--stdin", stdin=paths, exit_codes=(0, 1))
    return {path.removeprefix("./") for path in ignored}
