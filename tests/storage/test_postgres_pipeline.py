"""Tests for round trips, pipelining and parameter encoding on PostgreSQL."""

from __future__ import annotations

import psycopg
import pytest

import tessera
from tessera.core.runtime import Runtime, real_runtime
from tessera.queue.models import Lease
from tessera.storage.jobs import Job
from tessera.storage.port import LostRace, Transaction
from tessera.storage.postgres.database import Database
from tessera.storage.postgres.dsn import Dsn
from tessera.storage.postgres.pipeline import PendingResult, Pipeline
from tessera.storage.postgres.prepared import arrays_of
from tessera.storage.postgres.writer import Writer


def test_blobs_larger_than_the_socket_buffer_arrive_intact(store: tessera.Tessera) -> None:
    """Blob chunks arrive intact even if they exceed the socket buffer."""
    data = bytes(range(256)) * 20_000
    for _ in range(3):
        assert store.get_blob(store.put_blob(data)) == data


def test_reads_are_prefetched_with_begin(
    dsn: str, store: tessera.Tessera, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A claim takes two round trips, and so does a submit."""
    trips: list[str] = []
    flush = Pipeline.flush
    monkeypatch.setattr(Pipeline, "flush", lambda self: (trips.append(""), flush(self)))
    for task in range(3):
        store.enqueue(queue="q", kind="k", brief={"n": task})
    for after_the_first in (False, True):
        trips.clear()
        lease = store.claim("q", "w")
        if after_the_first:  # the first claim must also load the queue
            assert len(trips) == 2
        trips.clear()
        store.submit(lease.task_id, lease.fencing_token, {}, f"key-{lease.task_id}")
        if after_the_first:
            assert len(trips) == 2


def test_a_chained_claim_adds_no_round_trip(store: tessera.Tessera, monkeypatch: pytest.MonkeyPatch) -> None:
    """`submit_and_claim` takes two round trips. It sees its dependents, but not a lock that it frees."""
    trips: list[str] = []
    flush = Pipeline.flush
    monkeypatch.setattr(Pipeline, "flush", lambda self: (trips.append(""), flush(self)))

    def chain(leases: list[Lease]) -> list[Lease]:
        trips.clear()
        submits = [
            dict(task_id=each.task_id, fencing_token=1, idempotency_key=each.task_id) for each in leases
        ]
        both = store.submit_and_claim(submits, ["q"], "w", 4, idempotency_key=leases[0].task_id)
        assert {receipt.state for receipt in both.results} == {"done"}
        assert both.retry_after_seconds == 0
        return both.leases

    store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}}] * 12)
    leases = chain(chain(store.claim_batch("q", "w", 4)))
    assert (len(leases), len(trips)) == (4, 2)
    trips.clear()
    store.heartbeat_batch({"task_id": lease.task_id, "fencing_token": 1} for lease in leases)
    assert len(trips) == 3
    dependent = store.enqueue(queue="q", kind="k", brief={}, depends_on=[leases[0].task_id])
    leases = chain(leases)
    assert [lease.task_id for lease in leases] == [dependent]
    store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}, "alone": ["port"]}] * 2)
    assert chain(chain(leases)) == []
    assert store.claim("q", "w") is not None


@pytest.mark.parametrize("sent_ahead", [False, True])
def test_early_writes_are_rolled_back(dsn: str, store: tessera.Tessera, sent_ahead: bool) -> None:
    """A failed transaction rolls back writes that were already sent, and its connection stays usable."""
    database = Database(Dsn(dsn), real_runtime())
    writer = Writer(database)

    def fail(tx: Transaction, runtime: Runtime) -> None:
        tx.write("set_meta", name="reaper_last_run", value=7)
        if sent_ahead:
            assert writer.pipeline is not None
            writer.pipeline.send()
        raise LostRace("on purpose")

    with pytest.raises(LostRace):
        writer.run([Job(fail, ())])
    pipeline = writer.pipeline
    assert store.health().reaper_last_run is None
    job = Job(lambda tx, runtime: tx.all("all_queues"), ())
    writer.run([job])

    assert [queue.name for queue in job.outcome] == ["q"]
    assert writer.pipeline is pipeline
    writer.close()
    database.close()


def test_a_failed_early_write_aborts_the_transaction(dsn: str, store: tessera.Tessera) -> None:
    """A write that was sent early and fails on the server rolls back the transaction."""
    database = Database(Dsn(dsn), real_runtime())
    writer = Writer(database)

    def add(tx: Transaction, runtime: Runtime) -> None:
        tx.write("set_meta", name=None, value=7)
        assert writer.pipeline is not None
        writer.pipeline.send()
        tx.write("set_meta", name="reaper_last_run", value=7)

    with pytest.raises(psycopg.errors.NotNullViolation):
        writer.run([Job(add, ())])
    assert store.health().reaper_last_run is None
    writer.close()
    database.close()


def test_a_batch_is_sent_ahead(store: tessera.Tessera, monkeypatch: pytest.MonkeyPatch) -> None:
    """The rows of a large batch are sent before its events are built, and all arrive."""
    store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {"n": number}} for number in range(100)])
    sent: list[list[str]] = []
    send = Pipeline.send

    def noted(self: Pipeline) -> None:
        sent.append([entry.statement.name for entry in self._expected if isinstance(entry, PendingResult)])
        send(self)

    monkeypatch.setattr(Pipeline, "send", noted)
    leases = store.claim_batch("q", "w", 100)

    assert sent[-3:-1] == [["save_task"], ["save_task", "insert_lease"]]
    assert len({lease.task_id for lease in leases}) == 100


def test_values_survive_array_encoding(dsn: str) -> None:
    """Strings, integers, booleans and nulls survive array encoding."""
    texts = [
        'a"b',
        r"a\b",
        r"\"",
        "NULL",
        "null",
        "",
        " , ",
        "{x}",
        "a\nb\n",
        "\t\x01\x7f\b",
        "ü𝄞\u2028",
        None,
    ]
    numbers = [0, -1, 2**62, -(2**63), None, 2**53 + 1, 7, 8, 9, 10, 11, 12]
    truths = [True, False, None] * 4
    nulls = [None] * 12
    given = arrays_of(list(zip(texts, numbers, truths, nulls, strict=True)))
    assert given[3] is None
    with psycopg.connect(dsn) as connection:
        rows = connection.execute(
            "select * from unnest(%s::text[], %s::bigint[], %s::smallint[], %s::text[])", given
        ).fetchall()
        for text in (*texts, "true"):  # those without escapes take a faster path
            (found,) = connection.execute("select %s::text[]", arrays_of([(text,), ("x",)])).fetchone()
            assert found == [text, "x"]

    assert rows == [
        (text, number, None if truth is None else int(truth), None)
        for text, number, truth in zip(texts, numbers, truths, strict=True)
    ]
