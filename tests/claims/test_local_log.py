"""The local log: ordering, limits and crash safety."""

from __future__ import annotations

import asyncio
import re
import sys
import threading
from base64 import b64decode
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import apsw
import pytest

from tessera.access.grants import OWNER
from tessera.claims.local_log import ROWS_PER_APPEND_MAX, LocalLog
from tessera.claims.ordered_log import rows_through
from tessera.claims.running_hash import nanoseconds
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.storage import catalogue
from tessera.storage.operations_async import run_steps_async
from tessera.storage.sqlite.loop_engine import LoopEngine
from tessera.storage.sqlite.thread_engine import DirectEngine
from tessera.testing import World, die_at
from tests.claims.log_helpers import NOON_US, TOPIC, chained, done, message
from tests.support.raw_sql import open_sqlite

LOG = LocalLog()
APPENDS = str(Path(__file__).parent / "appends.py")


@pytest.fixture
def engine(tmp_path: Path, world: World) -> Iterator[DirectEngine]:
    """A new store."""
    engine = DirectEngine(str(tmp_path / "store.db"), world.runtime())
    yield engine
    engine.close()


def test_appended_messages_are_read_back(engine: DirectEngine) -> None:
    """Messages are read back in order with a valid hash chain, and each proof gives its message's
    position.
    """
    account = done(engine, LOG.payer())
    proofs = [done(engine, LOG.append(TOPIC, message(fencing_token=n))) for n in (1, 2, 3)]
    read = done(engine, LOG.read(TOPIC))

    assert [row.message for row in read] == [message(fencing_token=n) for n in (1, 2, 3)]
    assert [row.sequence_number for row in read] == [1, 2, 3]
    assert {(row.payer_account_id, row.topic_id, row.chunk_info) for row in read} == {(account, TOPIC, None)}
    assert chained(read)
    for proof, row in zip(proofs, read, strict=True):
        assert (proof.status, proof.topic_id) == ("verified", TOPIC)
        assert (proof.sequence_number, proof.consensus_timestamp) == (
            row.sequence_number,
            row.consensus_timestamp,
        )
        assert proof.transaction_id == f"{account}@{row.consensus_timestamp}"


def test_consensus_times_are_unique(engine: DirectEngine, world: World) -> None:
    """Consensus times rise from message to message over all topics, also within one instant and when the wall
    clock steps back.
    """
    stamps = []
    for step in (0, 0, 5, -60, 0):
        world.pass_seconds(step)
        stamps += [done(engine, LOG.append(topic, b"x")).consensus_timestamp for topic in (TOPIC, "0.0.8")]
    times = [nanoseconds(stamp or "") for stamp in stamps]

    assert times[0] == NOON_US * 1_000
    assert times == sorted(set(times))


def test_pages(engine: DirectEngine) -> None:
    """A read starts after a sequence number and stops at its limit. An unknown topic is empty."""
    for n in range(7):
        done(engine, LOG.append(TOPIC, b"%d" % n))
    pages = [
        [row.sequence_number for row in done(engine, LOG.read(TOPIC, after, 3))] for after in (0, 3, 6, 7)
    ]

    assert pages == [[1, 2, 3], [4, 5, 6], [7], []]
    assert done(engine, LOG.read("0.0.1")) == []
    assert [row.message for row in done(engine, rows_through(LOG, TOPIC, 2, 5))] == [b"2", b"3", b"4"]
    assert done(engine, rows_through(LOG, TOPIC, 7, 7)) == []
    with pytest.raises(Unavailable) as raised:
        done(engine, rows_through(LOG, TOPIC, 2, 8))
    assert not raised.value.definite


@pytest.mark.parametrize("content", [b"", b"x" * 1_025])
def test_empty_and_oversized_messages_are_rejected(engine: DirectEngine, content: bytes) -> None:
    """Empty and oversized messages are rejected, and nothing is written."""
    with pytest.raises(InvalidRequest):
        done(engine, LOG.append(TOPIC, content))
    assert done(engine, LOG.read(TOPIC)) == []
    assert done(engine, LOG.append(TOPIC, b"x" * 1_024)).sequence_number == 1


def test_malformed_topic_id_is_rejected(engine: DirectEngine) -> None:
    """A malformed topic id is rejected with the field's name."""
    for name in ("", "topic", "0.0.x", "0.0.1\n"):
        with pytest.raises(InvalidRequest, match="topic_id"):
            done(engine, LOG.append(name, b"x"))


def test_concurrent_appends_form_one_chain(tmp_path: Path) -> None:
    """Threads and event loops on one file append to one topic: one order, no gap, one chain."""
    path = str(tmp_path / "store.db")
    engine = DirectEngine(path, World().runtime())
    crew = [
        threading.Thread(
            target=lambda who=who: [done(engine, LOG.append(TOPIC, b"%d" % who)) for _ in range(20)]
        )
        for who in range(4)
    ]

    async def appends() -> None:
        loop_engine = LoopEngine(path, World().runtime(), asyncio.get_running_loop())
        try:
            for _ in range(20):
                await run_steps_async(LOG.append(TOPIC, b"loop"), loop_engine, OWNER, no_body)
        finally:
            loop_engine.close()

    for thread in crew:
        thread.start()
    asyncio.run(appends())
    for thread in crew:
        thread.join()
    read = done(engine, LOG.read(TOPIC))
    engine.close()

    assert [row.sequence_number for row in read] == list(range(1, 101))
    assert chained(read)


async def no_body() -> bytes:
    """A body reader for operations that must not read a body."""
    return b""


@pytest.mark.costly
@pytest.mark.parametrize(
    ("point", "left"),
    [("append_message.read", 1), ("append_message.written", 1), ("commit.before", 1), ("commit.written", 2)],
)
def test_append_is_atomic_across_a_crash(tmp_path: Path, point: str, left: int) -> None:
    """A crash during an append stores the whole message or none of it, and the next append continues."""
    path = str(tmp_path / "store.db")
    die_at(f"{point}:2", [sys.executable, APPENDS, path])
    engine = DirectEngine(path, World().runtime())
    read = done(engine, LOG.read(TOPIC))
    after = done(engine, LOG.append(TOPIC, b"after"))
    again = done(engine, LOG.read(TOPIC))
    engine.close()

    assert [row.message for row in read] == [b"1", b"2"][:left]
    assert after.sequence_number == left + 1
    assert chained(again)


def test_each_store_has_a_stable_account(tmp_path: Path, world: World) -> None:
    """A store keeps its account when it is opened again, and another store has another."""
    accounts = []
    for name in ("a", "a", "b"):
        engine = DirectEngine(str(tmp_path / name), world.runtime())
        accounts.append(done(engine, LOG.payer()))
        engine.close()

    assert accounts[0] == accounts[1] != accounts[2]


def plan_of(connection: apsw.Connection, name: str) -> list[str]:
    """Return a statement's query plan."""
    statement = catalogue.load()[name]
    cursor = connection.execute(f"explain query plan {statement.text}", (None,) * len(statement.params))
    return [row[3] for row in cursor]


def test_appends_and_reads_use_an_index(engine: DirectEngine, tmp_path: Path) -> None:
    """Neither appending nor reading walks a topic: each of their statements seeks in an index."""
    connection = open_sqlite(tmp_path / "store.db")
    for name in ("topic_head", "topic_messages", "move_topic", "add_topic_message"):
        plan = plan_of(connection, name)
        assert [line for line in plan if line.startswith("SCAN t") or "TEMP B-TREE" in line] == [], name


def test_pending_proofs_use_their_index(engine: DirectEngine, tmp_path: Path) -> None:
    """The search for pending proofs uses their index and scans no other claims."""
    connection = open_sqlite(tmp_path / "store.db")
    for name in ("topics_pending", "proofs_pending"):
        (line,) = plan_of(connection, name)
        assert re.match(r"S(CAN|EARCH) claims USING (COVERING )?INDEX claims_pending", line), name


def test_enter_returns_the_whole_contest(engine: DirectEngine) -> None:
    """`enter` returns every message since the contest began, however many, with its own message last."""
    for number in range(ROWS_PER_APPEND_MAX):
        done(engine, LOG.append(TOPIC, b"%d" % number))
    for after in (ROWS_PER_APPEND_MAX, 200, 1, 0):
        proof, rows = done(engine, LOG.enter(TOPIC, b"mine", after))
        assert rows is not None
        assert [row.sequence_number for row in rows] == list(range(after + 1, proof.sequence_number + 1))
        assert rows == done(engine, LOG.read(TOPIC, after))
        assert (rows[-1].message, rows[-1].running_hash) == (b"mine", b64decode(proof.running_hash))


def test_batched_appends_stay_in_order(tmp_path: Path) -> None:
    """Batched appends to two topics keep each chain in order, with unique times and no later messages."""

    async def meet() -> list[Any]:
        engine = LoopEngine(str(tmp_path / "store.db"), World().runtime(), asyncio.get_running_loop())
        try:
            await run_steps_async(LOG.append(TOPIC, b"first"), engine, OWNER, no_body)
            enters = [LOG.enter((TOPIC, "0.0.8")[n % 2], b"%d" % n, 0) for n in range(8)]
            return await asyncio.gather(
                *(run_steps_async(append, engine, OWNER, no_body) for append in enters)
            )
        finally:
            engine.close()

    entered = asyncio.run(meet())
    engine = DirectEngine(str(tmp_path / "store.db"), World().runtime())
    topics = [done(engine, LOG.read(topic)) for topic in (TOPIC, "0.0.8")]
    engine.close()

    assert [[row.message for row in topic] for topic in topics] == [
        [b"first", b"0", b"2", b"4", b"6"],
        [b"1", b"3", b"5", b"7"],
    ]
    assert all(chained(topic) for topic in topics)
    assert len({row.consensus_timestamp for topic in topics for row in topic}) == 9
    for number, (proof, rows) in enumerate(entered):
        assert rows == topics[number % 2][: proof.sequence_number]
