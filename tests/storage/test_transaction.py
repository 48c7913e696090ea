"""Tests for the transaction rules, and for isolation between the operations of a batch."""

from __future__ import annotations

import threading
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.core.errors import TesseraError, Unavailable
from tessera.models import Raw
from tessera.queue import queries
from tessera.queue.define_queue import define_queue
from tessera.queue.enqueue import enqueue
from tessera.queue.models import AskCounts, DefineQueue, TaskSpec
from tessera.storage.port import LostRace, Overdue
from tessera.storage.sqlite.thread_engine import DirectEngine
from tessera.testing import World

SPEC = TaskSpec(queue="q", kind="k", brief=Raw(b"{}"))


@pytest.fixture
def engine(tmp_path: Path, world: World) -> Any:
    """An engine with one queue."""
    engine = DirectEngine(str(tmp_path / "s.db"), world.runtime())
    engine.submit(define_queue, OWNER, DefineQueue(name="q")).result()
    yield engine
    engine.close()


def ready(engine: DirectEngine) -> int:
    """Return the number of ready tasks, after checking the counts against a recount."""
    counts = engine.read(queries.counts, OWNER, AskCounts(recount=True))
    assert counts.agree
    return int(counts.queues["q"].ready)


def test_no_read_after_a_write(engine: DirectEngine) -> None:
    """An operation that reads after its first write fails and is rolled back."""

    def bad(tx: Any, runtime: Any) -> None:
        tx.write("set_meta", name="bad", value=1)
        tx.one("last_instant")

    with pytest.raises(TesseraError) as raised:
        engine.submit(bad).result()
    assert raised.value.code == "internal"
    assert engine.read(lambda tx, runtime: tx.one("reaper_last_run")) is None


def test_no_error_after_a_write(engine: DirectEngine) -> None:
    """An operation that raises an error after its first write gives `internal` and is rolled back."""

    def bad(tx: Any, runtime: Any) -> None:
        tx.write("set_meta", name="reaper_last_run", value=1)
        raise tessera.TesseraError("too late")

    with pytest.raises(TesseraError) as raised:
        engine.submit(bad).result()
    assert raised.value.detail != "too late"
    assert engine.read(lambda tx, runtime: tx.one("reaper_last_run")) is None


def test_a_query_cannot_write(engine: DirectEngine) -> None:
    """A read-only operation cannot write."""
    with pytest.raises(AssertionError, match="must not write"):
        engine.read(lambda tx, runtime: tx.write("set_meta", name="x", value=1))


def test_a_failing_operation_does_not_affect_its_group_commit(
    engine: DirectEngine, caplog: pytest.LogCaptureFixture
) -> None:
    """A failing operation does not affect the others in its transaction."""
    started = threading.Event()
    release = threading.Event()

    def slow(tx: Any, runtime: Any) -> str:
        started.set()
        release.wait(120)
        return "slow"

    def broken(tx: Any, runtime: Any) -> None:
        tx.write("set_meta", name="reaper_last_run", value=1)
        raise ZeroDivisionError

    outcomes: dict[str, Any] = {}

    def call(name: str, *operation: Any) -> None:
        try:
            outcomes[name] = engine.submit(*operation).result()
        except TesseraError as raised:
            outcomes[name] = raised

    threads = [threading.Thread(target=call, args=("slow", slow))]
    threads[0].start()
    started.wait(120)
    for name, *operation in (("a", enqueue, OWNER, SPEC), ("bad", broken), ("b", enqueue, OWNER, SPEC)):
        threads.append(threading.Thread(target=call, args=(name, *operation)))
        threads[-1].start()
    while len(engine._group_commit) < 3:  # wait until all three are queued behind the slow one
        release.wait(0.001)
    release.set()
    for thread in threads:
        thread.join()

    assert outcomes["slow"] == "slow"
    assert outcomes["bad"].code == "internal"
    assert outcomes["a"].task_id != outcomes["b"].task_id
    assert ready(engine) == 2
    assert engine.read(lambda tx, runtime: tx.one("reaper_last_run")) is None
    assert "operation broken failed" in caplog.text


def test_concurrent_threads_share_a_commit(engine: DirectEngine) -> None:
    """Queued threads share one transaction, and each gets its own result."""
    started = threading.Event()
    release = threading.Event()

    def slow(tx: Any, runtime: Any) -> None:
        started.set()
        release.wait(120)

    results: list[Any] = []
    first = threading.Thread(target=engine.submit, args=(slow,))
    first.start()
    started.wait(120)
    before = engine._writer.wal.committed
    others = [
        threading.Thread(target=lambda: results.append(engine.submit(enqueue, OWNER, SPEC).result()))
        for _ in range(5)
    ]
    for thread in others:
        thread.start()
    while len(engine._group_commit) < 5:
        release.wait(0.001)
    release.set()
    for thread in (first, *others):
        thread.join()

    assert engine._writer.wal.committed == before + 1
    assert len({result.task_id for result in results}) == ready(engine) == 5


def test_a_lost_race_is_retried(engine: DirectEngine) -> None:
    """An operation that loses a race is retried, and gives `unavailable` after several losses."""
    tries: list[int] = []

    def unlucky(tx: Any, runtime: Any) -> int:
        tries.append(1)
        if len(tries) % 4:
            raise LostRace("x")
        return len(tries)

    def hopeless(tx: Any, runtime: Any) -> None:
        raise LostRace("x")

    assert engine.submit(unlucky).result() == 4
    with pytest.raises(Unavailable) as raised:
        engine.submit(hopeless).result()
    assert raised.value.definite


def test_a_long_overdue_backlog_is_fully_processed(engine: DirectEngine) -> None:
    """An operation can process more overdue work than fits in one turn, and each item is counted once."""

    def settle(tx: Any, runtime: Any) -> int:
        tx.write("set_meta", name="reaper_last_run", value=1)
        return 3

    def asks(tx: Any, runtime: Any) -> int:
        if tx.overdue_processed < 75:
            raise Overdue(settle)
        return int(tx.overdue_processed)

    assert engine.submit(asks).result() == 75


def test_after_commit_callbacks_run_only_on_commit(engine: DirectEngine) -> None:
    """After-commit callbacks run on commit, and not on rollback."""
    called: list[str] = []

    def good(tx: Any, runtime: Any) -> None:
        tx.write("set_meta", name="x", value=1)
        tx.after_commit(lambda: called.append("good"))

    def bad(tx: Any, runtime: Any) -> None:
        tx.after_commit(lambda: called.append("bad"))
        raise ZeroDivisionError

    engine.submit(good).result()
    with pytest.raises(TesseraError):
        engine.submit(bad).result()
    assert called == ["good"]


def test_an_interrupt_leaves_a_usable_store(engine: DirectEngine) -> None:
    """A KeyboardInterrupt rolls back its operation and reaches the caller. The store stays usable."""

    def interrupted(tx: Any, runtime: Any) -> None:
        tx.write("set_meta", name="reaper_last_run", value=1)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        engine.submit(interrupted)
    engine.submit(enqueue, OWNER, SPEC).result()
    assert ready(engine) == 1
    assert engine.read(lambda tx, runtime: tx.one("reaper_last_run")) is None


def test_a_closed_store_is_unavailable(engine: DirectEngine) -> None:
    """After `close`, reads and writes give `unavailable`. Closing twice is harmless."""
    engine.close()
    engine.close()
    for call in (
        lambda: engine.submit(enqueue, OWNER, SPEC).result(),
        lambda: engine.read(queries.counts, OWNER, AskCounts()),
    ):
        with pytest.raises(Unavailable, match="closed"):
            call()
