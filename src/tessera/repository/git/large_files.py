"""Find the files that exceed `max_file_mb`, before git stores them.

Git keeps an object for weeks after its last use, and hashing a large one is slow. An oversize file is
therefore left out when a worktree is staged, and an agent's own commits with one are not imported. A file
that is already over the limit may still be edited or renamed.
"""

from __future__ import annotations

import dataclasses
import os
import stat
import tempfile
from collections.abc import Iterable, Mapping
from math import inf
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.core.system.disk_writes import write_atomically
from tessera.repository import untrusted_files
from tessera.repository.git.checkout_files import listed
from tessera.repository.git.clone import read_record
from tessera.repository.git.command import Git, joined

MEGABYTE: Final = 1_000_000
_RECORD: Final = "tessera-size-limit"  # in Tessera's git directory for a worktree
_SIZES: Final = "--batch-check=%(objectname) %(objectsize)"
Sizes = dict[str, int]  # in bytes, by path or by object id


class _Record(msgspec.Struct, frozen=True):
    megabytes: float
    committed: dict[bytes, int] = {}  # the oversize files in the agent's commits, which were dropped
    staged: tuple[bytes, ...] = ()  # the oversize files in the agent's index, which git may ignore


class SizeLimit:
    """The limit of one worktree, and the files that it has kept out. Only an attempt's worktree has one.

    It is stored with the worktree, because commands that save unfinished work may not know the settings.
    """

    def __init__(self, git_dir: Path) -> None:
        self._file = git_dir / _RECORD

    def start(self, megabytes: float) -> None:
        """Set the limit for a new attempt."""
        self._write(_Record(megabytes))

    def change(self, megabytes: float) -> None:
        """Set the limit of an attempt that may have started with other settings."""
        self._write(replace(self._read(), megabytes=megabytes))

    def committed(self) -> Sizes:
        """Return the oversize files for which the agent's commits were dropped."""
        return {os.fsdecode(name): size for name, size in self._read().committed.items()}

    def record_committed(self, files: Sizes) -> None:
        """Record that commits were dropped because of `files`."""
        record = self._read()
        added = {os.fsencode(name): size for name, size in files.items()}
        self._write(replace(record, committed=record.committed | added))

    def record_staged(self, names: Iterable[str]) -> None:
        """Record which entries of the agent's index were left out."""
        record = self._read()
        staged = tuple(map(os.fsencode, names))
        if staged != record.staged:
            self._write(replace(record, staged=staged))

    def staged(self) -> list[str]:
        """Return the paths that were left out of the agent's latest index."""
        return list(map(os.fsdecode, self._read().staged))

    def exceeded_by_files(self, git: Git, names: Iterable[str]) -> Sizes:
        """Return the files of `git`'s worktree that would add an oversize object."""
        assert git.work_tree is not None
        limit = self._bytes()
        large = {}
        for name in names:
            status = untrusted_files.status(git.work_tree, name)
            if status and stat.S_ISREG(status.st_mode) and status.st_size > limit:
                large[name] = status.st_size
        if not large:
            return {}
        tracked = self._tracked(git)
        large = {name: size for name, size in large.items() if name not in tracked}
        known = dict(tracked.values())
        fields = git.fields("check-attr", "-z", "--stdin", "filter", stdin=joined(large))
        for name, driver in zip(fields[::3], fields[2::3], strict=True):
            if driver != "unspecified" or large[name] in known.values():  # it may shrink, or be renamed
                blob, large[name] = _as_stored(git, name)
                if large[name] <= limit or blob in known:
                    del large[name]
        return large

    def exceeded_by_objects(self, clone: Git, objects: Path) -> Sizes:
        """Return the oversize objects that the directory `objects` has, and `clone` lacks."""
        limit = self._bytes()
        if limit == inf:
            return {}
        env = {"GIT_OBJECT_DIRECTORY": str(objects)}
        sizes = _sizes(clone.text("cat-file", "--batch-all-objects", "--unordered", _SIZES, env=env))
        large = {object_id: size for object_id, size in sizes.items() if size > limit}
        return {each: size for each, size in large.items() if not clone.succeeds("cat-file", "-e", each)}

    def without_tracked(self, git: Git, files: Mapping[str, int]) -> Sizes:
        """Return `files`, except those that are already over the limit in `git`'s worktree."""
        tracked = self._tracked(git) if files else {}
        return {name: size for name, size in files.items() if name not in tracked}

    def _tracked(self, git: Git) -> dict[str, tuple[str, int]]:
        """Return the id and size of each oversize file in HEAD or in the index."""
        entries = []
        # A line of `ls-tree` starts with "MODE TYPE ID", and one of `ls-files` with "MODE ID STAGE".
        for command, column in ((("ls-tree", "-r", "-z", "HEAD"), 2), (("ls-files", "--stage", "-z"), 1)):
            for line in git.fields(*command):
                description, _, name = line.partition("\t")
                entries.append((name, description.split()[column]))
        ids = "".join(f"{blob}\n" for blob in {blob for _, blob in entries})
        sizes = _sizes(git.text("cat-file", _SIZES, stdin=ids.encode()))
        limit = self._bytes()
        return {name: (blob, sizes[blob]) for name, blob in entries if sizes.get(blob, 0) > limit}

    def _bytes(self) -> float:
        return self._read().megabytes * MEGABYTE

    def _read(self) -> _Record:
        return read_record(self._file, _Record) or _Record(inf)

    def _write(self, record: _Record) -> None:
        write_atomically(self._file, msgspec.msgpack.encode(record), sync=False)


def described(files: Sizes) -> str:
    """Join the first few files' names and sizes for a message."""
    names = listed([f"{name} ({size / MEGABYTE:.1f} MB)" for name, size in files.items()])
    return os.fsencode(names).decode(errors="replace")


def _as_stored(git: Git, name: str) -> tuple[str, int]:
    """Return the id and size of a file after its filter, such as Git LFS. The object is not kept."""
    with tempfile.TemporaryDirectory(dir=git.git_dir) as objects:
        env = {"GIT_OBJECT_DIRECTORY": objects}
        unsynchronized = dataclasses.replace(git, env={**git.env, **env}, synchronize=lambda: None)
        blob = unsynchronized.text("-c", "core.compression=0", "hash-object", "-w", "--", name)
        return blob, int(unsynchronized.text("cat-file", "-s", blob))


def _sizes(output: str) -> Sizes:
    lines = (line.split() for line in output.splitlines())
    return {object_id: int(size) for object_id, size in lines if size.isdigit()}  # others are missing
