"""Tessera's private clone of the user's repository. It owns every worktree.

A separate clone keeps agents' temporary branches, objects and locks out of the user's repository. Only
Tessera writes to the clone. Agents and other commands in a worktree get their own git directory
(`AgentRepository`).

Before each task, the clone copies the checkout's settings, so that filters, identities and signing work as
they do for the user.

Why: docs/decisions/coding-agents.md#worktrees-belong-to-a-private-clone
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from tessera.core.runtime import Runtime
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.repository.git import ref_files, settings, stale_locks, state_directory, upstreams
from tessera.repository.git.checkout import HEADS, TASK_BRANCHES, Checkout
from tessera.repository.git.command import Config, Git, GitError
from tessera.repository.message_levels import Detail

T = TypeVar("T")

SNAPSHOT_REFS: Final = "refs/tessera/snapshots/"  # keep the copies of leads' checkouts
EARLIER_CONFIG: Final = "tessera-earlier-config"  # in the git directory of an earlier release's worktree
_INHERITED_CONFIG: Final = "inherited.config"
_PUBLIC_CONFIG: Final = "public.config"  # the inherited settings without credentials
_OWN_CONFIG: Final = "tessera.config"  # overrides the inherited settings for Tessera's commands
_PRUNED: Final = "tessera-pruned"
FORMAT: Final = re.compile(
    r"core\.(repositoryformatversion|filemode|ignorecase|symlinks|precomposeunicode)|extensions\.objectformat"
)
# Settings that describe the user's own directory, or that would change how Tessera merges.
_NOT_INHERITED: Final = re.compile(
    r"core\.(bare|worktree|repositoryformatversion|sparse.*|filemode|ignorecase|symlinks|precomposeunicode"
    r"|logallrefupdates|splitindex)|index\.sparse|(extensions|branch|include|includeif|maintenance)\..*"
)
_INCLUDE: Final = re.compile(r"include(if\..*)?\.path")
_REMOTE_URL: Final = re.compile(r"remote\..*\.(url|pushurl)")
_SEARCH_PATHS: Final = ("PATH", "LD_LIBRARY_PATH", "DYLD_LIBRARY_PATH", "PYTHONPATH", "NODE_PATH", "PERL5LIB")
_COPIED_REFS: Final = (HEADS, "refs/tags/", "refs/remotes/")
_ALWAYS_IGNORED: Final = b"\nnohup.out\n"


class Clone:
    """Tessera's private, bare clone of the user's repository. Agents' worktrees belong to it.

    Attributes:
        areas: The directories that may hold worktrees. New ones go in the first.
        user_settings: A copy of all the git settings in effect in the user's checkout.
        upstreams: The upstream of each of the user's branches that has one.
        format_settings: The settings that describe the repository's format and its file system.
        inherited_config: A config file that passes the checkout's repository-specific git settings on to
            agents.
        config_files: The files with the checkout's settings, adapted so that git runs no file of a worktree.
        lfs_store: The user's Git LFS directory.
    """

    def __init__(
        self,
        checkout: Checkout,
        runtime: Runtime,
        say: Callable[[str], object],
        *,
        hides_credentials: bool = False,
    ) -> None:
        """Open the clone, creating it if necessary.

        With `hides_credentials`, the git config that agents inherit from the user excludes credentials.
        """
        self.checkout = checkout
        self.runtime = runtime
        self.state = state_directory.ensure(checkout, runtime)
        self.areas = state_directory.areas(self.state)
        self.git_dir = self.state / "git"
        self.git = Git(
            self.git_dir, None, checkout.git.env, self.remove_stale_locks, runtime=runtime, query_cache={}
        )
        self.inherited_config = self.git_dir / (_PUBLIC_CONFIG if hides_credentials else _INHERITED_CONFIG)
        self.config_files = (self.git_dir / _INHERITED_CONFIG, self.git_dir / _OWN_CONFIG)
        with locked(self.state / "clone.lock") as lock:
            if not self.git_dir.exists():
                say(Detail(f"agents work in a private clone of this repository, in {self.areas[0]}"))
                self._create(lock)
            if not (self.git_dir / _PRUNED).exists():
                self._prune(lock)
            self._copy_settings(checkout.initial_config)

    @property
    def is_sandboxed(self) -> bool:
        """True if the sandbox is enabled. Code that agents wrote must then never run outside it."""
        return (self.state / state_directory.SANDBOX_FILE).exists()

    def set_sandboxed(self, is_on: bool) -> None:
        """Record whether the sandbox is enabled, for all of the repository's processes."""
        marker = self.state / state_directory.SANDBOX_FILE
        if is_on and not self.is_sandboxed:
            write_atomically(marker, b"{}")
        elif self.is_sandboxed and not is_on:
            marker.unlink(missing_ok=True)

    def refresh(self) -> None:
        """Copy the user's current git config, branches and tags into the clone, for agents to see.

        A failure to copy the branches and tags is ignored, because Tessera itself never reads the copies.
        """
        source = self.checkout.git_dir
        skipped = [f"^{prefix}*" for prefix in TASK_BRANCHES] + [f"^{HEADS}tessera"]
        with locked(self.state / "clone.lock"):
            self._copy_settings(self.checkout.git.config())
            with suppress(GitError):  # for example, the name of a new branch conflicts with a deleted one
                wanted = self.checkout.git.refs(*_COPIED_REFS)
                present = self.git.refs(*_COPIED_REFS)
                # `git describe` would still find a deleted tag.
                if deleted := [ref for ref in present if ref not in wanted and not ref.startswith(HEADS)]:
                    commands = os.fsencode("".join(f"delete {ref}\n" for ref in deleted))
                    self.git.run("update-ref", "--stdin", stdin=commands)
                if any(not ref.startswith(TASK_BRANCHES) for ref, _ in wanted.items() - present.items()):
                    self.git.fetch(source, *(f"+{prefix}*:{prefix}*" for prefix in _COPIED_REFS), *skipped)

    def import_commit(self, commit: str) -> bool:
        """Copy a commit from the user's repository if the clone lacks it. Return False if neither has it."""
        tips = ref_files.listed(self.git_dir, [HEADS]) or {}
        if commit not in tips.values() and self.git.resolve(commit) is None:
            if self.checkout.git.resolve(commit) is None:
                return False
            self.git.fetch(self.checkout.git_dir, commit)
        return True

    def export_commit(self, commit: str) -> None:
        """Copy a commit to the user's repository, without creating a ref."""
        self.checkout.git.fetch(self.git_dir, commit)

    def user_file(self, setting: str, default: str) -> bytes:
        """Return the content of a per-user git file, such as the global ignore file.

        The git option `core.<setting>` gives the path. If it is unset, `~/.config/git/<default>` is read.
        """
        config_home = os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config"
        name = dict(self.user_settings).get(f"core.{setting}") or Path(config_home, "git", default)
        return content_of(self.checkout.root / os.path.expanduser(name))

    def used_by_git(self, names: Iterable[str]) -> list[str]:
        """Return the files in `names` that git may run or load because of the user's git config.

        Examples are filter scripts, included config files and programs on the `PATH`.
        """
        root = self.checkout.root
        entries = self.checkout.git.config()
        files = [root / ".lfsconfig"]
        for _, origin, (key, value) in entries:
            files += (root / os.path.expanduser(word) for word in settings.words_of_command(key, value))
            if _INCLUDE.fullmatch(key):
                files.append((root / origin.removeprefix("file:")).parent / os.path.expanduser(value))
        # A directory or a link on the way decides which file is used.
        used = {
            _folded(step) for file in files for path in _spellings(file) for step in (path, *path.parents)
        }
        search_path = (root / entry for entry in os.get_exec_path(self.git.env))
        searched = {_folded(path) for directory in search_path for path in _spellings(directory)}
        return [
            name
            for name in names
            if (path := _folded(root / name)) in used
            or not searched.isdisjoint((path, os.path.dirname(path)))
        ]

    def hooks(self) -> Iterator[tuple[str, bytes, int]]:
        """Yield the relative path, content and mode of each file in the user's `.git/hooks`."""
        return files_in(self.checkout.common_dir / "hooks")

    def git_crypt_keys(self) -> Path | None:
        """Return the directory with the user's git-crypt keys, or None if there is none."""
        return git_crypt_keys(self.checkout)

    def worktree_environment(self) -> dict[str, str]:
        """Return the environment variables for running git in a worktree.

        Relative entries in `PATH`, `PYTHONPATH` and the like are resolved against the user's checkout, so
        that they cannot point to an agent's files.
        """
        env = dict(self.git.env)
        root = self.checkout.root
        for name in filter(env.get, _SEARCH_PATHS):
            env[name] = os.pathsep.join(str(root / entry) for entry in env[name].split(os.pathsep))
        return env

    def remove_stale_locks(self) -> None:
        """Remove the lock files that killed git processes left in the clone."""
        patterns = ("*.lock", "packed-refs.new", "refs/**/*.lock", "worktrees/*/*.lock", "objects/*.lock")
        locks = [lock for pattern in patterns for lock in stale_locks.find(self.git_dir, pattern)]
        stale_locks.remove(locks, self.areas)

    def _create(self, lock: int) -> None:
        partial = self.state / "git.partial"
        state_directory.remove_tree(partial)
        env = {**self.git.env, "GIT_DEFAULT_REF_FORMAT": "files"}
        Git(None, self.state, env).run(
            *("-c", "protocol.file.allow=always", "-c", "clone.defaultRemoteName=origin", "clone", "--quiet"),
            *("--bare", "--no-hardlinks", "--template=", "--", str(self.checkout.git_dir), str(partial)),
            pass_fds=[lock],
        )
        # `_write_config` drops the remote, and `core.bare`, which would apply to every worktree.
        write_atomically(partial / "config.worktree", settings.formatted([("core.bare", "true")]))
        partial.rename(self.git_dir)

    def _prune(self, lock: int) -> None:
        """Drop the objects that no ref has, such as the user's stashed files. Agents can read them."""
        git = Git(self.git_dir, None, self.git.env, settings=["remote.origin.promisor=true"])  # if partial
        for keep in self.git_dir.glob("objects/pack/*.keep"):
            keep.unlink()
        with suppress(GitError):  # a damaged history does not keep agents from working
            git.run("repack", "-adlq", "--window=0", "--no-write-bitmap-index", pass_fds=[lock])
            git.run("prune", "--expire=now", pass_fds=[lock])
            (self.git_dir / _PRUNED).touch()

    def _copy_settings(self, config: Config) -> None:
        """Copy the user's git config, ignore rules and attributes into the clone."""
        checkout = self.checkout
        present = self.git.config()
        local = [entry for _, origin, entry in present if origin == f"file:{self.git_dir / 'config'}"]
        self.format_settings = [entry for entry in local if FORMAT.fullmatch(entry[0])]
        users_entries = [
            (origin, (key, self._absolute(value) if _REMOTE_URL.fullmatch(key) else value))
            for scope, origin, (key, value) in config
            if scope != "command" and not _NOT_INHERITED.fullmatch(key)
        ]
        self.user_settings = [entry for _, entry in users_entries]
        self.upstreams = upstreams.by_branch(entry for *_, entry in config)
        self.lfs_store = checkout.common_dir / dict(self.user_settings).get("lfs.storage", "lfs")
        # What remains are the repository's own settings, and those from conditional includes such as
        # `includeIf "gitdir:~/company/"`.
        shared = {origin for scope, origin, _ in present if scope in ("system", "global")}
        inherited = [entry for origin, entry in users_entries if origin not in shared]
        replace_file(self.git_dir / _INHERITED_CONFIG, settings.formatted(inherited))
        replace_file(
            self.git_dir / _PUBLIC_CONFIG, settings.formatted(settings.without_credentials(inherited))
        )
        lfs_directory = self.git_dir / "lfs-settings"
        replace_file(lfs_directory / ".lfsconfig", content_of(checkout.root / ".lfsconfig"))
        overrides = [
            *settings.for_tessera(self.user_settings, checkout.root, lfs_directory),
            ("core.splitIndex", "false"),
            # A pack appears atomically. An interrupted fetch of loose objects leaves a commit without files.
            ("fetch.unpackLimit", "1"),
            ("lfs.storage", str(self.lfs_store)),
        ]
        replace_file(self.git_dir / _OWN_CONFIG, settings.formatted(overrides))
        if ("include.path", _OWN_CONFIG) not in local:
            self._write_config(local)
        for name, extra in (("exclude", _ALWAYS_IGNORED), ("attributes", b"")):
            content = content_of(checkout.common_dir / "info" / name)
            replace_file(self.git_dir / "info" / name, content + extra)

    def _write_config(self, local: list[settings.Setting]) -> None:
        """Rewrite the clone's git config so that it holds only Tessera's settings.

        Older Tessera releases let agents add their own settings to this config. So that agents do not lose
        those settings, this method first copies them to each existing worktree's git directory.
        """
        includes = [("include.path", name) for name in (_INHERITED_CONFIG, _OWN_CONFIG)]
        kept = [*includes, *self.format_settings, ("extensions.worktreeconfig", "true")]
        for directory in self.git_dir.glob("worktrees/*"):
            replace_file(
                directory / EARLIER_CONFIG, settings.formatted(entry for entry in local if entry not in kept)
            )
        for name in ("hooks", "worktrees/landing/modules"):
            state_directory.remove_tree(self.git_dir / name)
        write_atomically(self.git_dir / "config", settings.formatted(kept))

    def _absolute(self, url: str) -> str:
        path = self.checkout.root / url  # a relative path starts at the checkout
        return str(path) if os.path.isdir(path) else url


def git_crypt_keys(checkout: Checkout) -> Path | None:
    """Return the directory with a checkout's git-crypt keys, or None if there is none."""
    candidates = (checkout.git_dir / "git-crypt", checkout.common_dir / "git-crypt")
    return next((path for path in candidates if path.is_dir()), None)


def _spellings(path: Path) -> tuple[Path, Path]:
    return Path(os.path.normpath(path)), Path(os.path.realpath(path))


def _folded(path: Path) -> str:
    return str(path).casefold()  # the file system may ignore case


def content_of(file: Path) -> bytes:
    """Return a file's content, or empty bytes if the file is missing or unreadable.

    Links are followed, so use this only for files that agents cannot write.
    """
    try:
        return file.read_bytes() if file.is_file() else b""
    except OSError:
        return b""


def read_record(file: Path, kind: type[T]) -> T | None:
    """Decode a MessagePack file that Tessera has written. Return None if it is missing or invalid."""
    try:
        return msgspec.msgpack.decode(content_of(file), type=kind)
    except msgspec.DecodeError:
        return None


def files_in(directory: Path) -> Iterator[tuple[str, bytes, int]]:
    """Yield the relative path, content and mode of each file in a directory of hooks, following links."""
    for parent, _, names in os.walk(directory, followlinks=True):
        for file in (Path(parent, name) for name in names if not name.endswith(".sample")):
            if file.is_file():
                mode = 0o700 if os.access(file, os.X_OK) else 0o600
                yield str(file.relative_to(directory)), content_of(file), mode


def replace_file(file: Path, content: bytes) -> None:
    """Atomically write `content` to `file`, unless the file already has that content.

    Links are followed, so use this only for paths that agents cannot write.
    """
    if not file.exists() or file.read_bytes() != content:
        file.parent.mkdir(exist_ok=True)
        write_atomically(file, content, sync=False)
