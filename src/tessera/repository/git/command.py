"""Run git commands against an explicitly named repository, independently of the user's display settings.

Why: docs/decisions/coding-agents.md#git-may-be-killed-too
"""

from __future__ import annotations

import io
import os
import re
import signal
import subprocess
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from tessera.core.errors import Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.repository.git import ref_files

NETWORK_SECONDS: Final = 600.0  # time limit of a fetch or push
CACHED_QUERIES_MAX: Final = 1_000
CACHED_BYTES_MAX: Final = 50_000
LOCK_TRIES: Final = 5
LOCK_RETRY_SECONDS: Final = 0.3
DISK_FULL: Final = re.compile("No space left|quota exceeded|out of diskspace|unable to write", re.IGNORECASE)
_LOCKED: Final = re.compile(r"\.(lock|new)'?: File exists|Another git process")
_CHILD_KILLED: Final = re.compile(r"^error: \S+ died of signal 9$", re.MULTILINE)
# Other GIT_ variables are dropped, because they can redirect a command to another repository.
_INHERITED: Final = (
    "GIT_AUTHOR_",
    "GIT_COMMITTER_",
    "GIT_CONFIG",
    "GIT_SSH",
    "GIT_SSL_",
    "GIT_ASKPASS",
    "GIT_LFS_",
)
_OVERRIDES: Final = (
    "color.ui=false",
    "core.fsmonitor=",
    "core.fsync=committed,reference",
    "core.ignoreStat=false",
    "core.quotePath=false",
    "core.safecrlf=false",
    "fetch.recurseSubmodules=false",
    "gc.auto=0",
    "i18n.commitEncoding=UTF-8",
    "i18n.logOutputEncoding=UTF-8",
    "log.follow=false",
    "log.showSignature=false",
    "maintenance.auto=false",
    "merge.autoStash=false",
    "merge.verifySignatures=false",
    "rerere.enabled=false",
    "submodule.recurse=false",
)
_READ_ONLY: Final = frozenset(
    (
        "cat-file",
        "diff-files",
        "diff-index",
        "diff-tree",
        "log",
        "ls-files",
        "merge-base",
        "rev-list",
        "rev-parse",
    )
)
_COMMIT_REFS: Final = ("HEAD", "refs/heads/", "refs/remotes/", "refs/tessera/fetched/")  # these name no tags
_HOOK_EVENTS: Final = (
    *("pre-commit", "pre-merge-commit", "prepare-commit-msg", "commit-msg", "post-commit", "post-rewrite"),
    *("post-checkout", "post-merge", "post-index-change", "pre-auto-gc", "pre-push", "reference-transaction"),
)
# `--no-verify` skips only some hooks. Newer versions of git also read hooks from their settings.
_NO_HOOKS: Final = (
    *(f"hook.{event}.enabled=false" for event in _HOOK_EVENTS),
    f"core.hooksPath={os.devnull}",
)
Config = list[tuple[str, str, tuple[str, str]]]


class GitError(Exception):
    """A git command failed. The message is git's output."""


class GitKilled(Unavailable):
    """A git command was killed by a signal. This is not the fault of the repository or the task."""


def environment() -> dict[str, str]:
    """Return this process's environment, adjusted so that git never prompts and prints English."""
    env = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("GIT_") or name.startswith(_INHERITED)
    }
    return env | {"LC_ALL": "C", "GIT_TERMINAL_PROMPT": "0", "GIT_EDITOR": "true"}


def joined(names: Iterable[str]) -> bytes:
    """Join `names` with NUL terminators, as input for a git command that runs with `-z`."""
    return b"".join(os.fsencode(name) + b"\0" for name in names)


@dataclass(frozen=True)
class Git:
    """Runs git commands in one repository.

    Commands name `git_dir` and `work_tree` explicitly. A damaged worktree therefore cannot make git fall back
    to a repository in a parent directory.
    """

    git_dir: Path | None  # None only for commands that find or create a repository
    work_tree: Path | None = None
    env: Mapping[str, str] = field(default_factory=environment)
    on_locked: Callable[[], object] = lambda: None  # removes stale lock files before a retry
    settings: Sequence[str] = ()  # additional ones, as `key=value`
    synchronize: Callable[[], object] = lambda: None  # called before each command, and after changes
    # Given a command's name and `work_tree`, provides the directory that the command uses instead.
    files_for: Callable[[str, Path], AbstractContextManager[Path]] = lambda _, path: nullcontext(path)
    runtime: Runtime | None = None  # waits for locks; commands that only read need none
    # Results that depend only on object ids. None if the user may rewrite history with `git replace`.
    query_cache: dict[tuple[str, ...], bytes] | None = None

    def run(
        self,
        *args: str,
        stdin: bytes | Path = b"",
        env: Mapping[str, str] | None = None,
        exit_codes: Collection[int] = (0,),
        hooks: bool = False,
        timeout: float | None = None,
        pass_fds: Sequence[int] = (),
    ) -> bytes:
        """Run a command and return its stdout. Retry briefly while another git process holds a lock.

        Git runs in its own session, so it finishes even if this process is killed.

        Raises:
            GitError: The exit code is not in `exit_codes`, or the command ran longer than `timeout`.
            GitKilled: The command was killed.
        """
        settings = (*_OVERRIDES, *self.settings, *(() if hooks else _NO_HOOKS))
        options = [word for setting in settings for word in ("-c", setting)]
        # The subcommand's name follows options such as `-c key=value`.
        name = next(word for word in args if not word.startswith("-") and "=" not in word)
        for attempt in range(1, LOCK_TRIES + 1):
            self.synchronize()
            with self.files_for(name, self.work_tree) if self.work_tree else nullcontext() as work_tree:
                git = self if work_tree is self.work_tree else replace(self, work_tree=work_tree)
                argv = ["git", *options, *git._location(), *args]
                result = git._execute(argv, stdin, {**self.env, **(env or {})}, timeout, pass_fds)
            if name not in _READ_ONLY:
                self.synchronize()
            if result is None:
                raise GitError(f"git {name} did not finish within {timeout:g} seconds")
            code = result.returncode
            if code in exit_codes:
                return result.stdout
            message = b"\n".join(filter(None, (result.stderr.strip(), result.stdout.strip())))
            error = message.decode(errors="replace")
            if code < 0 or _CHILD_KILLED.search(error):
                raise GitKilled("git was killed: try again")
            if attempt == LOCK_TRIES or self.runtime is None or not _LOCKED.search(error):
                break
            self.runtime.sleep(LOCK_RETRY_SECONDS)
            if attempt > 1:
                self.on_locked()
        raise GitError(error or f"git {name} exited with code {code}")

    def text(self, *args: str, **options: Any) -> str:
        """Run a command and return its stdout as text, without trailing newlines."""
        return self.run(*args, **options).decode(errors="replace").rstrip("\n")

    def fields(self, *args: str, **options: Any) -> list[str]:
        """Run a command that was given `-z`, and return the NUL-terminated fields of its stdout."""
        return [os.fsdecode(field) for field in self.run(*args, **options).split(b"\0")[:-1]]

    def succeeds(self, *args: str, **options: Any) -> bool:
        """Run a command and return True if it succeeds."""
        try:
            self.run(*args, **options)
        except GitError:
            return False
        return True

    def resolve(self, revision: str) -> str | None:
        """Return the id of the commit that a revision names, or None if there is no such commit."""
        if self.git_dir is not None and revision.startswith(_COMMIT_REFS):  # saves a process
            self.synchronize()
            if commit := ref_files.loose_commit(self.git_dir, revision):
                return commit
            refs = ref_files.listed(self.git_dir, [revision])
            if refs is not None:
                return refs.get(revision)
        args = ("rev-parse", "--verify", "--quiet", "--end-of-options", f"{revision}^{{commit}}")
        return self.text(*args, exit_codes=(0, 1)) or None

    def is_ancestor(self, commit: str, descendant: str) -> bool:
        """Return True if `commit` is an ancestor of `descendant`, or the same commit."""
        try:
            if commit != descendant:
                self._run_cached("merge-base", "--is-ancestor", commit, descendant)
        except GitError:
            return False
        return True

    def tree(self, commit: str) -> str:
        """Return the id of a commit's tree."""
        return self._run_cached("rev-parse", f"{commit}^{{tree}}").decode().strip()

    def merges_cleanly(self, one: str, other: str) -> bool:
        """Return True if two commits merge without conflicts.

        With git older than 2.38, this may return False even for a clean merge.
        """
        return self.is_ancestor(one, other) or self.succeeds("merge-tree", "--write-tree", one, other)

    def refs(self, *args: str) -> dict[str, str]:
        """Map the full names of refs to their object ids. `args` are passed to `git for-each-ref`."""
        self.synchronize()
        names = [arg for arg in args if not arg.startswith("--")]
        refs = ref_files.listed(self.git_dir, names or ["refs/"]) if self.git_dir else None
        if refs is not None and (not refs or len(names) == len(args)):  # saves a process
            return refs
        lines = self.run("for-each-ref", "--format=%(refname) %(objectname)", *args).splitlines()
        return {name: commit for name, _, commit in (os.fsdecode(line).rpartition(" ") for line in lines)}

    def checked_out_in(self, ref: str) -> Path | None:
        """Return the working tree in which the branch with the full name `ref` is checked out, or None."""
        if self.git_dir and (heads := ref_files.checked_out(self.git_dir)) is not None:  # saves a process
            holders = [git_dir for git_dir, head in heads.items() if head == ref]
            if not holders:
                return None
            if self.work_tree and holders == [self.work_tree / ".git"]:
                return self.work_tree
        lines = self.text("for-each-ref", "--format=%(refname) %(worktreepath)", ref)
        paths = dict(line.split(" ", 1) for line in lines.splitlines())
        path = paths.get(ref)
        return Path(path) if path else None

    def config(self) -> Config:
        """Return every git setting of the repository as `(scope, origin, (key, value))`."""
        fields = self.fields("config", "--list", "-z", "--show-scope", "--show-origin")
        entries = (entry.partition("\n") for entry in fields[2::3])
        pairs = [(key, value if has_value else "true") for key, has_value, value in entries]
        return list(zip(fields[::3], fields[1::3], pairs, strict=True))

    def changed_files(self, before: str, after: str) -> list[str]:
        """Return the paths that differ between two commits."""
        return self.changed_entries(before, after)[1::2]

    def changed_entries(self, before: str, after: str) -> list[str]:
        """Return two fields for each path that differs: its line of `git diff --raw`, and the path."""
        options = ("-r", "-z", "--no-renames", "--ignore-submodules=none")
        return os.fsdecode(self._run_cached("diff-tree", *options, before, after)).split("\0")[:-1]

    def blobs(self, ids: Iterable[str]) -> dict[str, bytes]:
        """Return the contents of objects, by their ids. Raise `GitError` if one is missing."""
        known = {object_id: (self.query_cache or {}).get(("blob", object_id)) for object_id in ids}
        contents = {object_id: content for object_id, content in known.items() if content is not None}
        if missing := known.keys() - contents.keys():
            output = io.BytesIO(self.run("cat-file", "--batch", stdin="\n".join(missing).encode()))
            for object_id in missing:
                size = output.readline().split()[-1]
                if not size.isdigit():
                    raise GitError(f"git cannot read the object {object_id}")
                contents[object_id] = output.read(int(size) + 1)[:-1]
                self._remember(("blob", object_id), contents[object_id])
        return contents

    def is_enabled(self, setting: str) -> bool:
        """Return True if a boolean git setting is true."""
        return self.text("config", "--type=bool", "--get", setting, exit_codes=(0, 1)) == "true"

    def fetch(self, source: str | Path, *refspecs: str, reflog: bool = False) -> None:
        """Fetch objects from a remote or a local repository. Update only the refs that `refspecs` name.

        With `reflog`, these refs get a reflog even if they are not branches.
        """
        is_local = isinstance(source, Path)
        self.run(
            *("-c", "protocol.version=2", *(("-c", "protocol.file.allow=always") if is_local else ())),
            *(("-c", "core.logAllRefUpdates=always") if reflog else ()),
            *("fetch", "--quiet", "--no-tags", "--no-prune", "--no-write-fetch-head", "--refmap="),
            *(("--update-shallow",) if is_local else ()),
            *("--", str(source), *refspecs),
            env={"GIT_NO_LAZY_FETCH": "0"} if is_local else None,  # the source may be a partial clone
            timeout=NETWORK_SECONDS,
        )

    def _run_cached(self, *args: str) -> bytes:
        """Run a query, or reuse its result if it has succeeded before and names objects only by their ids."""
        revisions = (arg.removesuffix("^{tree}") for arg in args[1:] if not arg.startswith("-"))
        if self.query_cache is None or not all(map(ref_files.OBJECT_ID.fullmatch, revisions)):
            return self.run(*args)
        known = self.query_cache.get(args)
        if known is not None:
            return known
        output = self.run(*args)
        self._remember(args, output)
        return output

    def _remember(self, key: tuple[str, ...], value: bytes) -> None:
        if self.query_cache is not None and len(value) <= CACHED_BYTES_MAX:
            if len(self.query_cache) >= CACHED_QUERIES_MAX:
                self.query_cache.clear()
            self.query_cache[key] = value

    def _location(self) -> list[str]:
        if self.git_dir is None:
            return []
        return [f"--git-dir={self.git_dir}", *([f"--work-tree={self.work_tree}"] if self.work_tree else [])]

    def _execute(
        self,
        argv: list[str],
        stdin: bytes | Path,
        env: Mapping[str, str],
        timeout: float | None,
        fds: Sequence[int],
    ) -> subprocess.CompletedProcess[bytes] | None:
        """Run git once. Return None if it times out."""
        directory = self.work_tree or self.git_dir
        if directory is not None and not directory.is_dir():
            raise GitError(f"{directory} does not exist")
        with (
            ExitStack() as files,
            subprocess.Popen(  # noqa: S603
                argv,
                cwd=directory,
                env=env,
                stdin=files.enter_context(stdin.open("rb")) if isinstance(stdin, Path) else subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                start_new_session=True,
                pass_fds=fds,
            ) as process,
        ):
            try:
                stdout, stderr = self._communicate(
                    process, None if isinstance(stdin, Path) else stdin, timeout
                )
            except subprocess.TimeoutExpired:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGTERM)
                return None
        return subprocess.CompletedProcess(argv, process.returncode, stdout, stderr)

    def _communicate(
        self, process: subprocess.Popen[bytes], stdin: bytes | None, timeout: float | None
    ) -> tuple[bytes, bytes]:
        """Wait for git's output. The time limit is on the runtime's clock, which may omit pauses."""
        while timeout is not None and self.runtime is not None and timeout > 0:
            started_us = self.runtime.elapsed_us()
            with suppress(subprocess.TimeoutExpired):
                return process.communicate(stdin, timeout)
            stdin = None
            timeout -= (self.runtime.elapsed_us() - started_us) / SECOND_US
        return process.communicate(stdin, timeout)
