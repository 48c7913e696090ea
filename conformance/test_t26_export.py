"""T26: export and import move a store's contents, including ids, receipts and idempotency keys."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import tessera
from conformance.bench import LONG, Bench
from tessera.core.errors import InvalidRequest
from tessera.library import Tessera
from tessera.models import Lease, Receipt

KEPT = ("task", "result", "question", "note", "record")


def claim(store: Tessera, queue: str) -> Lease:
    """Claim the next task, including its handover."""
    lease = store.claim(queue, "w", handover=True)
    assert lease is not None
    return lease


def populate(store: Tessera, queue: str) -> tuple[dict[str, str], Receipt]:
    """Create a task in every state. Return their ids by role, and the done task's receipt."""
    store.define_queue(queue, **LONG, max_attempts=1)
    ids = {}

    def enqueue_and_claim(name: str, **spec: Any) -> Lease:
        ids[name] = store.enqueue(
            {"queue": queue, "kind": "k", "brief": {}, "task_id": f"{queue}-{name}", **spec}
        )
        return claim(store, queue)

    lease = enqueue_and_claim("done", brief={"picture": store.put_blob(queue.encode())})
    receipt = store.submit(lease.task_id, lease.fencing_token, {"n": 1}, f"{queue}-done")
    lease = enqueue_and_claim("dead")
    store.submit(lease.task_id, lease.fencing_token, None, f"{queue}-dead", ok=False, error="a bug")
    lease = enqueue_and_claim("parked")
    store.park(lease.task_id, lease.fencing_token, "Which one?", input_schema={"type": "integer"})
    lease = enqueue_and_claim("parent")
    (ids["child"],) = store.split(lease.task_id, lease.fencing_token, [{"brief": {"part": 1}}])
    lease = claim(store, queue)
    store.heartbeat(lease.task_id, lease.fencing_token, checkpoint={"page": 3})
    ids["after"] = store.enqueue(
        queue=queue, kind="k", brief={"title": "Then"}, depends_on=[ids["parent"]], uses=["api"]
    )
    store.note("It is b.py.", ids["after"])
    store.note("Read first.", queue=queue)
    store.put_record(f"{queue}-store", "k", {"n": 1})
    store.put_record(f"{queue}-store", "k", {"n": 2}, 1)
    return ids, receipt


def kept(lines: Iterator[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the export lines that an import preserves, ignoring state because leases are not exported."""
    return [{**line, "state": None} for line in lines if line["type"] in KEPT]


def test_work_continues_in_another_store(bench: Bench, tmp_path: Path) -> None:
    """Replays, parks and splits keep working after an import.

    An interrupted import can be repeated without creating duplicates.
    """
    queue = bench.name("moved")
    with tessera.open(str(tmp_path / "one.db")) as store:
        ids, receipt = populate(store, queue)
        lines = list(store.export(blobs=True))
    with pytest.raises(InvalidRequest, match="before the export's end"):
        bench.client.import_lines(lines[: len(lines) // 2])
    bench.idle(queue)
    assert bench.client.import_lines(lines).passed_over == {}
    again = bench.client.import_lines(lines)
    assert (again.imported, again.passed_over) == (0, {})

    exported = bench.client.export([queue], records=True)
    mine = [line for line in kept(exported) if line["type"] != "record" or line["store"].startswith(queue)]
    assert mine == kept(iter(lines))
    with tessera.open(str(tmp_path / "two.db")) as store:
        store.import_lines(bench.client.export([queue]))
        assert store.verify().findings == []
    finish_imported_work(bench.client, queue, ids, receipt)
    bench.counts(queue)


def finish_imported_work(store: Tessera, queue: str, ids: dict[str, str], receipt: Receipt) -> None:
    """Check that the imported tasks can be replayed, resumed and finished."""
    replay = store.submit(ids["done"], receipt.fencing_token, None, receipt.idempotency_key)
    assert (replay.sha256, replay.submitted_at, replay.replayed) == (
        receipt.sha256,
        receipt.submitted_at,
        True,
    )
    assert store.get_blob(store.task(ids["done"]).brief["picture"]) == queue.encode()
    child = claim(store, queue)
    assert (child.task_id, child.handover.checkpoint) == (ids["child"], {"page": 3})
    assert child.fencing_token > 1
    store.submit(child.task_id, child.fencing_token, "part", f"{queue}-child")
    parent = claim(store, queue)
    assert (parent.task_id, parent.children[0].output) == (ids["parent"], "part")
    store.submit(parent.task_id, parent.fencing_token, "whole", f"{queue}-parent")
    after = claim(store, queue)
    assert (after.task_id, after.dependencies[0].output) == (ids["after"], "whole")
    assert {note.text for note in after.handover.notes} == {"It is b.py.", "Read first."}
    assert store.resume(ids["parked"], 7).state == "ready"


def test_import_skips_a_conflicting_task_id(bench: Bench, tmp_path: Path) -> None:
    """An imported task whose id belongs to another task is reported and skipped, along with its results."""
    queue = bench.queue()
    own = bench.enqueue(queue, task_id=bench.name("t"))
    with tessera.open(str(tmp_path / "one.db")) as store:
        store.define_queue(queue)
        store.enqueue(queue=queue, kind="k", brief={"other": 1}, task_id=own)
        store.submit(own, claim(store, queue).fencing_token, 1, bench.name("k"))
        done = bench.client.import_lines(store.export())
    assert done.passed_over[own] == "another task has this id"
    assert (bench.state(own), bench.client.results(own)) == ("ready", [])
    assert bench.claim(queue).task_id == own


def test_settings_and_removed_tasks_are_imported(bench: Bench, tmp_path: Path) -> None:
    """A removed task's id stays reserved, and replays return the original receipt even without the output."""
    removed, emptied = bench.name("removed"), bench.name("emptied")
    with tessera.open(str(tmp_path / "one.db")) as store:
        receipts = []
        for queue, task_id in ((removed, removed), (emptied, emptied), (emptied, bench.name("newest"))):
            store.define_queue(queue)
            store.enqueue(queue=queue, kind="k", brief={}, task_id=task_id)
            receipts.append(store.submit(task_id, claim(store, queue).fencing_token, 1, f"{task_id}-key"))
        store.put_record(removed, "k", 1)
        store.put_record(removed, "k", 2, 1)
        for what, name in (("tasks", removed), ("outputs", emptied), ("records", removed)):
            store.set_retention(what, name, 0)
        store.remove_expired()
        store.set_instructions(removed, "Be brief.")
        store.define_limit(removed, at_once=2)
        task = {"queue": removed, "kind": "k", "brief": {}}
        store.define_schedule(removed, task=task, every_seconds=60, paused=True)
        lines = list(store.export())
    assert {"removed", "schedule"} <= {line["type"] for line in lines}

    assert bench.client.import_lines(lines).passed_over == {}
    for receipt in receipts:
        replay = bench.client.submit(receipt.task_id, receipt.fencing_token, 2, receipt.idempotency_key)
        assert (replay.sha256, replay.submitted_at, replay.replayed) == (
            receipt.sha256,
            receipt.submitted_at,
            True,
        )
    bench.client.enqueue(queue=removed, kind="k", brief={}, task_id=removed)
    bench.idle(removed)
    assert bench.client.get_record(removed, "k").version == 2
    assert list(bench.client.export([removed, emptied]))[1:-1] == [
        line for line in lines[1:-1] if line["type"] != "record"
    ]
    page = bench.client.export_entries("tasks", [emptied], format=1).entries
    assert page == bench.client.export_entries("tasks", [emptied]).entries
    assert [entry["type"] for entry in page].count("result") == 2


def test_dependency_on_a_newer_successor_is_imported(bench: Bench, tmp_path: Path) -> None:
    """A dependency on a newer task, which a requeue can create, survives an import."""
    queue = bench.name("lineage")
    first, second, total = (bench.name(name) for name in ("first", "second", "total"))
    with tessera.open(str(tmp_path / "one.db")) as store:
        store.define_queue(queue, **LONG, max_attempts=1)
        for task_id, depends_on in ((first, []), (second, []), (total, [first, second])):
            store.enqueue(queue=queue, kind="k", brief={}, task_id=task_id, depends_on=depends_on)
        store.submit(first, claim(store, queue).fencing_token, None, f"{first}-key", ok=False, error="a bug")
        successor = store.requeue(first)
        store.submit(second, claim(store, queue).fencing_token, 2, f"{second}-key")
        assert bench.client.import_lines(store.export()).passed_over == {}
    lease = claim(bench.client, queue)
    assert lease.task_id == successor
    bench.idle(queue)
    bench.client.submit(successor, lease.fencing_token, 1, f"{successor}-key")
    assert [item.output for item in claim(bench.client, queue).dependencies] == [1, 2]
    bench.counts(queue)
