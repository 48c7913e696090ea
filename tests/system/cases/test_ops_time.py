"""Operational faults: time zones, frozen processes, drifting counts and stores of the first version."""

from __future__ import annotations

import json
import os
import random
import re
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.core.errors import StaleLease
from tessera.queue.split import NESTING_LEVELS_MAX
from tessera.storage.sqlite.migrate import APPLICATION_ID, migrate, migrations
from tessera.testing import World
from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite
from tests.system.cases.processes import DRAIN, start_python
from tests.system.cases.races import attempt, rounds

pytestmark = pytest.mark.costly


HOLD = """
import sys, tessera
with tessera.open(sys.argv[1]) as store:
    lease = store.claim("q", "stopped")
    print(lease.task_id, lease.fencing_token, flush=True)
    sys.stdin.readline()
    for action in (
        lambda: store.heartbeat(lease.task_id, lease.fencing_token),
        lambda: store.submit(lease.task_id, lease.fencing_token, 1, "late"),
    ):
        try:
            action()
        except tessera.TesseraError as error:
            print(error.code, flush=True)
"""
CLOCK = """
import json, sys, tessera
from tessera.testing import World
world = World(now_us=int(sys.argv[2]))
with tessera.open(sys.argv[1], runtime=world.runtime()) as store:
    store.define_queue("q", heartbeat_seconds=10, miss_limit=1, lease_seconds=10, backoff_base_seconds=0)
    store.enqueue(queue="q", kind="k", brief={}, task_id="t", delay_seconds=3_600)
    world.pass_seconds(3_600)
    first = store.claim("q", "w")
    world.pass_seconds(10)
    second = store.claim("q", "w")
    store.park("t", second.fencing_token, "r", 7_200)
    world.pass_seconds(7_200.000001)
    third = store.claim("q", "w")
    leases = [first.claimed_at, first.expires_at, second.claimed_at, third.claimed_at]
    leases.append(third.inputs[0].resumed_at)
    print(json.dumps([leases, [(event.at, event.type) for event in store.events()]]))
"""


@pytest.mark.parametrize("instant", [1_793_512_800_000_000, 1_793_512_799_999_999, 1_793_512_800_120_000])
def test_o10_host_time_zone_has_no_effect(tmp_path: Path, instant: int) -> None:
    """O10: timestamps are identical and in one format in every time zone.

    This holds across a daylight saving change and for instants with trailing zeros.
    """
    outputs = set()
    for zone in ("UTC", "America/New_York", "Asia/Kolkata"):
        ran = subprocess.run(
            [sys.executable, "-c", CLOCK, str(tmp_path / f"{zone.replace('/', '-')}.db"), str(instant)],
            env={**os.environ, "TZ": zone},
            capture_output=True,
            text=True,
            check=True,
        )
        outputs.add(ran.stdout)

    (output,) = outputs
    leases, events = json.loads(output)
    times = [*leases, *(at for at, _ in events)]
    assert all(re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}Z", at) for at in times)
    assert [at for at, _ in events] == sorted(at for at, _ in events)


def test_o12_frozen_holder_is_rejected(tmp_path: Path) -> None:
    """O12: a worker frozen past its lease can neither heartbeat nor submit, and the new result is
    unaffected.
    """
    path = str(tmp_path / "s.db")
    with tessera.open(path) as store:
        store.define_queue("q", heartbeat_seconds=1, miss_limit=1, backoff_base_seconds=0)
        store.enqueue(queue="q", kind="k", brief={})
        worker = start_python(HOLD, path)
        task_id, token = worker.stdout.readline().split()
        worker.send_signal(signal.SIGSTOP)
        lease = None
        while lease is None:
            lease = store.claim("q", "other")
        receipt = store.submit(task_id, lease.fencing_token, 2, "other")
        worker.send_signal(signal.SIGCONT)
        output, _ = worker.communicate("go\n", timeout=60)
        results = store.results(task_id)

    assert lease.fencing_token > int(token)
    assert output.split() == ["stale_lease", "stale_lease"]
    assert [result.sha256 for result in results] == [receipt.sha256]


def test_o12_idle_store_uses_current_time(harness: StoreHarness) -> None:
    """O12: after ten idle minutes, a late heartbeat is checked against the current time and rejected.

    The other leases expire in deadline order, and each task is claimed once.
    """
    leases = []
    for _ in range(5):
        leases.append(harness.leased())
        harness.world.pass_seconds(1)
    harness.world.pass_seconds(600)
    with pytest.raises(StaleLease):
        harness.store.heartbeat(leases[3].task_id, leases[3].fencing_token)
    claimed = [harness.claim().task_id for _ in range(5)]

    assert harness.store.claim("q", "w") is None
    assert sorted(claimed) == sorted(lease.task_id for lease in leases)
    lapsed = [event.task_id for event in harness.store.events(limit=1_000) if event.type == "lease_lapsed"]
    order = [lease.task_id for lease in leases]
    assert lapsed == [order[3], *order[:3], order[4]]
    assert harness.store.verify().findings == []


ACTIONS = (
    "enqueue",
    "claim",
    "claim",
    "submit",
    "fail",
    "split",
    "park",
    "resume",
    "cancel",
    "queue",
    "time",
)


def test_o14_counts_never_drift(harness: StoreHarness) -> None:
    """O14: counts match a recount after any sequence of operations, and a new queue starts with six zeros."""
    rng = random.Random(20261130)
    store = harness.store
    store.define_queue("new")
    new = store.counts().queues["new"]
    assert {getattr(new, name) for name in new.__struct_fields__} == {0}
    held: list[Any] = []
    for number in rounds(400, 20_000):
        action = rng.choice(ACTIONS)
        lease = (
            held.pop(rng.randrange(len(held)))
            if held and action in {"submit", "fail", "split", "park"}
            else None
        )
        outcome = attempt(partial(step, harness, action, number, lease, held, rng))
        assert outcome in {None, "stale_lease", "invalid_state"}
        if number % 50 == 0:
            assert store.counts(recount=True).agree
    assert store.verify().findings == []


def step(
    harness: StoreHarness, action: str, number: int, lease: Any, held: list[Any], rng: random.Random
) -> None:
    """Run one operation of the random sequence."""
    store = harness.store
    mine = (lease.task_id, lease.fencing_token) if lease else ("none", 1)
    if action == "enqueue":
        harness.enqueue()
    elif action == "claim" and (found := store.claim("q", "w")):
        held.append(found)
    elif lease and action in {"submit", "fail"}:
        store.submit(
            *mine, {}, f"key-{number}", ok=action == "submit", error=None if action == "submit" else "no"
        )
    elif lease and action == "split" and lease.depth < NESTING_LEVELS_MAX:
        store.split(*mine, [{"brief": {}}, {"brief": {}, "after": [0]}])
    elif lease and action == "park":
        store.park(*mine, "r", 30)
    elif action in {"resume", "cancel"}:
        tasks = store.tasks(state="waiting" if action == "resume" else None, limit=1_000).tasks
        if tasks:
            task_id = rng.choice(tasks).task_id
            store.resume(task_id, 1) if action == "resume" else store.cancel(task_id, "r")
    elif action == "queue":
        harness.queue("q", max_attempts=rng.randrange(1, 4))
    elif action == "time":
        harness.world.pass_seconds(rng.randrange(12))


def test_o14_recount_reads_one_snapshot(harness: StoreHarness) -> None:
    """O14: a recount always matches the stored counts while another process claims and submits."""
    for _ in range(60):
        harness.enqueue()
    process = start_python(DRAIN, str(harness.path), "p")
    process.stdin.write("go\n")
    process.stdin.flush()
    recounts = 0
    while process.poll() is None or recounts == 0:
        assert harness.store.counts(recount=True).agree
        recounts += 1
    _, output = process.communicate()

    assert (process.returncode, output) == (0, "")
    assert recounts > 1


def test_o15_first_version_store_is_upgraded(tmp_path: Path, world: World) -> None:
    """O15: a store from the first schema version opens with correct counts and working dependencies."""
    path = str(tmp_path / "s.db")
    connection = open_sqlite(path)
    connection.execute(f"pragma application_id = {APPLICATION_ID}")
    directory = tmp_path / "migrations"
    directory.mkdir()
    first, name, text = migrations()[0]
    (directory / f"{first:04d}_{name}.sql").write_text(text, encoding="utf-8")
    connection.execute(text)
    connection.execute("insert into migrations values (1, 'queue', 0)")
    connection.execute("insert into meta (name, value) values ('store_id', 'st_1')")
    migrate(connection, world.runtime(), directory)
    for statement in FIRST:
        connection.execute(statement)
    connection.close()
    with tessera.open(path, runtime=world.runtime()) as store:
        assert store.counts(recount=True).agree
        lease = store.claim("q", "w")
        store.submit(lease.task_id, lease.fencing_token, 1, "key")
        dependent = store.claim("q", "w")

        assert (lease.task_id, dependent.task_id) == ("first", "second")
        assert dependent.dependencies[0].output == 1
        assert store.counts(recount=True).agree


# The rows that the first version wrote for a queue, a task and its dependent.
FIRST = (
    "insert into queues values (1, 'q', 60, 3, 600, 3, 30, 3600, 1, 0)",
    "insert into counts (queue, ready, waiting) values (1, 1, 1)",
    "insert into lanes values (1, 1, 'k', 0)",
    "insert into tasks (serial, task_id, queue, lane, state, priority, created_at, updated_at, dependents) "
    "values (1, 'first', 1, 1, 0, 0, 1, 1, 1)",
    "insert into tasks (serial, task_id, queue, lane, state, priority, created_at, updated_at, dependencies, "
    "pending_deps, wait_reason) values (2, 'second', 1, 1, 2, 0, 1, 1, 1, 1, 1)",
    "insert into briefs values (1, '44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a', '{}')",
    "insert into briefs values (2, '44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a', '{}')",
    "insert into task_deps values (1, 2)",
)
