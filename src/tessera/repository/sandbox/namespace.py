"""Create the network namespace that cuts a worktree's sandboxed commands off from the network.

The worker gets sockets inside the namespace, on which it serves an HTTP proxy to those commands.

A short-lived helper creates the namespace and passes its file descriptors to the worker. The helper runs
under bubblewrap, because some systems let only bubblewrap create namespaces without root. The namespace
exists as long as the worker holds those descriptors or any command is running in it.
"""

from __future__ import annotations

import array
import os
import socket
import subprocess
import sys
from collections.abc import Sequence
from typing import Final

from tessera.repository.sandbox.backend import PYTHON

START_SECONDS: Final = 30.0
# Sends its namespaces, and one socket for each "family,type" in its arguments, through standard input.
# It uses `_socket` because importing `socket` would double its run time.
_SEND_DESCRIPTORS: Final = """
import _socket, os, sys
sockets = [_socket.socket(*map(int, kind.split(",")), _socket.IPPROTO_TCP) for kind in sys.argv[1:]]
namespaces = [os.open("/proc/self/ns/" + kind, os.O_RDONLY) for kind in ("user", "net")]
numbers = namespaces + [each.fileno() for each in sockets]
rights = b"".join(number.to_bytes(4, sys.byteorder) for number in numbers)
_socket.socket(fileno=0).sendmsg([b"."], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, rights)])
"""


class Namespace:
    """A network namespace with only a loopback interface."""

    def __init__(self, bwrap: str, nsenter: str) -> None:
        """`bwrap` and `nsenter` are the absolute paths of the executables with those names."""
        self._nsenter = nsenter
        self._create = [bwrap, "--unshare-user", "--unshare-net", "--dev-bind", "/", "/"]
        self._descriptors: list[int] = []
        self.join: tuple[str, ...] = ()  # put before a command to run it in the namespace

    def create(self, families: Sequence[socket.AddressFamily]) -> list[socket.socket]:
        """Create the namespace, and return a raw TCP socket in it for each of `families`.

        Return no sockets if the system forbids raw ones. Raise `OSError` on any other failure.
        """
        try:
            prefix = [*self._create, "--cap-add", "CAP_NET_RAW", "--"]
            user, network, *others = _receive_descriptors(prefix, families, socket.SOCK_RAW)
        except OSError:
            user, network, *others = _receive_descriptors([*self._create, "--"], [], socket.SOCK_RAW)
        self._descriptors = [user, network]
        directory = f"/proc/{os.getpid()}/fd"
        namespaces = (f"--user={directory}/{user}", f"--net={directory}/{network}")
        self.join = (self._nsenter, *namespaces, "--preserve-credentials", "--")
        return [socket.socket(fileno=number) for number in others]

    def sockets(self, families: Sequence[socket.AddressFamily]) -> list[socket.socket]:
        """Return unbound TCP sockets that belong to the created namespace. Raise `OSError` on failure."""
        assert self.join
        user, network, *others = _receive_descriptors(self.join, families, socket.SOCK_STREAM)
        os.close(user)
        os.close(network)
        return [socket.socket(fileno=number) for number in others]

    def close(self) -> None:
        """Close this process's handles to the namespace, which disappears when its last process exits."""
        while self._descriptors:
            os.close(self._descriptors.pop())


def _receive_descriptors(prefix: Sequence[str], families: Sequence[int], kind: int) -> list[int]:
    """Create sockets inside a network namespace, and return their file descriptors.

    `prefix` is the start of a command line that creates or enters the namespace. The result lists the user
    namespace, then the network namespace, then one socket for each of `families`.
    """
    argv = [*prefix, *PYTHON, "-c", _SEND_DESCRIPTORS, *(f"{each:d},{kind:d}" for each in families)]
    ours, theirs = socket.socketpair()
    with ours, theirs:
        try:
            subprocess.run(  # noqa: S603 - the script is a constant
                argv,
                stdin=theirs.fileno(),
                capture_output=True,
                cwd="/",
                timeout=START_SECONDS,
                start_new_session=True,
                check=True,
            )
        except subprocess.SubprocessError as error:
            lines = (getattr(error, "stderr", None) or b"").decode(errors="replace").strip().splitlines()
            cause = lines[-1] if lines else "the process failed or timed out"
            raise OSError(f"cannot set up the sandbox's network: {cause}") from None
        if sys.platform != "linux":
            raise OSError("this sandbox needs Linux")
        numbers = array.array("i")
        expected = 2 + len(families)
        space = socket.CMSG_SPACE(expected * numbers.itemsize)
        for _, _, data in ours.recvmsg(1, space, socket.MSG_CMSG_CLOEXEC | socket.MSG_DONTWAIT)[1]:
            numbers.frombytes(data)
    if len(numbers) != expected:
        for number in numbers:
            os.close(number)
        raise OSError("cannot set up the sandbox's network: too many open files")
    return list(numbers)
