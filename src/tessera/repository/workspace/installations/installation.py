"""Find and record what `install` has added to a worktree and to its sandbox's home directory."""

from __future__ import annotations

import glob
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from importlib.metadata import PathDistribution
from pathlib import Path
from typing import Final, Literal

import msgspec

from tessera.core.system.atomic_write import write_atomically
from tessera.repository import untrusted_files
from tessera.repository.git.worktree import Worktree
from tessera.repository.workspace.installation import Inventory, Roots

Owner = Literal["check", "agents"]  # an installation never passes from the agents to the check
RECORD: Final = "tessera-installation"  # in the git directory of a worktree that uses it, or in the pool
_FILES: Final = "files"
_HOME: Final = "home"
# Such a path needs no quotes, and fits in the first line of a script.
_PLAIN_PATH: Final = re.compile(r"[\w./+@-]{1,200}")


class Installation(msgspec.Struct):
    """The dependencies that one run of `install` has created.

    Attributes:
        key: The digest of that run's inputs.
        owner: Who may use it.
        places: The paths of the worktree and the home directory for which its files are written.
        kept: Its directories, each below the name of its place.
        inventory: Its files.
        expected: Patterns for what else that run has created, which `setup` must create again.
        installed_at: When that run ended, in microseconds.
    """

    key: str
    owner: Owner
    places: dict[str, str]
    kept: list[str]
    inventory: Inventory
    expected: list[str]
    installed_at: int

    @classmethod
    def of(cls, worktree: Worktree, before: set[str], key: str, owner: Owner) -> Installation:
        """Record what a worktree has gained since `untracked` returned `before`."""
        new = untracked(worktree, before) - before
        kept = sorted(name for name in new if _is_dependencies(worktree, name))
        expected = [glob.escape(name.partition("/")[2]) for name in new.difference(kept)]
        omitted: set[bytes] = set()
        for found in _local_packages(worktree, kept):  # the project is never reused
            pattern = found.with_name(found.name.partition("-")[0]).relative_to(worktree.path)
            expected.append(f"{glob.escape(str(pattern))}-*.dist-info")
            files = PathDistribution(found).files or ()
            omitted.update(os.fsencode(os.path.normpath(found.parent / file)) for file in files)
        places = places_of(worktree)
        roots = _roots(kept, places)
        inventory = Inventory.take(roots, list(map(os.fsencode, places.values())), omitted)
        return cls(key, owner, places, kept, inventory, expected, worktree.clone.runtime.now_us())

    @classmethod
    def read(cls, directory: Path) -> Installation | None:
        """Return the installation that is recorded in `directory`, if any."""
        with suppress(OSError, msgspec.DecodeError):
            return msgspec.msgpack.decode((directory / RECORD).read_bytes(), type=cls)
        return None

    def save(self, directory: Path) -> None:
        """Record this installation in `directory`."""
        write_atomically(directory / RECORD, msgspec.msgpack.encode(self), sync=False)

    def roots(self, shelf: Path | None = None) -> Roots:
        """Return the paths of its directories: in their worktree, or in the pool's directory `shelf`."""
        return _roots(self.kept, {name: str(shelf / name) for name in self.places} if shelf else self.places)

    def fits(self, worktree: Worktree) -> bool:
        """Return True if this installation can be moved to `worktree`."""
        places = places_of(worktree)
        is_free = not any(map(os.path.lexists, _roots(self.kept, places).values()))
        is_plain = all(map(_PLAIN_PATH.fullmatch, places.values())) or not self.inventory.with_paths
        return is_free and (places == self.places or (self.inventory.is_movable and is_plain))

    def move_in(self, shelf: Path, worktree: Worktree) -> None:
        """Move the files from the pool's directory `shelf` to `worktree`."""
        places = places_of(worktree)
        if places != self.places:
            changes = {os.fsencode(self.places[name]): os.fsencode(places[name]) for name in places}
            self.inventory.replace_paths(bytes(shelf), changes)
            self.places = places
        for name in self.kept:
            place, _, relative = name.partition("/")
            untrusted_files.move_into(Path(places[place]), relative, shelf / name)

    def move_out(self, shelf: Path) -> None:
        """Move the files from their worktree to the pool's directory `shelf`."""
        for name in self.kept:
            place, _, relative = name.partition("/")
            (shelf / name).parent.mkdir(parents=True, exist_ok=True)
            with untrusted_files.parent_of(Path(self.places[place]), relative) as (directory, entry):
                os.rename(entry, shelf / name, src_dir_fd=directory)

    def delete(self, worktree: Worktree) -> None:
        """Delete the files and their record from `worktree`."""
        (worktree.git_dir / RECORD).unlink()
        for place, _, relative in (name.partition("/") for name in self.kept):
            untrusted_files.remove(Path(self.places[place]), relative)

    def names_in_worktree(self) -> list[str]:
        """Return its directories in the worktree, such as `node_modules`."""
        return [name.partition("/")[2] for name in self.kept if name.startswith(_FILES)]

    def is_complete(self) -> bool:
        """Return True if the worktree has everything that `install` would have created."""
        return all(
            glob.glob(each, root_dir=self.places[_FILES], include_hidden=True) for each in self.expected
        )


def key_in(worktree: Worktree) -> str | None:
    """Return the key of a worktree's reusable installation, or None if it has none."""
    found = Installation.read(worktree.git_dir)
    return found.key if found else None


def places_of(worktree: Worktree) -> dict[str, str]:
    """Return the directories in which `install` can create files that belong to `worktree`."""
    return {_FILES: str(worktree.path), _HOME: str(worktree.private / "home")}


def untracked(worktree: Worktree, known: set[str] | None = None) -> set[str]:
    """Return what a worktree and its home directory have besides the committed files.

    In the home directory, only `known` directories are entered. Default: all.
    """
    listed = worktree.git.fields("ls-files", "--others", "--directory", "-z")
    found = {f"{_FILES}/{name.removesuffix('/')}" for name in listed}
    pending = [_HOME]
    while pending:
        parent = pending.pop()
        children = [f"{parent}/{name}" for name in untrusted_files.names(worktree.private, parent)]
        found.update(children)
        pending += children if known is None else known.intersection(children)
    return found


def _roots(kept: list[str], places: dict[str, str]) -> Roots:
    parts = (name.partition("/") for name in kept)
    return {
        os.fsencode(f"{place}/{name}"): os.fsencode(f"{places[place]}/{name}") for place, _, name in parts
    }


def _is_dependencies(worktree: Worktree, name: str) -> bool:
    place, _, relative = name.partition("/")
    path = worktree.path / relative
    is_known = path.name == "node_modules" or (path / "pyvenv.cfg").exists()
    return place == _HOME or (is_known and not path.is_symlink())


def _local_packages(worktree: Worktree, kept: list[str]) -> Iterator[Path]:
    """Yield the `.dist-info` directory of each Python package that was installed from local files."""
    for place, _, relative in (name.partition("/") for name in kept):
        pattern = "lib/python*/site-packages/*.dist-info/direct_url.json"
        for origin in (worktree.path / relative).glob(pattern) if place == _FILES else ():
            if b'"file:' in origin.read_bytes():
                yield origin.parent
