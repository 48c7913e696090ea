"""Tessera's private clone of the user's repository. It owns every worktree.

Worktrees share their repository's config, hooks, stash and branches. Attached to the user's repository, they
would let an agent or a setup command (`git config`, `husky install`) change all of these.

Why: docs/decisions/swarm.md#worktrees-belong-to-a-private-clone
"""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.atomic_write import atomic_write
from tessera.core.file_lock import locked
from tessera.swarm.git import stale_locks, state_directory
from tessera.swarm.git.checkout import HEADS, TASK_BRANCHES, Checkout
from tessera.swarm.git.command import Git, GitError

_INHERITED_CONFIG: Final = "inherited.config"
# Settings that describe the user's own directory, or that would change how Tessera merges.
_NOT_INHERITED: Final = re.compile(
    r"core\.(bare|worktree|repositoryformatversion|sparse.*|filemode|ignorecase|symlinks|precomposeunicode"
    r"|logallrefupdates|splitindex)|index\.sparse|(extensions|branch|include|includeif|maintenance)\..*"
)
_REMOTE_URL: Final = re.compile(r"remote\..*\.(url|pushurl)")
_ALWAYS_IGNORED: Final = b"\nnohup.out\n"


class Clone:
    """A bare repository in the checkout's state directory, with its own copy of all objects."""

    def __init__(self, checkout: Checkout, say: Callable[[str], object]) -> None:
        """Open the clone, creating it if necessary."""
        self._checkout = checkout
        self.state = state_directory.ensure(checkout)
        self.git_dir = self.state / "git"
        self.git = Git(self.git_dir, None, checkout.git.env, self.remove_stale_locks)
        with locked(self.state / "clone.lock") as lock:
            if not self.git_dir.exists():
                say(f"agents work in a private clone of this repository, in {self.state}")
                self._create(lock)
            self._copy_settings()

    def refresh(self) -> None:
        """Copy the user's current settings, hooks, branches and tags, so that agents see them.

        Tessera itself never reads these copies of branches, so a failure to update them is harmless.
        """
        skipped = [f"^{prefix}*" for prefix in TASK_BRANCHES] + [f"^{HEADS}tessera"]
        with locked(self.state / "clone.lock"):
            self._copy_settings()
            self._remove_agents_identity()
            with suppress(GitError):  # for example, an agent has checked out one of the branches
                self.git.fetch(
                    self._checkout.git_dir,
                    *(f"+refs/{kind}/*:refs/{kind}/*" for kind in ("heads", "tags", "remotes")),
                    *skipped,
                )

    def import_commit(self, commit: str) -> bool:
        """Copy a commit from the user's repository if the clone lacks it. Return False if neither has it."""
        if self.git.resolve(commit) is None:
            if self._checkout.git.resolve(commit) is None:
                return False
            self.git.fetch(self._checkout.git_dir, commit)
        return True

    def export_commit(self, commit: str) -> None:
        """Copy a commit to the user's repository, without creating a ref."""
        self._checkout.git.fetch(self.git_dir, commit)

    def remove_stale_locks(self) -> None:
        """Remove the lock files that killed git processes left in the clone."""
        patterns = ("*.lock", "packed-refs.new", "refs/**/*.lock", "worktrees/*/*.lock", "objects/*.lock")
        locks = [lock for pattern in patterns for lock in stale_locks.find(self.git_dir, pattern)]
        stale_locks.remove(locks, [self.state])

    def _create(self, lock: int) -> None:
        partial = self.state / "git.partial"
        state_directory.remove_tree(partial)
        env = {**self.git.env, "GIT_DEFAULT_REF_FORMAT": "files"}
        Git(None, self.state, env).run(
            *("-c", "protocol.file.allow=always", "clone", "--quiet", "--bare", "--no-hardlinks"),
            *("--template=", "--origin=origin", "--", str(self._checkout.git_dir), str(partial)),
            pass_fds=[lock],
        )
        git = Git(partial, None, env)
        git.run("config", "--remove-section", "remote.origin")
        git.run("config", "--unset", "core.bare")  # with `worktreeConfig` it would apply to every worktree
        git.run("config", "extensions.worktreeConfig", "true")
        git.run("config", "--worktree", "core.bare", "true")
        config = partial / "config"
        config.write_bytes(f"[include]\n\tpath = {_INHERITED_CONFIG}\n".encode() + config.read_bytes())
        partial.rename(self.git_dir)

    def _remove_agents_identity(self) -> None:
        """Undo an agent's `git config user.email`, which would replace the user's for all later agents."""
        is_set = b"[user]" in (self.git_dir / "config").read_bytes()
        if is_set and self._checkout.git.succeeds("config", "--get", "user.email"):
            self.git.succeeds("config", "--local", "--remove-section", "user")

    def _copy_settings(self) -> None:
        """Copy the user's git config, ignore rules, attributes and hooks into the clone."""
        source = self._checkout.common_dir
        _replace(self.git_dir / _INHERITED_CONFIG, "".join(map(_config_entry, self._settings())))
        for name, extra in (("exclude", _ALWAYS_IGNORED), ("attributes", b"")):
            file = source / "info" / name
            content = file.read_bytes() if file.is_file() else b""
            _replace(self.git_dir / "info" / name, os.fsdecode(content + extra))
        hooks = self.git_dir / "hooks"
        hooks.mkdir(exist_ok=True)
        for hook in hooks.iterdir():
            if not (source / "hooks" / hook.name).exists():
                state_directory.remove_tree(hook)
        if (source / "hooks").is_dir():
            with suppress(shutil.Error):  # a hook is a broken link, or is running
                ignore = shutil.ignore_patterns("*.sample")
                shutil.copytree(source / "hooks", hooks, ignore=ignore, dirs_exist_ok=True)

    def _settings(self) -> Iterator[tuple[str, str]]:
        """Yield the settings that apply in the checkout but would not apply in the clone.

        These are the repository's own settings, and those from conditional includes such as
        `includeIf "gitdir:~/company/"`.
        """
        shared = {origin for scope, origin, _ in _config(self.git) if scope in ("system", "global")}
        yield "lfs.storage", str(self._checkout.common_dir / "lfs")
        for scope, origin, entry in _config(self._checkout.git):
            key, has_value, value = entry.partition("\n")
            if scope == "command" or origin in shared or _NOT_INHERITED.fullmatch(key):
                continue
            if _REMOTE_URL.fullmatch(key) and (self._checkout.root / value).is_dir():
                value = str(self._checkout.root / value)  # a relative path starts at the checkout
            yield key, value if has_value else "true"
        # A pack appears atomically. An interrupted fetch of loose objects leaves a commit without its files.
        yield "fetch.unpackLimit", "1"


def _config(git: Git) -> list[tuple[str, str, str]]:
    """Return the scope, the file and the key with its value, for every setting of a repository."""
    fields = git.fields("config", "--list", "-z", "--show-scope", "--show-origin")
    return list(zip(fields[::3], fields[1::3], fields[2::3], strict=True))


def _config_entry(setting: tuple[str, str]) -> str:
    """Format a key and its value as a section of a git config file."""
    key, value = setting
    section, _, rest = key.partition(".")
    subsection, _, name = rest.rpartition(".")
    header = f"{section} {quoted(subsection)}" if subsection else section
    return f"[{header}]\n\t{name} = {quoted(value)}\n"


def quoted(text: str) -> str:
    """Quote a string for a git config file."""
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n") + '"'


def _replace(file: Path, text: str) -> None:
    content = os.fsencode(text)
    if not file.exists() or file.read_bytes() != content:
        file.parent.mkdir(exist_ok=True)
        with atomic_write(file, sync=False) as output:
            output.write(content)
