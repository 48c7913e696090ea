"""The service's limit on open files, of which each connection uses one.

The usual soft limit is 1,024 on Linux and 256 on macOS. At that limit, the event loop closes new connections
without reporting an error. So the service raises the limit, and checks for itself whether it was reached.

The low default protects programs that call `select`, which fails on descriptors above 1,023. The service does
not call it, and starts no program that would inherit the limit.
"""

from __future__ import annotations

import errno
import os
import resource
from typing import Final

from tessera.core.limits import SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime

log = get_logger("tessera.service")
WANTED_FILES: Final = 65_536
WARNING_INTERVAL_SECONDS: Final = 60


def raise_open_files_limit() -> None:
    """Raise the soft limit on open files towards `WANTED_FILES`, as far as the system allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return
    wanted = WANTED_FILES if hard == resource.RLIM_INFINITY else min(WANTED_FILES, hard)
    while wanted > soft:
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
        except (ValueError, OSError):  # macOS has a further maximum, which the hard limit does not show
            wanted //= 2
        else:
            return


class OpenFilesMonitor:
    """Logs a warning, at most once a minute, while the process cannot open another file."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._quiet_until_us = runtime.elapsed_us()

    async def poll(self) -> None:
        """Call `check` from a timer."""
        self.check()

    def check(self) -> None:
        """Try to open a file, and warn if no descriptor is free."""
        now_us = self._runtime.elapsed_us()
        if now_us < self._quiet_until_us:
            return
        if shortage := _file_shortage():
            self._quiet_until_us = now_us + WARNING_INTERVAL_SECONDS * SECOND_US
            log.warning("out of file descriptors, so new connections are dropped: %s", shortage)


def _file_shortage() -> str | None:
    """Return the limit that prevents opening a file and how to raise it, or None."""
    try:
        os.close(os.open(os.devnull, os.O_RDONLY))
    except OSError as error:
        if error.errno == errno.EMFILE:
            limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
            return (
                f"the service has reached its limit of {limit:,} open files; "
                "raise it with `ulimit -n` or systemd's `LimitNOFILE`, and restart the service"
            )
        if error.errno == errno.ENFILE:
            return "the system has reached its limit on open files; raise `fs.file-max` or `kern.maxfiles`"
    return None
