"""Move the worktrees of earlier releases out of the user's checkout.

Those releases kept worktrees in `.tessera`, attached to the user's repository. Each one becomes a worktree of
the private clone, with the same name, branch and files.
"""

from __future__ import annotations

import re
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.system.file_lock import locked
from tessera.repository.git.checkout import CONTROL_DIRECTORY, HEADS, Checkout
from tessera.repository.git.clone import Clone
from tessera.repository.git.command import Git, GitError
from tessera.repository.git.exchange import BRANCH_FILE
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.git.worktrees import CHECK_WORKTREE, TASK_FILE, Worktrees

_LEGACY_ATTEMPT: Final = re.compile(r"(.+)[+~]\d+")  # the directory of an attempt: TASK+NUMBER or TASK~NUMBER


def adopt_legacy_worktrees(checkout: Checkout, clone: Clone, worktrees: Worktrees) -> None:
    """Move the worktrees that earlier releases kept in `.tessera` to the private clone.

    If the move is interrupted, the next call continues it.
    """
    control = checkout.root / CONTROL_DIRECTORY
    with locked(clone.state / "legacy.lock"):
        marker = control / "worktrees.changing"  # points to a worktree that was half created or half removed
        incomplete = marker.readlink().name if marker.is_symlink() else None
        for git_dir, recorded in checkout.linked_worktrees().items():
            place = recorded.parts[-2:] if recorded.name == CHECK_WORKTREE else recorded.parts[-3:]
            if place[0] != CONTROL_DIRECTORY or place[1] not in (CHECK_WORKTREE, "worktrees"):
                continue
            path = checkout.root.joinpath(*place)  # the recorded path is outdated if the checkout has moved
            if not path.exists() or (recorded != path and _belongs_to(recorded, git_dir)):
                continue
            if path.name not in (CHECK_WORKTREE, incomplete) and not worktrees.find(path.name):
                _copy_legacy_worktree(
                    Git(git_dir, path, checkout.git.env, runtime=clone.runtime), clone, worktrees
                )
            remove_tree(git_dir)
            remove_tree(path)
        marker.unlink(missing_ok=True)
        for directory in (control / "worktrees", checkout.common_dir / "worktrees"):
            with suppress(OSError):  # the directory is missing or not empty
                directory.rmdir()


def _belongs_to(path: Path, git_dir: Path) -> bool:
    """Return True if `path` is an existing worktree whose `.git` file points to `git_dir`."""
    with suppress(OSError):
        link = (path / ".git").read_text().removeprefix("gitdir:").strip()
        return (path / link).resolve() == git_dir
    return False


def _copy_legacy_worktree(source: Git, clone: Clone, worktrees: Worktrees) -> None:
    assert source.git_dir is not None
    assert source.work_tree is not None
    name = source.work_tree.name
    head = source.text("rev-parse", "HEAD")
    branch = source.text("symbolic-ref", "--quiet", "HEAD", exit_codes=(0, 1))
    index = head
    merging = source.resolve("MERGE_HEAD")
    with suppress(GitError):  # the index has conflicts
        index = source.text(
            "commit-tree", "--no-gpg-sign", "-p", head, "-m", "Index", source.text("write-tree")
        )
    for commit in filter(None, (index, merging)):
        clone.import_commit(commit)
    task_file = source.git_dir / TASK_FILE
    attempt = _LEGACY_ATTEMPT.fullmatch(name)
    task_id = task_file.read_text() if task_file.exists() else attempt[1] if attempt else ""
    with worktrees.creating(name, head, task_id) as (worktree, _):
        (worktree.path / ".git").unlink()
        shutil.copytree(
            source.work_tree, worktree.path, symlinks=True, dirs_exist_ok=True, ignore=_special_files
        )
        worktree.repair_link()
        worktree.git.run("read-tree", index)
        if merging:
            (worktree.git_dir / "MERGE_HEAD").write_text(f"{merging}\n")
        if branch.startswith(HEADS):
            worktree.git.run("update-ref", branch, head)
            worktree.git.run("symbolic-ref", "HEAD", branch)
            (worktree.git_dir / BRANCH_FILE).write_text(branch.removeprefix(HEADS))


def _special_files(directory: str, names: list[str]) -> list[str]:
    """Return the names of sockets and pipes, which cannot be copied."""
    return [name for name in names if (path := Path(directory, name)).is_socket() or path.is_fifo()]
