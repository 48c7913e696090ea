"""Measure how much concurrency limits slow down a claim.

python -m benchmarks.limits [TASKS] [ACCOUNTS]

A million ready tasks that use 10,000 limited accounts are compared with a million tasks without limits. In a
third store, a tenth of the accounts are at their limit, so claims must skip their tasks. Claims are timed end
to end, and then without the disk sync. Measurements are interleaved so that machine noise affects all stores
equally.
"""

from __future__ import annotations

import os
import sys
import tempfile
import time
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from statistics import median

import tessera
from tessera.access.grants import OWNER
from tessera.core.runtime import real_runtime
from tessera.library import Tessera
from tessera.queue.claim import claim
from tessera.queue.define_queue import define_queue
from tessera.queue.limits.queue_limits import define_limit
from tessera.queue.models import Claim, DefineLimit, DefineQueue, Lease
from tessera.queue.state import briefs
from tessera.storage.sqlite.thread_engine import DirectEngine
from tessera.storage.sqlite.writer import Job, Writer

ROUNDS = 100
CLAIMS = 10
BRIEF = '{"goal":"x"}'
ADD = """insert into tasks (task_id, queue, lane, state, priority, created_at, updated_at, uses)
  with recursive g (i) as (select 0 union all select i + 1 from g where i + 1 < ?1)
  select printf('t%08d', i), 1, 1, 0, 0, ?2 + i, ?2, iif(?3, printf('["+account:%05d"]', i % ?3), null)
  from g"""
GROUPS = """insert into task_groups (queue, lane, priority, uses, turn)
  select 1, 1, 0, uses, min(created_at) from tasks where uses is not null group by uses"""
STATES = """insert into limit_states (queue, resource, kind)
  select 1, substr(uses, 4, 13), '' from task_groups"""


def store(directory: str, name: str, tasks: int, accounts: int, full: int = 0) -> Writer:
    """Create a store of ready tasks spread over `accounts`, of which the first `full` are at their limit."""
    path = str(Path(directory) / f"{name}.db")
    engine = DirectEngine(path, real_runtime())
    engine.submit(
        define_queue, OWNER, DefineQueue(name="q", lease_seconds=3_600, heartbeat_seconds=600)
    ).result()
    if accounts:
        limit = DefineLimit(queue="q", resource="account:*", at_once=3)
        engine.submit(define_limit, OWNER, limit).result()
    engine.close()
    writer = Writer(path, real_runtime())
    execute = writer.execute
    now = writer.clock.instant()
    execute("pragma synchronous = off")
    execute("begin")
    execute("insert into lanes values (1, 1, 'k', 0)")
    execute(ADD, (tasks, now - 2 * tasks, accounts))
    execute(GROUPS)
    execute(STATES)
    execute("update limit_states set leased = 3 where resource < printf('account:%05d', ?)", (full,))
    execute(
        "insert into briefs (serial, sha256, brief) select serial, ?, ? from tasks",
        (briefs.digest(BRIEF), BRIEF),
    )
    execute("update counts set ready = ?", (tasks,))
    execute("commit")
    execute("analyze")
    execute("pragma wal_checkpoint(truncate)").fetchall()
    return writer


def costs(writer: Writer) -> Iterator[float]:
    """Yield the microseconds of successive claims, each in its own transaction."""
    request = Claim(queue="q", worker="w")
    while True:
        job = Job(claim, (OWNER, request))
        start = time.perf_counter()
        writer.begin()
        writer.attempt([job])
        writer.commit()
        yield (time.perf_counter() - start) * 1e6
        assert isinstance(job.outcome, Lease), job.outcome


def calls(store: Tessera) -> Iterator[float]:
    """Yield the end-to-end microseconds of successive claims through the library."""
    while True:
        start = time.perf_counter()
        lease = store.claim("q", "w")
        yield (time.perf_counter() - start) * 1e6
        assert lease is not None


def compare(title: str, timed: dict[str, Iterator[float]]) -> None:
    """Print each store's median claim time and its ratio to the first store's."""
    for samples in timed.values():
        list(islice(samples, 20))  # warm up: the first claims close the groups of full accounts
    found: dict[str, list[float]] = {name: [] for name in timed}
    for _ in range(ROUNDS):
        for name, samples in timed.items():
            found[name] += islice(samples, CLAIMS)
    base = median(next(iter(found.values())))
    print(title)
    for name, times in found.items():
        print(f"  {name:35} {median(times):6.0f} µs  {median(times) / base:5.2f} times")


def main(tasks: int = 1_000_000, accounts: int = 10_000) -> None:
    """Build the stores, and print two tables."""
    scenarios = {
        "no limits": (0, 0),
        f"{accounts:,} limited accounts": (accounts, 0),
        "limited accounts, a tenth full": (accounts, accounts // 10),
    }
    with tempfile.TemporaryDirectory(prefix="tessera-limits-") as directory:
        for name, (used, full) in scenarios.items():
            store(directory, name, tasks, used, full).close()
        os.sync()  # flush the writes from building the stores
        for name in scenarios:  # load the files into the page cache
            with open(f"{directory}/{name}.db", "rb") as file:
                while file.read(1 << 20):
                    pass
        opened = {name: tessera.open(f"{directory}/{name}.db") for name in scenarios}
        compare(
            f"One claim among {tasks:,} ready tasks:",
            {name: calls(tessera_store) for name, tessera_store in opened.items()},
        )
        for tessera_store in opened.values():
            tessera_store.close()
        writers = {name: Writer(f"{directory}/{name}.db", real_runtime()) for name in scenarios}
        for writer in writers.values():
            writer.execute("pragma synchronous = off")
        compare("Without the disk sync:", {name: costs(writer) for name, writer in writers.items()})
        for writer in writers.values():
            writer.close()


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
