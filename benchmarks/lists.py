"""Measure how paginated lists and the service's metrics scale with the size of the store.

    python -m benchmarks.lists [TASKS]

Prints each query's median time on a store with TASKS finished tasks and records (default: 1,000,000), and the
ratio to a store with 10,000. A ratio near 1 means that the cost is independent of size.
"""

from __future__ import annotations

import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import tessera
from tessera.core.runtime import real_runtime
from tessera.maintenance import health
from tessera.queue.state import briefs
from tessera.storage.sqlite.writer import Writer

BASE = 10_000
ROUNDS = 15
BRIEF = '{"goal":"x"}'
NUMBERS = "with recursive g (i) as (select 1 union all select i + 1 from g where i < ?1)"


def store(path: str, size: int) -> tessera.Tessera:
    """Create a store with `size` finished tasks, records and objects.

    Ten of the tasks are dead and have a rare kind. Every task has a note and a question. All belong to
    one tenant, and each user has 200, spread over the whole store.
    """
    with tessera.open(path) as store:
        store.define_queue("q")
        store.define_queue("small")
        store.define_bucket("b")
        store.put_object("b", "x", b"x")
        store.put_record("s", "x", 1)
    writer = Writer(path, real_runtime())
    execute = writer.execute
    now = writer.clock.instant()
    execute("pragma synchronous = off")
    execute("begin")
    execute("insert into lanes values (1, 1, 'common', 0), (2, 2, 'rare', 0)")
    execute(
        f"{NUMBERS} insert into tasks (task_id, queue, lane, state, priority, created_at, updated_at) "
        "select 't' || printf('%08d', i), 1 + (i > ?3), 1 + (i > ?3), 3 + (i > ?3), 0, ?2, ?2 from g",
        (size, now, size - 10),
    )
    execute("update tasks set labels = 'tenant=acme,user=' || (serial % ?)", (size // 200,))
    for label in ("'tenant=acme'", "substr(labels, length('tenant=acme,') + 1)"):
        execute(f"insert into task_labels select serial, {label}, lane, state from tasks")
    execute(
        "insert into briefs (serial, sha256, brief) select serial, ?, ? from tasks",
        (briefs.digest(BRIEF), BRIEF),
    )
    execute(
        "insert into notes (note_id, queue, serial, text, created_at) "
        "select 'n' || serial, queue, serial, 'x', ? from tasks",
        (now,),
    )
    execute(
        "insert into questions (question_id, serial, queue, fencing_token, text, asked_at, answered_at) "
        "select 'q' || serial, serial, queue, 1, 'x', ?1, iif(queue = 1, ?1, null) from tasks",
        (now,),
    )
    execute(f"{NUMBERS} insert into records select 's', printf('%08d', i), 1, '1', ?2 from g", (size, now))
    execute(f"{NUMBERS} insert into record_heads select 's', printf('%08d', i), 1 from g", (size,))
    execute(
        f"{NUMBERS} insert into objects select 1, printf('%08d', i), 1, o.sha256, o.size, o.content_type, ?2 "
        "from g, objects o where o.key = 'x'",
        (size, now),
    )
    execute(f"{NUMBERS} insert into object_heads select 1, printf('%08d', i), 1 from g", (size,))
    execute("commit")
    execute("pragma wal_checkpoint(truncate)").fetchall()
    writer.close()
    return tessera.open(path)


def queries(store: Any, size: int) -> dict[str, Callable[[], Any]]:
    """Return the queries to measure, keyed by label."""
    late = f"{size - 50:08d}"
    tenant = {"tenant": "acme"}
    user = {"user": "0"}
    return {
        "records, first page": lambda: store.list_records("s", limit=20),
        "records, near the end": lambda: store.list_records("s", limit=20, after=late),
        "objects, near the end": lambda: store.list_objects("b", limit=20, after=late),
        "tasks, first page": lambda: store.tasks(limit=20),
        "tasks of a rare state": lambda: store.tasks(state="dead", limit=20),
        "tasks of an unused state": lambda: store.tasks(state="cancelled", limit=20),
        "tasks of a rare kind": lambda: store.tasks(kind="rare", limit=20),
        "tasks of an unused kind": lambda: store.tasks(kind="none", limit=20),
        "tasks of a small queue": lambda: store.tasks(queue="small", limit=20),
        "tasks of a rare label": lambda: store.tasks(labels=user, limit=20),
        "search for a rare label": lambda: store.find_tasks(labels=user, limit=20),
        "search for a common label": lambda: store.find_tasks(labels=tenant, limit=20),
        "common label, rare state": lambda: store.find_tasks(labels=tenant, state="dead", limit=20),
        "runs with two labels": lambda: store.find_tasks(labels=tenant | user, runs=True, limit=20),
        "notes of a small queue": lambda: store.notes(queue="small", limit=20),
        "questions of a small queue": lambda: store.questions(queue="small", limit=20),
        "open questions of a small queue": lambda: store.questions(queue="small", open=True, limit=20),
        "open questions": lambda: store.questions(open=True, limit=20),
        "questions of a task": lambda: store.questions(f"t{size:08d}", limit=20),
        "health": lambda: store.health(),
        "service metrics": lambda: store._transport._engine.read(health.time_figures),
    }


def median_us(query: Callable[[], Any]) -> float:
    """Return a query's median time in microseconds."""
    times = []
    for _ in range(ROUNDS):
        start = time.perf_counter()
        query()
        times.append(time.perf_counter() - start)
    return sorted(times)[ROUNDS // 2] * 1e6


def main() -> None:
    """Build a small and a large store, and print each query's time and ratio."""
    size = int(sys.argv[1]) if len(sys.argv) > 1 else 1_000_000
    with tempfile.TemporaryDirectory(prefix="tessera-lists-") as directory:
        small, large = (store(str(Path(directory) / f"{count}.db"), count) for count in (BASE, size))
        with small, large:
            base = queries(small, BASE)
            for name, query in queries(large, size).items():
                before = median_us(base[name])
                now = median_us(query)
                sys.stdout.write(f"  {name:30} {now:10,.0f} us   {now / before:7.2f} x\n")


if __name__ == "__main__":
    main()
