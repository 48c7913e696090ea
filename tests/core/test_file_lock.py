"""Advisory file locks. Separate descriptors for one file conflict just as separate processes do."""

from __future__ import annotations

import errno
import os
import stat
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tessera.core.system.file_lock import locked, try_lock

HOLD = """
import pathlib, sys
from tessera.core.system.file_lock import locked
with locked(pathlib.Path(sys.argv[1])):
    print("locked", flush=True)
    sys.stdin.read()
"""


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """The path of a lock file that does not exist yet."""
    return tmp_path / "lock"


def is_free(path: Path, *, shared: bool = False) -> bool:
    """Return True if the lock can be taken now."""
    with path.open() as file:
        return try_lock(file.fileno(), shared=shared)


def test_the_lock_is_exclusive_until_the_block_ends(path: Path) -> None:
    """The lock file is created with the given mode."""
    with locked(path, mode=0o600):
        assert not is_free(path)
        assert not is_free(path, shared=True)
    assert is_free(path)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test_shared_locks_exclude_only_exclusive_ones(path: Path) -> None:
    """Any number of readers can hold the lock together."""
    with path.open("w") as file:
        assert try_lock(file.fileno(), shared=True)
        assert is_free(path, shared=True)
        assert not is_free(path)


def test_busy_is_raised_instead_of_waiting(path: Path) -> None:
    """The failed attempt does not release the holder's lock."""
    with locked(path, busy=RuntimeError("first")):
        with pytest.raises(RuntimeError, match="second"), locked(path, busy=RuntimeError("second")):
            pass
        assert not is_free(path)


def test_waiting_for_the_lock_serializes_updates(path: Path) -> None:
    """No read-modify-write is lost."""

    def increment(_: int) -> None:
        with locked(path):
            path.write_text(str(int(path.read_text() or 0) + 1))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(increment, range(200)))
    assert path.read_text() == "200"


def test_an_inherited_descriptor_does_not_keep_the_lock(path: Path) -> None:
    """A duplicate shares the lock, as a child process's copy of the descriptor does."""
    with locked(path) as fd:
        duplicate = os.dup(fd)
    with open(duplicate):
        assert is_free(path)


def test_a_killed_process_releases_the_lock(path: Path) -> None:
    """No cleanup is needed after a crash."""
    command = [sys.executable, "-c", HOLD, str(path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        assert holder.stdout.readline() == b"locked\n"
        assert not is_free(path)
        holder.kill()
    assert is_free(path)


def test_a_symbolic_link_is_not_followed(path: Path) -> None:
    """The link's target is not created."""
    target = path.with_name("target")
    path.symlink_to(target)
    with pytest.raises(OSError, match=os.strerror(errno.ELOOP)), locked(path):
        pass
    assert not target.exists()
