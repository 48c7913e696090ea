"""Tests that a store survives other code, such as `sqlite3`, closing its files and dropping its locks."""

from __future__ import annotations

import os
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.storage.sqlite.lasting_locks import WalPosition, WriteLock

pytestmark = pytest.mark.usefixtures("new_interpreters")


OPENS_AND_CLOSES = (
    "import sqlite3, sys; c = sqlite3.connect(sys.argv[1]); c.execute('select * from queues'); c.close()"
)
ENQUEUES = """
import sys, tessera
from tessera.storage.sqlite import wal
wal.CHECKPOINT_COMMITS = 1
print("begins", flush=True)
with tessera.open(sys.argv[1]) as store:
    for _ in range(int(sys.argv[2])):
        store.enqueue(queue="q", kind="k", brief={"x": "y" * 10_000})
"""


def query(path: str) -> None:
    """Query the store with Python's sqlite3."""
    connection = sqlite3.connect(path)
    connection.execute("select count(*) from tasks").fetchall()
    connection.close()


def read_files(path: str) -> None:
    """Read the store's files, as a backup tool would."""
    for end in ("", "-wal", "-shm"):
        Path(path + end).read_bytes()


@pytest.mark.parametrize("interfere", [query, read_files])
def test_another_process_does_not_delete_the_wal(path: str, interfere: Callable[[str], None]) -> None:
    """Another process that opens and closes the store does not delete the WAL that is still in use."""
    with tessera.open(path) as store:
        store.enqueue(queue="q", kind="k", brief={})
        interfere(path)
        subprocess.run([sys.executable, "-c", OPENS_AND_CLOSES, path], check=True)
        store.enqueue(queue="q", kind="k", brief={})
        assert os.path.exists(f"{path}-wal")
    assert not os.path.exists(f"{path}-wal")
    with tessera.open(path) as store:
        assert store.counts(recount=True).queues["q"].ready == 3


@pytest.mark.parametrize("interfere", [query, read_files])
def test_two_processes_never_write_at_once(path: str, interfere: Callable[[str], None]) -> None:
    """A process that loses its POSIX locks during a transaction still excludes other writers."""
    program = [sys.executable, "-c", ENQUEUES, path, "1"]

    def slowly(tx: Any, _runtime: object) -> bool:
        tx.write("set_meta", name="slowly", value=1)
        interfere(path)
        assert other.stdout is not None
        other.stdout.readline()
        time.sleep(0.3)  # time for the other process to write, if it could
        return other.poll() is None

    with tessera.open(path) as store, subprocess.Popen(program, stdout=subprocess.PIPE) as other:
        assert store._transport._engine.submit(slowly).result()
        assert other.wait(60) == 0
        assert store.counts(recount=True).queues["q"].ready == 2
        assert store.verify().ok


def test_a_query_with_an_overwritten_snapshot_is_retried(path: str) -> None:
    """A query that lost its read mark is retried if a checkpoint overwrote its snapshot."""
    seen: list[int] = []

    def read_late(tx: Any, _runtime: object) -> int:
        seen.append(len(tx.all("late", now=tx.now)))
        if len(seen) == 1:
            query(path)
            program = [sys.executable, "-c", ENQUEUES, path, "20"]
            subprocess.run(program, stdout=subprocess.PIPE, check=True)
        return len(seen)

    with tessera.open(path) as store:
        store.enqueue(queue="q", kind="k", brief={})
        assert store._transport._engine.read(read_late) == 2


@pytest.mark.parametrize(
    ("end", "holds"),
    [
        (WalPosition(9, 1, 5, 5), True),  # later commits, none checkpointed
        (WalPosition(9, 1, 5, 9), False),  # later commits are being checkpointed
        (WalPosition(0, 2, 0, 0), False),  # the WAL restarted while the query needed it
    ],
)
def test_wal_positions_detect_a_lost_snapshot(end: WalPosition, holds: bool) -> None:
    """The WAL positions before and after a query show whether its snapshot was consistent."""
    assert WalPosition(5, 1, 3, 3).holds(end) is holds


@pytest.mark.parametrize(
    ("end", "holds"),
    [(WalPosition(4, 2, 0, 0), True), (WalPosition(4, 2, 4, 4), False), (WalPosition(4, 3, 0, 0), False)],
)
def test_a_query_without_wal_frames_survives_one_restart(end: WalPosition, holds: bool) -> None:
    """A query that needs no WAL frames survives one restart, but not a checkpoint after it."""
    assert WalPosition(5, 1, 5, 5).holds(end) is holds


def test_the_write_lock_is_per_process(path: str) -> None:
    """Connections in one process share the write lock, and another process gets it after all release it."""
    first = os.open(path, os.O_RDWR)
    other = os.open(path, os.O_RDWR)
    ours = WriteLock(first)
    theirs = WriteLock(other)
    assert ours.take("a", 0)
    assert ours.take("b", 0)
    ours.leave("a")
    assert not theirs.take("c", 2)
    ours.leave("b")
    ours.leave("b")
    assert theirs.take("c", 0)
    os.close(first)
    os.close(other)
