"""Reuse what `[workspace] install` has installed, so that agents and the check need not wait for it.

Between uses, a repository's installations wait in a pool, which limits their number, size and age. Each has a
directory there, called a slot, which no sandbox can reach. A slot without a record is incomplete and gets
deleted, so a crash at any point loses only time.

Why: docs/decisions/coding-agents.md#installations-are-reused-not-worktrees
"""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal

from msgspec.structs import replace

from tessera.core.limits import SECOND_US
from tessera.core.locations.git_layout import REPOSITORIES
from tessera.core.system.file_lock import locked
from tessera.repository.git.state_directory import remove_tree, state_home, worktrees_home
from tessera.repository.git.worktree import Worktree
from tessera.repository.workspace.installations import RECORD, Installation, Owner, untracked

Run = Callable[[Literal["install", "setup"]], None]  # raises if the command fails
SLOTS_MAX: Final = {"check": 2, "agents": 4}
BYTES_MAX: Final = 8 * 2**30  # of all slots; they also take at most half of the free space
IDLE_US_MAX: Final = 3 * 86_400 * SECOND_US
AGE_US_MAX: Final = 7 * 86_400 * SECOND_US  # without a lock file, `install` finds newer versions
_DIRECTORY: Final = "installations"
_LOCK: Final = "lock"
_SIZE: Final = "size"  # a file in the slot, which spares reading the record


@dataclass(frozen=True)
class Reuse:
    """How a worktree shares installations.

    Attributes:
        owner: Whose installations it uses.
        is_landed: Returns True if the worktree has only landed work. `install` may run the project's code, so
            no other worktree's installation is kept.
        is_cold: Whether to run `install` even if the pool has its result.
    """

    owner: Owner
    is_landed: Callable[[], bool]
    is_cold: bool = False

    def borrow(self, worktree: Worktree, key: str) -> Installation | None:
        """Move an installation to `worktree` and return it, or return None if none is available."""
        if self.is_cold:
            return None
        pool = Pool(worktree.area)
        if self.owner == "agents" and not worktree.is_disposable:  # a reading task does not wait
            pool.copy_for_agents(key)
        lent = pool.lend(worktree, key, self.owner)
        if lent:
            worktree.ignore(lent.names_in_worktree())
        return lent

    def install(self, worktree: Worktree, key: str, run: Run) -> None:
        """Run both commands, and record the installation if a later worktree can use it."""
        if not self.is_landed():
            run("install")
            run("setup")
            return
        before = untracked(worktree)
        modified = _modified(worktree)
        run("install")
        made = None
        with suppress(OSError):  # it has unreadable files
            if _modified(worktree) == modified:  # npm makes a workspace's programs executable, for example
                made = Installation.of(worktree, before, key, self.owner)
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

    def has(self, key: str, owner: Owner) -> bool:
        """Return True if there is an installation with this key for `owner`."""
        return any((slot / RECORD).exists() for slot in self._slots(f"{owner}.{key}."))

    def lend(self, worktree: Worktree, key: str, owner: Owner) -> Installation | None:
        """Move an unchanged installation to `worktree` and return it, or return None if there is none."""
        for slot in self._slots(f"{owner}.{key}."):
            with suppress(FileNotFoundError), locked(slot / _LOCK):
                found = Installation.read(slot)
                if found is None or not found.fits(worktree):
                    continue
                (slot / RECORD).unlink()
                is_recent = worktree.clone.runtime.now_us() - found.installed_at < AGE_US_MAX
                is_usable = is_recent and _restores(found, slot)
                if is_usable:
                    found.move_in(slot, worktree)
                    found.save(worktree.git_dir)
                threading.Thread(target=remove_tree, args=[slot]).start()
                if is_usable:
                    return found
        return None

    def take_back(self, worktree: Worktree) -> None:
        """Move a worktree's installation to the pool, if it has one. No process may be running there."""
        found = Installation.read(worktree.git_dir)
        if found is None:
            return
        (worktree.git_dir / RECORD).unlink()
        with suppress(OSError), self._new_slot(found) as slot:
            found.move_out(slot)
            threading.Thread(target=self._tidy, args=[slot]).start()

    def copy_for_agents(self, key: str = "") -> None:
        """Give the agents a copy of the check's installation, unless they have one. Default: the latest."""
        source = next(iter(self._slots(f"check.{key}")), None)
        if source is None or self.has(source.name.split(".")[1], "agents"):
            return
        with suppress(OSError, subprocess.CalledProcessError), locked(source / _LOCK):
            found = Installation.read(source)
            if found and found.inventory.is_movable and _restores(found, source):
                with self._new_slot(replace(found, owner="agents")) as slot:
                    places = filter(Path.exists, (source / name for name in found.places))
                    # It is several times as fast as `shutil`, and shares blocks where the disk can.
                    subprocess.run(["cp", "-a", *places, slot], check=True, capture_output=True)  # noqa: S603, S607
                    found.inventory.restore(found.roots(slot), is_copy=True)
        self.trim()

    def trim(self, now_us: int | None = None) -> None:
        """Delete incomplete slots, and the least recently used installations beyond the bounds."""
        slots = self._slots()
        sizes = {slot: _size_of(slot) for slot in slots}
        with suppress(OSError):  # there is no pool
            room = min(BYTES_MAX, (shutil.disk_usage(self._directory).free + sum(sizes.values())) // 2)
            counts = dict(SLOTS_MAX)
            for slot in sorted(slots, key=lambda each: not each.name.startswith("check.")):
                owner = slot.name.partition(".")[0]
                is_idle = now_us is not None and now_us - _used_at_us(slot) > IDLE_US_MAX
                if (slot / RECORD).exists() and counts.get(owner) and sizes[slot] <= room and not is_idle:
                    counts[owner] -= 1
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

    def _slots(self, prefix: str = "") -> list[Path]:
        """Return the slots whose names start with `prefix`, with the most recently used first."""
        return sorted(self._directory.glob(f"{prefix}*"), key=_used_at_us, reverse=True)

    @contextmanager
    def _new_slot(self, installation: Installation) -> Iterator[Path]:
        """Context manager that yields an empty slot, which holds `installation` once the block has ended."""
        self._directory.mkdir(exist_ok=True)
        slot = Path(tempfile.mkdtemp(prefix=f"{installation.owner}.{installation.key}.", dir=self._directory))
        with locked(slot / _LOCK):
            yield slot
            (slot / _SIZE).write_text(str(installation.inventory.size))
            installation.save(slot)

    def _tidy(self, slot: Path) -> None:
        """Remove what the last user has added, so that it does not stay on the disk."""
        with suppress(OSError), locked(slot / _LOCK):
            found = Installation.read(slot)
            if found and _restores(found, slot):
                found.save(slot)
            else:
                remove_tree(slot)
        self.trim()


def trim_all(now_us: int) -> None:
    """Delete the idle installations of all the user's repositories."""
    for home in {worktrees_home(), state_home() / REPOSITORIES}:
        for directory in home.glob(f"*/{_DIRECTORY}"):
            Pool(directory.parent).trim(now_us)


def _delete(slot: Path) -> None:
    with suppress(OSError), locked(slot / _LOCK, busy=BlockingIOError()):  # it may be in use
        remove_tree(slot)


def _restores(installation: Installation, slot: Path) -> bool:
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
