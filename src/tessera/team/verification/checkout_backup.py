"""Save the user's files while set-up runs the check in their checkout, and report what that has changed.

A check may build, format or generate files. Files that git considers unchanged are saved too, because it
does not see all of their content. Afterwards, only the copies of the changed files are kept.
"""

from __future__ import annotations

import os
import shutil
import stat
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path, PurePath
from typing import Final

from tessera.core.runtime import Runtime
from tessera.landing.uncommitted import changed_files, printable
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.checkout_copies import Copies, copy_file, has_same_bytes
from tessera.repository.git.checkout_files import CheckoutFiles, flush, listed
from tessera.repository.git.command import Git, GitError
from tessera.repository.git.state_directory import remove_tree
from tessera.team.verification.diagnosis import BY_PRODUCTS

IGNORED_BYTES_MAX: Final = 10_000_000  # a larger file that git ignores is not saved
MEGABYTE: Final = 1_000_000


class NotSaved(Exception):
    """The user's files could not be copied, so nothing may run in their checkout."""


@contextmanager
def saving(checkout: Checkout, runtime: Runtime, say: Callable[[str], object]) -> Iterator[None]:
    """Copy the files before the `with` block, and name those that it changes. Raise `NotSaved` on failure."""
    files = CheckoutFiles(checkout.git, checkout.git_dir, checkout.root)
    copies = Copies.named(checkout.state, f"check-{runtime.now_us()}")
    try:
        copies.begin(runtime)
        saved = _save(checkout, files, copies, say)
    except BaseException as error:
        remove_tree(copies.directory)
        if isinstance(error, GitError | OSError):
            raise NotSaved(f"your files could not be saved first: {error}") from None
        raise
    try:
        yield
    finally:
        _report(files, copies, saved, say)


def _save(checkout: Checkout, files: CheckoutFiles, copies: Copies, say: Callable[[str], object]) -> set[str]:
    names = set(filter(files.stamp, _paths(checkout.root, with_ignored=True)))
    size = sum((checkout.root / name).lstat().st_size for name in names)
    if size > shutil.disk_usage(copies.directory).free / 2:
        raise OSError(f"the disk has too little space for a copy of {size / MEGABYTE:,.0f} MB")
    say(f"your checkout: saving a copy of your files in {copies.before}")
    for name in names:
        copy_file(checkout.root, copies.before, name)
    flush(copies.before / name for _, name in changed_files(checkout))  # all of them would take too long
    return names


def _report(files: CheckoutFiles, copies: Copies, saved: set[str], say: Callable[[str], object]) -> None:
    deleted = {name for name in saved if not files.stamp(name)}
    changed = {name for name in saved - deleted if _differ(files.root / name, copies.before / name)}
    if changed or deleted:
        say(f"While the check ran, your files were {_describe(changed=changed, deleted=deleted)}.")
        _drop_unchanged(copies, saved - changed - deleted)
        for name in changed:
            copy_file(files.root, copies.after, name)
        copies.finish(files.root)
        say(f"The originals are in {copies.before}. To restore them: {copies.undo_command()}")
    else:
        remove_tree(copies.directory)
        say("The check has changed none of your files, so the copy was deleted.")
    with suppress(GitError):
        if added := set(filter(files.stamp, _paths(files.root, with_ignored=False))) - saved:
            say(f"New in your checkout: {printable(listed(added))}.")


def _describe(**groups: Collection[str]) -> str:
    return "; ".join(f"{what}: {printable(listed(names))}" for what, names in groups.items() if names)


def _differ(one: Path, other: Path) -> bool:
    try:
        return one.lstat().st_mode != other.lstat().st_mode or not has_same_bytes(one, other)
    except OSError:
        return True


def _drop_unchanged(copies: Copies, names: Collection[str]) -> None:
    for name in names:
        (copies.before / name).unlink()
    for directory, *_ in os.walk(copies.before, topdown=False):
        with suppress(OSError):  # it is not empty
            os.rmdir(directory)


def _paths(root: Path, *, with_ignored: bool) -> Iterator[str]:
    """Yield the tracked and new files of a checkout and of the repositories inside it.

    `with_ignored` adds small ignored files such as `.env`, but nothing in an ignored directory.
    """
    git = Git(None, root)
    listing = ("ls-files", "-z", "--others", "--exclude-standard")
    for name in git.fields(*listing, "--cached"):
        path = root / name
        if os.path.lexists(path / ".git") and not path.is_symlink():
            yield from (os.path.join(name, each) for each in _paths(path, with_ignored=with_ignored))
        elif path.is_symlink() or path.is_file():
            yield name
    for name in git.fields(*listing, "--ignored", "--directory") if with_ignored else ():
        status = (root / name).lstat()
        is_by_product = any(map(BY_PRODUCTS.fullmatch, PurePath(name).parts))
        if stat.S_ISREG(status.st_mode) and status.st_size <= IGNORED_BYTES_MAX and not is_by_product:
            yield name
