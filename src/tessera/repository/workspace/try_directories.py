"""The directories in which the user runs a change with `tessera try`.

Each is a worktree that is set up as for an agent, and then belongs to the user: it gets an ordinary git
repository, and is never removed while it has the user's edits, even in ignored files. No other clean-up sees
these directories, because `Worktrees.all` leaves them out.

Why: docs/decisions/coding-agents.md#a-directory-for-trying-belongs-to-the-user
"""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, suppress
from itertools import count
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import psutil
from msgspec import Struct
from msgspec.structs import replace

from tessera.core.limits import SECOND_US
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.repository import config, untrusted_files
from tessera.repository.git import settings, submodules
from tessera.repository.git.clone import content_of, read_record, replace_file
from tessera.repository.git.command import Git, GitError
from tessera.repository.git.repository import Repository
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.git.worktree import TRY_WORKTREE, Worktree, fingerprint
from tessera.repository.git.worktrees import name_of
from tessera.repository.processes import environment
from tessera.repository.sandbox import siblings
from tessera.repository.workspace.workspaces import SetupFailed, Workspaces

UNUSED_DAYS: Final = 7  # after the last `tessera try`, until a directory without edits is removed
_DAY_SECONDS: Final = 86_400
_RECORD: Final = "tessera-try"  # in Tessera's git directory, once the user may know the path
_OWN_PACKAGES: Final = {"YARN_ENABLE_GLOBAL_CACHE": "false"}  # Yarn would load code from the shared cache
_BUSY: Final = BlockingIOError("`tessera try` is using it")
_IGNORED_CACHES: Final = frozenset({"__pycache__", ".DS_Store"})
_NODE_CACHES: Final = frozenset({".cache", ".tmp", ".vite", ".vite-temp", ".vitest"})  # in `node_modules`
_GIT_STATE_COMMANDS: Final = (
    ("--no-optional-locks", "status", "--porcelain", "--untracked-files=no"),
    ("for-each-ref", "refs/heads", "refs/stash"),
    ("rev-list", "--walk-reflogs", "HEAD", "--"),  # has the commits that are on no branch
)


class Contents(Struct, frozen=True):
    """Fingerprints of a directory's files and of its git repository."""

    git: bytes
    files: dict[bytes, bytes]
    installed: dict[bytes, bytes]  # the size and time of each file of a dependency


class _Record(msgspec.Struct, frozen=True):
    """What a directory was prepared from. The file's time is that of its last use."""

    commit: str
    settings: str  # as JSON
    failure: str
    contents: Contents


class Prepared(NamedTuple):
    """A directory with a change. `failure` says why its setup did not succeed."""

    path: Path
    failure: str


def prepare(workspaces: Workspaces, task_id: str, commit: str, say: Callable[[str], object]) -> Prepared:
    """Return a task's directory with `commit`. An outdated one is replaced, unless it has edits."""
    repository = workspaces.repository
    settings = msgspec.json.encode(workspaces.settings).decode()
    name = TRY_WORKTREE + name_of(task_id)
    with _locked(repository, name):
        earlier = [each for each in repository.worktrees.tried() if _series(each.name) == name]
        for worktree in earlier:
            record = read_record(worktree.git_dir / _RECORD, _Record)
            if record and record.commit == commit and worktree.path.is_dir():
                is_edited = _has_edits(worktree)
                if is_edited or (record.settings, record.failure) == (settings, ""):
                    say(f"The directory already has this version{', and your edits' * is_edited}.")
                    _touch(worktree)
                    return Prepared(worktree.path, record.failure)
        for worktree in earlier:
            if _has_edits(worktree):
                say(f"An earlier version has your edits, so it stays in {worktree.path}")
            else:
                say("Replacing the earlier directory. If a shell is in it, enter it again.")
                _remove(workspaces, worktree)
        worktree = repository.worktrees.add(_unused_name(repository, name), commit)
        try:
            failure = _set_up(workspaces, worktree, commit, say)
            _create_repository(worktree, commit)
            record = _Record(commit, settings, failure, _read_contents(worktree))
            write_atomically(worktree.git_dir / _RECORD, msgspec.msgpack.encode(record))
        except BaseException:
            _remove(workspaces, worktree)
            raise
        _touch(worktree)
        return Prepared(worktree.path, failure)


def remove_unused(workspaces: Workspaces) -> None:
    """Remove the directories without edits that have not been used for `UNUSED_DAYS`."""
    repository = workspaces.repository
    for worktree in repository.worktrees.tried():
        with suppress(OSError, GitError), _locked(repository, worktree.name, busy=_BUSY):
            file = worktree.git_dir / _RECORD
            age = repository.runtime.now_us() / SECOND_US - (file.stat().st_mtime if file.exists() else 0)
            if age < UNUSED_DAYS * _DAY_SECONDS:
                continue
            if file.exists() and (_is_in_use(worktree.path) or _has_edits(worktree)):
                _touch(worktree)  # so that it is not read at every clean-up
            else:
                _remove(workspaces, worktree)


def remove_all(workspaces: Workspaces, say: Callable[[str], object]) -> None:
    """Remove every directory without edits, and name the others."""
    for worktree in workspaces.repository.worktrees.tried():
        with _locked(workspaces.repository, worktree.name):
            if _has_edits(worktree):
                say(f"kept: {worktree.path}, which has your edits")
            else:
                _remove(workspaces, worktree)


def _set_up(workspaces: Workspaces, worktree: Worktree, commit: str, say: Callable[[str], object]) -> str:
    """Install the dependencies, and cut every tie to what agents can write. Return a failure, or ""."""
    repository = workspaces.repository
    settings = workspaces.settings
    unlinked = replace(settings, caches=dict.fromkeys(settings.caches, ""))
    without_cache_links = Workspaces(repository, unlinked, say, workspaces.sandbox)
    failure = ""
    if problem := submodules.check_out(worktree, commit, commit):
        say(f"warning: {problem}")
    siblings.link(worktree, workspaces.sandbox_settings or config.Sandbox())
    if settings.commands:
        where = "in the" if workspaces.sandbox else "without a"
        say(f"Running the setup {where} sandbox: {settings.commands}")
    try:
        without_cache_links.prepare(worktree, env=_OWN_PACKAGES)
    except SetupFailed as error:
        failure = str(error)
    if without_cache_links.stop(worktree):
        say("The servers that the setup started have been stopped.")
    remove_tree(worktree.private / "mirror")
    _copy_shared_files(worktree.path, environment.cache_directories(repository.clone.state, settings.caches))
    return failure


def _copy_shared_files(root: Path, shared: list[Path]) -> None:
    """Replace the links to the `shared` caches, which package managers create, with copies."""
    for path in _entries(root) if shared else ():
        status = path.lstat()
        is_hard_link = stat.S_ISREG(status.st_mode) and status.st_nlink > 1
        source = Path(os.path.realpath(path)) if stat.S_ISLNK(status.st_mode) else path
        if is_hard_link or (any(map(source.is_relative_to, shared)) and source.exists()):
            copy = path.with_name(f".tessera-copy-{os.urandom(8).hex()}")
            if source.is_dir():
                shutil.copytree(source, copy, symlinks=True)
            else:
                shutil.copy2(source, copy)
            path.unlink()
            copy.rename(path)


def _entries(root: Path) -> Iterator[Path]:
    for parent, directories, files in os.walk(root):
        yield from (Path(parent, name) for name in (*directories, *files))


def _has_edits(worktree: Worktree) -> bool:
    if record := read_record(worktree.git_dir / _RECORD, _Record):
        return _differs_from(worktree, record.contents)
    return (worktree.git_dir / _RECORD).exists()  # otherwise its preparation was interrupted


def _is_in_use(path: Path) -> bool:
    directories = (process.info["cwd"] for process in psutil.process_iter(["cwd"]))
    return any(Path(each).is_relative_to(path) for each in directories if each)


def _remove(workspaces: Workspaces, worktree: Worktree) -> None:
    (worktree.git_dir / _RECORD).unlink(missing_ok=True)
    workspaces.release(worktree)
    workspaces.repository.worktrees.discard(worktree)
    with suppress(OSError):  # the user has put files beside it, or has other directories
        for link in filter(Path.is_symlink, worktree.path.parent.iterdir()):
            link.unlink()
        worktree.path.parent.rmdir()
        worktree.path.parent.parent.rmdir()


def _unused_name(repository: Repository, name: str) -> str:
    candidates = (Worktree(repository.clone, f"{name}+{n}" if n > 1 else name) for n in count(1))
    return next(each.name for each in candidates if not (each.git_dir.exists() or each.path.exists()))


def _series(name: str) -> str:
    """Return a directory's name without the `+NUMBER` that distinguishes those of the same task."""
    return name.partition("+")[0]


def _locked(repository: Repository, name: str, busy: Exception | None = None) -> AbstractContextManager[int]:
    return locked(repository.clone.state / f"{_series(name)}.lock", busy=busy)


def _touch(worktree: Worktree) -> None:
    now = worktree.clone.runtime.now_us() / SECOND_US
    os.utime(worktree.git_dir / _RECORD, (now, now))


def _create_repository(worktree: Worktree, commit: str) -> None:
    """Replace the worktree's link to its agent's git directory with a repository that has `commit` as HEAD.

    The repository has its own objects, so no garbage collection elsewhere damages it. No process may be
    running in the worktree, and `worktree.git` must not be used afterwards.
    """
    clone = worktree.clone
    git = _users_git(worktree)
    git_dir = worktree.path / ".git"
    untrusted_files.remove(worktree.path, ".git")
    Git(None, worktree.path.parent, {**git.env, "GIT_DEFAULT_REF_FORMAT": "files"}).run(
        *("-c", "protocol.file.allow=always", "clone", "--quiet", "--bare", "--template="),
        *("--", str(clone.git_dir), str(git_dir)),
    )
    # The user's hooks and file monitor may be paths in the working tree, where they are the agent's files.
    overrides = [
        ("core.bare", "false"),
        ("core.logAllRefUpdates", "true"),
        ("core.hooksPath", os.devnull),
        ("core.fsmonitor", ""),
    ]
    includes = [("include.path", str(file)) for file in clone.config_files]
    replace_file(git_dir / "config", settings.formatted([*includes, *clone.format_settings, *overrides]))
    excluded = content_of(clone.git_dir / "info/exclude") + content_of(worktree.agent.ignore_file)
    replace_file(git_dir / "info/exclude", excluded)
    replace_file(git_dir / "info/attributes", content_of(clone.git_dir / "info/attributes"))
    if keys := clone.git_crypt_keys():
        (git_dir / "git-crypt").symlink_to(keys)
    if git.resolve(commit) is None:  # a clone of a shallow repository has only the commits of its branches
        git.fetch(clone.git_dir, commit)
    git.run("update-ref", "--no-deref", "HEAD", commit)
    git.run("read-tree", commit)
    for name in submodules.paths(git):  # `git status` would obey their settings, which setup could write
        with suppress(NotADirectoryError):
            untrusted_files.remove(worktree.path, f"{name}/.git")
    git.run("update-index", "-q", "--refresh")


def _users_git(worktree: Worktree) -> Git:
    """Return a runner for git commands in the repository that `_create_repository` gives a worktree."""
    return Git(worktree.path / ".git", worktree.path, worktree.clone.worktree_environment())


def _read_contents(worktree: Worktree) -> Contents:
    """Return the current contents of a worktree that has the user's own repository."""
    git = _users_git(worktree)
    contents = Contents(
        hashlib.sha256(b"".join(git.run(*each) for each in _GIT_STATE_COMMANDS)).digest(), {}, {}
    )
    for file, is_installed in _files(worktree.path, is_installed=False):
        name = file.relative_to(worktree.path)
        if is_installed:  # there are too many to read
            status = file.lstat()
            contents.installed[bytes(name)] = b"%d %d" % (status.st_size, status.st_mtime_ns)
        else:
            contents.files[bytes(name)] = fingerprint(worktree.path, str(name))
    return contents


def _differs_from(worktree: Worktree, before: Contents) -> bool:
    """Return True if there are edits, new files or commits since `before`, or if that cannot be ruled out."""
    try:
        now = _read_contents(worktree)
    except (GitError, OSError):
        return os.path.lexists(worktree.path)
    is_patched = not now.installed.items() <= before.installed.items()  # a deletion there is no work
    return is_patched or (now.git, now.files) != (before.git, before.files)


def _files(directory: Path, *, is_installed: bool, is_root: bool = True) -> Iterator[tuple[Path, bool]]:
    """Yield each file outside the caches that tools rebuild, and whether it is part of a dependency."""
    with os.scandir(directory) as listing:
        entries = {entry.name: entry.is_dir(follow_symlinks=False) for entry in listing}
    if is_root:
        entries.pop(".git", None)
    elif directory.parent.name == "node_modules" and directory.name in _NODE_CACHES:
        return
    elif directory.name == "node_modules" or "pyvenv.cfg" in entries:
        is_installed = True
    elif "CACHEDIR.TAG" in entries:
        return
    for name in entries.keys() - _IGNORED_CACHES:
        if entries[name]:
            yield from _files(directory / name, is_installed=is_installed, is_root=False)
        else:
            yield directory / name, is_installed
