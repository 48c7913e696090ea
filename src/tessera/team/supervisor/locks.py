"""Lock files that hold the id of the process that has locked them, so that others can find and stop it.

`tessera up`, the background supervisor and a background verification each have one.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.system.file_lock import locked, try_lock
from tessera.repository.git.checkout import CONTROL_DIRECTORY
from tessera.wake.processes import started

LOCK: Final = "up.lock"


def up_lock(root: Path) -> Path:
    """Return the lock file of `tessera up` in the checkout `root`."""
    return root / CONTROL_DIRECTORY / LOCK


@contextmanager
def only_one(path: Path) -> Iterator[None]:
    """Context manager that locks the file `path`, and writes this process's id into it.

    Raise `InvalidRequest` if another process holds the lock.
    """
    running = InvalidRequest(
        "the agents of this repository are already running: stop them with `tessera down`,"
        " or add --apply to give them a plan or a --rerun"
    )
    with locked(path, busy=running) as fd:
        os.ftruncate(fd, 0)
        os.write(fd, str(os.getpid()).encode())
        try:
            yield
        finally:
            os.ftruncate(fd, 0)


def is_running(path: Path) -> bool:
    """Return True if the process that the lock file `path` names is alive."""
    with suppress(OSError, ValueError):
        return started(int(path.read_text())) is not None
    return False


def is_held(path: Path) -> bool:
    """Return True if the lock file `path` is locked. A reused process id does not count."""
    if is_running(path):  # testing a free lock could make a concurrent `tessera up` fail
        with suppress(OSError), path.open() as file:
            return not try_lock(file.fileno(), shared=True)
    return False


def end(path: Path, number: signal.Signals) -> bool:
    """Send a signal to the process that holds the lock file `path`, and wait for it to exit.

    Return False if no process holds the lock.
    """
    try:
        file = path.open("r")
    except FileNotFoundError:
        return False
    with file:
        if not try_lock(file.fileno()):
            with suppress(ProcessLookupError, ValueError):  # it is already exiting
                pid = int(file.read())
                os.kill(pid, number)
                os.kill(pid, signal.SIGCONT)  # it may be paused
            with locked(path):
                return True
    return False


def was_killed(path: Path) -> bool:
    """Return True if the lock's last holder exited without cleaning up, and no other has locked it since."""
    with suppress(OSError, ValueError):
        return started(int(path.read_text())) is None
    return False
