"""Tessera beside other queues, in turns: take a job of 300 bytes and finish it, each at its most durable.

    python -m benchmarks.peers [ROUNDS [NAME...]]

`make bench-peers` installs what it needs. Each has 8 and 64 clients, on the same cores as its server. The
disk's flushes for each pair show what "durable" comes to: they are few where clients share a sync, or nothing
is synced.
"""

from __future__ import annotations

import sqlite3
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from functools import cache, partial
from importlib.metadata import version
from pathlib import Path
from statistics import median

import apsw

from benchmarks import plain, postgres, postgres_peers, postgres_plain
from benchmarks.http import seen, served, wrk
from benchmarks.peers import beanstalkd, bullmq, jetstream
from benchmarks.peers.servers import JOBS, SECONDS, Measured, measured
from benchmarks.queue import disk, fill
from tessera.testing_postgres import database

CLIENTS = (8, 64)
OURS = "Tessera"
_servers = ExitStack()


def tessera(folder: Path, clients: int) -> Measured:
    """The service on SQLite, over HTTP."""
    fill(folder / "store.db", JOBS)
    with served(folder / "store.db") as service:
        return measured(lambda: seen(wrk(service, clients, SECONDS), 0).rate / 2)


def plain_sqlite(folder: Path, clients: int) -> Measured:
    """Threads on one file, without a server."""
    plain.fill(folder / "plain.db", JOBS)
    return measured(lambda: plain.threads(folder / "plain.db", SECONDS, clients) / SECONDS)


def plain_postgres(folder: Path, clients: int) -> Measured:
    """Threads with a connection each."""
    with database(_postgres()) as dsn:
        postgres_plain.fill(dsn, JOBS)
        return measured(lambda: postgres_plain.callers(dsn, SECONDS, clients) / SECONDS)


def on_postgres(name: str, folder: Path, clients: int) -> Measured:
    """A queue with its own workers."""
    return Measured(postgres_peers.measure_one(name, _postgres(), SECONDS, clients))


@cache
def _postgres() -> str:
    return _servers.enter_context(postgres.server())


def _about_postgres() -> str:
    with postgres_plain.connect(_postgres()) as connection:
        release, commits = (
            connection.execute(f"show {name}").fetchone()[0]
            for name in ("server_version", "synchronous_commit")
        )
    return f"{release.split()[0]}, synchronous_commit {commits}"


QUEUES: dict[str, tuple[Callable[[Path, int], Measured], Callable[[], str]]] = {
    OURS: (tessera, lambda: f"over HTTP, SQLite {apsw.sqlite_lib_version()}"),
    "beanstalkd": (beanstalkd.measure, beanstalkd.about),
    "JetStream": (jetstream.measure, jetstream.about),
    "BullMQ": (bullmq.measure, bullmq.about),
    "SQLite": (plain_sqlite, lambda: f"{sqlite3.sqlite_version}, WAL, synchronous full"),
    "PostgreSQL": (plain_postgres, _about_postgres),
    **{name: (partial(on_postgres, name), partial(version, name)) for name in postgres_peers.PEERS},
}


def main(rounds: str = "7", *names: str) -> None:
    """Measure in turns, then print the medians and Tessera's ratio to each."""
    if unknown := set(names) - set(QUEUES):
        sys.exit(f"not among {', '.join(QUEUES)}: {', '.join(unknown)}")
    about = {name: QUEUES[name][1]() for name in (OURS, *(names or QUEUES))}
    found: dict[tuple[str, int], list[Measured]] = defaultdict(list)
    syncs = []
    for number in range(1, int(rounds) + 1):
        print(f"round {number} of {rounds}", file=sys.stderr)
        for name in about:
            for clients in CLIENTS:
                with tempfile.TemporaryDirectory(prefix="tessera-peers-", dir=Path.cwd()) as folder:
                    syncs.append(disk(Path(folder)))
                    found[name, clients].append(QUEUES[name][0](Path(folder), clients))
    rate = {key: median(one.rate for one in some) for key, some in found.items()}
    print(f"{median(syncs):,.0f} syncs a second. Pairs a second, Tessera's by these, flushes a pair:")
    print(f"{'':14}" + "".join(f"{f'{clients} clients':>23}" for clients in CLIENTS))
    for name, settings in about.items():
        cells = (_cell(found[name, clients], rate[OURS, clients]) for clients in CLIENTS)
        print(f"{name:14}{''.join(cells)}   {settings}")
    if "beanstalkd" in about:
        ratio = rate[OURS, 64] / rate["beanstalkd", 8]
        print(f"Tessera with 64 by beanstalkd with 8: {ratio:.2f}   (at least 0.7)")


def _cell(rounds: list[Measured], ours: float) -> str:
    rate = median(one.rate for one in rounds)
    flushes = "" if rounds[0].flushes is None else f"{median(one.flushes for one in rounds):.2f}"
    return f"{rate:10,.0f}{ours / rate:7.2f}{flushes:>6}"


if __name__ == "__main__":
    with _servers:
        main(*sys.argv[1:])
