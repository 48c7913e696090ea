"""Measure record writes: compare-and-set throughput, and put latency as the store grows.

    python -m benchmarks.store [ROUNDS] [KEYS]

The throughput baseline is two bare SQLite statements in a synced transaction, with no event log or API key
check. Measurements are interleaved, and ratios compare medians. The latency covers a whole transaction except
the disk sync, which does not depend on the store's size.
"""

from __future__ import annotations

import asyncio
import random
import sqlite3
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import median

import tessera
from benchmarks import plain
from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.core.runtime import real_runtime
from tessera.data.records.models import PutRecord, RecordVersion
from tessera.data.records.records import put_record
from tessera.models import Raw
from tessera.storage.sqlite.loop_engine import LoopEngine
from tessera.storage.sqlite.writer import Job, Writer

SECONDS = 1.0
CALLERS = 16
VALUE = {"n": 1, "note": "x" * 300}
TEXT = '{"n":1,"note":"' + "x" * 300 + '"}'
RAW = Raw(TEXT.encode())
PUT = OPERATIONS["put_record"].run()
SIZES = (1_000, 1_000_000)
PUTS = 1_000

SCHEMA = """
create table heads (store text, key text, version integer, primary key (store, key)) without rowid;
create table versions (store text, key text, version integer, value text, created_at integer,
                       primary key (store, key, version)) without rowid;
insert into heads values ('s', 'k', 0);
"""
ADD_VERSIONS = """insert into records (store, key, version, value, created_at)
  with recursive g (i) as (select 0 union all select i + 1 from g where i + 1 < ?1)
  select 's', printf('key-%08d', i), 1, ?2, 0 from g where i % 3 = ?3"""
ADD_HEADS = """insert into record_heads (store, key, version)
  with recursive g (i) as (select 0 union all select i + 1 from g where i + 1 < ?1)
  select 's', printf('key-%08d', i), 1 from g where i % 3 = ?2"""


def plain_loop(path: Path) -> int:
    """Run the two-statement baseline on one connection and return the number of writes."""
    connection = plain.connect(path, "full")
    connection.executescript(SCHEMA)
    done = 0
    end = time.perf_counter() + SECONDS
    while time.perf_counter() < end:
        _plain_put(connection, done)
        done += 1
    connection.close()
    return done


def _plain_put(connection: sqlite3.Connection, version: int) -> None:
    connection.execute("begin immediate")
    changed = connection.execute(
        "update heads set version = version + 1 where store = 's' and key = 'k' and version = ?", (version,)
    )
    assert changed.rowcount == 1
    connection.execute("insert into versions values ('s', 'k', ?, ?, 0)", (version + 1, TEXT))
    connection.execute("commit")


async def _on_loop(path: Path) -> int:
    engine = LoopEngine(str(path), real_runtime(), asyncio.get_running_loop())
    end = time.perf_counter() + SECONDS
    done = 0

    async def call(key: str) -> None:
        nonlocal done
        version = None
        while time.perf_counter() < end:
            request = PutRecord(store="s", key=key, value=RAW, expected_version=version)
            written = await engine.submit(PUT, OWNER, request)
            assert isinstance(written, RecordVersion)
            version = written.version
            done += 1

    await asyncio.gather(*(call(f"k{n}") for n in range(CALLERS)))
    engine.close()
    return done


def on_loop(path: Path) -> int:
    """Return the writes made by 16 coroutines on one event loop, each with its own record."""
    return asyncio.run(_on_loop(path))


def threads(path: Path) -> int:
    """Return the writes made by 16 threads that share one open store, each with its own record."""
    done = [0] * CALLERS
    with tessera.open(str(path)) as store:
        end = time.perf_counter() + SECONDS

        def work(index: int) -> None:
            version = None
            while time.perf_counter() < end:
                version = store.put_record("s", f"k{index}", VALUE, version).version
                done[index] += 1

        workers = [threading.Thread(target=work, args=(index,)) for index in range(CALLERS)]
        for worker in workers:
            worker.start()
        for worker in workers:
            worker.join()
    return sum(done)


def single_caller(path: Path) -> int:
    """Return the writes made by one library caller to one record."""
    with tessera.open(str(path)) as store:
        done = 0
        end = time.perf_counter() + SECONDS
        while time.perf_counter() < end:
            store.put_record("s", "k", VALUE, done or None)
            done += 1
    return done


def batched(path: Path) -> int:
    """Return the writes made by one library caller in batches of 100."""
    with tessera.open(str(path)) as store:
        turn = 0
        end = time.perf_counter() + SECONDS
        while time.perf_counter() < end:
            expected = turn or None
            store.put_records(
                [dict(store="s", key=f"k{n}", value=VALUE, expected_version=expected) for n in range(100)]
            )
            turn += 1
    return 100 * turn


SCENARIOS: dict[str, Callable[[Path], int]] = {
    "plain loop, two statements": plain_loop,
    "16 callers on an event loop": on_loop,
    "16 threads of the library": threads,
    "the library, one caller": single_caller,
    "the library, batches of 100": batched,
}


def rates(directory: Path, rounds: int) -> None:
    """Print the compare-and-set rate of each scenario."""
    measured: dict[str, list[float]] = defaultdict(list)
    for number in range(rounds):
        for place, (name, scenario) in enumerate(SCENARIOS.items()):
            measured[name].append(scenario(directory / f"{number}-{place}.db") / SECONDS)
    base = median(measured["plain loop, two statements"])
    sys.stdout.write("durable compare-and-set writes per second\n")
    for name, found in measured.items():
        sys.stdout.write(f"  {name:32} {median(found):9,.0f}   {median(found) / base:5.2f} x\n")


def create_store(path: Path, keys: int) -> Writer:
    """Create a store with `keys` records.

    They are inserted in three passes, so that pages are about as full as after inserts in random order.
    """
    writer = Writer(str(path), real_runtime())
    writer.execute("pragma synchronous = off")
    writer.execute("begin")
    for part in range(3):
        writer.execute(ADD_VERSIONS, (keys, TEXT, part))
        writer.execute(ADD_HEADS, (keys, part))
    writer.execute("commit")
    writer.execute("pragma wal_checkpoint(truncate)").fetchall()
    return writer


def puts(writer: Writer, keys: int, *, new: bool) -> Iterator[float]:
    """Yield the microseconds of successive puts to random keys, each in its own transaction."""
    rng = random.Random(7)
    for number in rng.sample(range(keys), PUTS):
        key = f"key-{number:08d}" + ("-new" if new else "")
        request = PutRecord(store="s", key=key, value=RAW, expected_version=None if new else 1)
        job = Job(put_record, (OWNER, request))
        start = time.perf_counter()
        writer.begin()
        writer.attempt([job])
        writer.commit()
        yield (time.perf_counter() - start) * 1e6
        assert isinstance(job.outcome, RecordVersion)


def growth(directory: Path, sizes: tuple[int, ...]) -> None:
    """Print the put latency for stores of the given sizes."""
    writers = {keys: create_store(directory / f"grown-{keys}.db", keys) for keys in sizes}
    for new in (False, True):
        samplers = {keys: puts(writer, keys, new=new) for keys, writer in writers.items()}
        measured: dict[int, list[float]] = {keys: [] for keys in sizes}
        for _ in range(PUTS):
            for keys, sampler in samplers.items():
                measured[keys].append(next(sampler))
        base = median(measured[sizes[0]])
        sys.stdout.write(f"put_record, {'a new key' if new else 'the next version of a key'}\n")
        for keys, times in measured.items():
            sys.stdout.write(
                f"  {keys:>12,} keys   median {median(times):7.1f} us   {median(times) / base:5.2f} x\n"
            )
    for writer in writers.values():
        writer.close()


def main(rounds: int = 5, keys: int = SIZES[-1]) -> None:
    """Run both benchmarks."""
    with tempfile.TemporaryDirectory(prefix="tessera-records-") as directory:
        rates(Path(directory), rounds)
        growth(Path(directory), (SIZES[0], keys))


if __name__ == "__main__":
    main(*(int(argument) for argument in sys.argv[1:3]))
