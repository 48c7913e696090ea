"""Tests for indexing a store that predates the search index."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

import tessera
from tessera.data.recall.index import NOUNS_PER_CATCH_UP, finish_backfill
from tessera.storage.sqlite import migrate
from tessera.testing import World
from tests.claims.workspace_helpers import put, set_up_workspace, won
from tests.support.raw_sql import open_sqlite

MIGRATION = "".join(text for _, name, text in migrate.migrations() if name in ("recall", "incomplete_nouns"))
NEW = ("nouns", "reflexes", "nouns_words", "reflexes_words", "reflexes_parts")


def upgraded(path: Path) -> None:
    """Drop the search tables and rerun their migration, so that nothing is indexed."""
    with closing(open_sqlite(path)) as file:
        for table in NEW:
            file.execute(f"drop table {table}")
        file.execute(MIGRATION)


@pytest.fixture
def old(tmp_path: Path, world: World) -> Path:
    """A freshly upgraded store with records, objects, a reflex and a tombstone."""
    path = tmp_path / "old.db"
    with tessera.open(str(path), runtime=world.runtime()) as store:
        for n in range(2 * NOUNS_PER_CATCH_UP + 7):
            store.put_record("notes", f"n-{n}", {"title": f"note {n}", "all": "everything"})
            store.put_object("kits", f"k-{n}", f"kit {n}, everything".encode())
        store.put_record("tessera.reflexes", "r", {"trigger": "rotate keys", "step": 1})
        store.define_queue("q", max_attempts=1)
        store.enqueue(queue="q", kind="compile", brief={"what": "parser"})
        lease = store.claim("q", "w")
        assert lease is not None
        store.submit(lease.task_id, 1, None, "i", ok=False, error="no memory")
    upgraded(path)
    return path


def test_an_older_store_is_indexed_by_the_reaper(old: Path, world: World) -> None:
    """Opening indexes nothing, and a reap indexes everything. The store verifies before and after."""
    with tessera.open(str(old), runtime=world.runtime()) as store:
        assert store.search_nouns("everything") == []
        assert store.verify().ok
        assert store.reap() == 0
        assert store.search_nouns("note 106")[0].ref == "notes/n-106"
        assert store.search_nouns("kit 106")[0].ref == "kits/k-106"
        recalled = store.match_reflex("rotate keys")
        assert recalled.matches[0].exact
        assert store.match_reflex("parser").warnings[0].kind == "compile"
        assert store.verify().ok
    with closing(open_sqlite(old)) as file:
        assert file.execute("select count(*) from nouns").get == 2 * (2 * NOUNS_PER_CATCH_UP + 7) + 2
        assert file.execute("select count(*) from meta where name = 'catch_up'").get == 0


def test_writes_during_indexing_are_kept(old: Path, world: World) -> None:
    """Writes made before indexing finishes are searchable immediately and are not overwritten."""
    with tessera.open(str(old), runtime=world.runtime()) as store:
        store.put_record("notes", "n-3", {"title": "rewritten"}, 1)
        store.put_record("notes", "fresh", {"title": "rewritten too"})
        assert {noun.ref for noun in store.search_nouns("rewritten")} == {"notes/n-3", "notes/fresh"}
        store.reap()
        assert {noun.ref for noun in store.search_nouns("rewritten")} == {"notes/n-3", "notes/fresh"}
        assert store.noun("notes/n-3").version == 2
        assert store.verify().ok


def test_workspace_tasks_are_not_indexed(tmp_path: Path, world: World) -> None:
    """The brief of a workspace's dead task stays out of the index after an upgrade."""
    path = tmp_path / "old.db"
    with tessera.open(str(path), runtime=world.runtime()) as store:
        set_up_workspace(store)
        store.define_queue("drafts", max_attempts=1)
        put(store, brief="polish the brass lanterns")
        lease = won(store)
        store.submit(lease.task_id, lease.fencing_token, None, "i", ok=False)
    upgraded(path)
    with tessera.open(str(path), runtime=world.runtime()) as store:
        store.reap()
        assert store.match_reflex("polish the brass lanterns").warnings == []
        assert [hit.ref for hit in store.search_nouns("lite")] == [f"negative.knowledge/{lease.task_id}"]


def test_damage_does_not_stop_indexing(old: Path, world: World) -> None:
    """Unreadable entries are indexed by key only, and the rest in full."""
    with closing(open_sqlite(old)) as file:
        file.execute("update records set value = cast(x'fffe00' as text) where key in ('n-5', 'r')")
        file.execute("update briefs set brief = cast(x'ff' as text)")
        file.execute("delete from blobs where sha256 = (select sha256 from objects where key = 'k-5')")
    with tessera.open(str(old), runtime=world.runtime()) as store:
        assert store.reap() == 0
        assert store.search_nouns("n-5", store="notes")[0].ref == "notes/n-5"
        assert store.search_nouns("k-5", bucket="kits")[0].ref == "kits/k-5"
        assert store.search_nouns("note 106")[0].ref == "notes/n-106"
        assert store.match_reflex("compile").warnings[0].kind == "compile"


def test_finishing_reports_progress_and_indexes_everything(old: Path, world: World) -> None:
    reports: list[tuple[str, int, int]] = []
    with tessera.open(str(old), runtime=world.runtime()) as store:
        finish_backfill(store._transport.engine, lambda *report: reports.append(report))
        assert len(reports) > 4
        assert store.search_nouns("kit 106")[0].ref == "kits/k-106"
        assert store.match_reflex("no memory").warnings
