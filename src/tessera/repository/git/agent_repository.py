"""The untrusted git directory of a worktree, used by agents, setup commands, hooks and tests.

Those commands may change anything in this directory, so Tessera never runs git there and never follows its
symbolic links. Tessera keeps a second, trusted git directory for each worktree. The `exchange` module syncs
the two.

The directory borrows git objects from Tessera's private clone through git alternates, and has a snapshot of
the clone's refs.

Why: docs/decisions/coding-agents.md#each-worktree-has-two-git-directories
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.repository import untrusted_files
from tessera.repository.git import committed_lfs, ref_files, settings, stale_locks, upstreams
from tessera.repository.git.checkout import HEADS, TASK_BRANCHES
from tessera.repository.git.clone import EARLIER_CONFIG, Clone, content_of, replace_file

_OPERATIONS: Final = {
    "rebase-merge": "rebase",
    "rebase-apply": "rebase",
    "sequencer": "cherry-pick or revert",
    "CHERRY_PICK_HEAD": "cherry-pick",
    "BISECT_START": "bisect",
}
_SANDBOXED: Final = "sandboxed"
_UPSTREAMS: Final = "upstreams"


class AgentRepository:
    """The git directory that an agent sees in its worktree. Tessera treats its contents as untrusted.

    Attributes:
        path: The git directory.
        provided: A directory with the settings and ignore rules that Tessera provides. It is read-only in a
            sandbox.
        ignore_file: The worktree's ignore rules. Tessera also obeys them when it commits the agent's work.
        attachments: The directory with the files that came with the worktree's task.
    """

    def __init__(self, clone: Clone, path: Path, trusted: Path) -> None:
        """Wrap the agent's git directory at `path`, without creating it.

        The agent can tamper with `path`, so Tessera keeps a separate git directory for the same worktree at
        `trusted`.
        """
        self.path = path
        self.provided = trusted / "tessera-provided"
        self.ignore_file = self.provided / "ignore"
        self.attachments = self.provided / "attachments"
        self._clone = clone
        self._trusted = trusted

    @property
    def is_sandboxed(self) -> bool:
        """True if this git directory is configured for use inside a sandbox."""
        return (self.provided / _SANDBOXED).exists()

    def create(self) -> None:
        """Set up the agent's git directory: config, ignore rules, refs, hooks and object alternates.

        Existing settings and commits are kept. The caller must write HEAD and the index.
        """
        self.path.mkdir(parents=True, exist_ok=True)
        (self.provided / "objects").mkdir(parents=True, exist_ok=True)
        if not self.ignore_file.exists():
            earlier = content_of(self._trusted / "tessera-ignore")
            replace_file(self.ignore_file, earlier or self._clone.user_file("excludesfile", "ignore") + b"\n")
        self.configure(is_sandboxed=self.is_sandboxed)
        # Git LFS also looks for files next to each borrowed object directory.
        with suppress(FileExistsError):
            (self.provided / "lfs").symlink_to(self._clone.lfs_store)
        borrowed = (self._clone.git_dir / "objects", self.provided / "objects")
        self.write("objects/info/alternates", b"".join(bytes(path) + b"\n" for path in borrowed))
        with untrusted_files.parent_of(self.path, "refs/heads/any", create=True):
            pass  # this only creates `refs/heads`
        if keys := self._clone.git_crypt_keys():
            with suppress(FileExistsError):
                (self.path / "git-crypt").symlink_to(keys)
        self._write_config()
        self.refresh()

    def refresh(self, keep: Iterable[str] = ()) -> None:
        """Copy the refs, hooks and `info/` files of Tessera's clone to the agent's git directory.

        The checked-out branch and the refs in `keep` are not overwritten.
        """
        clone = self._clone
        refs = clone.git.refs()
        kept = {ref for ref in (*keep, ref_files.head_ref(self.path)) if ref}
        current = {ref: value for ref in kept if (value := ref_files.resolve(self.path, ref))}
        agents_refs = {
            ref: value
            for ref, value in ref_files.packed(self.path).items()
            if not ref.startswith(TASK_BRANCHES)
        }
        self._write_packed_refs(agents_refs | refs | current)
        for ref in untrusted_files.files(self.path, "refs"):
            if ref not in kept and (ref in refs or ref.startswith(TASK_BRANCHES)):
                untrusted_files.remove(self.path, ref)
        for name, target in upstreams.default_branches(clone.checkout.common_dir):
            if target in refs:
                self.write(name, os.fsencode(f"{ref_files.SYMBOLIC}{target}\n"))
        for name in ("shallow", "info/attributes", "info/exclude"):
            if content := content_of(clone.git_dir / name):
                self.write(name, content)
        for name, content, mode in clone.hooks():
            with suppress(OSError):  # a setup command has replaced the directory with a link
                untrusted_files.write(self.path, f"hooks/{name}", content, mode=mode)

    def configure(self, *, is_sandboxed: bool) -> None:
        """Write the config file through which this repository inherits the user's git settings.

        If `is_sandboxed` is set, credentials and signing settings are left out.
        """
        clone = self._clone
        attributes = self.provided / "attributes"
        entries = [("include.path", str(clone.inherited_config))]
        if is_sandboxed:
            (self.provided / _SANDBOXED).touch()
            replace_file(attributes, clone.user_file("attributesfile", "attributes"))
            is_locked = (self._trusted / settings.GIT_CRYPT_LOCKED).exists()
            entries = [
                *settings.for_sandbox(clone.user_settings, has_git_crypt_key=not is_locked),
                ("user.name", clone.git.env["GIT_AUTHOR_NAME"]),
                ("user.email", clone.git.env["GIT_AUTHOR_EMAIL"]),
                ("core.attributesFile", str(attributes)),
            ]
        else:
            (self.provided / _SANDBOXED).unlink(missing_ok=True)
        entries += [
            ("include.path", str(self.provided / _UPSTREAMS)),
            ("core.excludesFile", str(self.ignore_file)),
            ("core.splitIndex", "false"),
            ("gc.auto", "0"),
            ("lfs.storage", str(self.path / "lfs")),
            ("maintenance.auto", "false"),
        ]
        replace_file(self.provided / "config", settings.formatted(entries))

    def set_upstreams(self, branch: str | None, target: str | None) -> None:
        """Give the user's branches their upstreams, and the worktree's `branch` that of `target`."""
        known = dict(self._clone.upstreams)
        if branch and target in known:
            known[branch] = known[target]
        entries = upstreams.as_settings(known, self._clone.user_settings)
        replace_file(self.provided / _UPSTREAMS, settings.formatted(entries))

    def attach_head(self, branch: str, commit: str) -> None:
        """Put HEAD, which is at `commit`, on a branch that exists only in this git directory."""
        self.write(HEADS + branch, f"{commit}\n".encode())
        self.write("HEAD", os.fsencode(f"{ref_files.SYMBOLIC}{HEADS}{branch}\n"))

    def sandbox_paths(self) -> tuple[list[Path], list[Path]]:
        """Return `(readable, writable)`: the paths that a sandbox must expose for git to work.

        The links to the user's git-crypt keys and LFS directory lead nowhere, unless `[sandbox]` names those.
        """
        readable = [self._clone.git_dir / "objects", self.provided, committed_lfs.provide(self._clone)]
        return [*readable, *self.provided.glob("borrowed-*")], [self.path]

    def borrow(self, objects: Path) -> None:
        """Give the sandbox read access to `objects`, a submodule's git object directory."""
        with suppress(FileExistsError):
            (self.provided / f"borrowed-{hashlib.sha256(bytes(objects)).hexdigest()}").symlink_to(objects)

    def ignore(self, patterns: Iterable[bytes]) -> None:
        """Add gitignore `patterns` that apply only to this worktree."""
        rules = content_of(self.ignore_file)
        known = set(rules.splitlines())
        replace_file(
            self.ignore_file, rules + b"".join(rule + b"\n" for rule in patterns if rule not in known)
        )

    def write(self, name: str, content: bytes) -> None:
        """Write the file `name` in the git directory, replacing any existing file.

        A link, file or directory that blocks the path is removed first.
        """
        try:
            untrusted_files.write(self.path, name, content)
        except OSError:
            for path in (*reversed(Path(name).parents[:-1]), Path(name)):
                status = untrusted_files.status(self.path, path)
                if status and (path == Path(name) or not stat.S_ISDIR(status.st_mode)):
                    untrusted_files.remove(self.path, path)
            untrusted_files.write(self.path, name, content)

    def delete_branch(self, branch: str) -> None:
        """Delete a branch that is not checked out."""
        refs = ref_files.packed(self.path)
        if refs.pop(HEADS + branch, None):
            self._write_packed_refs(refs)
        untrusted_files.remove(self.path, HEADS + branch)

    def unfinished_operation(self) -> str | None:
        """Return the name of a git operation, such as "rebase", that was started and not finished."""
        return next((name for file, name in _OPERATIONS.items() if os.path.lexists(self.path / file)), None)

    def forget_operations(self) -> None:
        """Make git forget any unfinished rebase, cherry-pick, revert or bisect. Keep commits and files."""
        for name in (*_OPERATIONS, "REVERT_HEAD", "SQUASH_MSG"):
            untrusted_files.remove(self.path, name)

    def remove_stale_locks(self) -> None:
        """Remove the lock files that killed git processes have left."""
        for name in (*untrusted_files.names(self.path, "."), *untrusted_files.files(self.path, "refs")):
            status = untrusted_files.status(self.path, name) if name.endswith(".lock") else None
            if status and not stale_locks.may_be_held(self.path / name, status.st_mtime, self._clone.areas):
                untrusted_files.remove(self.path, name)

    def _write_packed_refs(self, refs: dict[str, str]) -> None:
        self.write("packed-refs", os.fsencode("".join(f"{value} {ref}\n" for ref, value in refs.items())))

    def _write_config(self) -> None:
        """Create the agent's git config if it is missing, and migrate an older worktree.

        Older Tessera releases used one git directory per worktree, shared with the agent. Settings and
        unfinished operations (such as a rebase) are moved from there to the agent's own git directory.
        """
        earlier = [self._trusted / EARLIER_CONFIG, self._trusted / "config.worktree"]
        if not os.path.lexists(self.path / "config"):
            entries = [("include.path", str(self.provided / "config")), *self._clone.format_settings]
            last = settings.formatted([("core.excludesFile", str(self.ignore_file))])
            inherited = b"".join(map(content_of, earlier))
            self.write("config", settings.formatted(entries) + (inherited + last if inherited else b""))
        for file in earlier:
            file.unlink(missing_ok=True)
        for name in {*_OPERATIONS, "info"}.intersection(os.listdir(self._trusted)):
            if not os.path.lexists(self.path / name):
                untrusted_files.move_into(self.path, name, self._trusted / name)
