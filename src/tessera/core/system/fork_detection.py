"""Reset inherited state in a forked child, even if the fork skipped Python's hooks.

A program that forks in C, such as uWSGI, does not run the hooks of `os.register_at_fork`. Code therefore
calls `notice_fork` before it uses state that belongs to one process.
"""

from __future__ import annotations

import atexit
import os
import threading
from collections.abc import Callable, Iterator

Reset = Callable[[], None]

_process = os.getpid()  # the process that owns the state
_resets: list[Reset] = []
# By process id, because an inherited lock may be held by a thread that the child does not have.
_progress: dict[int, tuple[threading.RLock, Iterator[Reset]]] = {}


def after_fork(reset: Reset) -> None:
    """Register a function to run once in each forked child, after those that were registered earlier."""
    _resets.append(reset)


def notice_fork() -> None:
    """Run the registered functions if this process is a new child. Other threads wait for them."""
    global _process
    process = os.getpid()
    if process == _process:
        return
    lock, remaining = _progress.setdefault(process, (threading.RLock(), iter(_resets)))
    with lock:  # reentrant, because a finalizer may close a store during a reset
        for reset in remaining:
            reset()
        if process != _process:
            _progress.pop(_process, None)  # a descendant may get the parent's id
            _process = process


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(after_in_child=notice_fork)
    atexit.register(notice_fork)  # otherwise an idle child would close its parent's connections
