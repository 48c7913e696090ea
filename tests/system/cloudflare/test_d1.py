"""Stores on D1, run by miniflare behind the Worker in `deploy/cloudflare/database`."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import httpx
import pytest

import tessera
from benchmarks import d1 as costs
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.runtime import real_runtime
from tessera.library import Tessera
from tessera.opening import LocalTransport
from tessera.storage.d1 import guards, transfer
from tessera.storage.d1.database import Database, lock_store
from tessera.storage.d1.engine import D1Engine, opened
from tessera.storage.d1.migrate import D1_TABLES, statements_of
from tessera.storage.d1.statements import BoundStatement, SqlExpression, bind_values, prepared
from tessera.storage.d1.worker import Answer
from tessera.storage.hints import Read
from tessera.storage.sqlite.migrate import migrations
from tests.system.cloudflare.databases import SECRET, Databases
from tests.system.cloudflare.flaky_proxy import FlakyProxy

pytestmark = pytest.mark.slow

TASKS = 400
WORKERS = 8
TEXT_BYTES_MAX, PARAMETERS_MAX = 100_000, 100  # D1's limits for one statement
STATEMENTS_PER_BATCH = 50
COLUMNS = """select m.name, i.name as field, i.type, i."notnull" as needed, i.dflt_value, i.pk
from sqlite_schema m join pragma_table_info(m.name) i
where m.type = 'table' and m.name not like '%cf%' order by 1, 2"""
INDEXES = "select name, tbl_name from sqlite_schema where type = 'index' order by 1, 2"


@pytest.fixture(scope="module")
def databases() -> Iterator[Iterator[str]]:
    """An iterator over the URLs of empty databases."""
    with Databases(12) as started:
        yield iter(started.urls)


def test_every_statement_is_prepared(databases: Iterator[str]) -> None:
    """D1 accepts every catalogued statement and the guards for its result, and all are within D1's limits."""
    url = next(databases)
    tessera.open(url).close()
    database = Database(url, real_runtime())
    statements = []
    for name, statement in prepared().items():
        if name == "lost":  # its parameter is a condition
            continue
        nulls = [None] * (1 if statement.as_rows else len(statement.params))
        statements.append(bind_values(f"explain {statement.text}", nulls))
        if statement.compared_columns:
            read = Read(name, tuple(nulls))
            checks = [
                *guards.unchanged({read: []}),
                *guards.size_checks([bind_values(statement.size(), nulls)] * 30),
            ]
            if guards.compares_many(statement):
                checks.append(guards.require(SqlExpression(statement.all_unchanged_sql(), ["[]"]), name))
            statements += [BoundStatement(f"{bound.text} limit 0", bound.values) for bound in checks]
    assert max(len(bound.text) for bound in statements) < TEXT_BYTES_MAX
    assert max(len(bound.values) for bound in statements) < PARAMETERS_MAX
    for first in range(0, len(statements), STATEMENTS_PER_BATCH):
        database.run(statements[first : first + STATEMENTS_PER_BATCH])  # raises if D1 rejects a statement
    database.close()


def test_two_nodes_share_tasks_despite_lost_responses(databases: Iterator[str]) -> None:
    """No task is lost or leased twice, and a write that is sent twice is stored once."""
    with FlakyProxy(next(databases), cut=0.1, late=0.05) as proxy:
        nodes = [tessera.open(proxy.url) for _ in range(2)]
        nodes[0].define_queue("race")
        spec = {"queue": "race", "kind": "work", "brief": {}}
        enqueued = nodes[0].enqueue_batch([spec] * TASKS)

        def work(number: int) -> list[str]:
            store = nodes[number % 2]
            done = []
            while (lease := store.claim("race", f"worker-{number}")) is not None:
                receipt = store.submit(
                    lease.task_id, lease.fencing_token, number, idempotency_key=lease.task_id
                )
                assert (lease.fencing_token, receipt.state, receipt.replayed) == (1, "done", False)
                done.append(lease.task_id)
            return done

        with ThreadPoolExecutor(WORKERS) as pool:
            shares = list(pool.map(work, range(WORKERS)))
        assert Counter(task_id for share in shares for task_id in share) == Counter(enqueued)
        counts = nodes[1].counts(recount=True)
        assert (counts.agree, counts.queues["race"].done) == (True, TASKS)
        assert nodes[0].verify().findings == []
        for node in nodes:
            node.close()
    assert proxy.dropped > 0
    assert proxy.delayed > 0


def test_round_trips_match_the_guide(databases: Iterator[str]) -> None:
    """Claim, heartbeat and submit take two round trips each, and the guide's figures are up to date."""
    found = costs.measured(next(databases))
    assert {
        operation: found[operation][0] for operation in ("claim", "heartbeat", "submit")
    } == dict.fromkeys(("claim", "heartbeat", "submit"), 2)
    guide = costs.GUIDE.read_text(encoding="utf-8")
    for operation, (trips, *_) in found.items():
        assert f"| {operation} | {trips} |" in guide, "run python -m benchmarks.d1 --write"


def test_a_store_migrates_to_d1_and_back(databases: Iterator[str], tmp_path: Path) -> None:
    """A SQLite store is migrated to D1, checked and backed up. The backup is restored on D1 and migrated
    back.
    """
    local = str(tmp_path / "home.db")
    remote = next(databases)
    restored = next(databases)
    with tessera.open(local) as store:
        _fill(store)
        before = store.counts().queues
    assert tessera.migrate_store(local, remote).verified.ok
    with tessera.open(remote) as store:
        assert store.counts(recount=True).queues == before
        assert store.get_blob(store.put_blob(bytes(range(256)) * 5_000)) == bytes(range(256)) * 5_000
        assert [noun.ref for noun in store.search_nouns("mortar")] == ["facts/wall"]
        assert store.verify().findings == []
        store.backup(tmp_path / "backup.db")
        with pytest.raises(InvalidRequest, match="exists"):
            store.backup(tmp_path / "backup.db")
    assert tessera.doctor(remote).ok
    with pytest.raises(InvalidRequest, match="already contains a store"):
        tessera.migrate_store(local, remote)
    assert tessera.restore(tmp_path / "backup.db", restored).epoch.leases_ended == 1
    assert tessera.migrate_store(restored, tmp_path / "back.db").verified.ok
    with tessera.open(tmp_path / "back.db") as store:
        assert store.claim("work", "worker") is not None


def _fill(store: Tessera) -> None:
    """Store a sample of each kind of data that the engines represent differently."""
    store.define_queue("work")
    first = store.enqueue(queue="work", kind="k", brief={"text": 'é "\\ \U0001f600', "number": 2**53 - 1})
    store.enqueue(queue="work", kind="k", brief={}, depends_on=[first])
    store.enqueue(queue="work", kind="k", brief={}, delay_seconds=3_600)
    store.put_record("facts", "wall", {"text": "Bricks and mortar."})
    lease = store.claim("work", "worker")
    assert lease is not None
    store.register_job(lease.task_id, lease.fencing_token, "job-1", "model")
    store.update_job("job-1", cost_usd=1.0)


def test_a_store_is_copied_while_others_write(
    databases: Iterator[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A backup is a consistent snapshot, despite concurrent writes and the remains of a crashed backup."""
    monkeypatch.setattr(transfer, "_BLOCKING_CHANGES_MAX", 5)
    url = next(databases)
    steps = itertools.count()
    done = list[str]()
    with tessera.open(url) as store, closing(Database(url, real_runtime())) as database:

        def work(what: str, _done: int, _of: int) -> None:
            if what.startswith("copy") and next(steps) % 8 == 0:
                store.enqueue(queue="work", kind="k", brief={})
                lease = store.claim("work", "worker")
                assert lease is not None
                store.submit(lease.task_id, lease.fencing_token, {}, idempotency_key=lease.task_id)
                store.put_record("walls", lease.task_id, {"text": "Bricks."})
                done.append(lease.task_id)

        _fill(store)
        database.run([BoundStatement(transfer._CHANGES), *transfer._create_triggers()])
        work("copy", 0, 0)
        assert database.run([BoundStatement("select count(*) as rows from changes")]).rows == [[[0]]]
        assert store.backup(tmp_path / "backup.db", tell=work).verified.ok
        assert next(steps) > 40
        with tessera.open(tmp_path / "backup.db") as copy:
            assert copy.counts(recount=True).queues == store.counts().queues
            for task_id in done:
                assert copy.task(task_id) == store.task(task_id)
                assert copy.get_record("walls", task_id) == store.get_record("walls", task_id)
        assert database.run(
            [BoundStatement("select name from sqlite_schema where name like 'changes%'")]
        ).rows == [[]]


def test_a_blob_is_read_once_despite_concurrent_writes(
    databases: Iterator[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A blob's chunks are requested one at a time, because together they are too large for a Worker."""
    url = next(databases)
    runtime = real_runtime()
    data = bytes(range(256)) * 9_000
    engine = D1Engine(url, runtime)
    with Tessera(LocalTransport(engine, runtime)) as store, tessera.open(url) as other:
        other.define_queue("work")
        blob = store.put_blob(data)
        ask = engine.database.ask
        before = engine.database.spent.round_trips

        def run_after_a_write(batch: Sequence[BoundStatement]) -> Answer:
            other.enqueue(queue="work", kind="k", brief={})
            return ask(batch)

        monkeypatch.setattr(engine.database, "ask", run_after_a_write)
        assert store.get_blob(blob) == data
        assert engine.database.spent.round_trips - before == 1 + 3  # the metadata, then three chunks


def test_marks_of_old_processes_are_merged(databases: Iterator[str]) -> None:
    """Each process writes its own row in `marks`. Old rows are merged, so operations need not read them
    all.
    """
    url = next(databases)
    tessera.open(url).close()
    with closing(Database(url, real_runtime())) as database:
        for number in range(3):
            database.run([bind_values("insert into marks values (?1, 7, 0, ?2)", (f"old.{number}", number))])
        with tessera.open(url) as store:
            store.define_queue("work")
        marks = database.run([BoundStatement("select number from marks order by writer")])
        assert marks.rows == [[[21], [1]]]


def test_writes_wait_while_a_store_is_moved(databases: Iterator[str]) -> None:
    """A write that arrives while the store is locked runs after the lock is released."""
    url = next(databases)
    with tessera.open(url) as store, ThreadPoolExecutor(1) as pool:
        store.define_queue("work")
        copying = opened(url, real_runtime())
        with lock_store(copying):
            task = pool.submit(store.enqueue, queue="work", kind="k", brief={})
            with pytest.raises(TimeoutError):
                task.result(timeout=0.5)
            assert store.counts().queues["work"].ready == 0
        assert store.task(task.result()).state == "ready"
        copying.close()


def test_an_older_store_is_upgraded(databases: Iterator[str]) -> None:
    """Migrations run on D1 one at a time and produce the same schema as a new store."""
    old = next(databases)
    new = next(databases)
    database = Database(old, real_runtime())
    version, name, text = migrations()[0]
    statements = [*statements_of(text), *D1_TABLES]
    database.run(
        [
            *map(BoundStatement, statements),
            bind_values("insert into migrations values (?1, ?2, 0)", (version, name)),
        ]
    )
    database.run([BoundStatement("insert or replace into meta (name, value) values ('store_id', 'st_old')")])
    database.close()
    schemas = []
    for url in (old, new):
        tessera.open(url).close()
        database = Database(url, real_runtime())
        schemas.append(database.run([BoundStatement(COLUMNS), BoundStatement(INDEXES)]).rows)
        database.close()
    assert schemas[0] == schemas[1]


def test_only_the_secret_opens_a_database(databases: Iterator[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """The Worker and the engine both require the secret, and error messages do not contain it."""
    url = next(databases)
    batch = url.replace("d1://", "http://") + "/batch"
    request = {"statements": [["select 1 as one", []]]}
    authorized = {"authorization": f"Bearer {SECRET}"}
    assert httpx.post(batch, json=request, headers=authorized).json()["rows"] == [[[1]]]
    assert httpx.post(batch, json=request).status_code == httpx.codes.UNAUTHORIZED
    assert (
        httpx.post(batch, json=request, headers=authorized | {"host": "example.com"}).status_code
        == httpx.codes.FORBIDDEN
    )
    monkeypatch.setenv("TESSERA_D1_SECRET", "another one")
    with pytest.raises(Unavailable, match="rejected the secret") as error:
        tessera.open(url)
    assert "another one" not in str(error.value)
    monkeypatch.delenv("TESSERA_D1_SECRET")
    with pytest.raises(InvalidRequest, match="TESSERA_D1_SECRET"):
        tessera.open(url)
    with pytest.raises(InvalidRequest, match="is not a valid D1 URL"):
        tessera.open("d1://")
