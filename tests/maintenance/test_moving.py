"""Migration between engines copies the whole store, and can resume after an interruption at any point."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest

import tessera
from tessera.core.errors import InvalidRequest, StaleLease, Unavailable
from tessera.maintenance import migrate_store
from tessera.storage.transfer_tables import tables
from tessera.testing.postgres import database
from tests.maintenance.conftest import SampleStore
from tests.maintenance.migration_helpers import POINTS, back, contents, crash_at
from tests.maintenance.sample_data import sql
from tests.system.crash import points

pytestmark = pytest.mark.empty_database


def test_round_trip(sample: SampleStore, dsn: str) -> None:
    """The sample store is identical after migrating to PostgreSQL and back, and the source is unchanged."""
    before = contents(sample.path)
    migrated = tessera.migrate_store(sample.path, dsn, runtime=sample.world.runtime())

    assert migrated.rows == sum(map(len, before.values()))
    assert migrated.verified.ok
    assert not migrated.resumed
    assert contents(sample.path) == before
    assert back(dsn, sample.directory) == before
    assert [name for name in os.listdir(sample.directory) if "back.db" in name] == ["back.db"]


def test_every_table_is_moved(sample: SampleStore) -> None:
    """The list of migrated tables matches the schema, so new tables are included."""
    assert {table.name for table in tables()} == contents(sample.path).keys()
    assert all(table.key for table in tables())


def test_work_continues_after_a_migration(sample: SampleStore, dsn: str) -> None:
    """Leases, receipts and API keys stay valid after a migration, and all counters continue."""
    with sample.open() as store:
        receipt = store.submit("done", 1, None, "done-key")
        last = store.events(limit=10_000)[-1].seq
        (feed,) = store.feeds()
    held = sample.issued["held"]
    secret = sample.issued["key"].key
    tessera.migrate_store(sample.path, dsn, runtime=sample.world.runtime())

    with sample.open(dsn) as store:
        assert store.submit("done", 1, None, "done-key") == receipt
        assert store.heartbeat("held", held.fencing_token).worker == "w"
        with pytest.raises(StaleLease):
            store.submit("held", held.fencing_token + 1, {}, "stale")
        assert store.submit("held", held.fencing_token, {"n": 1}, "held-key").state == "done"
        assert store.events(after=last)[0].seq == last + 1
        assert store.publish_feed("news", {}).cursor == feed.head + 1
        assert [noun.ref for noun in store.search_nouns("two")] == ["nouns/note"]
        assert [end.task_id for end in store.match_reflex("k no good").warnings] == ["dead"]
        assert store.as_key(secret).counts().queues
        assert store.counts(recount=True).agree
        assert store.verify().findings == []


@pytest.mark.parametrize("point", POINTS)
def test_a_crash_while_migrating_to_postgres(sample: SampleStore, dsn: str, point: str) -> None:
    """An interrupted migration cannot be opened, and running it again completes it."""
    before = contents(sample.path)
    crash_at(point, sample.path, dsn)

    if point not in ("placing", "finished"):
        with pytest.raises(Unavailable, match="being moved to this database"):
            tessera.open(dsn)
        advice = [
            (advice.level, advice.says) for advice in tessera.doctor(dsn).advice if advice.subject == "store"
        ]
        assert advice == [("act", "a store is being moved to this database")]
        assert tessera.migrate_store(sample.path, dsn).resumed
    with pytest.raises(InvalidRequest, match="it is this store, so the move is complete"):
        tessera.migrate_store(sample.path, dsn)
    assert back(dsn, sample.directory) == before


@pytest.fixture(scope="module")
def migrated_dsn(sample_template: SampleStore, postgres: str) -> Iterator[str]:
    """The sample store on PostgreSQL, for tests that only read it."""
    with database(postgres) as dsn:
        tessera.migrate_store(sample_template.path, dsn)
        yield dsn


@pytest.mark.parametrize("point", ["page:5", "verified", "placing", "finished"])
def test_a_crash_while_migrating_to_a_file(sample: SampleStore, migrated_dsn: str, point: str) -> None:
    """The target file appears only when it is complete, and running the migration again completes it."""
    before = contents(sample.path)
    file = sample.directory / "new.db"
    crash_at(point, migrated_dsn, str(file))

    if point != "finished":
        assert not file.exists()
        assert tessera.migrate_store(migrated_dsn, str(file)).resumed == (point != "placing")
    assert contents(str(file)) == before
    with pytest.raises(InvalidRequest, match="exists"):
        tessera.migrate_store(migrated_dsn, str(file))


@pytest.mark.costly
def test_every_crash_point_is_covered() -> None:
    """These tests cover every migration crash point in the source."""
    kwargs = {point for point in points.named_in() if point.startswith("move.")}

    assert kwargs == {f"move.{point.partition(':')[0]}" for point in POINTS}


def test_a_changed_source_is_copied_again(sample: SampleStore, dsn: str) -> None:
    """Rows from an interrupted attempt are discarded if the source has changed, even without a new event."""
    crash_at("copied", sample.path, dsn)
    with sample.open() as store:
        store.enqueue(queue="q", kind="k", brief={}, task_id="later")
        store.put_record("facts", "one", {"n": 3}, 2)
    crash_at("copied", sample.path, dsn)
    sql(sample.path, "update leases set expires_at = expires_at + 1")
    before = contents(sample.path)

    assert tessera.migrate_store(sample.path, dsn).resumed
    assert back(dsn, sample.directory) == before


def test_a_partial_migration_of_another_store_is_discarded(
    sample: SampleStore, dsn: str, tmp_path: Path
) -> None:
    """A partial migration of one store is discarded when another store is migrated to that database."""
    crash_at("page:4", sample.path, dsn)
    other = str(tmp_path / "other.db")
    with tessera.open(other) as store:
        store.define_queue("only")

    assert not tessera.migrate_store(other, dsn).resumed
    assert back(dsn, sample.directory) == contents(other)


def test_large_documents_are_copied_in_pages(
    sample: SampleStore, dsn: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Blobs and briefs that exceed a page are copied in several pages, unchanged, in both directions."""
    monkeypatch.setattr(migrate_store, "MOVE_BYTES_PAGE", 1 << 20)
    blob = os.urandom(3 << 20)
    with sample.open() as store:
        sha256 = store.put_blob(blob)
        for number in range(6):
            store.enqueue(queue="q", kind="k", brief={"text": f"{number}" * 400_000})
    steps: list[str] = []
    tessera.migrate_store(sample.path, dsn, tell=lambda what, done, of: steps.append(what))

    assert steps.count("move chunks") >= 3
    assert steps.count("move briefs") >= 3
    with tessera.open(dsn) as store:
        assert store.get_blob(sha256) == blob
    assert back(dsn, sample.directory) == contents(sample.path)


def test_a_lost_connection_interrupts_a_migration(sample: SampleStore, dsn: str) -> None:
    """Killing the database backend fails the migration with `Unavailable`, and the next attempt resumes."""
    before = contents(sample.path)

    def kill(what: str, done: int, of: int) -> None:
        if what == "move events":
            with psycopg.connect(dsn, autocommit=True) as other:
                other.execute(
                    "select pg_terminate_backend(pid) from pg_stat_activity "
                    "where application_name = 'tessera migrate-store'"
                )

    with pytest.raises(Unavailable, match="is not responding"):
        tessera.migrate_store(sample.path, dsn, tell=kill)

    assert tessera.migrate_store(sample.path, dsn).resumed
    assert back(dsn, sample.directory) == before
