"""Compare a store after a crash with a run that had none."""

from __future__ import annotations

import hashlib
import tempfile
from collections import Counter
from functools import cache
from typing import Any

import tessera
from tessera.core.errors import Unauthorized
from tessera.testing import World
from tests.system.crash.invariants import assert_consistent
from tests.system.crash.resumable_script import BEGIN_US
from tests.system.crash.scenario import Scenario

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
        scenario = Scenario(path, f"{directory}/responses", engine, crash_point=reach)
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


def _keys(scenario: Scenario) -> list[Any]:
    return scenario.store.keys()


def _plain(event: Any) -> dict[str, Any]:
    return {name: getattr(event, name) for name in event.__struct_fields__}
