"""Compare Tessera with other queues at claiming and finishing 300-byte jobs, at maximum durability.

    python -m benchmarks.peers [ROUNDS [NAME...]]

`make bench-peers` installs the dependencies. Each queue runs with 8 and with 64 clients, which share the
server's cores. A pair is one claim and its completion. Few disk flushes per pair mean that clients share
syncs, or that nothing is synced.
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
from benchmarks.http import read_results, served, wrk
from benchmarks.peers import beanstalkd, bullmq, jetstream
from benchmarks.peers.servers import JOBS, SECONDS, Measured, measured
from benchmarks.queue import disk, fill
from tessera.testing_postgres import database

CLIENTS = (8, 64)
OURS = "Tessera"
_servers = ExitStack()


def tessera(directory: Path, clients: int) -> Measured:
    """Measure Tessera's service on SQLite over HTTP."""
    fill(directory / "store.db", JOBS)
    with served(directory / "store.db") as service:
        return measured(lambda: read_results(wrk(service, clients, SECONDS), 0).rate / 2)


def plain_sqlite(directory: Path, clients: int) -> Measured:
    """Measure the plain SQLite baseline, with threads on one file and no server."""
    plain.fill(directory / "plain.db", JOBS)
    return measured(lambda: plain.threads(directory / "plain.db", SECONDS, clients) / SECONDS)


def plain_postgres(directory: Path, clients: int) -> Measured:
    """Measure the plain PostgreSQL baseline, with one connection per thread."""
    with database(_postgres()) as dsn:
        postgres_plain.fill(dsn, JOBS)
        return measured(lambda: postgres_plain.callers(dsn, SECONDS, clients) / SECONDS)


def on_postgres(name: str, directory: Path, clients: int) -> Measured:
    """Measure a PostgreSQL queue library using its own workers."""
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
    """Run the rounds, then print the medians and Tessera's ratio to each queue."""
    if unknown := set(names) - set(QUEUES):
        sys.exit(f"unknown queue {', '.join(unknown)}: choose from {', '.join(QUEUES)}")
    about = {name: QUEUES[name][1]() for name in (OURS, *(names or QUEUES))}
    found: dict[tuple[str, int], list[Measured]] = defaultdict(list)
    syncs = []
    for number in range(1, int(rounds) + 1):
        print(f"round {number} of {rounds}", file=sys.stderr)
        for name in about:
            for clients in CLIENTS:
                with tempfile.TemporaryDirectory(prefix="tessera-peers-", dir=Path.cwd()) as directory:
                    syncs.append(disk(Path(directory)))
                    found[name, clients].append(QUEUES[name][0](Path(directory), clients))
    rate = {key: median(result.rate for result in results) for key, results in found.items()}
    print(f"{median(syncs):,.0f} syncs/s. Columns: pairs/s, Tessera / this queue, flushes per pair")
    print(f"{'':14}" + "".join(f"{f'{clients} clients':>23}" for clients in CLIENTS))
    for name, settings in about.items():
        cells = (_cell(found[name, clients], rate[OURS, clients]) for clients in CLIENTS)
        print(f"{name:14}{''.join(cells)}   {settings}")
    if "beanstalkd" in about:
        ratio = rate[OURS, 64] / rate["beanstalkd", 8]
        print(f"Tessera with 64 clients / beanstalkd with 8: {ratio:.2f}   (goal: at least 0.7)")


def _cell(rounds: list[Measured], ours: float) -> str:
    rate = median(result.rate for result in rounds)
    flushes = "" if rounds[0].flushes is None else f"{median(result.flushes for result in rounds):.2f}"
    return f"{rate:10,.0f}{ours / rate:7.2f}{flushes:>6}"


if __name__ == "__main__":
    with _servers:
        main(*sys.argv[1:])
