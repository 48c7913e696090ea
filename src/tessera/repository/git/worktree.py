"""Operations inside one worktree of the private clone: merging, staging and committing.

Each agent works in such a worktree, which belongs to Tessera's own clone of the user's repository. The
constants named `tessera-…` are marker files in the worktree's git directory. *Generated* files are those that
the setup command has created or changed, and are kept out of commits.
"""

from __future__ import annotations

import hashlib
import os
import re
import shlex
import stat
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.locations.git_layout import TRY_DIRECTORY
from tessera.core.system.disk_writes import write_atomically
from tessera.repository import untrusted_files
from tessera.repository.git import changelogs, exchange, ref_files, state_directory
from tessera.repository.git.agent_repository import AgentRepository
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.clone import Clone, content_of, read_record
from tessera.repository.git.command import Git, GitError, joined
from tessera.repository.git.large_files import SizeLimit, Sizes
from tessera.repository.git.mirror import Mirror

SIGNING_SECONDS: Final = 60.0  # a signer may be waiting for a passphrase
# A generated directory with more files, such as `node_modules`, is ignored as a whole. In a smaller one,
# files that an agent adds are committed.
GENERATED_FILES_MAX: Final = 20
SCANNED_BYTES_MAX: Final = 100_000_000  # a larger file is not searched for conflict markers
CHECK_WORKTREE: Final = "landing"  # where branches are merged and checked; holds no work
TRY_WORKTREE: Final = f"{TRY_DIRECTORY}."  # followed by the task for which the user has run `tessera try`
CHECK_BRANCH: Final = "tessera-check"  # only a branch can have an upstream
COMPLETE: Final = "tessera-complete"  # exists only while all of the worktree's files exist
DISPOSABLE: Final = "tessera-disposable"  # exists if the worktree is a copy of a lead's checkout
# Git starts another git in each nested repository, for example to see if it has changes. That one would obey
# the nested repository's config. Git looks for itself in GIT_EXEC_PATH first, where it finds this script.
_GUARD: Final = """\
#!/bin/sh
own={git_dir}
[ "${{GIT_DIR-$own}}" = "$own" ] || exit 0
unset GIT_EXEC_PATH
PATH=${{PATH#"$own"/tessera-guard:}}
exec git "$@"
"""
_GENERATED: Final = "tessera-generated"
_EARLIER_WORK: Final = "tessera-earlier-work"  # exists only until generated files are recorded
_COPIED: Final = "tessera-copied"
_REAL_HEAD: Final = "tessera-real-head"
# The attribute `conflict-marker-size` makes markers longer.
_CONFLICT_START: Final = re.compile(rb"^<{7,} ", re.MULTILINE)
_CONFLICT_MIDDLE: Final = re.compile(rb"^={7,}\r?$", re.MULTILINE)
_PATTERN_SYNTAX: Final = re.compile(r"([\\*?\[ ])")


class Worktree:
    """A git worktree in Tessera's own clone of the user's repository.

    Attributes:
        name: The name of the worktree's directory, which is unique in the clone.
        area: The directory, shared with other worktrees, that contains `path` and `private`.
        path: The directory with the files.
        git_dir: Tessera's git directory for the worktree. It is deleted with the worktree, so it is also the
            place for Tessera's notes about the worktree.
        agent: The separate git directory for the agent and other untrusted commands.
        git: Runs Tessera's git commands in the worktree. It keeps the two git directories in sync.
        mirror: A copy of `path`, kept outside the sandbox. Tessera runs git there whenever the agent's
            processes are running, because they could tamper with `path`.
        private: The directory that contains `agent` and `mirror`.
        size_limit: Keeps oversize files out of the clone.
    """

    def __init__(self, clone: Clone, name: str) -> None:
        self.clone = clone
        self.name = name
        # Conversations and virtual environments contain a worktree's path, so an existing one never moves.
        is_with_state = any((clone.state / kind / name).exists() for kind in ("worktrees", "private"))
        self.area = clone.state if is_with_state else clone.areas[0]
        self.path = self.area / "worktrees" / name
        if is_tried := name.startswith(TRY_WORKTREE):
            self.path = self.area / TRY_DIRECTORY / name.removeprefix(TRY_WORKTREE)
        # The check worktree of an earlier release has its files one level higher.
        if is_tried or (name == CHECK_WORKTREE and not os.path.lexists(self.path / ".git")):
            self.path /= clone.checkout.root.name.lstrip(".") or name  # tests may expect this name
        self.git_dir = clone.git_dir / "worktrees" / name
        self.private = self.area / "private" / name
        self.agent = AgentRepository(clone, self.private / "git", self.git_dir)
        self.size_limit = SizeLimit(self.git_dir)
        self._guard = self.git_dir / "tessera-guard" / "git"
        env = clone.worktree_environment() | {"GIT_EXEC_PATH": str(self._guard.parent)}
        ignored = f"core.excludesFile={self.agent.ignore_file}"
        self.mirror = Mirror(self.path, self.private / "mirror", self.git_dir)
        git = Git(self.git_dir, self.path, env, clone.remove_stale_locks, [ignored], runtime=clone.runtime)
        git = replace(git, files_for=self.mirror.files_for)
        self._exchange = exchange.Exchange(clone, git, self.agent)
        self.git = replace(git, synchronize=self.synchronize)

    @property
    def is_disposable(self) -> bool:
        """True for a copy of a lead's checkout, which gets no setup, and whose changes are never saved."""
        return (self.git_dir / DISPOSABLE).exists()

    def synchronize(self) -> None:
        """Sync HEAD, the branch and the index between the agent's and Tessera's git directories.

        The agent's git directory is created if necessary. `self.git` calls this before every git command.
        """
        try:
            if not self._guard.exists() and self.git_dir.exists():
                script = _GUARD.format(git_dir=shlex.quote(str(self.git_dir)))
                untrusted_files.write(self.git_dir, "tessera-guard/git", os.fsencode(script), mode=0o700)
            if os.path.exists(f"{self.git_dir}/{COMPLETE}"):
                self._exchange.synchronize()
        except OSError as error:
            raise GitError(f"cannot access the repository of the worktree {self.path}: {error}") from error

    def configure(self, *, is_sandboxed: bool) -> None:
        """Pass the user's git settings on to the agent. With `is_sandboxed`, leave out credentials."""
        self.synchronize()
        self.agent.configure(is_sandboxed=is_sandboxed)

    def follow(self, target: str | None) -> None:
        """Let the worktree's commands compare with the remote's branches, as they would on `target`."""
        own_ref = self._exchange.branch_ref()
        if own_ref is None:  # a task's worktree got the user's current refs when its attempt began
            self.clone.refresh()
            self.agent.refresh()
        if self.name == CHECK_WORKTREE and target in self.clone.upstreams:
            self.agent.attach_head(CHECK_BRANCH, self.head())
            own_ref = HEADS + CHECK_BRANCH
        self.agent.set_upstreams(own_ref and own_ref.removeprefix(HEADS), target)

    def refresh_agent(self) -> None:
        """Reset the agent's git directory so that the worktree can be reused for another task.

        This updates the branches and tags, and discards any rebase, cherry-pick or bisect that was left
        unfinished.
        """
        self.synchronize()
        self.agent.forget_operations()
        self.agent.refresh(keep=filter(None, [self._exchange.branch_ref()]))

    def discard_agent(self) -> None:
        """Delete the agent's git directory, with all its settings and commits.

        The caller must first stop every process that uses the directory.
        """
        (self.git_dir / exchange.RECORD).unlink(missing_ok=True)
        for directory in (self.agent.path, self.agent.provided, self.git_dir / exchange.QUARANTINE):
            state_directory.remove_tree(directory)

    def receive_commit(self, commit: str) -> None:
        """Copy one of the agent's commits to the clone. Raise `InvalidObjects` if it is damaged."""
        self._exchange.receive_commit(commit)

    def head(self) -> str:
        """Return the checked-out commit."""
        return self.git.resolve("HEAD") or self.git.text("rev-parse", "--verify", "HEAD")  # raises the error

    def branch(self) -> str | None:
        """Return the checked-out branch, or None if HEAD is detached."""
        self.synchronize()
        return (ref_files.head_ref(self.agent.path) or "").removeprefix(HEADS) or None

    def repair_link(self) -> None:
        """Restore the worktree's `.git` file if an agent has changed it, and remove stale git locks."""
        content = os.fsencode(f"gitdir: {self.agent.path}\n")
        if untrusted_files.read(self.path, ".git", len(content)) != content:
            state_directory.remove_tree(self.path / ".git")
            self.path.mkdir(parents=True, exist_ok=True)
            untrusted_files.write(self.path, ".git", content)
        self.synchronize()
        self.agent.remove_stale_locks()

    def is_empty(self) -> bool:
        """Return True if the directory is missing or has no files at all, not even `.git`."""
        return not self.path.is_dir() or not any(self.path.iterdir())

    def unfinished_operation(self) -> str | None:
        """Return the name of a git operation, such as "rebase", that was started and not finished."""
        return self.agent.unfinished_operation()

    def reset(self, commit: str) -> None:
        """Check out a commit on a detached HEAD, discarding changes to tracked files."""
        if self._exchange.branch_ref() is not None:  # otherwise HEAD is always detached
            self.git.run("update-ref", "--no-deref", "HEAD", commit)
        self.git.run("reset", "--quiet", "--hard", commit)

    @contextmanager
    def staged_since(self, base: str) -> Iterator[None]:
        """Context manager that points HEAD at `base`, so that all changes since `base` appear staged.

        Before entering, a branch or `base` must be checked out, with no uncommitted changes. If this process
        is killed inside the block, call `recover_head`.
        """
        ref = self.git.text("symbolic-ref", "--quiet", "HEAD", exit_codes=(0, 1))
        if not ref and self.git.resolve("HEAD") == base:
            yield
            return
        write_atomically(self.git_dir / _REAL_HEAD, ref.encode(), sync=False)
        try:
            self.git.run("update-ref", "--no-deref", "HEAD", base)
            yield
        finally:
            self.git.run("symbolic-ref", "HEAD", ref)
            (self.git_dir / _REAL_HEAD).unlink()

    def recover_head(self) -> None:
        """Check out the task's branch again after a crash inside `staged_since`.

        That context manager detaches HEAD temporarily, so a crash can leave HEAD detached.
        """
        if ref := content_of(self.git_dir / _REAL_HEAD).decode():
            self.git.run("symbolic-ref", "HEAD", ref)
            self.git.run("read-tree", "--reset", "-u", "HEAD")
            (self.git_dir / _REAL_HEAD).unlink()

    def merge(self, commit: str, *options: str) -> list[str]:
        """Merge a commit without committing, and return the files that have conflicts.

        `options` are passed to `git merge`. Raise `GitError` if the merge cannot start.
        """
        return self._apply("merge", "--no-commit", "--no-stat", *(options or ["--no-ff"]), commit)

    def cherry_pick(self, commit: str) -> list[str]:
        """Apply a commit's changes without committing, and return the files that have conflicts."""
        return self._apply("cherry-pick", "--no-commit", commit)

    def _apply(self, *command: str) -> list[str]:
        """Run a merge or a cherry-pick, and return the files that still have conflicts."""
        # Git refuses to overwrite a file that looks modified, but does overwrite a missing one.
        unnormalized = self._unnormalized(self._modified())
        for name in unnormalized:
            untrusted_files.remove(self.path, name)
        try:
            self.git.run(*command)
        except GitError:
            entries = self.git.fields("ls-files", "--unmerged", "-z")
            if not entries:
                raise
            names = dict.fromkeys(entry.partition("\t")[2] for entry in entries)
            return [name for name in names if not changelogs.resolve(self.git, self.path, name)]
        finally:
            if missing := [name for name in unnormalized if not (self.path / name).exists()]:
                self.git.succeeds("checkout-index", "--quiet", "-z", "--stdin", stdin=joined(missing))
        return []

    def has_changes(self) -> bool:
        """Return True if there are uncommitted changes, apart from those that the setup command made."""
        changed = set(self._modified()) - set(self._untouched())
        return bool(changed or self._untracked() or self.staged_files())

    def digest_of_changes(self, base: str) -> str:
        """Return a digest of the files changed since `base`, committed or not. It is empty if none are."""
        staged = self.git.fields("diff-index", "--cached", "--name-only", "--no-renames", "-z", base, "--")
        names = sorted({*staged, *self._untracked(), *set(self._modified()).difference(self._untouched())})
        files = b"".join(os.fsencode(name) + fingerprint(self.path, name) for name in names)
        return hashlib.sha256(files).hexdigest() if names else ""

    def stage(self, *, new_files: bool = True) -> Sizes:
        """Stage the agent's changes, and return the files that are left out because of their size.

        Changes made by the `setup` command in `swarm.toml` are skipped. So are files that only look modified
        because of line-ending rules.
        """
        self._mark_generated()
        others = ("--others", "--exclude-standard") if new_files else ()
        listing = self.git.fields("ls-files", "-v", "--cached", "--modified", *others, "-z")
        # The tag "H" marks an ordinary entry, and "?" a new file.
        unusual = [(entry[0], entry[2:]) for entry in listing if entry[0] not in "H?"]
        self._reveal_hidden_files(unusual)
        untouched = self._untouched() if unusual else []
        added = {entry[2:] for entry in listing if entry[0] != "H"}.difference(untouched)
        large = self.size_limit.exceeded_by_files(self.git, added.union(self.size_limit.staged()))
        pathspecs = [".", *(f":(exclude,literal){name}" for name in (*untouched, *added.intersection(large)))]
        self.git.run(
            *("-c", "core.sparseCheckout=false", "add", "--all" if new_files else "--update"),
            *("--pathspec-from-file=-", "--pathspec-file-nul"),
            stdin=joined(pathspecs),
        )
        return self.size_limit.committed() | large

    def _reveal_hidden_files(self, entries: list[tuple[str, str]]) -> None:
        """Clear the assume-unchanged and skip-worktree flags, which make git overlook changes.

        `entries` are tags and paths from `git ls-files -v`. Files that a sparse checkout omits stay marked as
        skip-worktree.
        """
        assumed = [name for tag, name in entries if tag in "hs"]
        skipped = [name for tag, name in entries if tag in "Ss" and os.path.lexists(self.path / name)]
        for option, names in (("--no-assume-unchanged", assumed), ("--no-skip-worktree", skipped)):
            if names:
                self.git.run("update-index", option, "-z", "--stdin", stdin=joined(names))

    def staged_files(self) -> list[str]:
        """Return the files that the next commit would change."""
        return self.git.fields("diff-index", "--cached", "--name-only", "--no-renames", "-z", "HEAD", "--")

    def is_merging(self) -> bool:
        """Return True if the next commit will conclude a merge."""
        self.synchronize()
        return (self.git_dir / "MERGE_HEAD").exists()

    def commit(
        self, message: str, *, sign: bool = False, amend: bool = False, is_staged: bool = False
    ) -> bool:
        """Commit what is staged, without hooks. Return False if there was nothing to commit.

        If signing fails, commit without a signature so that no work is lost. The merge worker later replaces
        such commits with signed ones if signing is required. Set `is_staged` if a file is known to be staged.
        """
        if not (amend or is_staged or self.is_merging() or self.staged_files()):
            return False
        command = ["commit", "--quiet", "--allow-empty", "--cleanup=whitespace", "--file=-"]
        command += ["--amend"] if amend else []
        text = message.encode(errors="replace").replace(b"\0", b"")
        if not (sign and self.git.succeeds(*command, "--gpg-sign", stdin=text, timeout=SIGNING_SECONDS)):
            self.git.run(*command, "--no-gpg-sign", stdin=text)
        return True

    @contextmanager
    def generating(self) -> Iterator[None]:
        """Context manager that keeps files generated inside the `with` block out of commits.

        Use it around the workspace's setup command. It also works if the process is killed inside the block.

        - New files become git-ignored in this worktree.
        - Changes to tracked files, such as `package-lock.json`, are left out until the file is edited again.
        - Uncommitted work from before the block is still committed.
        """
        if self.is_empty():  # with a repaired link, it would look as if an agent had deleted every file
            self.path.mkdir(parents=True, exist_ok=True)
        elif not (self.git_dir / _EARLIER_WORK).exists():
            self.repair_link()
            work = [*set(self._modified()).difference(self._untouched()), *self._untracked()]
            write_atomically(self.git_dir / _EARLIER_WORK, joined(work), sync=False)
        try:
            yield
        finally:
            self._mark_generated()

    def _mark_generated(self) -> None:
        """Record which files the last setup command created or changed, so that commits exclude them.

        Do nothing if they are already recorded.
        """
        if not (self.git_dir / _EARLIER_WORK).exists() or self.is_empty():
            return
        work = set(os.fsdecode((self.git_dir / _EARLIER_WORK).read_bytes()).split("\0")[:-1])
        changed = (name for name in self._modified() if name not in work)
        generated = {os.fsencode(name): fingerprint(self.path, name) for name in changed}
        (self.git_dir / _GENERATED).write_bytes(msgspec.msgpack.encode(generated))
        files = self._untracked()
        ignored = []
        for entry in self._untracked("--directory", "--no-empty-directory"):
            names = [name for name in files if name.startswith(entry)] if entry.endswith("/") else [entry]
            is_whole = len(names) > GENERATED_FILES_MAX and work.isdisjoint(names)
            ignored += [entry] if is_whole else [name for name in names if name not in work]
        self.ignore(ignored)
        (self.git_dir / _EARLIER_WORK).unlink(missing_ok=True)

    def ignore(self, untracked: Collection[str]) -> None:
        """Make git ignore these paths in this worktree only, without editing `.gitignore`."""
        if not untracked:
            return
        self.synchronize()
        names = (name for name in untracked if "\n" not in name)
        self.agent.ignore(os.fsencode("/" + _PATTERN_SYNTAX.sub(r"\\\1", name)) for name in names)

    def record_copied_files(self, names: Iterable[str]) -> None:
        """Record which git-ignored files, such as `.env`, were copied here and must not be committed."""
        write_atomically(self.git_dir / _COPIED, joined(names), sync=False)

    def copied_files(self) -> set[str]:
        """Return the paths of the git-ignored files that were copied here from the user's checkout."""
        return set(os.fsdecode(content_of(self.git_dir / _COPIED)).split("\0")[:-1])

    def files_with_conflict_markers(self, base: str) -> list[str]:
        """Return the files that changed since `base` and have gained conflict markers."""
        changed = self.git.fields("diff-index", "--name-only", "--no-renames", "-z", base, "--")
        return [
            name
            for name in changed
            if (markers := conflict_markers(untrusted_files.read(self.path, name, SCANNED_BYTES_MAX) or b""))
            and markers
            > conflict_markers(self.git.run("cat-file", "blob", f"{base}:{name}", exit_codes=(0, 128)))
        ]

    def ignored_files(self) -> list[str]:
        """Return the files and directories that git ignores."""
        return self._untracked("--ignored", "--directory", "--no-empty-directory")

    def _untracked(self, *options: str) -> list[str]:
        return self.git.fields("ls-files", "--others", "--exclude-standard", "-z", *options)

    def _modified(self) -> list[str]:
        """Return the tracked files that differ from the index, without files that have conflicts."""
        diff = ("diff-files", "--name-status", "--ignore-submodules", "-z")
        if not self.git.run(*diff):  # without a refresh, this also lists files that only have a new time
            return []
        self.git.run("update-index", "--unmerged", "--refresh", exit_codes=(0, 1))
        fields = self.git.fields(*diff)
        changes = list(zip(fields[::2], fields[1::2], strict=True))
        conflicts = {name for status, name in changes if status == "U"}
        return [name for _, name in changes if name not in conflicts]

    def _untouched(self) -> list[str]:
        """Return the files that git reports as modified, but that the agent has not edited.

        Either the workspace's setup command changed them, or they only differ under git's line-ending rules.
        """
        generated = read_record(self.git_dir / _GENERATED, dict[bytes, bytes]) or {}
        modified = self._modified()
        return self._unnormalized(modified) + [
            name
            for name in modified
            if (before := generated.get(os.fsencode(name))) and before == fingerprint(self.path, name)
        ]

    def _unnormalized(self, modified: list[str]) -> list[str]:
        """Return the files in `modified` that are in fact byte-for-byte identical to the index.

        Git can report an untouched file as modified if its committed line endings do not match the rules in
        `.gitattributes`.
        """
        if not modified:
            return []
        wanted = set(modified)
        identical = []
        for entry in self.git.fields("ls-files", "--stage", "-z"):
            info, _, name = entry.partition("\t")
            mode, blob, _ = info.split()
            if name in wanted and mode_and_id(self.path, name, like=blob) == (mode, blob):
                identical.append(name)
        return identical


def fingerprint(root: Path, name: str) -> bytes:
    """Return a digest of a file's mode and content, or of a link's target."""
    status = untrusted_files.status(root, name)
    digest = hashlib.sha256(b"%d\0" % (status.st_mode if status else 0))
    with suppress(OSError):
        if status and stat.S_ISLNK(status.st_mode):
            digest.update(os.fsencode(os.readlink(root / name)))
        with untrusted_files.open_file(root, name) as file:
            hashlib.file_digest(file, lambda: digest)
    return digest.digest()


def mode_and_id(root: Path, name: str, *, like: str) -> tuple[str, str] | None:
    """Return a regular file's git mode and blob id, computed without filters. None if unreadable.

    `like` is a sample object id, whose length selects SHA-1 or SHA-256.
    """
    with suppress(OSError), untrusted_files.open_file(root, name) as file:
        status = os.fstat(file.fileno())
        digest = hashlib.new("sha1" if len(like) == 40 else "sha256", b"blob %d\0" % status.st_size)
        mode = "100755" if status.st_mode & stat.S_IXUSR else "100644"
        return mode, hashlib.file_digest(file, lambda: digest).hexdigest()
    return None


def conflict_markers(content: bytes) -> int:
    """Count the conflicts that are marked in a file's content."""
    return len(_CONFLICT_START.findall(content)) if _CONFLICT_MIDDLE.search(content) else 0
