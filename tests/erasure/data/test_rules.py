"""What erasing refuses, and how it works with crashes, retention and copies of the store."""

from __future__ import annotations

import json
import shutil
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

import tessera
from tessera import Tessera
from tessera.core.names import TOMBSTONES
from tests.support import raw_sql
from tests.support.harness import StoreHarness
from tests.support.old_retention import leaving_dead_ends
from tests.support.refusals import refused, unchanged


def test_permissions_and_bad_requests(harness: StoreHarness, store: Tessera) -> None:
    user = harness.key(scopes=["store"])
    narrow = harness.key(scopes=["admin"], queues=["other"])
    refused(harness, "scope_denied", user.erase_records, "s", "k")
    refused(harness, "forbidden", narrow.erase_records, "s", "k")
    refused(harness, "invalid_request", store.erase_records, "not valid")
    refused(harness, "scope_denied", user.erase_objects, "kits", "k")
    refused(harness, "forbidden", narrow.erase_objects, "kits", "k")
    refused(harness, "invalid_request", store.erase_objects, "not valid")
    refused(harness, "scope_denied", user.erase_blob, "0" * 64)
    refused(harness, "forbidden", narrow.erase_blob, "0" * 64)
    refused(harness, "invalid_request", store.erase_blob, "not valid")
    refused(harness, "scope_denied", user.remove_queue, "q")
    refused(harness, "forbidden", narrow.remove_queue, "q")
    refused(harness, "invalid_request", store.remove_queue, "not valid")
    refused(harness, "scope_denied", user.purge)
    refused(harness, "not_found", store.erase_objects, "missing", "k")
    for selection in ({}, {"prefix": ""}, {"key": "k", "all_keys": True}):
        refused(harness, "invalid_request", store.erase_records, "s", **selection)


def test_a_step_keeps_its_content(harness: StoreHarness, store: Tessera) -> None:
    lease = harness.leased(task_id="needy")
    sha256 = store.put_step_blob("needy", lease.fencing_token, b"page")
    store.put_blob(b"page")

    assert "needy" in refused(harness, "invalid_state", store.erase_blob, sha256).detail
    harness.ok(lease)
    assert unchanged(harness, store.erase_blob, sha256, dry_run=True).tasks == ["needy"]


def test_a_queue_in_use_stays(harness: StoreHarness, store: Tessera) -> None:
    harness.enqueue()
    store.define_schedule(
        "nightly", task=dict(queue=harness.queue("timed"), kind="k", brief={}), every_seconds=60
    )
    payload = json.dumps({"queue": harness.queue("awaited")})
    with closing(raw_sql.open_sqlite(harness.path)) as file:
        file.execute("insert into inbox (task_id, payload, created_at) values ('t', ?, 0)", (payload,))

    for queue, reason in (("q", "has tasks"), ("timed", "nightly"), ("awaited", "inbox")):
        assert reason in refused(harness, "invalid_state", store.remove_queue, queue).detail


def test_an_undo_does_not_move_a_task_into_a_removed_queue(harness: StoreHarness, store: Tessera) -> None:
    task_id = harness.enqueue()
    change = store.edit_tasks([task_id], queue=harness.queue("new"))
    store.remove_queue("q")

    assert "removed" in store.edit_tasks([task_id], undo=change.change_id).passed_over[task_id]
    assert store.verify().findings == []


@pytest.mark.parametrize("remover", ["retention", "erase_records", "erase_tasks"])
def test_dead_ends_that_a_release_left(harness: StoreHarness, store: Tessera, remover: str) -> None:
    """Retention removes them, even without a period. Only they can be erased as records."""
    harness.fail(harness.leased(harness.queue("a", max_attempts=1), task_id="gone"))
    harness.fail(harness.leased(harness.queue("b", max_attempts=1), task_id="here"))
    store.set_retention("tasks", "a", 0)
    with leaving_dead_ends():
        store.remove_expired()
    store.set_retention("tasks", "a", None)
    assert "gone" in str(store.match_reflex("it failed"))

    if remover == "retention":
        store.remove_expired()
    elif remover == "erase_tasks":
        assert store.erase_tasks(["gone"]).total == 1
    else:
        refused(harness, "invalid_state", store.erase_records, TOMBSTONES, all_keys=True)
        assert store.erase_records(TOMBSTONES, "gone").erased == 1

    assert "gone" not in str(store.match_reflex("it failed"))
    assert "here" in str(store.match_reflex("it failed"))
    assert store.verify().findings == []


def test_versions_stay_used_in_copies(harness: StoreHarness, store: Tessera, tmp_path: Path) -> None:
    store.put_record("s", "walrus", 1)
    store.put_object("kits", "walrus", b"1")
    earlier = list(store.export())
    store.erase_records("s", "walrus")
    store.erase_objects("kits", "walrus")
    lines = list(store.export())
    assert "walrus" not in str(lines)
    assert len(store.import_lines(earlier).passed_over) == 2

    with tessera.open(tmp_path / "imported.db") as copy:
        copy.import_lines(lines)
    store.close()
    tessera.migrate_store(harness.path, tmp_path / "moved.db")
    harness.reopened()

    for name in ("imported.db", "moved.db"):
        with tessera.open(tmp_path / name) as copy:
            assert copy.put_record("s", "walrus", 2).version == 2
            assert copy.put_object("kits", "walrus", b"2").version == 2
            assert copy.verify().findings == []


@pytest.mark.costly
@pytest.mark.usefixtures("small_pages")
def test_a_rerun_finishes_after_a_crash_at_any_commit(
    harness: StoreHarness, store: Tessera, tmp_path: Path
) -> None:
    for version in range(3):
        store.put_record("s", "walrus", "walrus", version or None)
        store.put_object("kits", "walrus", b"walrus %d" % version, version or None)
    for _ in range(5):
        store.note("walrus", queue="q")
    sha256 = store.put_blob(b"walrus")
    crashed: list[Path] = []

    def erase(target: Tessera) -> None:
        target.erase_records("s", "walrus", purge=False)
        target.erase_objects("kits", "walrus", purge=False)
        target.erase_blob(sha256, purge=False)
        target.remove_queue("q")

    def copy_files(point: str) -> None:
        if point == "commit.written":
            crashed.append(tmp_path / f"{len(crashed)}.db")
            for suffix in ("", "-wal"):
                shutil.copy(f"{harness.path}{suffix}", f"{crashed[-1]}{suffix}")

    with tessera.open(
        harness.path, runtime=replace(harness.world.runtime(), crash_point=copy_files)
    ) as watched:
        erase(watched)

    assert len(crashed) > 10
    for path in crashed:
        with tessera.open(path, runtime=harness.world.runtime()) as again:
            assert again.verify().findings == []
            erase(again)
            assert b"walrus" not in path.read_bytes()
            assert again.put_record("s", "walrus", 1).version == 4
