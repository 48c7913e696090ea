"""Read and edit `repos.csv`, the registry of repositories that the `gita` tool keeps.

gita is a tool that manages several git repositories. Wake-up prompts are addressed by its repository names.

A name is the exact text of the second column, without case folding or trimming. gita rewrites the file in
place, so a read can be incomplete. An incomplete read is retried. If the retries also fail, the last good
copy is used and marked as stale.

As of gita 0.16, the file is in `$GITA_PROJECT_HOME/gita`, `$XDG_CONFIG_HOME/gita` or `~/.config/gita`, in
that order of precedence.

`with_repository` and `without_repository` return the file's new text and write nothing. Other rows keep their
exact text. Write the result as UTF-8 without translating line endings, because gita ends its rows with CR LF.
"""

from __future__ import annotations

import csv
import io
import os
from collections.abc import Iterable, Iterator, Mapping
from itertools import count
from pathlib import Path
from typing import NamedTuple

from tessera.core.locations import git_layout
from tessera.core.locations.git_layout import git_directory_of_owner
from tessera.core.runtime import Runtime
from tessera.core.text.text_decoding import NotText, decoded
from tessera.wake.errors import AmbiguousRepo, InvalidRequest, UnknownRepo
from tessera.wake.limits import (
    REGISTRY_BYTES_MAX,
    REGISTRY_SECONDS,
    REGISTRY_TRIES_MAX,
    REGISTRY_YOUNG_SECONDS,
)

LOCAL_SENDERS = frozenset({"operator", "cli", "coordination-engine"})


class _PartlyWritten(Exception):
    """`repos.csv` is incomplete, probably because the gita repository manager is rewriting it."""


def registry_path(environ: Mapping[str, str] = os.environ) -> Path:
    """Return the path of `repos.csv`, in which the `gita` tool lists the user's git repositories.

    TESSERA_WAKE_GITA_DIR overrides the directory, for a service whose environment differs from the user's.
    """
    if override := environ.get("TESSERA_WAKE_GITA_DIR"):
        return Path(override) / "repos.csv"
    home = environ.get("GITA_PROJECT_HOME") or environ.get("XDG_CONFIG_HOME")
    config = Path(home) if home else Path(environ.get("HOME", "~")).expanduser() / ".config"
    return config / "gita/repos.csv"


class Registry:
    """The git repositories registered with the `gita` tool, reloaded whenever its file changes."""

    def __init__(self, path: Path, runtime: Runtime) -> None:
        self.path = path
        self.stale = False
        self._runtime = runtime
        self._file_signature: tuple[int, int, int] | None = None
        self._paths: dict[str, list[str]] = {}

    def count(self) -> int:
        """Return the number of distinct repository names."""
        self._refresh()
        return len(self._paths)

    def require(self, name: str) -> None:
        """Raise `UnknownRepo` or `AmbiguousRepo` unless the name refers to exactly one git repository."""
        if not name.isprintable():
            raise InvalidRequest("a repository name cannot contain control characters", field="repo")
        self._refresh()
        paths = self._paths.get(name)
        if paths is None:
            raise UnknownRepo(self.hint(name), repo=name)
        if len(paths) > 1:
            raise AmbiguousRepo(
                f"the repository name appears {len(paths)} times in gita's registry {self.path}: remove "
                "the duplicates from that file",
                repo=name,
            )
        if not _is_repository(Path(paths[0])):
            raise UnknownRepo(
                "the repository's directory is missing or is not a git repository: correct its path in "
                f"{self.path}. To register it under a new name instead, run "
                "`tessera team` in the repository",
                repo=name,
                reason="path_missing",
            )

    def hint(self, name: str) -> str:
        """Return the error message for an unknown repository, with instructions for registering it."""
        return (
            f"gita's registry {self.path} has no repository {name!r}: add it with `gita add PATH`, or "
            "without gita by running `tessera team` in the repository. Both name it after its directory"
        )

    def require_sender(self, name: str) -> None:
        """Check that a prompt's sender name is valid.

        An agent sends under the name of its repository, which must be registered. The names in
        `LOCAL_SENDERS` are also allowed.
        """
        if name not in LOCAL_SENDERS:
            self.require(name)

    def duplicates(self) -> list[str]:
        """Return the names that are registered for more than one path."""
        self._refresh()
        return sorted(name for name, paths in self._paths.items() if len(paths) > 1)

    def paths(self, name: str) -> list[Path]:
        """Return the paths that the gita repository manager lists for the repository `name`."""
        self._refresh()
        return [Path(path) for path in self._paths.get(name, [])]

    def name_of(self, directory: Path) -> str | None:
        """Return the name of the registered repository that `directory` belongs to, or None.

        A git worktree belongs to the repository that it was created from, unless it is registered itself.
        """
        self._refresh()
        by_path = {Path(path).resolve(): name for name, paths in self._paths.items() for path in paths}
        directory = directory.resolve()
        directory = git_directory_of_owner(directory) or directory
        return next((by_path[path] for path in _owners(directory, by_path) if path in by_path), None)

    def _refresh(self) -> None:
        for tries_left in reversed(range(REGISTRY_TRIES_MAX)):
            try:
                self._read()
                self.stale = False
                return
            except FileNotFoundError:
                self._file_signature = None
                self._paths = {}
                self.stale = False
                return
            except (OSError, _PartlyWritten):
                if tries_left:
                    self._runtime.sleep(REGISTRY_SECONDS)
        self.stale = True

    def _read(self) -> None:
        with self.path.open("rb") as file:
            status = os.fstat(file.fileno())
            signature = (status.st_mtime_ns, status.st_size, status.st_ino)
            if signature == self._file_signature:
                return
            content = file.read(REGISTRY_BYTES_MAX + 1)
        age = self._runtime.now_us() / 1e6 - status.st_mtime
        self._paths = parse(content, young=abs(age) < REGISTRY_YOUNG_SECONDS)
        self._file_signature = signature


def _owners(directory: Path, registered: Iterable[Path]) -> Iterator[Path]:
    """Yield the paths of the repositories that `directory` may belong to, closest first.

    They are the directory and its parents. A linked worktree is followed by the repository that it was
    created from, which therefore takes precedence over a repository that merely contains the worktree.
    """
    for candidate in (directory, *directory.parents):
        yield candidate
        layout = _layout_of_git_file(candidate)
        if layout is not None and layout.is_linked:
            main = git_layout.main_of(layout)
            yield main
            yield from (path for path in registered if _has_separate_git_dir(path, layout.common_dir))
            yield from main.parents


def _has_separate_git_dir(checkout: Path, git_dir: Path) -> bool:
    """Return True if a checkout's `.git` file points to `git_dir`, as after `--separate-git-dir`."""
    layout = _layout_of_git_file(checkout)
    return layout is not None and layout.git_dir == git_dir


def _layout_of_git_file(checkout: Path) -> git_layout.Layout | None:
    return git_layout.layout_of(checkout) if os.path.isfile(checkout / ".git") else None


def user_registry(runtime: Runtime) -> Registry:
    """Return the user's list of git repositories, as registered with the `gita` tool."""
    return Registry(registry_path(), runtime)


def parse(content: bytes, *, young: bool = False) -> dict[str, list[str]]:
    """Parse `repos.csv` and return the repository paths, keyed by repository name.

    Raises `_PartlyWritten` if the file is not valid text or CSV, or its end is missing.

    Set `young` if the file changed very recently. Its writer may not have finished, so a final newline is
    then required. Otherwise it is enough that the last row has as many columns as the first.
    """
    if len(content) > REGISTRY_BYTES_MAX or (young and not content.endswith(b"\n")):
        raise _PartlyWritten
    names: dict[str, list[str]] = {}
    try:
        rows = [row for row in csv.reader(io.StringIO(decoded(content), newline=""), strict=True) if row]
    except (NotText, csv.Error) as error:
        raise _PartlyWritten from error
    if any(len(row) < 2 for row in rows):
        raise _PartlyWritten
    if rows and not content.endswith(b"\n") and len(rows[-1]) != len(rows[0]):
        raise _PartlyWritten
    for row in rows:
        names.setdefault(row[1], []).append(row[0])
    return names


def _is_repository(path: Path) -> bool:
    """Return True for a main working tree, linked worktree or bare repository."""
    if (path / ".git").exists():
        return True
    if not (path / "HEAD").is_file():
        return False
    import subprocess

    return (
        subprocess.run(  # noqa: S603 - a fixed command on a path from the user's own registry
            ["git", "-C", str(path), "rev-parse", "--git-dir"],  # noqa: S607
            capture_output=True,
            timeout=5,
            check=False,
        ).returncode
        == 0
    )


class _Row(NamedTuple):
    text: str  # as in the file, with its line ending
    path: str = ""  # empty for a blank line
    name: str = ""

    def lists(self, repository: Path) -> bool:
        return bool(self.path) and os.path.realpath(self.path) == os.path.realpath(repository)


def with_repository(path_of_repos_csv: Path, repository: Path) -> tuple[str, str]:
    """Return the registry's text with `repository` in it, and the repository's name.

    The text is unchanged if the repository is already registered. Raises `InvalidRequest` if the registry is
    damaged, or if the repository's path cannot be registered.
    """
    rows = _read_rows(path_of_repos_csv)
    text = "".join(row.text for row in rows)
    for row in reversed(rows):  # as in `Registry.name_of`, the last row for a path counts
        if row.lists(repository):
            return text, row.name
    path = Path(os.path.abspath(repository))
    if not str(path).isprintable():
        raise InvalidRequest(
            f"cannot register {str(path)!r} for wakes, because its path has an unprintable character: "
            "rename the directory"
        )
    taken = {*LOCAL_SENDERS, *(row.name for row in rows)}
    name = next(name for name in _names(path) if name not in taken)
    if text and not text.endswith(("\n", "\r")):
        text += "\r\n"
    return text + _row_text(path, name), name


def without_repository(path_of_repos_csv: Path, repository: Path) -> str:
    """Return the registry's text without `repository`. Raises `InvalidRequest` if the registry is damaged."""
    return "".join(row.text for row in _read_rows(path_of_repos_csv) if not row.lists(repository))


def _names(path: Path) -> Iterator[str]:
    """Yield the possible names for a repository, best first.

    gita tries `api` and then `team/api`. It reuses the second if that is taken too, which hides a repository.
    """
    parts = path.parts[1:]
    for length in range(1, len(parts) + 1):
        yield "/".join(parts[-length:])
    for number in count(2):
        yield f"{path.name}-{number}"


def _row_text(path: Path, name: str) -> str:
    output = io.StringIO(newline="")
    csv.writer(output).writerow([path, name, "", ""])  # gita's type and git flags stay empty
    return output.getvalue()


def _read_rows(file: Path) -> list[_Row]:
    try:
        return list(_rows(decoded(file.read_bytes())))
    except FileNotFoundError:
        return []
    except (NotText, csv.Error) as error:
        raise InvalidRequest(f"the list of repositories {file} is damaged ({error}): correct it") from error


def _rows(text: str) -> Iterator[_Row]:
    lines = io.StringIO(text, newline="").readlines()
    reader = csv.reader(lines, strict=True)
    start = 0
    for fields in reader:
        if len(fields) == 1 or "\0" in "".join(fields):
            raise csv.Error(f"line {reader.line_num} is not a path and a name")
        yield _Row("".join(lines[start : reader.line_num]), *fields[:2])
        start = reader.line_num
