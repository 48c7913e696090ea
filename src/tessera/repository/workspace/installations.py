"""Reuse what `[workspace] install` has installed, so that agents need not wait for it.

Between uses, a repository's installations wait in a pool, which limits their number, size and age. Each has a
directory there, called a slot, which no sandbox can reach. A slot without a record is incomplete and gets
deleted, so a crash at any point loses only time.

An `Installation` is the dependency directories, such as `node_modules`, in a worktree and in its sandbox's
home directory. Its `Inventory` lists every file, to detect changes and to rewrite the paths in them when they
move. No process may run in the files meanwhile, and the inventory follows no symbolic link.

Each installation has a *key*, the digest of the files that `install` probably reads. That is a guess, so the
check that decides whether a branch lands never gets an installation from the pool.

Why: docs/decisions/coding-agents.md#installations-are-reused-not-worktrees
"""

from __future__ import annotations

import glob
import hashlib
import mmap
import os
import re
import shutil
import stat
import subprocess
import tempfile
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from importlib.metadata import PathDistribution
from pathlib import Path
from typing import Final, Literal, Protocol

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from tessera.core.limits import SECOND_US
from tessera.core.locations.git_layout import REPOSITORIES
from tessera.core.locations.private_state import state_home
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.repository import untrusted_files
from tessera.repository.git.clone import read_record
from tessera.repository.git.state_directory import remove_tree, worktrees_home
from tessera.repository.git.worktree import Worktree

SLOTS_MAX: Final = 5
BYTES_MAX: Final = 8 * 2**30  # of all slots; they also take at most half of the free space
IDLE_US_MAX: Final = 3 * 86_400 * SECOND_US
AGE_US_MAX: Final = 7 * 86_400 * SECOND_US  # without a lock file, `install` finds newer versions
_DIRECTORY: Final = "installations"
_LOCK: Final = "lock"
_SIZE: Final = "size"  # a file in the slot, which spares reading the record
RECORD: Final = "tessera-installation"  # in the git directory of a worktree that uses it, or in the pool
_FILES: Final = "files"
_HOME: Final = "home"
_FOR_KEEPING: Final = {"UV_COMPILE_BYTECODE": "1"}  # the bytecode that tests write is deleted after each use
# Such a path needs no quotes, and fits in the first line of a script.
_PLAIN_PATH: Final = re.compile(r"[\w./+@-]{1,200}")
Roots = Mapping[bytes, bytes]  # the current path of each top directory, by its name in the inventory
Visit = tuple[bytes, bytes, os.stat_result]  # a name, its path and its status


class Run(Protocol):
    """Runs one of a worktree's commands, with further variables. Raises if it fails."""

    def __call__(self, name: Literal["install", "setup"], variables: Mapping[str, str] = ..., /) -> None:
        """Do nothing if the command is not set."""


@dataclass(frozen=True)
class Reuse:
    """How a worktree shares installations.

    Attributes:
        is_landed: Returns True if the worktree has only landed work. `install` may run the project's code, so
            no other worktree's installation is kept.
        borrows: False if `install` must run even if the pool has its result.
    """

    is_landed: Callable[[], bool]
    borrows: bool = True

    def borrow(self, worktree: Worktree, key: str) -> Installation | None:
        """Move an installation to `worktree` and return it, or return None if none is available."""
        if not self.borrows:
            return None
        pool = Pool(worktree.area)
        if not worktree.is_disposable:  # a reading task does not wait
            pool.add_spare(key)
        lent = pool.lend(worktree, key)
        if lent:
            worktree.ignore(lent.names_in_worktree())
        return lent

    def install(self, worktree: Worktree, key: str, run: Run) -> None:
        """Run both commands, and record the installation if a later worktree can use it."""
        is_wanted = self.borrows or not Pool(worktree.area).has(key)
        if not (is_wanted and self.is_landed()):
            run("install")
            run("setup")
            return
        before = _untracked(worktree)
        modified = _modified(worktree)
        run("install", _FOR_KEEPING)
        made = None
        with suppress(OSError):  # it has unreadable files
            if _modified(worktree) == modified:  # npm makes a workspace's programs executable, for example
                made = Installation.of(worktree, before, key)
        run("setup")
        # What `setup` writes again comes from the project, and may be stale in another commit.
        with suppress(OSError):
            if made and made.names_in_worktree() and made.inventory.is_untouched(made.roots()):
                made.save(worktree.git_dir)


def _modified(worktree: Worktree) -> list[str]:
    return worktree.git.fields("ls-files", "--modified", "-z")


class Pool:
    """The installations in one of a checkout's areas for worktrees."""

    def __init__(self, area: Path) -> None:
        self._directory = area / _DIRECTORY

    def has(self, key: str) -> bool:
        """Return True if there is an installation with this key."""
        return bool(self._complete_slots(key))

    def lend(self, worktree: Worktree, key: str) -> Installation | None:
        """Move an unchanged installation to `worktree` and return it, or return None if there is none."""
        for slot in self._slots(key):
            with suppress(FileNotFoundError), locked(slot / _LOCK):
                installation = Installation.read(slot)
                if installation is None or not installation.fits(worktree):
                    continue
                (slot / RECORD).unlink()
                is_recent = worktree.clone.runtime.now_us() - installation.installed_at < AGE_US_MAX
                is_usable = is_recent and _restores(installation, slot)
                if is_usable:
                    installation.move_in(slot, worktree)
                    installation.save(worktree.git_dir)
                threading.Thread(target=remove_tree, args=[slot]).start()
                if is_usable:
                    return installation
        return None

    def take_back(self, worktree: Worktree) -> None:
        """Move a worktree's installation to the pool, if it has one. No process may be running there."""
        installation = Installation.read(worktree.git_dir)
        if installation is None:
            return
        (worktree.git_dir / RECORD).unlink()
        with suppress(OSError), self._new_slot(installation) as slot:
            installation.move_out(slot)
            threading.Thread(target=self._tidy, args=[slot]).start()

    def add_spare(self, key: str = "") -> None:
        """Copy an installation if it is the last with its key, so that one stays. Default: the latest key."""
        slots = self._complete_slots(key)
        if not slots:
            return
        source = slots[0]
        if len(self._complete_slots(source.name.partition(".")[0])) > 1:
            return
        with suppress(OSError, subprocess.CalledProcessError), locked(source / _LOCK):
            installation = Installation.read(source)
            if installation and installation.inventory.is_movable and _restores(installation, source):
                with self._new_slot(installation) as slot:
                    places = filter(Path.exists, (source / name for name in installation.places))
                    # It is several times as fast as `shutil`, and shares blocks where the disk can.
                    subprocess.run(["cp", "-a", *places, slot], check=True, capture_output=True)  # noqa: S603, S607
                    installation.inventory.restore(installation.roots(slot), is_copy=True)
        self.trim()

    def trim(self, now_us: int | None = None) -> None:
        """Delete incomplete slots, and the least recently used installations beyond the bounds."""
        slots = self._slots()
        sizes = {slot: _size_of(slot) for slot in slots}
        with suppress(OSError):  # there is no pool
            room = min(BYTES_MAX, (shutil.disk_usage(self._directory).free + sum(sizes.values())) // 2)
            kept_count = 0
            for slot in slots:
                is_idle = now_us is not None and now_us - _used_at_us(slot) > IDLE_US_MAX
                fits = kept_count < SLOTS_MAX and sizes[slot] <= room
                if (slot / RECORD).exists() and fits and not is_idle:
                    kept_count += 1
                    room -= sizes[slot]
                else:
                    _delete(slot)

    def clear(self) -> None:
        """Delete every installation that is not in use."""
        for slot in self._slots():
            with suppress(OSError), locked(slot / _LOCK):
                remove_tree(slot)
        with suppress(OSError):
            self._directory.rmdir()

    def _complete_slots(self, prefix: str) -> list[Path]:
        return [slot for slot in self._slots(prefix) if (slot / RECORD).exists()]

    def _slots(self, prefix: str = "") -> list[Path]:
        """Return the slots whose names start with `prefix`, with the most recently used first."""
        return sorted(self._directory.glob(f"{prefix}*"), key=_used_at_us, reverse=True)

    @contextmanager
    def _new_slot(self, installation: Installation) -> Iterator[Path]:
        """Context manager that yields an empty slot, which holds `installation` once the block has ended."""
        self._directory.mkdir(exist_ok=True)
        slot = Path(tempfile.mkdtemp(prefix=f"{installation.key}.", dir=self._directory))
        with locked(slot / _LOCK):
            yield slot
            (slot / _SIZE).write_text(str(installation.inventory.size))
            installation.save(slot)

    def _tidy(self, slot: Path) -> None:
        """Remove what the last user has added, so that it does not stay on the disk."""
        with suppress(OSError), locked(slot / _LOCK):
            installation = Installation.read(slot)
            if installation and _restores(installation, slot):
                installation.save(slot)
            else:
                remove_tree(slot)
        self.trim()


def all_areas() -> list[Path]:
    """Return the directories in which the user's repositories have their worktrees and pools."""
    return [area for home in {worktrees_home(), state_home() / REPOSITORIES} for area in home.glob("*/")]


def _delete(slot: Path) -> None:
    with suppress(OSError), locked(slot / _LOCK, busy=BlockingIOError()):  # it may be in use
        (slot / RECORD).unlink(missing_ok=True)
        remove_tree(slot)


def _restores(installation: Installation, slot: Path) -> bool:
    """Return True if the installation in `slot` is unchanged, after deleting what was added to it."""
    with suppress(OSError):  # a directory was deleted or made unreadable
        return installation.inventory.restore(installation.roots(slot))
    return False


def _size_of(slot: Path) -> int:
    with suppress(OSError, ValueError):
        return int((slot / _SIZE).read_text())
    return 0


def _used_at_us(slot: Path) -> int:
    with suppress(OSError):
        return int(os.stat(slot / _SIZE).st_mtime * SECOND_US)
    return 0


class Installation(msgspec.Struct):
    """The dependencies that one run of `install` has created.

    Attributes:
        key: The digest of that run's inputs.
        places: The paths of the worktree and the home directory for which its files are written.
        kept: Its directories, each below the name of its place.
        inventory: Its files.
        expected: Patterns for what else that run has created, which `setup` must create again.
        installed_at: When that run ended, in microseconds.
    """

    key: str
    places: dict[str, str]
    kept: list[str]
    inventory: Inventory
    expected: list[str]
    installed_at: int

    @classmethod
    def of(cls, worktree: Worktree, before: set[str], key: str) -> Installation:
        """Record what a worktree has gained since `untracked` returned `before`."""
        new = _untracked(worktree, before) - before
        kept = sorted(name for name in new if _is_dependencies(worktree, name))
        expected = [glob.escape(name.partition("/")[2]) for name in new.difference(kept)]
        omitted: set[bytes] = set()
        for dist_info in _local_packages(worktree, kept):  # the project is never reused
            pattern = dist_info.with_name(dist_info.name.partition("-")[0]).relative_to(worktree.path)
            expected.append(f"{glob.escape(str(pattern))}-*.dist-info")
            files = PathDistribution(dist_info).files or ()
            omitted.update(os.fsencode(os.path.normpath(dist_info.parent / file)) for file in files)
        places = _places_of(worktree)
        roots = _roots(kept, places)
        inventory = Inventory.take(roots, list(map(os.fsencode, places.values())), omitted)
        return cls(key, places, kept, inventory, expected, worktree.clone.runtime.now_us())

    @classmethod
    def read(cls, directory: Path) -> Installation | None:
        """Return the installation that is recorded in `directory`, if any."""
        return read_record(directory / RECORD, cls)

    def save(self, directory: Path) -> None:
        """Record this installation in `directory`."""
        write_atomically(directory / RECORD, msgspec.msgpack.encode(self), sync=False)

    def roots(self, slot: Path | None = None) -> Roots:
        """Return the paths of its directories: in their worktree, or in the pool's directory `slot`."""
        return _roots(self.kept, {name: str(slot / name) for name in self.places} if slot else self.places)

    def fits(self, worktree: Worktree) -> bool:
        """Return True if this installation can be moved to `worktree`."""
        places = _places_of(worktree)
        is_free = not any(map(os.path.lexists, _roots(self.kept, places).values()))
        is_plain = all(map(_PLAIN_PATH.fullmatch, places.values())) or not self.inventory.with_paths
        return is_free and (places == self.places or (self.inventory.is_movable and is_plain))

    def move_in(self, slot: Path, worktree: Worktree) -> None:
        """Move the files from the pool's directory `slot` to `worktree`."""
        places = _places_of(worktree)
        if places != self.places:
            changes = {os.fsencode(self.places[name]): os.fsencode(places[name]) for name in places}
            self.inventory.replace_paths(bytes(slot), changes)
            self.places = places
        for name in self.kept:
            place, _, relative = name.partition("/")
            untrusted_files.move_into(Path(places[place]), relative, slot / name)

    def move_out(self, slot: Path) -> None:
        """Move the files from their worktree to the pool's directory `slot`."""
        for name in self.kept:
            place, _, relative = name.partition("/")
            (slot / name).parent.mkdir(parents=True, exist_ok=True)
            with untrusted_files.parent_of(Path(self.places[place]), relative) as (directory, entry):
                os.rename(entry, slot / name, src_dir_fd=directory)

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
    installation = Installation.read(worktree.git_dir)
    return installation.key if installation else None


def _places_of(worktree: Worktree) -> dict[str, str]:
    """Return the directories in which `install` can create files that belong to `worktree`."""
    return {_FILES: str(worktree.path), _HOME: str(worktree.private / "home")}


def _untracked(worktree: Worktree, known: set[str] | None = None) -> set[str]:
    """Return what a worktree and its home directory have besides the committed files.

    In the home directory, only `known` directories are entered. Default: all.
    """
    listed = worktree.git.fields("ls-files", "--others", "--directory", "-z")
    paths = {f"{_FILES}/{name.removesuffix('/')}" for name in listed}
    pending = [_HOME]
    while pending:
        parent = pending.pop()
        children = [f"{parent}/{name}" for name in untrusted_files.names(worktree.private, parent)]
        paths.update(children)
        pending += children if known is None else known.intersection(children)
    return paths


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


class Entry(Struct, array_like=True, frozen=True, gc=False):
    """A file, a link or a directory."""

    mode: int
    digest: bytes
    inode: int
    modified_ns: int
    changed_ns: int  # the ctime, which no process can set back

    @classmethod
    def of(cls, status: os.stat_result, digest: bytes) -> Entry:
        """Return the entry for a file with this status and content."""
        return cls(status.st_mode, digest, status.st_ino, status.st_mtime_ns, status.st_ctime_ns)


class Inventory(Struct):
    """Everything in some directories.

    Attributes:
        entries: The files, links and directories, with parents first.
        size: The total of their bytes.
        with_paths: The entries that contain the path at which they were installed.
        is_movable: False if such a path cannot be replaced, as in a compiled program.
    """

    entries: dict[bytes, Entry] = {}
    size: int = 0
    with_paths: list[bytes] = []
    is_movable: bool = True

    @classmethod
    def take(cls, roots: Roots, places: Collection[bytes], omitted: Collection[bytes]) -> Inventory:
        """List `roots`, without the `omitted` paths. `places` are the paths that a move would change."""
        inventory = cls()
        emptied: set[bytes] = set()
        for name, path, status in _walk(roots):
            if path in omitted:
                emptied.update(_parents(name))
                continue
            with _content(path, status) as content:
                inventory.entries[name] = Entry.of(status, _digest(content))
                inventory.size += status.st_size
                # Python corrects the path in a .pyc file when it loads the file.
                if not name.endswith(b".pyc") and any(content.find(place) >= 0 for place in places):
                    inventory.with_paths.append(name)
                    inventory.is_movable &= content.find(b"\0") < 0
            if stat.S_ISLNK(status.st_mode) and _leaves(path, places):
                inventory.is_movable = False
        # Keep in `emptied` only the directories that had nothing but omitted files.
        for name in [name for name in inventory.entries if name not in emptied] if emptied else ():
            emptied.difference_update(_parents(name))
        for name in emptied:  # Python would import an empty directory as a package
            del inventory.entries[name]
        return inventory

    def is_untouched(self, roots: Roots) -> bool:
        """Return True if no listed file was written to, even with the same content. This trusts the times."""
        statuses = {name: status for name, _, status in _walk(roots, self.entries.__contains__)}
        return all(
            (status := statuses.get(name))
            and (
                stat.S_ISDIR(entry.mode)
                or (status.st_ino, status.st_mtime_ns) == (entry.inode, entry.modified_ns)
            )
            for name, entry in self.entries.items()
        )

    def restore(self, roots: Roots, *, is_copy: bool = False) -> bool:
        """Delete whatever is not listed. Return False if something that is listed has changed or is gone.

        With `is_copy`, the files are known to be a copy of the listed ones, and are not read.
        """
        # A clock advances in steps, so the newest files could have changed again without a new time.
        newest_ns = max((entry.changed_ns for entry in self.entries.values()), default=0)
        found_count = 0
        for name, path, status in _walk(roots, self.entries.__contains__):
            entry = self.entries.get(name)
            if entry is None:
                remove_tree(Path(os.fsdecode(path)))
                continue
            found_count += 1
            if status.st_ino == entry.inode and status.st_ctime_ns == entry.changed_ns < newest_ns:
                continue
            if not is_copy:  # a new hard link changes the ctime too, so the content decides
                if status.st_mode != entry.mode:
                    return False
                with _content(path, status) as content:
                    if _digest(content) != entry.digest:
                        return False
            self.entries[name] = replace(Entry.of(status, entry.digest), mode=entry.mode)
        return found_count == len(self.entries)

    def replace_paths(self, directory: bytes, places: Mapping[bytes, bytes]) -> None:
        """Replace each old path in `places` with the new one, in the files below `directory`."""
        for name in self.with_paths:
            path = os.path.join(directory, name)
            status = os.lstat(path)
            with _content(path, status) as old:
                content = bytes(old)
            for before, after in places.items():
                content = content.replace(before, after)
            if stat.S_ISLNK(status.st_mode):
                os.unlink(path)
                os.symlink(content, path)
            else:
                new = path + b".moved"  # the file may be a hard link into a package cache
                Path(os.fsdecode(new)).write_bytes(content)
                shutil.copymode(os.fsdecode(path), os.fsdecode(new))
                os.replace(new, path)
            self.entries[name] = Entry.of(os.lstat(path), _digest(content))


def _walk(roots: Roots, enters: Callable[[bytes], bool] = lambda _: True) -> Iterator[Visit]:
    """Yield everything at and below `roots`, except in the directories whose names `enters` rejects."""
    pending = list(roots.items())
    while pending:
        name, path = pending.pop()
        status = os.lstat(path)
        yield name, path, status
        if stat.S_ISDIR(status.st_mode) and enters(name):
            pending += [(name + b"/" + child, path + b"/" + child) for child in os.listdir(path)]


@contextmanager
def _content(path: bytes, status: os.stat_result) -> Iterator[bytes | mmap.mmap]:
    """Context manager that yields a file's bytes or a link's target."""
    if stat.S_ISLNK(status.st_mode):
        yield os.readlink(path)
    elif stat.S_ISREG(status.st_mode) and status.st_size:
        with (
            open(path, "rb", buffering=0) as file,
            mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as mapped,
        ):
            yield mapped
    else:
        yield b""


def _digest(content: bytes | mmap.mmap) -> bytes:
    return hashlib.sha256(content).digest()


def _parents(name: bytes) -> Iterator[bytes]:
    while (name := name.rpartition(b"/")[0]).count(b"/"):  # the first part names the place
        yield name


def _leaves(link: bytes, places: Collection[bytes]) -> bool:
    """Return True for a relative link to something outside `places`, which a move would break."""
    target = os.readlink(link)
    reached = os.path.normpath(os.path.join(os.path.dirname(link), target)) + b"/"
    return not os.path.isabs(target) and not any(reached.startswith(place + b"/") for place in places)
