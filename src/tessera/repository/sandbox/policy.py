"""Describe the files and hosts that a sandboxed process may use, independently of the backend."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import Final, NamedTuple

LINKS_MAX: Final = 40  # in one path, as in Linux


class Mode(Enum):
    """A sandboxed process's access to a file or directory tree: hidden, read-only or writable."""

    HIDDEN = "hidden"
    READ = "read"
    WRITE = "write"


@dataclass(frozen=True)
class Access:
    """Extra files, environment variables and hosts to make available to a sandboxed process.

    The `read` and `write` paths must not be inside a directory that is writable from a sandbox, because an
    agent could replace them with symbolic links.
    """

    read: tuple[Path, ...] = ()
    write: tuple[Path, ...] = ()
    env: tuple[str, ...] = ()  # names or globs of the worker's variables to pass in
    hosts: tuple[str, ...] = ()  # reachable even if the network is restricted

    def __add__(self, other: Access) -> Access:
        return Access(
            self.read + other.read, self.write + other.write, self.env + other.env, self.hosts + other.hosts
        )


NO_ACCESS: Final = Access()


class Mount(NamedTuple):
    """A file or directory that appears at another `place` in the sandbox."""

    source: Path
    place: Path
    mode: Mode


@dataclass(frozen=True)
class Policy:
    """The files and hosts that one sandboxed process may use."""

    directory: Path  # the worktree, which is also the working directory
    temporary: Path  # the worktree's own temporary directory
    # Existing paths without links, parents first. The longest match applies, and the default is `HIDDEN`.
    paths: Mapping[Path, Mode]
    links: Mapping[Path, str]  # symbolic links that lead to visible paths but are not visible themselves
    hosts: tuple[str, ...] | None  # None if the network is open
    secrets: tuple[Path, ...] = ()  # the paths that were hidden on purpose, whether or not `paths` has them
    mounts: tuple[Mount, ...] = ()

    def with_mode(self, mode: Mode) -> list[Path]:
        """Return the paths whose rule is `mode`."""
        return [path for path, path_mode in self.paths.items() if path_mode is mode]

    def mode_of(self, path: Path) -> Mode:
        """Return whether `path` is hidden, readable or writable. `path` must contain no symbolic links."""
        return _mode_of(path, self.paths)

    def grants(self) -> Iterator[tuple[Path, Mode]]:
        """Yield the policy as allow rules only, for backends such as Landlock that have no deny rules.

        An allow rule covers a whole directory tree, so exceptions need a workaround. To allow `/a` but hide
        `/a/secret`, this yields a rule for every other entry of `/a`, except symbolic links.
        """
        inside: dict[Path, set[Mode]] = {}  # the modes of the rules below each directory
        for path, mode in self.paths.items():
            for parent in path.parents:
                inside.setdefault(parent, set()).add(mode)
        for path, mode in self.paths.items():
            if mode is not Mode.HIDDEN:
                yield from self._grants(path, mode, inside)

    def _grants(
        self, path: Path, mode: Mode, inside: Mapping[Path, set[Mode]]
    ) -> Iterator[tuple[Path, Mode]]:
        below = inside.get(path, set())
        if below <= {mode, Mode.WRITE}:
            yield path, mode
            return
        if Mode.HIDDEN not in below:
            yield path, Mode.READ
        with suppress(OSError):
            for entry in sorted(path.iterdir()):
                if entry not in self.paths and not entry.is_symlink():
                    yield from self._grants(entry, mode, inside)


def resolve(rules: Iterable[tuple[Path, Mode]]) -> tuple[dict[Path, Mode], dict[Path, str]]:
    """Resolve the symbolic links in a sandbox's `(path, mode)` access rules.

    Return two dicts: the mode of each real path, and the target of each link that must be recreated in the
    sandbox.

    If two rules name the same path, the last wins. A rule is dropped if:

    - its path does not exist,
    - it gives the same mode that the path already inherits from a parent directory, or
    - it grants access through a symbolic link in a writable directory, which an agent could have planted.
    """
    traced = [(*trace(path), mode) for path, mode in rules if os.path.exists(path)]
    writable = {real for real, _, mode in traced if mode is Mode.WRITE}
    wanted: dict[Path, Mode] = {}
    links: dict[Path, str] = {}
    for real, followed_links, mode in traced:
        if mode is Mode.HIDDEN or all(writable.isdisjoint(link.parents) for link in followed_links):
            wanted[real] = mode
            links |= {} if mode is Mode.HIDDEN else followed_links
    paths: dict[Path, Mode] = {}
    for path in sorted(wanted, key=lambda path: path.parts):
        if wanted[path] is not _mode_of(path, paths):
            paths[path] = wanted[path]
    return paths, {link: target for link, target in links.items() if _mode_of(link, paths) is Mode.HIDDEN}


def _mode_of(path: Path, paths: Mapping[Path, Mode]) -> Mode:
    return next((paths[above] for above in (path, *path.parents) if above in paths), Mode.HIDDEN)


def trace(path: Path) -> tuple[Path, dict[Path, str]]:
    """Resolve an absolute `path`. Return the real path, and a dict of each link followed and its target."""
    real = "/"
    rest = list(path.parts[1:])
    links = {}
    followed = 0
    while rest and followed <= LINKS_MAX:
        step = os.path.normpath(os.path.join(real, rest.pop(0)))
        try:
            links[Path(step)] = target = os.readlink(step)
        except OSError:
            real = step
        else:
            rest[:0] = Path(target).parts  # the link's target is resolved next
            followed += 1
    return Path(real), links
