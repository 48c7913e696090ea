"""Tests for opening, migrating and sharing SQLite store files."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import apsw
import pytest

import tessera
from tessera.core.errors import Unavailable
from tessera.storage.sqlite import migrate
from tessera.testing import World
from tests.support.raw_sql import open_sqlite

SCHEMA_OF = "select type, name, tbl_name, sql from sqlite_schema where name not like 'sqlite_%' order by name"


def shape(connection: apsw.Connection) -> list[object]:
    """Return a schema's tables, columns, indexes, foreign keys and rows, for comparison."""
    tables = [row[0] for row in connection.execute("select name from sqlite_schema where type = 'table'")]
    columns = {table: list(connection.execute(f"pragma table_xinfo({table})")) for table in sorted(tables)}
    flags = sorted(connection.execute("select name, ncol, wr, strict from pragma_table_list"))
    indexes = sorted(
        connection.execute("select sql from sqlite_schema where type = 'index' and sql not null")
    )
    references = {table: list(connection.execute(f"pragma foreign_key_list({table})")) for table in tables}
    rows = {table: list(connection.execute(f"select * from {table}")) for table in tables}
    return [columns, flags, indexes, references, rows]


def test_a_migrated_schema_matches_a_new_one() -> None:
    """All migrations in order give the schema that a new store starts with."""
    new = apsw.Connection(":memory:")
    migrated = apsw.Connection(":memory:")
    new.execute(migrate.schema(migrate.migrations()))
    for _, _, text in migrate.migrations():
        migrated.execute(text)

    assert shape(new) == shape(migrated)


def test_a_new_store_has_later_migrations(tmp_path: Path, world: World) -> None:
    """A new store also gets the migrations that are newer than `schema.sql`."""
    shutil.copytree(migrate.MIGRATIONS, tmp_path / "migrations")
    number = len(migrate.migrations()) + 1
    (tmp_path / "migrations" / f"{number:04}_hue.sql").write_text("alter table queues add column hue text;")
    new = apsw.Connection(":memory:")
    migrate.migrate(new, world.runtime(), tmp_path / "migrations")

    assert new.execute("select count(hue) from queues").get == 0
    assert new.execute("select max(version) from migrations").get == number


def test_a_schema_without_its_version_is_rejected(tmp_path: Path) -> None:
    """Without its version, it would be unknown which migrations a schema includes."""
    (tmp_path / "schema.sql").write_text("create table queues (name text);")
    with pytest.raises(ValueError, match="must start with its version"):
        migrate.schema([], tmp_path / "schema.sql")


# The only tables that a migration may update, each with an upgrade test of its own: 20, 33 and 53 fill
# a column, 23 adds derived marks for locks, 36 marks received messages, and 58 adds a setting.
UPDATED = {
    20: {"jobs"},
    23: {"queues", "tasks", "task_groups"},
    33: {"questions"},
    36: {"task_messages"},
    53: {"questions"},
    58: {"queue_settings"},
}


def test_migrations_only_add() -> None:
    """No migration removes data, or rewrites any that is not listed above. It may drop its own tables."""
    for version, _, text in migrate.migrations():
        sql = re.sub(
            r"--.*| begin\n(?s:.*?)\nend", "", text
        )  # a trigger's body does not run in the migration
        for statement in filter(None, map(str.split, sql.split(";"))):
            operation, name = statement[:2]
            if operation == "drop":
                holds_no_data = name in {"index", "view"}
                assert holds_no_data or sql.index(f"create table {statement[2]} ") < sql.index("drop table")
            elif operation == "update":
                assert name in UPDATED.get(version, ()), version
            else:
                assert operation in {"create", "alter", "insert"}, version
                assert "drop" not in statement, version


def test_an_older_store_is_migrated_when_opened(tmp_path: Path, world: World) -> None:
    """An older store gets its missing migrations, each recorded once, and keeps its data."""
    path = str(tmp_path / "s.db")
    with tessera.open(path, runtime=world.runtime()) as store:
        store.define_queue("kept")
    directory = tmp_path / "migrations"
    directory.mkdir()
    known = migrate.migrations()
    for version, name, text in known:
        (directory / f"{version:04d}_{name}.sql").write_text(text)
    (directory / f"{len(known) + 1:04d}_more.sql").write_text("create table more (a integer) strict;")
    (directory / f"{len(known) + 2:04d}_column.sql").write_text("alter table more add column b text;")
    connection = open_sqlite(path)
    migrate.migrate(connection, world.runtime(), directory)
    migrate.migrate(connection, world.runtime(), directory)

    assert [row[1] for row in connection.execute("pragma table_info(more)")] == ["a", "b"]
    assert [row[0] for row in connection.execute("select version from migrations order by 1")] == list(
        range(1, len(known) + 3)
    )
    assert connection.execute("select name from queues").get == "kept"


def test_a_failed_migration_is_rolled_back(tmp_path: Path, world: World) -> None:
    """A failing migration is rolled back with its record, and earlier ones remain."""
    path = str(tmp_path / "s.db")
    tessera.open(path, runtime=world.runtime()).close()
    directory = tmp_path / "migrations"
    directory.mkdir()
    known = migrate.migrations()
    for version, name, text in known:
        (directory / f"{version:04d}_{name}.sql").write_text(text)
    (directory / f"{len(known) + 1:04d}_good.sql").write_text("create table good (a integer) strict;")
    (directory / f"{len(known) + 2:04d}_bad.sql").write_text("create table bad (a integer); create tab;")
    connection = open_sqlite(path)
    with pytest.raises(apsw.SQLError):
        migrate.migrate(connection, world.runtime(), directory)

    assert connection.execute("select max(version) from migrations").get == len(known) + 1
    assert connection.execute("select count(*) from sqlite_schema where name = 'bad'").get == 0


def test_migrations_are_numbered_without_gaps(tmp_path: Path) -> None:
    """A gap in the numbers or an invalid file name is rejected."""
    (tmp_path / "0002_x.sql").write_text("")
    with pytest.raises(ValueError, match="numbered"):
        migrate.migrations(tmp_path)
    (tmp_path / "x.sql").write_text("")
    with pytest.raises(ValueError, match="not a valid migration name"):
        migrate.migrations(tmp_path)


def test_a_newer_store_is_rejected(tmp_path: Path, world: World) -> None:
    """A store from a newer version is rejected and left unchanged."""
    path = str(tmp_path / "s.db")
    tessera.open(path, runtime=world.runtime()).close()
    open_sqlite(path).execute("insert into migrations values (99, 'later', 0)")
    before = Path(path).read_bytes()

    with pytest.raises(Unavailable, match=r"written by a newer Tessera .schema 99.*upgrade"):
        tessera.open(path, runtime=world.runtime())
    assert Path(path).read_bytes() == before


def test_an_upgrade_by_another_process_is_reported(tmp_path: Path) -> None:
    """After a newer version renames a column of an open store, operations fail clearly and change nothing."""
    path = str(tmp_path / "s.db")
    with tessera.open(path) as store:
        store.define_queue("q")
        task_id = store.enqueue(queue="q", kind="k", brief={})
        with closing(open_sqlite(path)) as newer:
            newer.execute("alter table tasks rename column lapse to renamed")
            newer.execute("insert into migrations select max(version) + 1, 'more', 1 from migrations")
        for call in (lambda: store.claim("q", "w"), lambda: store.task(task_id), store.tasks):
            with pytest.raises(Unavailable, match="a newer version of Tessera upgraded the store") as raised:
                call()
            assert raised.value.definite
        assert store.counts(recount=True).queues["q"].ready == 1


def test_foreign_files_are_rejected(tmp_path: Path) -> None:
    """A foreign database, a text file, a directory and a missing directory each give a specific error."""
    foreign = tmp_path / "foreign.db"
    open_sqlite(foreign).execute("create table theirs (a)")
    (tmp_path / "text.db").write_text("this is not a database, it is a shopping list " * 50)
    for name, words in (
        ("foreign.db", "not a Tessera store"),
        ("text.db", "not a SQLite database"),
        (".", "cannot open or create"),
        ("missing/s.db", "directory .* does not exist"),
    ):
        with pytest.raises(Unavailable, match=words):
            tessera.open(str(tmp_path / name))
    assert open_sqlite(foreign).execute("select count(*) from sqlite_schema").get == 1


def test_unknown_urls_are_rejected(tmp_path: Path) -> None:
    """An unsupported URL scheme is rejected, and sqlite:/// is accepted."""
    with pytest.raises(tessera.TesseraError, match="unsupported store URL scheme redis://"):
        tessera.open("redis://somewhere")
    tessera.open(f"sqlite:///{tmp_path}/s.db").close()

    assert (tmp_path / "s.db").exists()


@pytest.mark.parametrize("path", [":memory:", "sqlite:///:memory:", "a\0b"])
def test_non_file_paths_are_rejected(path: str) -> None:
    """In-memory and invalid paths are rejected."""
    with pytest.raises(tessera.TesseraError, match="must be a file on disk") as raised:
        tessera.open(path)
    assert raised.value.code == "invalid_request"


def test_a_symlink_and_its_target_are_the_same_store(tmp_path: Path) -> None:
    """A symlink and its target are the same store, for opening, backup and restore."""
    (tmp_path / "disk").mkdir()
    link = tmp_path / "link.db"
    file = tmp_path / "disk" / "s.db"
    link.symlink_to(file)
    with tessera.open(str(link)) as ours, tessera.open(str(file)) as theirs:
        ours.define_queue("q")
        theirs.enqueue(queue="q", kind="k", brief={})
        assert ours.counts(recount=True).queues["q"].ready == 1
        ours.backup(str(tmp_path / "copy.db"))
    tessera.restore(str(link), str(tmp_path / "copy.db"), force=True)
    with tessera.open(str(file)) as store:
        assert store.counts().queues["q"].ready == 1
    assert link.is_symlink()


def test_a_relative_path_survives_a_directory_change(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A store opened by a relative path keeps working after the working directory changes."""
    monkeypatch.chdir(tmp_path)
    with tessera.open("s.db") as store:
        monkeypatch.chdir("/")
        store.define_queue("q")
        assert "q" in store.counts().queues
        store.backup(str(tmp_path / "copy.db"))


def test_writes_of_other_processes_are_visible(tmp_path: Path, world: World) -> None:
    """Another connection's writes invalidate the caches before the next operation."""
    path = str(tmp_path / "s.db")
    with (
        tessera.open(path, runtime=world.runtime()) as ours,
        tessera.open(path, runtime=world.runtime()) as theirs,
    ):
        ours.define_queue("q", lease_seconds=10)
        for _ in range(3):
            ours.enqueue(queue="q", kind="k", brief={})
        first = ours.claim("q", "w")
        theirs.define_queue("q", lease_seconds=20)
        second = ours.claim("q", "w")
        key = ours.issue_key(scopes=["admin"])
        holder = ours.as_key(key.key)
        holder.define_queue("q", lease_seconds=30)
        theirs.revoke_key(key.grant.key_id)

        assert first.hard_expires_at < second.hard_expires_at
        with pytest.raises(tessera.TesseraError) as raised:
            holder.define_queue("q")
        assert raised.value.code == "unauthorized"


def test_a_held_write_lock_times_out(tmp_path: Path, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """While another process holds the write lock, writes time out with `unavailable` and reads work."""
    monkeypatch.setattr("tessera.storage.sqlite.connection.BUSY_SECONDS_MAX", 0.05)
    path = str(tmp_path / "s.db")
    with tessera.open(path, runtime=world.runtime()) as store:
        store.define_queue("q")
        holder = open_sqlite(path)
        holder.execute("begin immediate")
        with pytest.raises(Unavailable) as raised:
            store.enqueue(queue="q", kind="k", brief={})
        assert raised.value.definite
        assert store.counts().queues["q"].ready == 0
        holder.execute("rollback")
        store.enqueue(queue="q", kind="k", brief={})

        assert store.counts().queues["q"].ready == 1


def test_time_never_runs_backwards(tmp_path: Path, world: World) -> None:
    """A clock that steps back, even across a reopen, does not revive an expired lease."""
    path = str(tmp_path / "s.db")
    with tessera.open(path, runtime=world.runtime()) as store:
        store.define_queue("q", heartbeat_seconds=1, miss_limit=1)
        task = store.enqueue(queue="q", kind="k", brief={})
        lease = store.claim("q", "w")
        world.pass_seconds(3_600)
        store.define_queue("other")
        world.pass_seconds(-3_000)
        with pytest.raises(tessera.TesseraError, match="lease has expired"):
            store.heartbeat(task, lease.fencing_token)
    world.pass_seconds(-500)
    with tessera.open(path, runtime=world.runtime()) as store:
        instants = [event.at for event in store.events()]
        store.define_queue("another")

        assert instants == sorted(instants)
        assert store.events()[-1].at >= instants[-1]


@pytest.mark.costly
def test_concurrent_opens_create_one_store(tmp_path: Path) -> None:
    """Eight processes that open a new file concurrently create one valid store."""
    path = str(tmp_path / "s.db")
    code = f"import tessera, sys; s = tessera.open({path!r}); s.define_queue(sys.argv[1]); s.close()"
    processes = [subprocess.Popen([sys.executable, "-c", code, f"q{n}"]) for n in range(8)]

    assert [process.wait(60) for process in processes] == [0] * 8
    with tessera.open(path) as store:
        assert [queue.name for queue in store.queues()] == [f"q{n}" for n in range(8)]
