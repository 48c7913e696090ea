"""Run the repository's `pre-commit`, `prepare-commit-msg` and `commit-msg` hooks on a task's whole change.

The hooks run in the agent's worktree, where their tools are installed, before the work is pushed anywhere.
The hook files come from the user's own checkout, so an agent cannot weaken them. If that checkout has none,
Tessera uses any hooks that the `setup` command in `swarm.toml` installed, for example with husky.

Only these hooks are run, because a hook such as `post-commit` might push or deploy unchecked work.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Final

from tessera.changes.problems import Kind
from tessera.landing.lifecycle.commit_message import HINT, with_subject, wrapped
from tessera.repository import untrusted_files
from tessera.repository.blockers import Blocked
from tessera.repository.git import ref_files
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.clone import content_of, files_in
from tessera.repository.git.repository import Repository
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import TaskBranch
from tessera.repository.processes.launcher import FALLBACK_PATH, CommandResult
from tessera.worker import Failed
from tessera.worker.program import CANNOT_RUN

OUTPUT_CHARS_MAX: Final = 4_000
_NEEDS_BRANCH: Final = re.compile(r"symbolic-ref|--show-current|--abbrev-ref|branch.?name", re.I)
_MESSAGE: Final = "COMMIT_EDITMSG"
RunCommand = Callable[..., CommandResult]  # `Launcher.run` with its time limit
HOOKS: Final = ("pre-commit", "prepare-commit-msg", "commit-msg")
_SCRATCH: Final = ".tessera-hooks"  # replaces `.git`, so that a hook's `../..` is the worktree
_OWN_PATH: Final = re.compile(r"\$\{?0|BASH_SOURCE|__(file|dir)__|__dirname|import\.meta|FindBin", re.I)
_UPWARD: Final = re.compile(r"\.\.[/\"']|/\.\.|dirname.*dirname|\.parents?\b")
_PATH: Final = re.compile(r"[\w.@+-]*(?:/[\w.@+-]+)+")
_ENVIRONMENTS: Final = (".venv/bin", "venv/bin", "node_modules/.bin")


class Rejected(Failed):
    """The finished work was rejected, for example by a git hook. The next attempt must fix it."""


class CommitHooks:
    """Runs the repository's commit hooks on one attempt's finished work.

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
        self._files = HookFiles(worktree, self._directory)
        self._is_users = self.has_any()
        if not self._is_users:
            self._directory = _installed_hooks(repository, worktree) or self._directory

    def has_any(self) -> bool:
        """Return True if there is a hook to run."""
        return any(map(self.runs, HOOKS))

    def runs(self, hook: str) -> bool:
        """Return True if hooks are enabled and the repository has a hook named `hook`."""
        path = self._directory / hook
        return self._repository.landing.hooks and path.is_file() and os.access(path, os.X_OK)

    def run(self, message: str, subjects: Iterable[str]) -> str:
        """Run the hooks on the task's change. Return the commit message, which they may have edited.

        If `commit-msg` rejects the message, it is tried with a wrapped body, and with the other `subjects`.

        Files that the hooks fix are left staged. Raise `Rejected` if a hook rejects the change. Raise
        `Blocked` if a hook is broken and fails even without the change.
        """
        if not self.has_any():
            return message
        with self._worktree.staged_since(self._place.base):
            failure = self._pre_commit_failure()
            if self._stage_fixes() and failure is not None:  # some formatters fail when they fix a file
                failure = self._pre_commit_failure()
            if failure is not None:
                self._reject("pre-commit", failure, is_broken=self._fails_without_change(failure))
            self._check_message(message, subjects)
        edited = untrusted_files.read(self._worktree.agent.path, _MESSAGE, ref_files.TEXT_BYTES_MAX)
        return message if edited is None else edited.decode(errors="replace")

    def _pre_commit_failure(self) -> CommandResult | None:
        """Run `pre-commit` and return its failure, or None if it passes.

        It first runs on no branch, because many hooks forbid commits to the target branch. A hook that fails
        and seems to need a branch name gets a second try on the target.
        """
        failure = self._failure_of("pre-commit")
        if failure and _NEEDS_BRANCH.search(self._files.text("pre-commit")):
            return self._failure_of("pre-commit", is_on_target=True) and failure
        return failure

    def _check_message(self, message: str, subjects: Iterable[str]) -> None:
        """Leave the first form of `message` that the hooks accept in the message file, or else raise."""
        forms = [
            message,
            wrapped(message),
            *(with_subject(wrapped(message), subject) for subject in subjects),
        ]
        failures = {}
        for form in dict.fromkeys(forms):
            if (failure := self._message_failure(form)) is None:
                return
            failures[form] = failure
        failure = failures[wrapped(message)]
        self._reject("commit-msg", failure, is_broken=failure.code in CANNOT_RUN, hint=HINT)

    def _message_failure(self, message: str) -> CommandResult | None:
        """Run `prepare-commit-msg` and `commit-msg` on a message. Return the latter's failure, or None."""
        agent = self._worktree.agent
        file = str(agent.path / _MESSAGE)
        content = message.encode(errors="replace")
        agent.write(_MESSAGE, content)
        is_interactive = "/dev/tty" in self._files.text("prepare-commit-msg")
        if not is_interactive and self._failure_of("prepare-commit-msg", file, "message", is_on_target=True):
            agent.write(_MESSAGE, content)  # ignore its failure: only `commit-msg` may reject
        return self._failure_of("commit-msg", file, is_on_target=True)

    def _failure_of(self, hook: str, *args: str, is_on_target: bool = False) -> CommandResult | None:
        """Run a hook, if there is one. Return its result if it fails or times out, or else None."""
        if not self.runs(hook):
            return None
        env = {FALLBACK_PATH: os.pathsep.join(self._files.tool_directories())}
        try:
            with (
                self._files.provided() if self._is_users else nullcontext(self._directory) as directory,
                self._on_target() if is_on_target else nullcontext(),
            ):
                # Like git, let the shell run a script that has no #! line.
                command = ["/bin/sh", "-c", '"$0" "$@"', str(directory / hook), *args]
                result = self._run(command, label=hook, env=env)
        except (NotADirectoryError, IsADirectoryError) as error:
            raise Rejected(f"the change has replaced a path that the {hook} hook needs: {error}") from error
        return result if result.code or result.timed_out else None

    @contextmanager
    def _on_target(self) -> Iterator[None]:
        """Show hooks the name of the target branch, from which some take a ticket's number."""
        agent = self._worktree.agent
        ref = HEADS + self._repository.branch
        base = f"{self._place.base}\n".encode()
        self._worktree.synchronize()
        tip = ref_files.resolve(agent.path, ref)
        agent.write(ref, base)
        agent.write("HEAD", os.fsencode(f"{ref_files.SYMBOLIC}{ref}\n"))
        try:
            yield
        finally:
            agent.write("HEAD", base)
            agent.write(ref, f"{tip}\n".encode() if tip else base)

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


class HookFiles:
    """The hooks in a `directory` of the user's, and what they need in order to run in a worktree."""

    def __init__(self, worktree: Worktree, directory: Path) -> None:
        self._worktree = worktree
        self._checkout = worktree.clone.checkout
        self._root = self._checkout.root
        self._directory = directory = directory.resolve()
        self._top = directory.parent if directory.name == "_" else directory  # husky's hooks run `../NAME`
        self._hooks = [self._top / name for name in HOOKS if (self._top / name).is_file()]

    def text(self, hook: str) -> str:
        """Return the code of a hook."""
        return _text(self._top / hook)

    def tool_directories(self) -> list[str]:
        """Return the directories of the user's own tools: the project's environments, and those in hooks."""
        named = (Path(path) for hook in self._hooks for path in _PATH.findall(_text(hook)) if path[0] == "/")
        directories = [
            *(path.parent for path in named if path.is_file() and {"bin", "node_modules"} & {*path.parts}),
            *(self._root / name for name in _ENVIRONMENTS),
            *(Path(prefix, "bin") for prefix in [os.environ.get("VIRTUAL_ENV")] if prefix),
        ]
        return [str(path) for path in dict.fromkeys(directories) if path.is_dir()]

    @contextmanager
    def provided(self) -> Iterator[Path]:
        """Context manager that yields the directory from which to run a hook. The change must be staged."""
        if self._hooks_use_project_files():
            with self._in_worktree() as directory:
                yield directory
        elif self._worktree.agent.is_sandboxed:
            provided = self._worktree.agent.provided  # it is read-only in the sandbox
            remove_tree(provided / "hooks")
            for name, content, mode in files_in(self._top):
                untrusted_files.write(provided, f"hooks/{name}", content, mode=mode)
            yield provided / "hooks" / self._directory.relative_to(self._top)
        else:
            yield self._directory

    def _hooks_use_project_files(self) -> bool:
        """Return True if a hook seems to reach the project's files from its own path."""
        is_in_repository = self._is_in_project(self._top) or self._top.is_relative_to(
            self._checkout.common_dir
        )
        texts = {file: _text(file) for file in (*self._hooks, *self._scripts())} if is_in_repository else {}
        return any(
            _OWN_PATH.search(text) and (_UPWARD.search(text) or file.is_symlink())
            for file, text in texts.items()
        )

    @contextmanager
    def _in_worktree(self) -> Iterator[Path]:
        """Put the user's hooks and scripts in their places in the worktree, and then restore the agent's."""
        path = self._worktree.path
        git = self._worktree.git
        tree = git.text("write-tree")
        is_dedicated = re.search("hook|husky", self._top.name)  # the directory holds only hooks
        hook_files = [self._top / name for name, _, _ in files_in(self._top)] if is_dedicated else self._hooks
        replaced = []
        untrusted_files.remove(path, _SCRATCH)
        untrusted_files.write(path, f"{_SCRATCH}/.gitignore", b"*\n")
        try:
            for file in (*hook_files, *self._scripts()):
                name = self._place_of(file)
                existed = untrusted_files.status(path, name) is not None
                if self._put(file, name):
                    replaced.append((name, existed))
            yield path / self._place_of(self._directory)
        finally:
            for name, existed in replaced:
                is_tracked = bool(git.text("ls-tree", tree, "--", f":(literal){name}"))
                if is_tracked:
                    git.run("checkout", "--quiet", tree, "--", f":(literal){name}")
                elif not existed:
                    git.run("update-index", "--force-remove", "--", name)
                    untrusted_files.remove(path, name)
            untrusted_files.remove(path, _SCRATCH)

    def _put(self, file: Path, name: str) -> bool:
        """Make the worktree's `name` like the user's `file`. Return False if it already is."""
        path = self._worktree.path
        if file.is_symlink() and self._is_in_project(file.resolve()):
            target = path / self._place_of(file.resolve())
            untrusted_files.link(path, name, Path(os.path.relpath(target, (path / name).parent)))
            return True
        content = content_of(file)
        is_executable = os.access(file, os.X_OK)
        present = untrusted_files.read(path, name, len(content)), os.access(path / name, os.X_OK)
        if present == (content, is_executable):
            return False
        untrusted_files.write(path, name, content, mode=0o755 if is_executable else 0o644)
        return True

    def _scripts(self) -> list[Path]:
        """Return the project's scripts that the hooks name or link to, directly or not."""
        files = list(self._hooks)
        for file in files:  # the list grows
            named = (
                Path(os.path.normpath(directory / name))
                for path in _PATH.findall(_text(file))
                for name in (path.lstrip("/"), path.partition("/")[2])  # the first part may be a variable
                for directory in (file.parent, file.resolve().parent, self._root)
            )
            for candidate in (file.resolve(), *named):
                is_script = candidate.is_file() and (
                    os.access(candidate, os.X_OK) or candidate.suffix in (".sh", ".bash")
                )
                if (
                    is_script
                    and candidate not in files
                    and self._is_in_project(candidate)
                    and not self._is_ignored(candidate)
                ):
                    files.append(candidate)
        return files[len(self._hooks) :]

    def _is_ignored(self, file: Path) -> bool:
        """Return True for a file that may be private, or that is reached through a link."""
        return not self._checkout.git.text("ls-files", "-co", "--exclude-standard", "--", f":(literal){file}")

    def _is_in_project(self, path: Path) -> bool:
        return path.is_relative_to(self._root) and not path.is_relative_to(self._checkout.common_dir)

    def _place_of(self, path: Path) -> str:
        """Return the path, relative to the worktree, at which one of the user's files is provided."""
        if self._is_in_project(path):
            return str(path.relative_to(self._root))
        return f"{_SCRATCH}/{path.relative_to(self._checkout.common_dir)}"


def _text(file: Path) -> str:
    content = content_of(file)
    return "" if b"\0" in content else content.decode(errors="replace")
