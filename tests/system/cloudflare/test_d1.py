"""Stores on D1, behind the Worker of `deploy/cloudflare/database`, under miniflare."""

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
from tessera.app import DirectDoor
from tessera.core.clock_and_chance import real_runtime
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.library import Tessera
from tessera.storage.d1 import copying, guards
from tessera.storage.d1.database import Database
from tessera.storage.d1.engine import D1Engine, opened
from tessera.storage.d1.holding import held
from tessera.storage.d1.migrate import OWN, statements_of
from tessera.storage.d1.statements import Asked, Part, prepared, spelled
from tessera.storage.d1.worker import Answer
from tessera.storage.hints import Read
from tessera.storage.sqlite.migrate import migrations
from tests.system.cloudflare.cutting import CuttingProxy
from tests.system.cloudflare.databases import SECRET, Databases

TASKS, WORKERS = 400, 8
TEXT_BYTES_MAX, PLACES_MAX = 100_000, 100  # of a statement, on D1
STATEMENTS_AT_ONCE = 50
COLUMNS = """select m.name, i.name as field, i.type, i."notnull" as needed, i.dflt_value, i.pk
from sqlite_schema m join pragma_table_info(m.name) i
where m.type = 'table' and m.name not like '%cf%' order by 1, 2"""
INDEXES = "select name, tbl_name from sqlite_schema where type = 'index' order by 1, 2"


@pytest.fixture(scope="module")
def databases() -> Iterator[Iterator[str]]:
    """Empty databases, one after the other."""
    with Databases(12) as made:
        yield iter(made.urls)


def test_every_statement_is_prepared(databases: Iterator[str]) -> None:
    """D1 understands each statement of the catalogue, and what compares its answer; all are within its
    limits.
    """
    url = next(databases)
    tessera.open(url).close()
    database = Database(url, real_runtime())
    asked = []
    for name, statement in prepared().items():
        if name == "lost":  # its parameter is a condition
            continue
        nothing = [None] * (1 if statement.as_rows else len(statement.params))
        asked.append(spelled(f"explain {statement.text}", nothing))
        if statement.telling:
            read = Read(name, tuple(nothing))
            checks = [*guards.unchanged({read: []}), *guards.small([spelled(statement.size(), nothing)] * 30)]
            if guards.compares_many(statement):
                checks.append(guards.require(Part(statement.each_is_now(), ["[]"]), name))
            asked += [Asked(f"{one.text} limit 0", one.values) for one in checks]
    assert max(len(one.text) for one in asked) < TEXT_BYTES_MAX
    assert max(len(one.values) for one in asked) < PLACES_MAX
    for first in range(0, len(asked), STATEMENTS_AT_ONCE):
        database.run(asked[first : first + STATEMENTS_AT_ONCE])  # says what it does not understand
    database.close()


def test_workers_on_two_nodes_share_tasks_though_answers_are_lost(databases: Iterator[str]) -> None:
    """No task is leased twice or lost, and what was stored twice is stored once."""
    with CuttingProxy(next(databases), cut=0.1, late=0.05) as proxy:
        nodes = [tessera.open(proxy.url) for _ in range(2)]
        nodes[0].define_queue("race")
        spec = {"queue": "race", "kind": "work", "brief": {}}
        enqueued = nodes[0].enqueue_batch([spec] * TASKS)

        def work(number: int) -> list[str]:
            store, done = nodes[number % 2], []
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
    assert proxy.cut_off > 0
    assert proxy.came_late > 0


def test_what_verbs_cost_is_what_the_guide_says(databases: Iterator[str]) -> None:
    """A claim, a heartbeat and a submit take two round trips; the guide has the figures of every verb."""
    found = costs.measured(next(databases))
    assert {verb: found[verb][0] for verb in ("claim", "heartbeat", "submit")} == dict.fromkeys(
        ("claim", "heartbeat", "submit"), 2
    )
    guide = costs.GUIDE.read_text(encoding="utf-8")
    for verb, (trips, *_) in found.items():
        assert f"| {verb} | {trips} |" in guide, "run python -m benchmarks.d1 --write"


def test_a_store_goes_to_d1_and_comes_back(databases: Iterator[str], tmp_path: Path) -> None:
    """A file is moved to D1, verified, diagnosed and backed up there; the backup becomes a store on D1 and a
    file.
    """
    home, away, restored = str(tmp_path / "home.db"), next(databases), next(databases)
    with tessera.open(home) as store:
        _fill(store)
        before = store.counts().queues
    assert tessera.migrate_store(home, away).verified.ok
    with tessera.open(away) as store:
        assert store.counts(recount=True).queues == before
        assert store.get_blob(store.put_blob(bytes(range(256)) * 5_000)) == bytes(range(256)) * 5_000
        assert [noun.ref for noun in store.search_nouns("mortar")] == ["facts/wall"]
        assert store.verify().findings == []
        store.backup(tmp_path / "backup.db")
        with pytest.raises(InvalidRequest, match="exists"):
            store.backup(tmp_path / "backup.db")
    assert tessera.doctor(away).ok
    with pytest.raises(InvalidRequest, match="already contains a store"):
        tessera.migrate_store(home, away)
    assert tessera.restore(tmp_path / "backup.db", restored).epoch.leases_ended == 1
    assert tessera.migrate_store(restored, tmp_path / "back.db").verified.ok
    with tessera.open(tmp_path / "back.db") as store:
        assert store.claim("work", "worker") is not None


def _fill(store: Tessera) -> None:
    """Some of everything that differs between the engines."""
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
    """A backup is of one instant, though tasks come, change and go between its steps, and though a process
    died in the one before.
    """
    monkeypatch.setattr(copying, "_FEW", 5)
    url, steps, done = next(databases), itertools.count(), list[str]()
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
        database.run([Asked(copying._CHANGES), *copying._noting()])
        work("copy", 0, 0)
        assert database.run([Asked("select count(*) as rows from changes")]).rows == [[[0]]]
        assert store.backup(tmp_path / "backup.db", tell=work).verified.ok
        assert next(steps) > 40
        with tessera.open(tmp_path / "backup.db") as copy:
            assert copy.counts(recount=True).queues == store.counts().queues
            for task_id in done:
                assert copy.task(task_id) == store.task(task_id)
                assert copy.get_record("walls", task_id) == store.get_record("walls", task_id)
        assert database.run([Asked("select name from sqlite_schema where name like 'changes%'")]).rows == [[]]


def test_a_file_is_read_once_though_others_write(
    databases: Iterator[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its pieces are asked for one by one: all at once they are too much for a Worker."""
    url, runtime, data = next(databases), real_runtime(), bytes(range(256)) * 9_000
    engine = D1Engine(url, runtime)
    with Tessera(DirectDoor(engine, runtime)) as store, tessera.open(url) as other:
        other.define_queue("work")
        blob = store.put_blob(data)
        ask, before = engine.database.ask, engine.database.spent.round_trips

        def ask_late(batch: Sequence[Asked]) -> Answer:
            other.enqueue(queue="work", kind="k", brief={})
            return ask(batch)

        monkeypatch.setattr(engine.database, "ask", ask_late)
        assert store.get_blob(blob) == data
        assert engine.database.spent.round_trips - before == 1 + 3  # what is known of it, then its pieces


def test_marks_of_ended_processes_are_added_up(databases: Iterator[str]) -> None:
    """Each command writes under a name of its own; no verb has to read those of long ago."""
    url = next(databases)
    tessera.open(url).close()
    with closing(Database(url, real_runtime())) as database:
        for number in range(3):
            database.run([spelled("insert into marks values (?1, 7, 0, ?2)", (f"old.{number}", number))])
        with tessera.open(url) as store:
            store.define_queue("work")
        marks = database.run([Asked("select number from marks order by writer")])
        assert marks.rows == [[[21], [1]]]


def test_writes_wait_while_a_store_is_moved(databases: Iterator[str]) -> None:
    """What is asked meanwhile is done afterwards."""
    url = next(databases)
    with tessera.open(url) as store, ThreadPoolExecutor(1) as pool:
        store.define_queue("work")
        copying = opened(url, real_runtime())
        with held(copying):
            task = pool.submit(store.enqueue, queue="work", kind="k", brief={})
            with pytest.raises(TimeoutError):
                task.result(timeout=0.5)
            assert store.counts().queues["work"].ready == 0
        assert store.task(task.result()).state == "ready"
        copying.close()


def test_an_older_store_is_upgraded(databases: Iterator[str]) -> None:
    """Migrations run on D1 one by one, and end in the schema that a new store has."""
    old, new = next(databases), next(databases)
    database = Database(old, real_runtime())
    version, name, text = migrations()[0]
    statements = [*statements_of(text), *OWN]
    database.run(
        [*map(Asked, statements), spelled("insert into migrations values (?1, ?2, 0)", (version, name))]
    )
    database.run([Asked("insert or replace into meta (name, value) values ('store_id', 'st_old')")])
    database.close()
    schemas = []
    for url in (old, new):
        tessera.open(url).close()
        database = Database(url, real_runtime())
        schemas.append(database.run([Asked(COLUMNS), Asked(INDEXES)]).rows)
        database.close()
    assert schemas[0] == schemas[1]


def test_only_the_secret_opens_a_database(databases: Iterator[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither the Worker nor the engine goes on without it, and what they say does not repeat it."""
    url = next(databases)
    batch = url.replace("d1://", "http://") + "/batch"
    asked = {"statements": [["select 1 as one", []]]}
    right = {"authorization": f"Bearer {SECRET}"}
    assert httpx.post(batch, json=asked, headers=right).json()["rows"] == [[[1]]]
    assert httpx.post(batch, json=asked).status_code == httpx.codes.UNAUTHORIZED
    assert (
        httpx.post(batch, json=asked, headers=right | {"host": "example.com"}).status_code
        == httpx.codes.FORBIDDEN
    )
    monkeypatch.setenv("TESSERA_D1_SECRET", "another one")
    with pytest.raises(Unavailable, match="rejected the secret") as refusal:
        tessera.open(url)
    assert "another one" not in str(refusal.value)
    monkeypatch.delenv("TESSERA_D1_SECRET")
    with pytest.raises(InvalidRequest, match="TESSERA_D1_SECRET"):
        tessera.open(url)
    with pytest.raises(InvalidRequest, match="is not a valid D1 URL"):
        tessera.open("d1://")
