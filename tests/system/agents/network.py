"""A network namespace with only loopback, so that agent programs cannot reach any other host."""

from __future__ import annotations

import ctypes
import fcntl
import os
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager

CLONE_NEWNET = 0x40000000
SIOCSIFFLAGS = 0x8914
IFF_UP = 1
_libc = ctypes.CDLL(None, use_errno=True)


@contextmanager
def loopback_only() -> Iterator[None]:
    """Move this thread, and the threads and processes that it starts, into a new network namespace.

    Only root can do that. For other users, the scripted model's rejecting proxy is the only barrier.
    """
    if os.geteuid() != 0:
        yield
        return
    with open("/proc/thread-self/ns/net", "rb") as original:
        _check(_libc.unshare(CLONE_NEWNET))
        try:
            with socket.socket() as control:
                fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
            yield
        finally:
            _check(_libc.setns(original.fileno(), CLONE_NEWNET))


def _check(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), "cannot change the network namespace")
