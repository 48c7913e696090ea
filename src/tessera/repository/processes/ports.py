"""Lease a block of TCP ports to each worktree, so that concurrent servers and tests do not collide.

Each port lease is a file in the worktree's git directory, so it disappears with the worktree even after a
crash. To find the ports that other repositories have leased, Tessera keeps a symbolic link to every lease
file in one shared directory.
"""

from __future__ import annotations

import errno
import socket
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.repository.git.state_directory import state_home
from tessera.repository.git.worktree import Worktree

# Above the default ports of most servers, and below the ports that systems assign to outgoing connections.
PORTS: Final = range(20_000, 32_768)
_EPHEMERAL_RANGE: Final = Path("/proc/sys/net/ipv4/ip_local_port_range")
_LEASE: Final = "tessera-ports"
_ADDRESSES: Final = (
    (socket.AF_INET, "127.0.0.1"),
    (socket.AF_INET6, "::1"),
)


def lease_ports(worktree: Worktree, count: int) -> None:
    """Reserve `count` consecutive free TCP ports for a worktree. Raise `OSError` on failure.

    Do nothing if the worktree already has exactly that many ports reserved.
    """
    if len(_read(worktree.git_dir / _LEASE)) == count:
        return
    release_ports(worktree)
    if count == 0:
        return
    directory = state_home() / "ports"
    directory.mkdir(parents=True, exist_ok=True)
    with locked(directory.with_suffix(".lock")):
        block = _free_block(count, _leased(directory), seed=zlib.crc32(bytes(worktree.path)))
        (directory / str(block.start)).symlink_to(worktree.git_dir / _LEASE)
        write_atomically(worktree.git_dir / _LEASE, b"%d %d" % (block.start, block.stop), sync=False)


def release_ports(worktree: Worktree) -> None:
    """Free the TCP ports that are reserved for a worktree, if any."""
    (worktree.git_dir / _LEASE).unlink(missing_ok=True)


def port_variables(worktree: Worktree) -> dict[str, str]:
    """Return `TESSERA_PORT_COUNT`, and each port as `TESSERA_PORT_0`, `TESSERA_PORT_1` and so on."""
    block = _read(worktree.git_dir / _LEASE)
    env = {f"TESSERA_PORT_{index}": str(port) for index, port in enumerate(block)}
    return env | {"TESSERA_PORT_COUNT": str(len(block))}


def _read(file: Path) -> range:
    try:
        start, stop = map(int, file.read_text().split())
    except (OSError, ValueError):
        return range(0)
    return range(start, stop)


def _leased(directory: Path) -> set[int]:
    """Return the TCP ports that are reserved for any worktree.

    `directory` has a symbolic link to each worktree's reservation file. Stale links are deleted.
    """
    ports: set[int] = set()
    for link in directory.iterdir():
        block = _read(link)
        if block and link.name == str(block.start):
            ports.update(block)
        else:
            link.unlink()
    return ports


def _free_block(count: int, leased: set[int], seed: int) -> range:
    """Return `count` consecutive TCP ports that are neither reserved (`leased`) nor in use.

    Other users' reservations are not visible, so `seed` varies where the search starts. That makes it
    unlikely that two users pick the same ports.
    """
    usable = _usable_ports()
    starts = range(usable.start, usable.stop - count + 1, count)
    for index in range(len(starts)):
        start = starts[(seed + index) % len(starts)]
        block = range(start, start + count)
        if leased.isdisjoint(block) and all(map(_is_free, block)):
            return block
    raise OSError(
        f"no block of {count} ports between {usable.start} and {usable.stop - 1} is free:"
        " lower `ports` in the [workspace] section"
    )


def _usable_ports() -> range:
    """Return the range of ports to lease from: `PORTS`, cut off where the ephemeral ports begin.

    If that would leave less than a quarter of `PORTS`, return all of `PORTS`.
    """
    below = range(PORTS.start, min(PORTS.stop, _read(_EPHEMERAL_RANGE).start))
    return below if len(below) >= len(PORTS) // 4 else PORTS


def _is_free(port: int) -> bool:
    for family, address in _ADDRESSES:
        with suppress(OSError), socket.socket(family) as probe:  # the system may lack IPv6
            try:
                probe.bind((address, port))
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    return False
    return True
