"""Notice the connections that a sandbox's private `localhost` refuses, but the user's machine would accept.

Tessera cannot listen on those ports in the sandbox, because tests must be free to. So it watches the
kernel's replies to connection attempts, through raw sockets in the sandbox's network namespace.
"""

from __future__ import annotations

import ctypes
import re
import socket
import struct
import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import psutil

_SO_ATTACH_FILTER: Final = 26
_HEADER_BYTES: Final = {socket.AF_INET: 20, socket.AF_INET6: 0}  # before the TCP header
_FLAGS_OFFSET: Final = 13
_ACCEPTED: Final = 0x12  # SYN and ACK
_REFUSED: Final = 0x14  # RST and ACK
_PACKET_BYTES: Final = 64
_LOCAL_PORT: Final = re.compile(r"(?:localhost|127\.0\.0\.1|::1)\W{1,6}(?:port\W)?(\d{1,5})\b")
_ON_LOOPBACK: Final = ("127.0.0.1", "::1", "0.0.0.0", "::", "::ffff:127.0.0.1")  # noqa: S104


class RefusedPorts:
    """The ports of one network namespace on which connections were refused. Thread-safe."""

    def __init__(self, watchers: Sequence[socket.socket]) -> None:
        """Take over the raw TCP sockets `watchers`. There are none if the system forbids them."""
        self._watchers = watchers
        self._refused: set[int] = set()
        self._served: set[int] = set()  # by the sandbox itself, such as a test server after it has started
        self._lock = threading.Lock()
        for watcher in watchers:
            watcher.setblocking(False)
            _receive_only_replies(watcher)

    def read(self) -> None:
        """Process the packets that have arrived."""
        with self._lock:
            for watcher in self._watchers:
                with suppress(OSError):
                    while packet := watcher.recv(_PACKET_BYTES):
                        self._note(packet[_HEADER_BYTES[watcher.family] :])

    def take(self, output: str) -> list[int]:
        """Return and forget the refused ports on which this machine listens.

        Without raw sockets, rely on the ports that a failed command's `output` names.
        """
        self.read()
        with self._lock:
            ports = self._refused - self._served
            self._refused = set()
        if not self._watchers and "refused" in output.lower():
            ports = set(map(int, _LOCAL_PORT.findall(output)))
        return sorted(ports and ports & _listening_ports())

    def close(self) -> None:
        """Close the raw sockets."""
        for watcher in self._watchers:
            watcher.close()

    def _note(self, header: bytes) -> None:
        with suppress(struct.error):  # a packet from before the filter was attached
            port, sequence, flags = struct.unpack_from("!H2xI5xB", header)
            if flags == _REFUSED and not sequence:
                self._refused.add(port)
            elif flags & _ACCEPTED == _ACCEPTED:
                self._served.add(port)


def _receive_only_replies(watcher: socket.socket) -> None:
    """Make the kernel drop the packets that neither accept nor reset a connection, with a BPF program."""
    instructions = (
        (0x30, 0, 0, _HEADER_BYTES[watcher.family] + _FLAGS_OFFSET),  # load the flags
        (0x45, 0, 1, 0x06),  # skip the next instruction unless SYN or RST is set
        (0x06, 0, 0, _PACKET_BYTES),  # keep the packet
        (0x06, 0, 0, 0),  # drop it
    )
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *each) for each in instructions))
    reference = struct.pack("HP", len(instructions), ctypes.addressof(program))
    with suppress(OSError):  # it only saves time
        watcher.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, reference)


def _listening_ports() -> set[int]:
    with suppress(psutil.Error, OSError):
        servers = (each for each in psutil.net_connections("tcp") if each.status == psutil.CONN_LISTEN)
        return {each.laddr.port for each in servers if each.laddr and each.laddr.ip in _ON_LOOPBACK}
    return set()
