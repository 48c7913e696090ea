"""Find the files that an agent has written, and that would be discarded because git ignores them.

File names are only a heuristic, so they never decide what is committed. The agent is asked about files that
look like source code, and the user is warned about every discarded file except caches.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property
from pathlib import PurePath
from typing import Final

from tessera.core.grouping import group_by
from tessera.core.text.safe_text import visible
from tessera.repository import untrusted_files
from tessera.repository.git.checkout_files import PathChange
from tessera.repository.git.clone import content_of
from tessera.repository.git.command import GitError, joined
from tessera.repository.git.worktree import Worktree
from tessera.repository.workspace import build_directories
from tessera.repository.workspace.manifests import is_manifest

NAMES_SHOWN_MAX: Final = 20
SNIFFED_BYTES: Final = 8_000  # as git does, to distinguish text from binary content
_RECORD: Final = "tessera-ignored-at-start"  # in a worktree's git directory; its time is the attempt's start
_START: Final = "tessera-head-at-start"  # in the same directory; holds HEAD at the attempt's start
_LEFT_OUT: Final = "Left out, because git ignores them: "
_CACHE: Final = re.compile(
    r"""node_modules | __pycache__ | .*\.(egg-info|py[co]|tsbuildinfo) | \.[\w.-]*cache | nohup\.out
    | \.(coverage|DS_Store|git|gradle|hypothesis|nox|tox|turbo|yarn) | settings\.local\.json""",
    re.VERBOSE,
)
_CACHE_MARKERS: Final = ("CACHEDIR.TAG", "pyvenv.cfg", *build_directories.MARKERS)
# Beside a manifest, these directories hold what tools have built, downloaded or recorded.
_OUTPUT_DIRECTORY: Final = re.compile(
    r"""_?build | _?site | dist | target | out | obj | coverage | htmlcov | cmake-build-.* | te?mp | logs?
    | vendor | deps | Pods | test-results | playwright-report | storybook-static | \.(?!github$).+""",
    re.VERBOSE,
)
_OUTPUT_FILE: Final = re.compile(
    r"""\.(log|db|sqlite3?|pid|te?mp|bak|orig|map|lock|o|so|a|class|min\.\w+|pb\.\w+)$ | _pb2 | -lock\.
    | [._]generated\. | ^(coverage|junit|lcov)\b | ^(_version\.py|next-env\.d\.ts|\.env(\.local)?)$""",
    re.VERBOSE,
)
_BUILD_SCRIPTS: Final = ("Makefile", "CMakeLists.txt", "meson.build")
_TRANSPILED: Final = (".js", ".mjs", ".cjs", ".ts", ".css", ".html")  # made from files with the same suffix
_TEMPLATES: Final = (".example", ".sample", ".template")
_REFERENCE: Final = re.compile(r"(?<![\w-])([\w-]*)(?:[/.]|::| import )(?=([\w-]+))")  # two parts of a name
_IMPORT: Final = re.compile(r"\b(import|from|require\w*|include|use|source)\b(?!\":)")
_ENTRY_POINTS: Final = ("index", "__init__", "mod")  # code refers to these by their directory's name


def record(worktree: Worktree) -> None:
    """Record which ignored files exist after setup, to distinguish them from the agent's files."""
    (worktree.git_dir / _RECORD).write_bytes(joined(worktree.ignored_files()))
    (worktree.git_dir / _START).write_text(worktree.head())


def removes_files(worktree: Worktree, changes: Sequence[PathChange]) -> bool:
    """Return True if `changes` delete files, and this attempt is known to have removed all from the disk.

    A commit is the same after `git rm` and `git rm --cached`, but the latter must leave the user's copy.
    """
    deleted = {change.name for change in changes if not change.new}
    start = content_of(worktree.git_dir / _START).decode()
    if not (deleted and start) or any(PurePath(change.name).name == ".gitignore" for change in changes):
        return False
    is_on_disk = any(untrusted_files.status(worktree.path, name) for name in deleted)
    return not is_on_disk and deleted <= {*worktree.git.changed_files(start, "HEAD")}


def noted_in(message: str, worktree: Worktree) -> str:
    """Add to the commit message of unfinished work which of its source files the commit will lack."""
    with suppress(GitError, OSError):  # the agent may have damaged its worktree
        if (worktree.git_dir / _RECORD).exists() and (names := IgnoredFiles(worktree, "HEAD").sources()):
            return f"{message}\n\n{_LEFT_OUT}{names}"
    return message


def advice_on(message: str) -> list[str]:
    """Return what an agent that takes over a commit should know about the files that `noted_in` named."""
    lines = (line.removeprefix(_LEFT_OUT) for line in message.splitlines() if line.startswith(_LEFT_OUT))
    return [
        f"That work lacks files that git ignores. Write them again if it needs them: {names}"
        for names in lines
    ]


class IgnoredFiles:
    """The ignored files that were written since `record`, in a worktree whose work since `base` is staged."""

    def __init__(self, worktree: Worktree, base: str) -> None:
        self._worktree = worktree
        self._base = base
        self._written: dict[str, list[PurePath]] = {}  # by the ignored file or directory that has them
        record_status = untrusted_files.status(worktree.git_dir, _RECORD)
        ignored_at_start = set(os.fsdecode(content_of(worktree.git_dir / _RECORD)).split("\0"))
        for entry in worktree.ignored_files():
            for path, changed_ns in self._walk(entry):
                is_new = (
                    changed_ns > record_status.st_mtime_ns
                    if record_status and entry in ignored_at_start
                    else True
                )
                if is_new and str(path) not in self._tracked_before:  # `git rm --cached` only untracks
                    self._written.setdefault(entry, []).append(path)

    def sources(self) -> str:
        """Return the names of the files that look like source, or "" if none does."""
        return _listed(
            str(path) for paths in self._written.values() for path in paths if self._is_source(path)
        )

    def request(self) -> str:
        """Return a message that asks the agent about the files that look like source, or "" if none does."""
        sources = self.sources()
        return (
            "# Ignored files\n\nGit ignores these files, so they would be discarded with your worktree:"
            f" {sources}. If they are part of your work, correct the ignore rule or run"
            " `git add --force` on them, and on any other ignored file that the work needs. Otherwise delete"
            " them. Never add a secret. Then finish again, with a summary of the whole task."
            if sources
            else ""
        )

    def warning(self, *, has_commit: bool) -> str:
        """Return a sentence that names what is discarded, or "" if nothing is."""
        names = [str(paths[0]) if len(paths) == 1 else entry for entry, paths in self._written.items()]
        if names and not has_commit:
            return f"nothing to land. The worktree has only files that git ignores, such as {_listed(names)}"
        return f"files that git ignores were written, and are discarded: {_listed(names)}" if names else ""

    @property
    def is_only_output(self) -> bool:
        """True if all files are in directories that usually hold build output."""
        return all(self._is_in_output(path) for paths in self._written.values() for path in paths)

    def _walk(self, entry: str) -> Iterator[tuple[PurePath, int]]:
        """Yield each file at or below `entry` with the time at which it was written, except for caches.

        Moving a file changes its ctime, but so does a hard link. Only a move also changes its directory.
        """
        root = self._worktree.path
        pending = [] if any(map(_CACHE.fullmatch, PurePath(entry).parts)) else [(PurePath(entry), 0)]
        while pending:
            path, directory_ns = pending.pop()
            if (status := untrusted_files.status(root, path)) is None:
                continue
            if not stat.S_ISDIR(status.st_mode):
                yield path, max(status.st_mtime_ns, min(status.st_ctime_ns, directory_ns))
            elif {*(names := untrusted_files.names(root, path))}.isdisjoint(_CACHE_MARKERS):
                pending += [(path / name, status.st_mtime_ns) for name in names if not _CACHE.fullmatch(name)]

    def _is_source(self, path: PurePath) -> bool:
        """Return True if the change refers to a file, or if the file resembles the project's own."""
        is_output = self._is_in_output(path)
        same_stem_suffixes = self._suffixes_by_stem.get(path.name.split(".")[0], set())
        if _OUTPUT_FILE.search(path.name) or (
            is_output and same_stem_suffixes
        ):  # a compiler keeps its input's name
            return False
        is_compiled = bool(same_stem_suffixes) and (
            path.suffix in _TRANSPILED or path.suffix not in same_stem_suffixes
        )
        is_usual = path.suffix in _TEMPLATES or (path.suffix in self._suffixes and not is_compiled)
        if not (
            _is_among(path, self._imports) if is_output else is_usual or _is_among(path, self._references)
        ):
            return False
        with suppress(OSError), untrusted_files.open_file(self._worktree.path, path) as file:
            first_bytes = file.read(SNIFFED_BYTES)
            return bool(first_bytes) and (
                bool(path.suffix) or b"\0" not in first_bytes
            )  # not a compiled program
        return False

    def _is_in_output(self, path: PurePath) -> bool:
        return any(
            _OUTPUT_DIRECTORY.fullmatch(directory.name) and directory.parent in self._roots
            for directory in path.parents
        )

    @cached_property
    def _added_lines(self) -> list[str]:
        diff = ("diff-index", "--cached", "--unified=0", self._base, "--", ":(exclude,glob)**/.*ignore")
        return re.findall(r"^\+(?!\+\+ ).*", self._worktree.git.text(*diff), re.MULTILINE)

    @cached_property
    def _references(self) -> set[tuple[str, str]]:
        return set(_REFERENCE.findall("\n".join(self._added_lines)))

    @cached_property
    def _imports(self) -> set[tuple[str, str]]:
        return set(_REFERENCE.findall("\n".join(filter(_IMPORT.search, self._added_lines))))

    @cached_property
    def _tracked_before(self) -> set[str]:
        return set(self._worktree.git.fields("ls-tree", "-r", "--name-only", "-z", self._base))

    @cached_property
    def _tracked(self) -> list[PurePath]:
        return [PurePath(name) for name in self._worktree.git.fields("ls-files", "-z")]

    @cached_property
    def _suffixes_by_stem(self) -> dict[str, set[str]]:
        groups = group_by(self._tracked, lambda path: path.name.split(".")[0])
        return {stem: {path.suffix for path in paths} for stem, paths in groups.items()}

    @cached_property
    def _suffixes(self) -> set[str]:
        return {path.suffix for path in self._tracked}

    @cached_property
    def _roots(self) -> set[PurePath]:
        """The directories in which builds start."""
        build_files = (
            path for path in self._tracked if path.name in _BUILD_SCRIPTS or is_manifest(str(path))
        )
        return {PurePath(), *(path.parent for path in build_files)}


def _is_among(path: PurePath, references: set[tuple[str, str]]) -> bool:
    """Return True if one of the `references`, each two adjacent parts of a name, refers to `path`."""
    if path.stem in _ENTRY_POINTS:
        return any(path.parent.name in pair for pair in references)
    return (path.parent.name, path.stem) in references or (path.stem, path.suffix[1:]) in references


def _listed(names: Iterable[str]) -> str:
    shown = sorted(names)
    more = f" and {len(shown) - NAMES_SHOWN_MAX:,} more" if len(shown) > NAMES_SHOWN_MAX else ""
    return visible(os.fsencode(", ".join(shown[:NAMES_SHOWN_MAX])).decode(errors="replace")) + more
