"""Record the files of an installation, return them to that state after use, and move them to a new path.

No process may run in the files meanwhile. No function follows a symbolic link.
"""

from __future__ import annotations

import hashlib
import mmap
import os
import shutil
import stat
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from tessera.repository.git.state_directory import remove_tree

Roots = Mapping[bytes, bytes]  # the current path of each top directory, by its name in the inventory
Visit = tuple[bytes, bytes, os.stat_result]  # a name, its path and its status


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
        for name in [name for name in inventory.entries if name not in emptied] if emptied else ():
            emptied.difference_update(_parents(name))
        for name in emptied:  # Python would import an empty directory as a package
            del inventory.entries[name]
        return inventory

    def is_untouched(self, roots: Roots) -> bool:
        """Return True if no listed file was written to, even with the same content. This trusts the times."""
        found = {name: status for name, _, status in _walk(roots, self.entries.__contains__)}
        return all(
            (status := found.get(name))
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
        found = 0
        for name, path, status in _walk(roots, self.entries.__contains__):
            entry = self.entries.get(name)
            if entry is None:
                remove_tree(Path(os.fsdecode(path)))
                continue
            found += 1
            if status.st_ino == entry.inode and status.st_ctime_ns == entry.changed_ns < newest_ns:
                continue
            if not is_copy:  # a new hard link changes the ctime too, so the content decides
                if status.st_mode != entry.mode:
                    return False
                with _content(path, status) as content:
                    if _digest(content) != entry.digest:
                        return False
            self.entries[name] = replace(Entry.of(status, entry.digest), mode=entry.mode)
        return found == len(self.entries)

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
