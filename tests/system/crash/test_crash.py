"""Kill a real process at every crash point.

After each crash, acknowledged writes are present, no write is partial, and the scenario resumes and ends in
the same state as an uninterrupted run.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from functools import cache
from itertools import zip_longest
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.core.errors import Unauthorized
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.testing import World
from tests.system.crash import points
from tests.system.crash.fork_server import crashing_scenarios
from tests.system.crash.invariants import assert_consistent
from tests.system.crash.resumable_script import BEGIN_US
from tests.system.crash.scenario import Scenario

LONG = os.environ.get("TESSERA_LONG") == "1"
MEMORY = Path("/dev/shm")
DAMAGED = ("f",)  # tasks whose brief the scenario corrupts on purpose


@cache
def baseline_run(engine: str) -> tuple[Counter[str], dict[str, Any], list[tuple[str, int]]]:
    """Run the scenario without a crash.

    Return the hit count of each crash point, the final state, and every hit with the number of its step.
    """
    hits = []
    scenario = None

    def reach(point: str) -> None:
        hits.append((point, len(scenario.responses) if scenario else 0))

    with tempfile.TemporaryDirectory() as directory:
        path = f"{directory}/store.db"
        scenario = Scenario(path, f"{directory}/responses", engine, reach=reach)
        scenario.run()
        scenario.store.close()
        assert_consistent(path, damaged=DAMAGED)
        return Counter(point for point, _ in hits), final_state(path), hits


def final_state(path: str) -> dict[str, Any]:
    """Return the parts of the store's final state that do not depend on which steps were retried."""
    with tessera.open(path, runtime=World(now_us=BEGIN_US).runtime()) as store:
        tasks = store.tasks(limit=1_000).tasks
        keys = store.keys()
        position = {task.task_id: index for index, task in enumerate(tasks)}  # requeued tasks have random ids
        return {
            "queues": store.queues(),
            "counts": store.counts(recount=True).queues,
            "keys": sorted(key.name for key in keys if not key.revoked_at),
            "tasks": [
                (
                    "again" if t.requeued_from or ":now_" in t.task_id else t.task_id,
                    t.state,
                    t.attempts,
                    t.failures,
                    t.parks,
                    t.fencing_token,
                    t.parent_id,
                    t.depth,
                    t.depends_on,
                    t.last_error,
                    t.cancel_reason,
                    position.get(t.requeued_from, t.requeued_from),
                )
                for t in tasks
            ],
            "jobs": [
                (
                    job.job_id.partition("_")[0],
                    job.status,
                    job.usage,
                    job.cost_usd,
                )  # a step's has a random id
                for job in store.jobs().jobs
            ],
            "steps": [(step.key, step.blobs) for step in store.steps("p").steps],
            "stream": [event.data for event in store.stream("m").events],
            "budget": (store.workflow_cost("m").budget, len(store.questions("m").questions)),
            "records": [
                [
                    (version.store, version.key, version.version, version.value)
                    for record in store.list_records(name).records
                    for version in store.record_history(name, record.key).versions
                ]
                for name in store.stores()
                if name != "negative.knowledge"
            ],
            "nouns": [(noun.ref, noun.version) for noun in store.search_nouns("k", limit=100)],
            "feeds": [(item.cursor, item.payload) for item in store.poll_feed("f").items],
            "buckets": store.buckets(),
            "objects": [
                [
                    (version.bucket, version.key, version.version, version.sha256, version.size)
                    for version in store.object_history("b", meta.key).versions
                ]
                for meta in store.list_objects("b").objects
            ],
            "results": [
                (
                    result.idempotency_key,
                    result.task_id,
                    result.fencing_token,
                    result.ok,
                    result.output,
                    result.error,
                )
                for t in tasks
                for result in store.results(t.task_id)
            ],
        }


def crash_cases() -> list[tuple[str, str]]:
    """Return the (crash point, engine) pairs to test.

    By default these are the commit points. With TESSERA_LONG=1, every hit of every point is tested.
    """
    crash_points = []
    for engine in ("direct", "loop"):
        for point, times in sorted(baseline_run(engine)[0].items()):
            if LONG or point.startswith("commit."):
                chosen = range(times) if LONG else [0 if engine == "direct" else times - 1, times // 2]
                crash_points += [(f"{point}:{nth + 1}", engine) for nth in chosen]
    return crash_points


def crash_series() -> list[list[str]]:
    """Divide the operations' crash points into series that each interrupt a step at most once.

    An operation crashes after the writes of its last call, when there is most to roll back.
    """
    hits = baseline_run("direct")[2]
    by_step = defaultdict(list)
    for point, step in sorted(dict(hits).items(), key=lambda hit: hit[1]):
        if not (point.startswith("commit.") or point.endswith(".read")):
            by_step[step].append(f"{point}:{hits.count((point, step))}@{step}")
    return [list(filter(None, series)) for series in zip_longest(*by_step.values())]


@pytest.mark.costly
def test_scenario_reaches_every_crash_point() -> None:
    """The scenario reaches every crash point, except those of backup, restore and move (tested elsewhere)."""
    tested_elsewhere = {
        point for point in points.named_in() if point.startswith(("backup.", "restore.", "move."))
    }
    by_default = {"remove_transcripts.read", "remove_transcripts.written"}  # these need no retention period
    assert (points.named_in() - tested_elsewhere) | by_default == set(baseline_run("direct")[0])


@pytest.fixture
def scratch_directory() -> Iterator[Path]:
    """A temporary directory, in memory if possible, since these tests crash processes and not disks."""
    with tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as directory:
        yield Path(directory)


@pytest.fixture(scope="module")
def die_at() -> Iterator[Callable[..., None]]:
    """A function that runs the scenario in a process that crashes at a given point."""
    with crashing_scenarios() as die_at:
        yield die_at


@pytest.mark.parametrize(("crash_point", "engine"), crash_cases())
def test_crash(die_at: Callable[..., None], scratch_directory: Path, crash_point: str, engine: str) -> None:
    """A crash at this point loses no acknowledged write and leaves no partial or duplicate write."""
    directory = scratch_directory / "now"
    directory.mkdir()
    store = str(directory / "store.db")
    responses = str(directory / "responses")
    die_at(crash_point, store, responses, engine)
    later = shutil.copytree(directory, scratch_directory / "later")

    with tessera.open(store, runtime=World(now_us=BEGIN_US).runtime()):
        assert_consistent(store, damaged=DAMAGED)
    scenario = Scenario(store, responses)
    assert_no_acknowledged_write_lost(scenario)
    scenario.run()
    scenario.store.close()
    assert_consistent(store, damaged=DAMAGED)
    assert final_state(store) == baseline_run("direct")[1]

    assert_others_can_finish(later)


@pytest.mark.parametrize("series", crash_series())
def test_every_operation_crashes(
    die_at: Callable[..., None], scratch_directory: Path, series: list[str]
) -> None:
    """One store survives a crash in one operation after another."""
    store = str(scratch_directory / "store.db")
    responses = str(scratch_directory / "responses")
    for crash_point in series:
        print("crashing at", crash_point)  # noqa: T201
        die_at(crash_point, store, responses)
        scenario = Scenario(store, responses)
        with scenario.store:
            assert_consistent(store, damaged=DAMAGED)
            assert_no_acknowledged_write_lost(scenario)
    scenario = Scenario(store, responses)
    with scenario.store:
        scenario.run()
    assert_consistent(store, damaged=DAMAGED)
    assert final_state(store) == baseline_run("direct")[1]


def assert_others_can_finish(directory: Path) -> None:
    """Assert that other workers can drain a crashed store a day later, without losing anything."""
    store = str(directory / "store.db")
    responses = str(directory / "responses")
    others = Scenario(store, responses, later_us=DAY_SECONDS * SECOND_US)
    drain_store(others)
    assert_no_acknowledged_write_lost(others)
    others.store.close()
    assert_consistent(store, damaged=DAMAGED)


def assert_no_acknowledged_write_lost(scenario: Scenario) -> None:
    """Assert that every event, result, record, object and key acknowledged before the crash is present."""
    log = [_plain(event) for event in scenario.store.events(limit=10_000)]
    assert log[: len(scenario.log)] == scenario.log
    tasks = {task.task_id for task in scenario.store.tasks(limit=1_000).tasks}
    keys = {key.key_id: key for key in _keys(scenario)}
    for name, response in scenario.responses.items():
        operation, _, rest = name.partition(" ")
        if operation in ("enqueue", "requeue"):
            assert tasks >= (set(response) if isinstance(response, list) else {response})
        elif operation == "split" and response:
            assert set(response) <= tasks
        elif isinstance(response, dict) and "content_type" in response:
            meta = scenario.store.object_meta(response["bucket"], response["key"], response["version"])
            assert _plain(meta) == response
        elif isinstance(response, dict) and "idempotency_key" in response:
            stored = {
                result.idempotency_key: result.sha256
                for result in scenario.store.results(response["task_id"])
            }
            assert stored[response["idempotency_key"]] == response["sha256"]
        elif operation == "write" and response:
            for record in response if isinstance(response, list) else [response]:
                stored = scenario.store.get_record(record["store"], record["key"], record["version"])
                assert _plain(stored) == record
        elif operation == "publish":
            assert scenario.store.poll_feed("f", response - 1).items[0].payload == {"item": response}
        elif operation == "store":
            assert hashlib.sha256(scenario.store.get_blob(response)).hexdigest() == response
        elif operation == "issue":
            assert keys[response["grant"]["key_id"]].name == rest
            assert_key_validity(scenario, response["key"], not keys[response["grant"]["key_id"]].revoked_at)
        elif operation == "revoke":
            assert keys[response["key_id"]].revoked_at


def assert_key_validity(scenario: Scenario, secret: str, valid: bool) -> None:
    """Assert that an issued API key is accepted, unless it was revoked."""
    try:
        scenario.store.as_key(secret).queues()
    except Unauthorized:
        assert not valid
    else:
        assert valid


def drain_store(scenario: Scenario) -> None:
    """Reap, resume, claim and submit until all tasks have ended, without using the recorded responses."""
    store = scenario.store
    store.reap()
    assert all(count.leased == 0 for count in store.counts().queues.values())
    for config in store.queues():
        store.resume_queue(config.name)
    for round_number in range(20):
        for task in store.tasks(state="waiting").tasks:
            if task.wait_reason == "input":
                store.resume(task.task_id, {"go": True})
        for config in store.queues():
            while lease := store.claim(config.name, "stranger"):
                store.submit(
                    lease.task_id, lease.fencing_token, {}, f"stranger-{round_number}-{lease.task_id}"
                )
        if all(count.ready == count.leased == count.waiting == 0 for count in store.counts().queues.values()):
            return
        scenario.now_us += 60 * SECOND_US
    raise AssertionError("some tasks never finished")


def _keys(scenario: Scenario) -> list[Any]:
    return scenario.store.keys()


def _plain(event: Any) -> dict[str, Any]:
    return {name: getattr(event, name) for name in event.__struct_fields__}
