"""Erasing records, objects, blobs and queues on each engine."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

import tessera
from tessera import Tessera
from tessera.core.errors import NotFound, Unavailable, VersionConflict
from tessera.core.names import REFLEXES
from tessera.testing import World
from tests.support.harness import StoreHarness
from tests.support.old_retention import leaving_dead_ends

pytestmark = pytest.mark.usefixtures("small_pages")
Shared = tuple[StoreHarness, Tessera]


def test_records(shared: Shared) -> None:
    """A prefix takes all versions, index entries and logged keys. Version numbers continue."""
    harness, store = shared
    for version in range(5):
        store.put_record("people", "acme:ann", {"text": "walrus"}, version or None)
    names = [("people", "acme:bob"), ("people", "acme"), ("people", "acme-2"), ("others", "acme:kept")]
    store.put_records([{"store": place, "key": key, "value": 1} for place, key in names])
    reports = []

    preview = store.erase_records("people", prefix="acme:", dry_run=True)
    erased = store.erase_records("people", prefix="acme:", progress=lambda _, *done: reports.append(done))

    assert (preview.erased, preview.versions) == (erased.erased, erased.versions) == (2, 6)
    assert (reports[0], reports[-1], erased.warning) == ((4, 6), (6, 6), None)
    assert store.search_nouns("walrus") == []
    log = str(harness.log())
    assert [key in log for key in ("acme:ann", "acme:bob", "acme:kept")] == [False, False, True]
    assert store.erase_records("people", "acme").erased == 1
    assert [record.key for record in store.list_records("people").records] == ["acme-2"]
    with pytest.raises(VersionConflict):
        store.put_record("people", "acme:ann", 1, 5)
    assert [store.put_record("people", key, 1).version for key in ("acme:ann", "acme:new")] == [6, 1]

    store.put_record(REFLEXES, "r", {"trigger": "feed the walrus", "step": {}})
    assert store.erase_records(REFLEXES, all_keys=True).erased == 1
    assert "walrus" not in str(store.match_reflex("feed the walrus"))
    assert store.verify().findings == []


def test_objects_and_blobs(shared: Shared) -> None:
    """Content goes with its last user, and responses name what still has it."""
    harness, store = shared
    alone = store.put_blob(b"alone")
    common = store.put_object("kits", "zenith", b"common").sha256
    for version, content in enumerate((b"own", b"", b"alone", b"common", b"own")):
        store.put_object("kits", "acme:file", content, version or None)
    own = store.put_object("kits", "acme:copy", b"own").sha256

    for dry_run in (True, False):
        erased = store.erase_objects("kits", prefix="acme:", dry_run=dry_run)
        assert (erased.erased, erased.versions, erased.shared) == (2, 6, sorted([alone, common]))

    assert "acme:file" not in str(harness.log())
    assert store.put_object("kits", "acme:file", b"new").version == 6
    store.put_blob(b"common")
    assert store.erase_blob(common).objects == ["kits/zenith"]
    assert store.get_blob(common) == b"common"
    assert store.erase_objects("kits", "zenith").shared == []
    assert [store.erase_blob(alone).existed for _ in range(2)] == [True, False]
    for sha256 in (own, alone, common):
        with pytest.raises(NotFound):
            store.blob_meta(sha256)
    assert store.verify().findings == []


def test_queues(shared: Shared, tmp_path: Path) -> None:
    """The name is free, even in another process's cache. Receipts survive, also in an export."""
    harness, admin = shared
    store = harness.store
    harness.queue("old", max_attempts=1, turns_by="tenant")
    store.define_limit("old", at_once=1)
    store.set_instructions("old", "narwhal")
    for _ in range(5):
        store.note("narwhal", queue="old")
    harness.fail(harness.leased("old", task_id="gone"), "narwhal")
    harness.ok(harness.leased(harness.queue("kept")))
    for what in ("tasks", "events"):
        store.set_retention(what, "old", 0)
    with leaving_dead_ends():
        store.remove_expired()
    proof = store.removed_task("gone")
    assert store.claim("old", "w") is None

    removed = admin.remove_queue("old")

    assert (removed.contents["notes"], removed.contents["dead_ends"]) == (5, 1)
    with pytest.raises(NotFound):
        harness.enqueue("old")
    with pytest.raises(NotFound):
        harness.enqueue(store.removed_task("gone").queue)
    assert [queue.name for queue in store.queues()] == list(store.counts().queues) == ["kept"]
    assert "removed-queue" not in str(store.health())
    assert store.removed_task("gone").receipts == proof.receipts
    assert not admin.remove_queue("old").existed
    assert admin.remove_queue(harness.queue("old"), dry_run=True).contents == {}
    assert store.verify().findings == []

    lines = list(store.export())
    assert "narwhal" not in str(lines)
    with tessera.open(tmp_path / "copy.db") as copy:
        assert copy.import_lines(lines).passed_over == {}
        assert copy.import_lines(lines).imported == 0
        assert [queue.name for queue in copy.queues()] == ["kept", "old"]
        assert copy.removed_task("gone").receipts == proof.receipts
        assert copy.verify().findings == []


def test_a_queue_stays_while_an_enqueue_is_in_flight(dsn: str, world: World) -> None:
    """On PostgreSQL, an enqueue that has read the queue but written nothing holds no row lock."""
    attempts = []

    def remove(point: str) -> None:
        if point == "enqueue.read" and not attempts:
            attempts.append(point)
            with pytest.raises(Unavailable):
                admin.remove_queue("q")

    runtime = replace(world.runtime(), crash_point=remove)
    with (
        tessera.open(dsn, runtime=world.runtime()) as admin,
        tessera.open(dsn, runtime=runtime) as store,
    ):
        admin.define_queue("q")
        task_id = store.enqueue(queue="q", kind="k", brief={}, delay_seconds=1)
        assert (attempts, admin.task(task_id).queue) == (["enqueue.read"], "q")
