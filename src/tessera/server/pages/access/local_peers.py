"""Find out which user of this machine has opened a connection. Only Linux reports that."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path


def peer_uids(client_port: int, server_port: int) -> frozenset[int]:
    """Return the user ids that own a local TCP connection from `client_port` to `server_port`.

    The set is empty if the client is on another machine.
    """
    client = f":{client_port:04X}"
    server = f":{server_port:04X}"
    found: set[int] = set()
    for table in ("tcp", "tcp6"):
        with suppress(OSError):
            rows = map(str.split, Path("/proc/net", table).read_text().splitlines())
            found.update(int(row[7]) for row in rows if row[1].endswith(client) and row[2].endswith(server))
    return frozenset(found)
