"""Give the user's git hooks their scripts and tools in a worktree, without trusting the agent's versions."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tessera.repository import untrusted_files
from tessera.repository.git.clone import content_of, files_in
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.git.worktree import Worktree

HOOKS: Final = ("pre-commit", "prepare-commit-msg", "commit-msg")
_SCRATCH: Final = ".tessera-hooks"  # stands for `.git`, so that `../..` leads to the worktree
_OWN_PATH: Final = re.compile(r"\$\{?0|BASH_SOURCE|__(file|dir)__|__dirname|import\.meta|FindBin", re.I)
_UPWARD: Final = re.compile(r"\.\.[/\"']|/\.\.|dirname.*dirname|\.parents?\b")
_PATH: Final = re.compile(r"[\w.@+-]*(?:/[\w.@+-]+)+")
_ENVIRONMENTS: Final = (".venv/bin", "venv/bin", "node_modules/.bin")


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
        found = [
            *(path.parent for path in named if path.is_file() and {"bin", "node_modules"} & {*path.parts}),
            *(self._root / name for name in _ENVIRONMENTS),
            *(Path(prefix, "bin") for prefix in [os.environ.get("VIRTUAL_ENV")] if prefix),
        ]
        return [str(path) for path in dict.fromkeys(found) if path.is_dir()]

    @contextmanager
    def provided(self) -> Iterator[Path]:
        """Context manager that yields the directory from which to run a hook. The change must be staged."""
        if self._finds_project():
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

    def _finds_project(self) -> bool:
        """Return True if a hook seems to reach the project's files from its own path."""
        is_own = self._is_in_project(self._top) or self._top.is_relative_to(self._checkout.common_dir)
        texts = {file: _text(file) for file in (*self._hooks, *self._scripts())} if is_own else {}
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
        is_dedicated = re.search("hook|husky", self._top.name)  # or else it may hold what the hooks check
        own = [self._top / name for name, _, _ in files_in(self._top)] if is_dedicated else self._hooks
        replaced = []
        untrusted_files.remove(path, _SCRATCH)
        untrusted_files.write(path, f"{_SCRATCH}/.gitignore", b"*\n")
        try:
            for file in (*own, *self._scripts()):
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
            for each in (file.resolve(), *named):
                is_script = each.is_file() and (os.access(each, os.X_OK) or each.suffix in (".sh", ".bash"))
                if (
                    is_script
                    and each not in files
                    and self._is_in_project(each)
                    and not self._is_ignored(each)
                ):
                    files.append(each)
        return files[len(self._hooks) :]

    def _is_ignored(self, file: Path) -> bool:
        """Return True for a file that may be private, or that is reached through a link."""
        return not self._checkout.git.text("ls-files", "-co", "--exclude-standard", "--", f":(literal){file}")

    def _is_in_project(self, path: Path) -> bool:
        return path.is_relative_to(self._root) and not path.is_relative_to(self._checkout.common_dir)

    def _place_of(self, path: Path) -> str:
        if self._is_in_project(path):
            return str(path.relative_to(self._root))
        return f"{_SCRATCH}/{path.relative_to(self._checkout.common_dir)}"


def _text(file: Path) -> str:
    content = content_of(file)
    return "" if b"\0" in content else content.decode(errors="replace")
