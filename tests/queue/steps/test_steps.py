"""Rejections, permissions, retention, export and damage. The conformance suite has the basic behaviour."""

from __future__ import annotations

import base64
import json
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.core import limits
from tessera.core.errors import Forbidden, NotFound, Unavailable
from tessera.library import Tessera
from tessera.queue.models import Lease
from tests.claims.workspace_helpers import agents_key, put, set_up_workspace, won
from tests.support import raw_sql
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused, refused_after_lapse, unchanged

NO_BLOB = "0" * 64


def one(key: str = "a", **fields: Any) -> list[dict[str, Any]]:
    """Return a list of one step."""
    return [{"key": key, "name": "a step", **fields}]


def record_blob(store: Tessera, lease: Lease, data: bytes, key: str = "a") -> str:
    """Record a step whose output is a blob, and return the blob's hash."""
    sha256 = store.put_step_blob(lease.task_id, lease.fencing_token, data)
    store.record_steps(lease.task_id, lease.fencing_token, one(key, blobs=[sha256], cost_usd=1))
    return sha256


def sql(harness: StoreHarness, statement: str) -> list[Any]:
    """Run a statement on the store's file."""
    with closing(raw_sql.connect(str(harness.path))) as connection:
        return list(connection.execute(statement))


def test_rejections(harness: StoreHarness, lease: Lease) -> None:
    """Only the lease holder writes, only readers of the queue read, and an invalid step stores nothing."""
    store = harness.store
    outsider = harness.key(queues=["other"], scopes=["store"])
    reader = harness.key()
    sha256 = record_blob(store, lease, b"1")
    refused(harness, "forbidden", outsider.record_steps, "t", 1, one("b"))
    refused(harness, "scope_denied", reader.record_steps, "t", 1, one("b"))
    refused(harness, "not_found", store.record_steps, "none", 1, one("b"))
    refused(harness, "stale_lease", store.record_steps, "t", 2, one("b"))
    refused(harness, "invalid_request", store.record_steps, "t", 0, one("b"))
    refused(harness, "forbidden", outsider.put_step_blob, "t", 1, b"2")
    refused(harness, "scope_denied", reader.put_step_blob, "t", 1, b"2")
    refused(harness, "not_found", store.put_step_blob, "none", 1, b"2")
    refused(harness, "stale_lease", store.put_step_blob, "t", 2, b"2")
    refused(harness, "invalid_request", store.put_step_blob, "t", 0, b"2")
    refused(harness, "forbidden", outsider.steps, "t", 0)
    refused(harness, "not_found", store.steps, "none", 0)
    refused(harness, "invalid_request", store.steps, "t", -1)
    refused(harness, "forbidden", outsider.doubts, "t")
    refused(harness, "not_found", store.doubts, "none")
    refused(harness, "invalid_request", store.doubts, "")
    refused(harness, "forbidden", outsider.step_blob, "t", sha256)
    refused(harness, "not_found", store.step_blob, "none", sha256)
    refused(harness, "invalid_request", store.step_blob, "t", -1)
    refused(harness, "not_found", outsider.get_blob, sha256)
    refused(harness, "not_found", store.step_blob, "t", NO_BLOB)
    past_the_end = json.dumps({"task_id": "t", "sha256": sha256, "range": "bytes=1-"}).encode()
    refused(harness, "range_not_satisfiable", harness.raw, "step_blob", past_the_end)
    assert reader.step_blob("t", sha256) == b"1"
    for wrong in (
        {"key": "a\0"},
        {"blobs": [NO_BLOB]},
        {"blobs": [sha256], "output": 1},
        {"output": float("nan")},
        {"output": {1, 2}},
        {"detail": "x" * limits.STEP_DETAIL_BYTES_MAX},
        {"error": "ü" * limits.ERROR_BYTES_MAX},
        {"cost_usd": -1},
    ):
        refused(
            harness, "invalid_request", store.record_steps, "t", 1, one("b") + one(**{"key": "c"} | wrong)
        )
    for output in (b"1e999", b'"\\ud800"', b'"\xff"', b"[" * 501 + b"]" * 501):
        body = b'{"task_id":"t","fencing_token":1,"steps":[{"key":"b","name":"b","output":%s}]}' % output
        refused(harness, "invalid_request", harness.raw, "record_steps", body)
    assert unchanged(harness, store.record_steps, "t", 1, one(cost_usd=1)).existing == ["a"]
    harness.world.pass_seconds(LAPSE)
    refused_after_lapse(harness, "stale_lease", store.record_steps, "t", 1, one("b"))


def test_a_workspace_key_reads_steps_only_under_its_lease(store: Tessera) -> None:
    """Steps can reveal the brief, which a workspace's other agents must not see."""
    set_up_workspace(store)
    task_id = put(store)
    holder = agents_key(store)
    other = agents_key(store)
    won(holder)
    sha256 = holder.put_step_blob(task_id, 1, b"1")
    holder.record_steps(task_id, 1, one(blobs=[sha256]))
    assert (len(holder.steps(task_id).steps), holder.step_blob(task_id, sha256)) == (1, b"1")
    holder.release(task_id, 1)
    for key in (other, holder):
        with pytest.raises(Forbidden):
            key.steps(task_id)
        with pytest.raises(Forbidden):
            key.step_blob(task_id, sha256)


def test_a_blob_without_a_step_expires(harness: StoreHarness) -> None:
    """Only blobs that a step uses survive the cleanup, and an expired blob can be stored again."""
    store = harness.store
    lease = harness.leased(task_id="t")
    used = record_blob(store, lease, b"1")
    unused = store.put_step_blob("t", 1, b"2")
    harness.world.pass_seconds(limits.UPLOAD_SECONDS)
    store.reap()
    assert sql(harness, "select bytes from chunks") == [(b"1",)]
    harness.world.pass_seconds(LAPSE)
    lease = harness.claim()
    refused(harness, "not_found", store.step_blob, "t", unused)
    refused(
        harness, "invalid_request", store.record_steps, "t", lease.fencing_token, one("b", blobs=[unused])
    )
    record_blob(store, lease, b"2", "b")
    assert [store.step_blob("t", sha256) for sha256 in (used, unused)] == [b"1", b"2"]
    assert store.verify().findings == []


def test_a_shared_blob_is_removed_with_the_last_task(harness: StoreHarness) -> None:
    """A task and its successor are removed in separate transactions. Their cost stays, counted once."""
    store = harness.store
    harness.queue("once", max_attempts=1)
    lease = harness.leased("once", task_id="t")
    sha256 = record_blob(store, lease, b"1")
    for first in range(0, limits.REMOVED_STEPS_PAGE, 100):
        store.record_steps("t", 1, [one(f"k{first + number}")[0] for number in range(100)])
    harness.fail(lease)
    undone = store.requeue_tasks(["t"])
    store.undo_change(undone.change_id)
    successor = store.requeue("t")
    assert store.step_blob(successor, sha256) == b"1"
    harness.ok(harness.claim("once"))
    harness.ok(harness.leased())  # the newest task and result are never removed

    store.set_retention("outputs", "once", 0)
    store.remove_expired()
    assert store.step_blob("t", sha256) == b"1"
    store.set_retention("tasks", "once", 0)
    seq = harness.seq()
    store.remove_expired()
    store.reap()
    assert [event.data["number"] for event in harness.log(seq) if event.type == "removed"] == [1, 1, 1]
    with pytest.raises(NotFound):
        store.steps(successor)
    for table in ("steps", "step_blobs", "uploads", "chunks"):
        assert sql(harness, f"select * from {table}") == []
    assert (store.costs().total_usd, store.verify().findings) == (1, [])


def test_a_blob_spans_the_batches_of_an_interrupted_import(
    harness: StoreHarness, lease: Lease, tmp_path: Path
) -> None:
    """An export of steps needs no store scope. An altered blob is not imported."""
    store = harness.store
    data = b"".join(bytes([48 + number]) * (1 << 20) for number in range(3)) + b"3"
    sha256 = record_blob(store, lease, data)
    lines = list(harness.key(scopes=["admin"]).export(["q"], records=False, blobs=False))
    last = max(index for index, line in enumerate(lines) if line["type"] == "step_chunk")
    altered = [*lines[:last], lines[last] | {"data": base64.b64encode(b"4").decode()}, *lines[last + 1 :]]
    with tessera.open(str(tmp_path / "copy.db"), runtime=harness.world.runtime()) as copy:
        assert "does not match its hash" in copy.import_lines(altered).passed_over["t steps"]
        assert copy.steps("t").steps == []
        assert copy.import_lines(lines).passed_over == {}
        assert (copy.steps("t"), copy.step_blob("t", sha256)) == (store.steps("t"), data)
        assert (copy.costs().total_usd, copy.verify().findings) == (1, [])


def test_a_damaged_step_is_never_replayed_or_exported(harness: StoreHarness, lease: Lease) -> None:
    """Reading a damaged step or blob is an error, and an export reports the step."""
    store = harness.store
    sha256 = record_blob(store, lease, b"1")
    sql(harness, "update steps set detail = '1'; update chunks set bytes = x'32'")
    with pytest.raises(Unavailable, match="step 1 of the task is damaged"):
        store.steps("t")
    with pytest.raises(Unavailable, match="damaged"):
        store.step_blob("t", sha256)
    assert list(list(store.export())[-1]["left_out"]) == ["t step 1"]
