"""Build a store with a month of history, mostly with SQL, because the library would take minutes."""

from __future__ import annotations

import time
from pathlib import Path

import tessera
from benchmarks.lists import NUMBERS
from tessera.core.names import EVENT_NUMBER
from tessera.core.runtime import real_runtime
from tessera.queue.state import briefs
from tessera.storage.sqlite.migrate import migrations
from tessera.storage.sqlite.writer import Writer
from tests.support import team_store

CACHE = Path("/var/tmp/tessera-benchmarks")
CACHE_SECONDS = 86_400  # after this, the last day of its history would be empty
QUEUES = ("builds", "reviews", "reports", "mail", "crawl")
TEAM = "tasks"
WORKFLOW = "workflow"
WORKFLOW_TASKS = 1_000
BRIEF = '{"goal":"Summarise the document"}'
MONTH_US = 30 * 86_400_000_000


def cached(size: int) -> Path:
    """Return the path of a store with `size` finished tasks, building it unless a recent one exists."""
    path = CACHE / f"pages-{size}-{len(migrations())}.db"
    ready = path.with_suffix(".ready")
    if not ready.exists() or time.time() - ready.stat().st_mtime > CACHE_SECONDS:
        CACHE.mkdir(exist_ok=True)
        for old in CACHE.glob(f"pages-{size}-*"):
            old.unlink()
        build(str(path), size)
        ready.touch()
    return path


def build(path: str, size: int) -> None:
    """Create the store. Its statistics are not counted yet, as after an upgrade."""
    with tessera.open(path) as store:
        for queue in QUEUES:
            store.define_queue(queue, lease_seconds=3_600, heartbeat_seconds=600, max_attempts=1)
    _add_history(path, size)
    with tessera.open(path) as store:
        _add_workflow(store)
        team_store.fill(store, TEAM, 1_000)


def _add_history(path: str, size: int) -> None:
    """Add finished tasks: one in 200 is dead, and one in 5 has a model job.

    Twenty workers run at a time, and each restarts under a new name every four hours. One host is slow.
    """
    writer = Writer(path, real_runtime())
    execute = writer.execute
    step = MONTH_US // size
    start = writer.clock.instant() - MONTH_US - step
    for pragma in ("synchronous = off", "foreign_keys = off", "cache_size = -400000"):
        execute(f"pragma {pragma}")
    execute("begin")
    execute("insert into lanes select queue, queue, 'summarise', 0 from queues")
    execute(
        f"create temp table history as {NUMBERS} select i, printf('t_%032x', i) as id, "
        "1 + i / 20 % 5 as queue, "
        "printf('host-%d:%d', i % 20, 1000 + i * ?3 / 14400000000) as worker, i % 199 <> 0 as ok, "
        "?2 + i * ?3 as created, ?2 + i * ?3 + i * 7919 % (?3 / 10) as claimed, "
        "?2 + i * ?3 + ?3 / 10 + abs(random()) % (?3 / 10) * iif(i % 20 = 7, 9, 1) as ended from g",
        (size, start, step),
    )
    execute(
        "insert into tasks (serial, task_id, queue, lane, state, priority, created_at, updated_at, "
        "fencing_token, attempts, failures, last_error) "
        "select i, id, queue, queue, 4 - ok, 0, created, ended, "
        "1, 1, 1 - ok, iif(ok, null, 'TimeoutError: no response from shard ' || (i % 7)) from history"
    )
    execute(
        "insert into briefs (serial, sha256, brief, title) "
        "select i, ?, ?, 'Summarise document ' || i from history",
        (briefs.digest(BRIEF), BRIEF),
    )
    execute(
        "insert into results "
        "select i, id || ':1', i, 1, worker, ok, 'null', iif(ok, null, 'TimeoutError'), ?, "
        "ended, 4 - ok from history",
        (briefs.digest("null"),),
    )
    execute(
        "insert into jobs (job_id, serial, fencing_token, model, status, usage, cost_usd, created_at, "
        "updated_at, worker) select 'j' || id, i, 1, 'model-' || (i % 3), 'completed', "
        '\'{"input_tokens":900,"output_tokens":100}\', 0.004, claimed, ended, worker from history '
        "where i / 100 % 5 = 0"
    )
    execute("delete from events")  # the queues were defined after the history begins
    execute(
        "insert into events (at, type, queue, task_id, worker, fencing_token, data) "
        "select case e.key when 0 then created when 1 then claimed else ended end, e.value, queue, h.id, "
        "iif(e.key, worker, null), iif(e.key, 1, null), "
        "case e.key when 2 then iif(ok, '{\"ok\":true}', '{\"ok\":false}') "
        "when 3 then '{\"failures\":1}' end "
        "from history h cross join json_each(json_array(?, ?, ?, ?)) e where e.key < 4 - ok",
        tuple(EVENT_NUMBER[name] for name in ("enqueued", "claimed", "submitted", "dead_lettered")),
    )
    execute(
        "update counts set done = n.done, dead = n.dead from (select queue, sum(ok) as done, "
        "sum(1 - ok) as dead from history group by queue) n where counts.queue = n.queue"
    )
    execute("commit")
    execute("pragma wal_checkpoint(truncate)").fetchall()
    writer.close()


def _add_workflow(store: tessera.Tessera) -> None:
    """Add a task with ten children and 990 grandchildren, of which most are done and one asks a question."""
    queue = QUEUES[0]
    store.enqueue(queue=queue, kind="plan", brief={}, task_id=WORKFLOW, title="Translate the manual")
    for children in (10, *[WORKFLOW_TASKS // 10 - 1] * 10):
        lease = store.claim(queue, "planner")
        assert lease is not None
        parts = [{"brief": {"part": number}, "kind": f"part-of-{children}"} for number in range(children)]
        store.split(lease.task_id, lease.fencing_token, parts)
    for number in range(700):
        lease = store.claim(queue, f"translator-{number % 8}")
        assert lease is not None
        if number == 0:
            store.park(lease.task_id, lease.fencing_token, "Keep the original terms?")
        elif number > 8:
            error = None if number % 100 else "ValueError: unknown language"
            store.submit(lease.task_id, lease.fencing_token, None, lease.task_id, ok=not error, error=error)
