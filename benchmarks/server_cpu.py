"""The CPU time of a PostgreSQL server on this machine."""

from __future__ import annotations

from contextlib import suppress

import psutil
import psycopg


class ServerCpu:
    """A stopwatch for all the processes of the server at `dsn`, including those that end meanwhile."""

    def __init__(self, dsn: str) -> None:
        with psycopg.connect(dsn) as connection:
            self._postmaster = psutil.Process(connection.info.backend_pid).parent()
        self._start = self._seconds()

    def milliseconds(self) -> float:
        """Return the CPU time since this stopwatch was created."""
        return (self._seconds() - self._start) * 1_000

    def _seconds(self) -> float:
        seconds = 0.0
        for process in (self._postmaster, *self._postmaster.children()):
            with suppress(psutil.NoSuchProcess):
                times = process.cpu_times()
                seconds += times.user + times.system + times.children_user + times.children_system
        return seconds
