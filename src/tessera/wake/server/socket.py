"""The Unix socket on which the wake service, which prompts running agents, accepts requests.

The socket has mode 0600 from its creation, and accepts only the same user's processes. The service either
creates it, or inherits it from systemd (socket activation).
"""

from __future__ import annotations

import errno
import os
import socket
import stat
import struct
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from tessera.core.system.file_lock import locked
from tessera.wake.errors import Busy, Forbidden, InvalidRequest
from tessera.wake.limits import CONNECTIONS_MAX
from tessera.wake.paths import LOCK, SOCKET, check_length, make_private

_LISTEN_FDS_START = 3  # First descriptor of socket activation. See sd_listen_fds(3).


@dataclass(frozen=True, slots=True)
class Listener:
    """A listening Unix socket. `inode` identifies its file, in case `path` is later replaced."""

    socket: socket.socket
    path: Path
    inode: int

    def replaced(self) -> bool:
        """Return True if the socket's path was removed or now refers to a different file."""
        try:
            return self.path.lstat().st_ino != self.inode
        except OSError:
            return True


@contextmanager
def listen(directory: Path) -> Iterator[Listener]:
    """Lock the directory and listen on its socket.

    Fails if another service holds the lock, the socket's path is too long, or something other than a socket
    is at that path. Whatever is at the path is then left untouched.

    A socket that belongs to a service manager is never removed or replaced. The manager keeps listening on it
    to start the service again, and does not recreate the file.
    """
    check_length(directory / SOCKET)
    make_private(directory)
    with locked(directory / LOCK, mode=0o600, busy=Busy(f"another wake service holds {directory / LOCK}")):
        inherited = _activated_socket()
        listener = inherited or _bind(directory)
        try:
            yield listener
        finally:
            listener.socket.close()
            if inherited is None and not listener.replaced():
                listener.path.unlink(missing_ok=True)


def _activated_socket() -> Listener | None:
    """Return the socket passed in by socket activation, or None."""
    if os.environ.get("LISTEN_PID") != str(os.getpid()) or os.environ.get("LISTEN_FDS", "0") == "0":
        return None
    inherited = socket.socket(fileno=_LISTEN_FDS_START)
    os.set_inheritable(_LISTEN_FDS_START, False)
    try:
        path = _file_of(inherited)
    except InvalidRequest:
        inherited.close()
        raise
    return Listener(inherited, path, path.lstat().st_ino)


def _file_of(inherited: socket.socket) -> Path:
    """Return the file of an inherited socket. Raises `InvalidRequest` if clients have none to connect to."""
    address = inherited.getsockname()
    if inherited.family != socket.AF_UNIX or not isinstance(address, str):  # an abstract address is bytes
        raise InvalidRequest(
            "socket activation must provide a Unix socket: set the socket unit's ListenStream to a file path"
        )
    if not os.path.lexists(address):
        raise InvalidRequest(
            f"the socket {address} was deleted: recreate it with "
            "`systemctl --user restart tessera-wake.socket`"
        )
    return Path(address)


def _is_listening(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)
        return probe.connect_ex(str(path)) in (0, errno.EAGAIN)  # EAGAIN: its backlog is full


def _bind(directory: Path) -> Listener:
    """Create the listening socket under a temporary name, and then rename it to its final path.

    A client that sees the final path can therefore always connect.
    """
    path = directory / SOCKET
    with suppress(FileNotFoundError):
        if not stat.S_ISSOCK(path.lstat().st_mode):
            raise InvalidRequest(f"{path} is not a socket: remove it if it is not needed")
    if _is_listening(path):
        raise Busy(
            f"another process listens on {path}. If that is systemd, it starts the wake service when needed. "
            "To run the service yourself, first run `systemctl --user stop tessera-wake.socket`"
        )
    temporary = directory / ".next"
    temporary.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    previous_umask = os.umask(0o177)
    try:
        listener.bind(str(temporary))
    finally:
        os.umask(previous_umask)
    listener.listen(2 * CONNECTIONS_MAX)
    os.rename(temporary, path)
    return Listener(listener, path, path.lstat().st_ino)


def peer_check() -> str:
    """Return the name of this platform's way to check which user connected to a Unix socket."""
    if hasattr(socket, "SO_PEERCRED"):
        return "so_peercred"
    return "local_peercred" if sys.platform == "darwin" else "directory"


def check_peer(peer: socket.socket) -> None:
    """Raise `Forbidden` if the process at the other end of a Unix socket runs as another user.

    Does nothing on platforms that cannot report that user. Only file permissions protect the socket there.
    """
    uid: int | None = None
    if sys.platform != "darwin" and peer_check() == "so_peercred":
        # The 12 bytes are a `struct ucred`: pid, uid and gid.
        uid = struct.unpack("3i", peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[1]
    elif peer_check() == "local_peercred":
        # 0 is SOL_LOCAL and 1 is LOCAL_PEERCRED. The 76 bytes are a `struct xucred`: version, uid and groups.
        uid = struct.unpack_from("=II", peer.getsockopt(0, 1, 76))[1]
    if uid is not None and uid != os.geteuid():
        raise Forbidden("the socket's peer runs as a different user")
