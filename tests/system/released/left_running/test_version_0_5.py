"""A process of version 0.5 that is left running while tables gain columns writes nothing wrong.

It sends `select *`, and rejects a row with too many columns. Only its schedules ignore that error: on
PostgreSQL, one that cannot read its queue records the slot as skipped. `FENCE` rejects that transaction.
"""

import json
import os
import re
import subprocess
import sys
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

import tessera
from tessera.storage.postgres.migrate import migrations
from tessera.worker import Worker
from tests.storage.added_columns import add_columns
from tests.support import raw_sql
from tests.support.last_release import released_source
from tests.system.released.left_running.old_process import REQUESTS, TIMERS

SCHEMA_OF_0_5 = 36
FENCE = """alter table events add constraint stops_0_5
  check (data not like '{"refusal":"unavailable",%') not valid"""
TASKS = "from tasks t join lanes l on l.lane = t.lane"
# What a queue contains, without ids and times.
CONTENTS = (
    "select t.state, t.priority, t.attempts, t.failures, t.parks, t.fencing_token, t.children, t.uses, "
    f"t.pending_deps, t.last_error, t.labels, l.kind {TASKS} where t.queue = ? order by t.serial",
    f"select s.key {TASKS} join steps s on s.serial = t.serial where t.queue = ? order by s.serial, s.number",
    "select type, worker, fencing_token from events where queue = ? order by seq",
    "select paused, limited, max_attempts, lease_seconds from queues where queue = ?",
    "select revision from schedules where queue = ?",
)
DISCONNECT = (
    "select pg_terminate_backend(pid, 60000) from pg_stat_activity "
    "where datname = current_database() and application_name = 'tessera'"
)


@contextmanager
def old_process(url):
    """Start version 0.5, and yield a function that sends it a command."""

    def send(command):
        print(command, file=process.stdin, flush=True)
        return json.loads(process.stdout.readline())

    command = [sys.executable, "-P", Path(__file__).with_name("old_process.py"), url]
    environment = os.environ | {"PYTHONPATH": str(released_source("0781d31c"))}
    with subprocess.Popen(
        command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            yield send
        finally:
            process.kill()


def contents(raw, prefix):
    """Return the contents of the queue of each request and timer, by its name."""
    queues = dict(raw.execute("select name, queue from queues"))
    return {
        name: [list(raw.execute(query, [queues[f"{prefix}-{name}"]])) for query in CONTENTS]
        for name in REQUESTS | TIMERS
    }


def finish_all(store, world):
    """Let a worker of this version run every task that can still run."""
    names = [queue.name for queue in store.queues() if queue.name.startswith("second-")]
    for name in names:
        store.resume_queue(name)
    for schedule in store.schedules():
        store.pause_schedule(schedule.name)
    for _ in range(2):  # first the leases expire, and then their backoff
        world.pass_seconds(7200)
        store.reap()
    for name in names:
        worker = Worker([name], store, name="new")
        worker.handles()(lambda lease, context: "done")
        while worker.run_once():
            pass
    return [store.counts().queues[name] for name in names]


def widen(raw, engine, tables):
    """Add columns as a newer version's migration would."""
    raw.execute("insert into migrations select max(version) + 1, 'more', 1 from migrations")
    if tables == "tasks":
        raw.execute("alter table tasks add column added text")
    elif tables == "others":
        add_columns(raw, engine, but=("tasks", "queues"))
    else:
        if engine == "postgres":
            raw.execute(FENCE)
        add_columns(raw, engine)


def test_a_column_in_queues_comes_with_the_fence():
    later = "".join(text for version, _, text in migrations() if version > SCHEMA_OF_0_5)
    column = re.search(r"alter table queues\s+add column", later)

    assert column is None or FENCE in later[: column.start()], f"begin its PostgreSQL migration with {FENCE}"


@pytest.mark.costly
@pytest.mark.empty_database
@pytest.mark.parametrize("tables", ["tasks", "others", "all"])
@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
def test_each_write_is_complete_or_absent(engine, tables, tmp_path, request, world):
    url = request.getfixturevalue("dsn") if engine == "postgres" else str(tmp_path / "store.db")
    with old_process(url) as old:
        # The first round records each write's correct result, and prepares its statements.
        old("prepare first")
        assert old("request first") == []
        old("wait")
        old("run_timers first")
        with closing(raw_sql.connect(url)) as raw:
            correct = contents(raw, "first")
            old("pause_schedules")
            old("prepare second")
            unchanged = contents(raw, "second")

            world.pass_seconds(60)
            with tessera.open(url, runtime=world.runtime()) as new:
                widen(raw, engine, tables)

                old("request second")
                old("wait")
                old("run_timers second")
                if engine == "postgres":
                    raw.execute(DISCONNECT)  # a new connection prepares its statements again
                for _ in range(2):
                    failed = old("request second")
                    old("run_timers second")

                assert "claim" in failed or tables == "others"
                for name, found in contents(raw, "second").items():
                    assert found in (unchanged[name], correct[name]), name
                    assert name not in failed or found == unchanged[name], name
                assert new.verify().findings == []
                for counts in finish_all(new, world):
                    assert (counts.ready, counts.leased) == (0, 0)
                    assert counts.done or counts.cancelled
                assert new.verify().findings == []
