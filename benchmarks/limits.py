"""What limits cost a claim: a million ready tasks that use 10,000 accounts, each limited, against a million
that use nothing.

python -m benchmarks.limits [TASKS] [ACCOUNTS]

First a claim as a program sees it, until it is on disk. Then the work of the claim alone, with no disk
sync. The claims of each store are measured in turns, so that a slow phase of the machine meets them all. In
the third store a tenth of the accounts are full, and claims pass over their tasks.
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
from tessera.core.clock_and_chance import real_runtime
from tessera.library import Tessera
from tessera.limits.queue_limits import define_limit
from tessera.queue import briefs
from tessera.queue.define_queue import define_queue
from tessera.queue.models import Claim, DefineLimit, DefineQueue, Lease
from tessera.schedules.claim import claim
from tessera.storage.sqlite.thread_engine import DirectEngine
from tessera.storage.sqlite.writer import Job, Writer

ROUNDS, CLAIMS = 100, 10
BRIEF = '{"goal":"x"}'
ADD = """insert into tasks (task_id, queue, lane, state, priority, created_at, updated_at, uses)
  with recursive g (i) as (select 0 union all select i + 1 from g where i + 1 < ?1)
  select printf('t%08d', i), 1, 1, 0, 0, ?2 + i, ?2, iif(?3, printf('["+account:%05d"]', i % ?3), null)
  from g"""
GROUPS = """insert into task_groups (queue, lane, priority, uses, turn)
  select 1, 1, 0, uses, min(created_at) from tasks where uses is not null group by uses"""
STATES = """insert into limit_states (queue, resource, kind)
  select 1, substr(uses, 4, 13), '' from task_groups"""


def store(folder: str, name: str, tasks: int, accounts: int, full: int = 0) -> Writer:
    """A store with one queue of ready tasks that use some accounts, the first of which are `full`."""
    path = str(Path(folder) / f"{name}.db")
    engine = DirectEngine(path, real_runtime())
    engine.submit(
        define_queue, OWNER, DefineQueue(name="q", lease_seconds=3_600, heartbeat_seconds=600)
    ).result()
    if accounts:
        limit = DefineLimit(queue="q", resource="account:*", at_once=3)
        engine.submit(define_limit, OWNER, limit).result()
    engine.close()
    writer = Writer(path, real_runtime())
    execute, now = writer.execute, writer.clock.instant()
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
    """Microseconds of one claim after the other, each in a transaction of its own."""
    ask = Claim(queue="q", worker="w")
    while True:
        job = Job(claim, (OWNER, ask))
        start = time.perf_counter()
        writer.begin()
        writer.attempt([job])
        writer.commit()
        yield (time.perf_counter() - start) * 1e6
        assert isinstance(job.outcome, Lease), job.outcome


def calls(store: Tessera) -> Iterator[float]:
    """Microseconds of one claim after the other, from the call to the answer."""
    while True:
        start = time.perf_counter()
        lease = store.claim("q", "w")
        yield (time.perf_counter() - start) * 1e6
        assert lease is not None


def measured(title: str, timed: dict[str, Iterator[float]]) -> None:
    """Print what each costs, and how often what the first does."""
    for one in timed.values():
        list(islice(one, 20))  # to warm up: the first claims close the groups of what is full
    found: dict[str, list[float]] = {name: [] for name in timed}
    for _ in range(ROUNDS):
        for name, one in timed.items():
            found[name] += islice(one, CLAIMS)
    base = median(next(iter(found.values())))
    print(title)
    for name, several in found.items():
        print(f"  {name:35} {median(several):6.0f} µs  {median(several) / base:5.2f} times")


def main(tasks: int = 1_000_000, accounts: int = 10_000) -> None:
    """Build the stores, and print two tables."""
    scenes = {
        "no limits": (0, 0),
        f"{accounts:,} limited accounts": (accounts, 0),
        "the same, a tenth of them full": (accounts, accounts // 10),
    }
    with tempfile.TemporaryDirectory(prefix="tessera-limits-") as folder:
        for name, (used, full) in scenes.items():
            store(folder, name, tasks, used, full).close()
        os.sync()  # else the disk is still at work for the building
        for name in scenes:  # and has to be asked for what nobody has read yet
            with open(f"{folder}/{name}.db", "rb") as file:
                while file.read(1 << 20):
                    pass
        opened = {name: tessera.open(f"{folder}/{name}.db") for name in scenes}
        measured(
            f"One claim among {tasks:,} ready tasks:", {name: calls(one) for name, one in opened.items()}
        )
        for one in opened.values():
            one.close()
        writers = {name: Writer(f"{folder}/{name}.db", real_runtime()) for name in scenes}
        for writer in writers.values():
            writer.execute("pragma synchronous = off")
        measured("The work alone:", {name: costs(writer) for name, writer in writers.items()})
        for writer in writers.values():
            writer.close()


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
