"""Keep two attempts at a task out of the same worktree.

After a pause, a worker can claim a task whose previous worker has yet to learn that it lost the lease. That
worker's agent may still edit files, and its cleanup would end the new agent.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from tessera.core.system.file_lock import try_lock

VACATE_SECONDS_MAX: Final = 30.0  # for a worker to notice the loss and stop its agent
VACATE_POLL_SECONDS: Final = 0.1


@contextmanager
def occupying(worktree: Path) -> Iterator[bool]:
    """Context manager that marks a worktree as in use. It yields False if another attempt has done so."""
    with ExitStack() as cleanup:
        is_vacant = True
        with suppress(OSError):  # the worktree is gone, or its file system cannot lock a directory
            descriptor = os.open(worktree, os.O_RDONLY | os.O_DIRECTORY)
            cleanup.callback(os.close, descriptor)
            is_vacant = try_lock(descriptor)
        yield is_vacant


async def wait_until_vacant(worktree: Path) -> bool:
    """Wait until no attempt uses a worktree. Return False if one stays, as when its worker is stopped."""
    for _ in range(round(VACATE_SECONDS_MAX / VACATE_POLL_SECONDS)):
        with occupying(worktree) as is_vacant:
            if is_vacant:
                return True
        await asyncio.sleep(VACATE_POLL_SECONDS)
    return False
