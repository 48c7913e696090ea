"""Run the repository's `pre-commit` and `commit-msg` hooks on a task's complete change.

The hooks run in the agent's worktree, where their tools are installed, before the work is pushed anywhere.
The hook files come from the user's own checkout, so an agent cannot weaken them. If that checkout has none,
Tessera uses any hooks that the `setup` command in `swarm.toml` installed, for example with husky.

Only these two hooks are run, because a hook such as `post-commit` might push or deploy unchecked work.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from tessera.swarm import untrusted_files
from tessera.swarm.blockers import Blocked, Kind
from tessera.swarm.git import ref_files
from tessera.swarm.git.clone import files_in
from tessera.swarm.git.repository import Repository
from tessera.swarm.git.state_directory import remove_tree
from tessera.swarm.git.worktree import Worktree
from tessera.swarm.git.worktrees import TaskBranch
from tessera.swarm.processes.launcher import CommandResult
from tessera.swarm.runners.committing.commit_message import SUBJECT_HINT, with_subject
from tessera.worker import Failed
from tessera.worker.program import CANNOT_RUN

OUTPUT_CHARS_MAX: Final = 4_000
_HOOKS: Final = ("pre-commit", "commit-msg")
_MESSAGE: Final = "COMMIT_EDITMSG"
RunCommand = Callable[..., CommandResult]  # `Launcher.run` with its time limit


class Rejected(Failed):
    """The finished work was rejected, for example by a git hook. The next attempt must fix it."""


class CommitHooks:
    """Runs the repository's `pre-commit` and `commit-msg` hooks on one attempt's finished work.

    All of the work must already be committed. The hooks see those commits as a single staged change.
    """

    def __init__(
        self,
        repository: Repository,
        worktree: Worktree,
        place: TaskBranch,
        run: RunCommand,
    ) -> None:
        self._repository = repository
        self._worktree = worktree
        self._place = place
        self._run = run
        self._directory = repository.checkout.hooks_directory()
        if not self.has_any():
            self._directory = _installed_hooks(repository, worktree) or self._directory
        elif worktree.agent.is_sandboxed:
            self._directory = _readable_copy(self._directory, worktree)

    def has_any(self) -> bool:
        """Return True if there is a hook to run."""
        return any(map(self.runs, _HOOKS))

    def runs(self, hook: str) -> bool:
        """Return True if hooks are enabled and the repository has a hook named `hook`."""
        path = self._directory / hook
        return self._repository.landing.hooks and path.is_file() and os.access(path, os.X_OK)

    def run(self, message: str, subjects: Iterable[str]) -> str:
        """Run the hooks on the task's change. Return the commit message, which they may have edited.

        If `commit-msg` rejects the message, it is tried with each of the other `subjects`.

        Files that the hooks fix are left staged. Raise `Rejected` if a hook rejects the change. Raise
        `Blocked` if a hook is broken and fails even without the change.
        """
        if not self.has_any():
            return message
        agent = self._worktree.agent
        with self._worktree.staged_since(self._place.base):
            failure = self._failure_of("pre-commit")
            if self._stage_fixes() and failure is not None:  # some formatters fail when they fix a file
                failure = self._failure_of("pre-commit")
            if failure is not None:
                self._reject("pre-commit", failure, is_broken=self._fails_without_change(failure))
            failure = self._objection_to(message)
            if failure and all(self._objection_to(with_subject(message, each)) for each in subjects):
                self._reject("commit-msg", failure, is_broken=failure.code in CANNOT_RUN, hint=SUBJECT_HINT)
                return message
        edited = untrusted_files.read(agent.path, _MESSAGE, ref_files.TEXT_BYTES_MAX)
        return message if edited is None else edited.decode(errors="replace")

    def _objection_to(self, message: str) -> CommandResult | None:
        self._worktree.agent.write(_MESSAGE, message.encode(errors="replace"))
        return self._failure_of("commit-msg", str(self._worktree.agent.path / _MESSAGE))

    def _failure_of(self, hook: str, *args: str) -> CommandResult | None:
        if not self.runs(hook):
            return None
        # Like git, let the shell run a script that has no #! line.
        result = self._run(["/bin/sh", "-c", '"$0" "$@"', str(self._directory / hook), *args], label=hook)
        return result if result.code or result.timed_out else None

    def _stage_fixes(self) -> bool:
        """Stage what a hook has changed in tracked files. Return True if it changed anything."""
        git = self._worktree.git
        before = git.text("write-tree")
        self._worktree.stage(new_files=False)
        return git.text("write-tree") != before

    def _fails_without_change(self, failure: CommandResult) -> bool:
        """Return True if `pre-commit` fails in the same way when it is rerun without the task's changes."""
        git = self._worktree.git
        tree = git.text("write-tree")
        git.run("read-tree", "--reset", "-u", self._place.base)
        try:
            return self._failure_of("pre-commit") == failure
        finally:
            git.run("read-tree", "--reset", "-u", tree)

    def _reject(self, hook: str, failure: CommandResult, *, is_broken: bool, hint: str = "") -> None:
        how = "it timed out" if failure.timed_out else f"exit code {failure.code}"
        output = failure.output[-OUTPUT_CHARS_MAX:]
        if not is_broken:
            raise Rejected(f"the {hook} hook rejected the commit ({how}):\n{output}\n{hint}".strip())
        raise Blocked(
            Kind.SETUP,
            f"the {hook} hook fails even without the task's change ({how}):\n{output}\n"
            "Install its tools with `setup` under [workspace], or set `hooks = false` under [landing].",
        )


def _installed_hooks(repository: Repository, worktree: Worktree) -> Path | None:
    """Return the agent's git hooks directory (`core.hooksPath`) if it is inside `worktree`, else None."""
    name = dict(repository.clone.user_settings).get("core.hookspath", "")
    config = untrusted_files.read(worktree.agent.path, "config", ref_files.TEXT_BYTES_MAX) or b""
    if b"hookspath" in config.lower():
        query = ("config", "--file=-", "--no-includes", "--get", "core.hooksPath")
        name = repository.clone.git.text(*query, stdin=config, exit_codes=(0, 1, 128)) or name
    path = Path(os.path.normpath(worktree.path / name))
    return path if name and path.is_relative_to(worktree.path) else None


def _readable_copy(directory: Path, worktree: Worktree) -> Path:
    """Copy the user's hooks to a directory that is read-only in the sandbox. Return the copy's path."""
    top = directory.parent if directory.name == "_" else directory  # husky's hooks run `../NAME`
    copy = worktree.agent.provided / "hooks"
    remove_tree(copy)
    for name, content, mode in files_in(top):
        untrusted_files.write(worktree.agent.provided, f"hooks/{name}", content, mode=mode)
    return copy / directory.relative_to(top)
