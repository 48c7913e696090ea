"""A private PostgreSQL server that a test can kill, restart, replicate and promote.

The session's server is shared by all tests, so it cannot be killed. This one syncs to disk like a production
server, because acknowledged commits must survive.
"""

from __future__ import annotations

import shutil
import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

import psutil
import psycopg

from tessera.testing.postgres import SETTINGS as DEFAULT_SETTINGS
from tessera.testing.postgres import Server, on_database
from tests.support.waiting import until

DATABASE = "tessera"
EXIT_TIMEOUT_SECONDS = 120
SETTINGS = {
    **DEFAULT_SETTINGS,
    "max_wal_senders": "4",
    "wal_keep_size": "256MB",
    "log_min_messages": "warning",
}


class Cluster(Server):
    """A PostgreSQL cluster whose socket path stays the same across restarts."""

    def kill(self) -> None:
        """Kill the server and all its backends with SIGKILL, as the out-of-memory killer would."""
        assert self.process is not None
        postmaster = psutil.Process(self.process.pid)
        family = [postmaster, *postmaster.children()]
        for process in family:
            with suppress(psutil.NoSuchProcess):
                process.kill()
        self.end(signal.SIGKILL)
        psutil.wait_procs(family[1:], EXIT_TIMEOUT_SECONDS)

    def suspend_wal_writer(self) -> None:
        """Keep asynchronous commits in memory, so that `kill` loses them as a power cut would."""
        writer = "select pid from pg_stat_activity where backend_type = 'walwriter'"
        until(lambda: self.ask(writer))
        process = psutil.Process(self.ask(writer)[0][0])
        while True:
            process.suspend()
            if self.ask(f"{writer} and wait_event_type = 'Activity'"):  # it is idle, and so holds no lock
                return
            process.resume()

    def follow(self, primary: Cluster) -> None:
        """Replace the data with a base backup of `primary` and stream from it under the name `standby`."""
        shutil.rmtree(self.data, ignore_errors=True)
        if self.user is not None:
            shutil.chown(self.folder, self.user)
        source = f"host={primary.folder} user=postgres application_name=standby"
        self.run("pg_basebackup", "-R", "-c", "fast", "--no-sync", "-d", source, "-D", str(self.data))
        self.settings = SETTINGS
        self.start()

    def promote(self) -> None:
        """Promote this standby to primary."""
        assert self.ask("select pg_promote(true, 60)") == [(True,)]

    def ask(self, statement: str) -> list[tuple[Any, ...]]:
        """Run a statement on a new connection and return its rows, if any."""
        with psycopg.connect(self.dsn, autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []


@contextmanager
def cluster() -> Iterator[tuple[Cluster, str]]:
    """Yield a running server and the DSN of an empty database on it."""
    with Cluster(settings=SETTINGS) as server:
        server.ask(f"create database {DATABASE}")
        yield server, on_database(server.dsn, DATABASE)


@contextmanager
def pair() -> Iterator[tuple[Cluster, Cluster, str]]:
    """Yield a primary, a synchronous standby, and the DSN of an empty database on the current primary."""
    with ExitStack() as stack:
        primary = Cluster(settings=SETTINGS)
        standby = Cluster(settings=SETTINGS)
        stack.callback(standby.throw_away)
        stack.enter_context(primary)
        primary.ask(f"create database {DATABASE}")
        attach_standby(standby, primary)
        hosts = f"{primary.folder},{standby.folder}"
        yield (
            primary,
            standby,
            f"postgresql://?host={hosts}&user=postgres&dbname={DATABASE}&target_session_attrs=read-write",
        )


def attach_standby(standby: Cluster, primary: Cluster) -> None:
    """Attach a synchronous standby, so that the primary acknowledges only commits that both have on disk."""
    standby.follow(primary)
    primary.ask("alter system set synchronous_standby_names = 'standby'")
    primary.ask("select pg_reload_conf()")
    until(lambda: primary.ask("select sync_state from pg_stat_replication") == [("sync",)])
