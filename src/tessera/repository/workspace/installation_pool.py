"""Reuse what `[workspace] install` has installed, so that agents and the check need not wait for it.

Each has a directory, its shelf, which no sandbox can reach. A shelf without a record is rubbish, so a crash
at any point loses only time.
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
from tessera.core.locations.worktree_owner import REPOSITORIES
from tessera.core.system.file_lock import locked
from tessera.repository.git.state_directory import remove_tree, state_home, worktrees_home
from tessera.repository.git.worktree import Worktree
from tessera.repository.workspace.installation import RECORD, Installation, Owner, untracked

Run = Callable[[Literal["install", "setup"]], None]  # raises if the command fails
SHELVES_MAX: Final = {"check": 2, "agents": 4}
BYTES_MAX: Final = 8 * 2**30  # of all shelves; they also take at most half of the free space
IDLE_US_MAX: Final = 3 * 86_400 * SECOND_US
AGE_US_MAX: Final = 7 * 86_400 * SECOND_US  # without a lock file, `install` finds newer versions
_DIRECTORY: Final = "installations"
_SIZE: Final = "size"  # a file on the shelf, which spares reading the record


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
        return any((shelf / RECORD).exists() for shelf in self._shelves(f"{owner}.{key}."))

    def lend(self, worktree: Worktree, key: str, owner: Owner) -> Installation | None:
        """Move an unchanged installation to `worktree` and return it, or return None if there is none."""
        for shelf in self._shelves(f"{owner}.{key}."):
            with suppress(FileNotFoundError), _held(shelf):
                found = Installation.read(shelf)
                if found is None or not found.fits(worktree):
                    continue
                (shelf / RECORD).unlink()
                is_recent = worktree.clone.runtime.now_us() - found.installed_at < AGE_US_MAX
                is_usable = is_recent and _restores(found, shelf)
                if is_usable:
                    found.move_in(shelf, worktree)
                    found.save(worktree.git_dir)
                threading.Thread(target=remove_tree, args=[shelf]).start()
                if is_usable:
                    return found
        return None

    def take_back(self, worktree: Worktree) -> None:
        """Move a worktree's installation to the pool, if it has one. No process may be running there."""
        found = Installation.read(worktree.git_dir)
        if found is None:
            return
        (worktree.git_dir / RECORD).unlink()
        with suppress(OSError), self._new_shelf(found) as shelf:
            found.move_out(shelf)
            threading.Thread(target=self._tidy, args=[shelf]).start()

    def copy_for_agents(self, key: str = "") -> None:
        """Give the agents a copy of the check's installation, unless they have one. Default: the latest."""
        source = next(iter(self._shelves(f"check.{key}")), None)
        if source is None or self.has(source.name.split(".")[1], "agents"):
            return
        with suppress(OSError, subprocess.CalledProcessError), _held(source):
            found = Installation.read(source)
            if found and found.inventory.is_movable and _restores(found, source):
                with self._new_shelf(replace(found, owner="agents")) as shelf:
                    places = filter(Path.exists, (source / name for name in found.places))
                    # It is several times as fast as `shutil`, and shares blocks where the disk can.
                    subprocess.run(["cp", "-a", *places, shelf], check=True, capture_output=True)  # noqa: S603, S607
                    found.inventory.restore(found.roots(shelf), is_copy=True)
        self.trim()

    def trim(self, now_us: int | None = None) -> None:
        """Delete rubbish and the least recently used installations beyond the bounds."""
        shelves = self._shelves()
        sizes = {shelf: _size_of(shelf) for shelf in shelves}
        with suppress(OSError):  # there is no pool
            room = min(BYTES_MAX, (shutil.disk_usage(self._directory).free + sum(sizes.values())) // 2)
            counts = dict(SHELVES_MAX)
            for shelf in sorted(shelves, key=lambda each: not each.name.startswith("check.")):
                owner = shelf.name.partition(".")[0]
                is_idle = now_us is not None and now_us - _used_at_us(shelf) > IDLE_US_MAX
                if (shelf / RECORD).exists() and counts.get(owner) and sizes[shelf] <= room and not is_idle:
                    counts[owner] -= 1
                    room -= sizes[shelf]
                else:
                    _delete(shelf)

    def clear(self) -> None:
        """Delete every installation that is not in use."""
        for shelf in self._shelves():
            with suppress(OSError), _held(shelf):
                remove_tree(shelf)
        with suppress(OSError):
            self._directory.rmdir()

    def _shelves(self, prefix: str = "") -> list[Path]:
        """Return the shelves whose names start with `prefix`, with the most recently used first."""
        return sorted(self._directory.glob(f"{prefix}*"), key=_used_at_us, reverse=True)

    @contextmanager
    def _new_shelf(self, installation: Installation) -> Iterator[Path]:
        """Context manager that yields an empty shelf, which holds `installation` once the block has ended."""
        self._directory.mkdir(exist_ok=True)
        shelf = Path(
            tempfile.mkdtemp(prefix=f"{installation.owner}.{installation.key}.", dir=self._directory)
        )
        with _held(shelf):
            yield shelf
            (shelf / _SIZE).write_text(str(installation.inventory.size))
            installation.save(shelf)

    def _tidy(self, shelf: Path) -> None:
        """Remove what the last user has added, so that it does not stay on the disk."""
        with suppress(OSError), _held(shelf):
            found = Installation.read(shelf)
            if found and _restores(found, shelf):
                found.save(shelf)
            else:
                remove_tree(shelf)
        self.trim()


def trim_all(now_us: int) -> None:
    """Delete the idle installations of all the user's repositories."""
    for home in {worktrees_home(), state_home() / REPOSITORIES}:
        for directory in home.glob(f"*/{_DIRECTORY}"):
            Pool(directory.parent).trim(now_us)


@contextmanager
def _held(shelf: Path, busy: Exception | None = None) -> Iterator[None]:
    with locked(shelf / "lock", busy=busy):
        yield


def _delete(shelf: Path) -> None:
    with suppress(OSError), _held(shelf, BlockingIOError()):  # another process is filling or emptying it
        remove_tree(shelf)


def _restores(installation: Installation, shelf: Path) -> bool:
    with suppress(OSError):  # a directory was deleted or made unreadable
        return installation.inventory.restore(installation.roots(shelf))
    return False


def _size_of(shelf: Path) -> int:
    with suppress(OSError, ValueError):
        return int((shelf / _SIZE).read_text())
    return 0


def _used_at_us(shelf: Path) -> int:
    with suppress(OSError):
        return int(os.stat(shelf / _SIZE).st_mtime * SECOND_US)
    return 0
