"""Copy selected ignored files, such as `.env`, from the user's checkout to a worktree.

`.worktreeinclude` and the `copy` setting select files with gitignore patterns. An ignored directory is
searched only if a pattern names that directory. For example, the pattern `.env` does not match files inside
`node_modules`.
"""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import stat
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path, PurePath
from typing import Final

from tessera.core.locations.store_paths import DEFAULT_STORE
from tessera.core.system.processes import open_stores
from tessera.repository import untrusted_files
from tessera.repository.config import Workspace
from tessera.repository.git.checkout import CONTROL_DIRECTORY, Checkout
from tessera.repository.git.command import Git, joined
from tessera.repository.git.state_directory import homes
from tessera.repository.git.worktree import Worktree

FILE: Final = ".worktreeinclude"
_NEVER_COPIED: Final = frozenset({".git", CONTROL_DIRECTORY})
# Directories that only work where they were created, each with the setup commands that create it.
_INSTALLED: Final = {
    ".venv": r"(venv|virtualenv) .*\.venv|\b(uv (sync|venv)|(poetry|pdm|pipenv) (install|sync))\b",
    "node_modules": r"\b(p?npm|yarn|bun) (ci|i|install)\b",
    "cmake-build": "cmake-build",
    "meson-build": "meson-build",
}


def in_file(root: Path) -> tuple[str, ...]:
    """Return the patterns in a checkout's `.worktreeinclude`."""
    file = root / FILE
    lines = os.fsdecode(file.read_bytes()).removeprefix("\ufeff").splitlines() if file.is_file() else []
    return tuple(line for line in lines if line.strip() and not line.startswith("#"))


def patterns_of(root: Path, settings: Workspace) -> list[str]:
    """Return all the patterns that select files to copy from a checkout."""
    return [*(in_file(root) if settings.include is None else settings.include), *settings.copy]


def select(checkout: Checkout, settings: Workspace) -> dict[str, str]:
    """Return the files that a worktree would get now, each with the ignored path that covers it.

    Directories that the setup command creates are left out, because it would take a copy for installed,
    unless `copy` lists them.
    """
    patterns = patterns_of(checkout.root, settings)
    private = _private_paths(checkout.root)
    selected = _select(checkout, patterns, private) if patterns else {}
    installed = {name for name in selected if is_installed(name, settings)}
    if installed and settings.copy:
        installed.difference_update(_select(checkout, list(settings.copy), private))
    return {name: entry for name, entry in selected.items() if name not in installed}


def digest(checkout: Checkout, settings: Workspace) -> str:
    """Return a digest that changes whenever a file that a worktree would get is written, added or removed."""
    versions = []
    for name in sorted(select(checkout, settings)):
        with suppress(OSError):  # a link without a target has no content
            status = os.stat(checkout.root / name)
            versions.append((name, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns))
    return hashlib.sha256(ascii(versions).encode()).hexdigest()


def is_installed(name: str, settings: Workspace) -> bool:
    """Return True if a path is in a directory that the setup command creates, such as `.venv`."""
    commands = (_INSTALLED[part] for part in name.split("/") if part in _INSTALLED)
    return any(re.search(command, settings.commands) for command in commands)


def copy(checkout: Checkout, worktree: Worktree, settings: Workspace) -> None:
    """Copy selected git-ignored files, such as `.env`, from the user's `checkout` to `worktree`.

    The files stay ignored in the worktree. Files that git tracks there are never overwritten. An earlier copy
    is overwritten only if the original is newer, and deleted if it is no longer selected.
    """
    selected = select(checkout, settings)
    earlier = worktree.copied_files()
    if not (selected or earlier):
        return
    private = _private_paths(checkout.root)
    tracked = set(worktree.git.fields("ls-files", "-z"))
    for name in earlier - selected.keys() - tracked:
        with suppress(OSError):  # the agent has removed or replaced it
            untrusted_files.remove(worktree.path, name)
    worktree.record_copied_files({*selected, *(earlier & tracked)})  # an earlier attempt may have added some
    names = [name for name in selected if name not in tracked]
    names.sort(key=lambda name: os.path.islink(f"{checkout.root}/{name}"))  # a link needs its target first
    # First, so that no crash and no change to `.gitignore` can lead to a commit with the user's secrets.
    worktree.ignore(list(dict.fromkeys(selected[name] for name in names)))
    for name in names:
        if untrusted_files.make_parents(worktree.path, name):
            with suppress(FileNotFoundError):  # the user deleted it meanwhile
                _copy_file(checkout, worktree, name, settings.copy, private)


def outside_links(worktree: Worktree) -> list[str]:
    """Return the copied files that are links to somewhere outside the worktree."""
    targets = {name: Path(os.path.realpath(worktree.path / name)) for name in worktree.copied_files()}
    return sorted(name for name, target in targets.items() if not target.is_relative_to(worktree.path))


def _private_paths(root: Path) -> tuple[str, ...]:
    """Return the path prefixes that must never be copied to a worktree.

    They cover the store, the API key file and Tessera's state directory.
    """
    configured = filter(None, map(os.environ.get, ("TESSERA_STORE", "TESSERA_KEY_FILE")))
    opened = open_stores()
    paths = [root / DEFAULT_STORE, *homes(), *(Path(path).resolve() for path in (*configured, *opened))]
    return tuple(str(path) for path in paths if not str(root).startswith(str(path)))


def _select(checkout: Checkout, patterns: list[str], private: tuple[str, ...]) -> dict[str, str]:
    """Find the checkout's ignored files that match `patterns`.

    Return a dict from each file to the ignored path that covers it, such as `{"build/app.cfg": "build/"}`.
    """
    # Unlike `ls-files`, this lists a directory only if an ignore rule matches the directory itself.
    status = checkout.git.fields(
        *("status", "--porcelain", "-z", "--ignored=matching", "--untracked-files=normal"),
        *("--no-renames", "--ignore-submodules"),
        env={"GIT_OPTIONAL_LOCKS": "0"},  # never write the user's index
    )
    ignored = [line[3:] for line in status if line.startswith("!! ")]
    named = {
        part
        for pattern in patterns
        if not pattern.startswith(("#", "!"))
        for part in pattern.split("/")[:-1]
        if part != "**"
    }
    with tempfile.TemporaryDirectory() as scratch:
        # In an empty repository, no other ignore rules apply.
        Git(None, Path(scratch), checkout.git.env).run("init", "--quiet", "--template=")
        Path(scratch, ".gitignore").write_bytes(os.fsencode("\n".join(patterns) + "\n"))
        git = Git(
            Path(scratch, ".git"),
            Path(scratch),
            checkout.git.env,
            settings=[f"core.excludesFile={os.devnull}"],
        )
        matching = set(ignored_among(git, ignored))
        candidates = {
            name: entry
            for entry in ignored
            if entry in matching
            or (entry.endswith("/") and any(fnmatchcase(PurePath(entry).name, part) for part in named))
            for name in _files(checkout.root, entry.rstrip("/"), private)
        }
        return {name: candidates[name] for name in ignored_among(git, candidates)}


def ignored_among(git: Git, names: Iterable[str | Path]) -> list[str]:
    """Return the `names` that git ignores. Directory names must end with a slash."""
    paths = joined(f"./{name}" for name in names)  # a leading colon would be syntax
    ignored = git.fields("check-ignore", "-z", "--stdin", stdin=paths, exit_codes=(0, 1))
    return [name.removeprefix("./") for name in ignored]


def _files(root: Path, name: str, private: tuple[str, ...]) -> Iterator[str]:
    """Yield the regular files and symbolic links at or below a path in the checkout."""
    path = f"{root}/{name}"
    if _is_private(root, name, private):
        return
    try:
        mode = os.lstat(path).st_mode
        children = os.listdir(path) if stat.S_ISDIR(mode) else []
    except FileNotFoundError:  # the user deleted it meanwhile
        return
    if stat.S_ISREG(mode) or stat.S_ISLNK(mode):
        yield name
    for child in children:
        yield from _files(root, f"{name}/{child}", private)


def _is_private(root: Path, name: str, private: tuple[str, ...]) -> bool:
    return os.path.join(root, name).startswith(private) or not _NEVER_COPIED.isdisjoint(name.split("/"))


def _copy_file(
    checkout: Checkout, worktree: Worktree, name: str, patterns: Sequence[str], private: tuple[str, ...]
) -> None:
    """Copy the file or symbolic link `name` from the checkout to the worktree, atomically.

    A link within the checkout points at the worktree's counterpart, or else becomes a copy of the file. A
    link to a file outside, which a sandbox may hide, becomes a copy if one of the user's `patterns` names it.

    Do nothing if the destination is a directory, or is at least as recent as the source.
    """
    root = checkout.root
    source = root / name
    destination = worktree.path / name
    if existing := untrusted_files.status(worktree.path, name):
        original = source.stat() if source.exists() else source.lstat()
        if stat.S_ISDIR(existing.st_mode) or existing.st_mtime_ns >= original.st_mtime_ns:
            return
    partial = worktree.git_dir / "tessera-copy.partial"
    partial.unlink(missing_ok=True)
    link = None
    if source.is_symlink():
        target = link = Path(os.path.realpath(source))
        is_inside = target.is_relative_to(root)
        if _is_private(root, str(target.relative_to(root) if is_inside else target), private):
            return
        if is_inside:
            counterpart = worktree.path / target.relative_to(root)
            link = Path(os.path.relpath(counterpart, destination.parent))
            needs_content = not counterpart.exists()
        else:
            needs_content = worktree.agent.is_sandboxed and any(
                PurePath("/", name).match(pattern.removeprefix("**/"))
                for pattern in patterns
                if pattern.strip("*./")
            )
        if needs_content and source.is_file() and _has_only_users_links(checkout, source, private):
            source = target
            link = None
    if link is None:
        shutil.copy2(source, partial)
    else:
        partial.symlink_to(link)
    untrusted_files.move_into(worktree.path, name, partial)


def _has_only_users_links(checkout: Checkout, path: Path, private: tuple[str, ...]) -> bool:
    """Return True unless the existing `path` leads through a link that a commit or an agent can redirect."""
    links = (step.parent.resolve() / step.name for step in (path, *path.parents) if step.is_symlink())
    return all(
        not str(link).startswith(private)
        and (not link.is_relative_to(checkout.root) or checkout.git.succeeds("check-ignore", str(link)))
        and _has_only_users_links(checkout, link.parent / link.readlink(), private)
        for link in links
    )
