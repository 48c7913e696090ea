"""Other code of a process that has a store open, such as Python's sqlite3, closes the store's files. With
that the process loses all POSIX locks on them, SQLite's own among them.
"""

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
from tessera.storage.sqlite.lasting_locks import WalPosition, Writing

OPENS_AND_CLOSES = (
    "import sqlite3, sys; c = sqlite3.connect(sys.argv[1]); c.execute('select * from queues'); c.close()"
)
ENQUEUES = """
import sys, tessera
from tessera.storage.sqlite import checkpoints
checkpoints.CHECKPOINT_COMMITS = 1
print("begins", flush=True)
with tessera.open(sys.argv[1]) as store:
    for _ in range(int(sys.argv[2])):
        store.enqueue(queue="q", kind="k", brief={"x": "y" * 10_000})
"""


def query(path: str) -> None:
    """Look into the store with Python's sqlite3."""
    connection = sqlite3.connect(path)
    connection.execute("select count(*) from tasks").fetchall()
    connection.close()


def read_files(path: str) -> None:
    """Read the store's files, as a program does that copies them."""
    for end in ("", "-wal", "-shm"):
        Path(path + end).read_bytes()


@pytest.mark.parametrize("meddle", [query, read_files])
def test_the_log_is_not_deleted_by_the_next_that_closes(path: str, meddle: Callable[[str], None]) -> None:
    """Another process that opens and closes the store does not take itself for the last one, so nothing goes
    into a log that has been deleted.
    """
    with tessera.open(path) as store:
        store.enqueue(queue="q", kind="k", brief={})
        meddle(path)
        subprocess.run([sys.executable, "-c", OPENS_AND_CLOSES, path], check=True)
        store.enqueue(queue="q", kind="k", brief={})
        assert os.path.exists(f"{path}-wal")
    assert not os.path.exists(f"{path}-wal")
    with tessera.open(path) as store:
        assert store.counts(recount=True).queues["q"].ready == 3


@pytest.mark.parametrize("meddle", [query, read_files])
def test_two_processes_never_write_at_once(path: str, meddle: Callable[[str], None]) -> None:
    """A process whose locks were dropped in the middle of a transaction still keeps others from writing."""
    program = [sys.executable, "-c", ENQUEUES, path, "1"]

    def slowly(tx: Any, _runtime: object) -> bool:
        tx.write("set_meta", name="slowly", value=1)
        meddle(path)
        assert other.stdout is not None
        other.stdout.readline()
        time.sleep(0.3)  # for the other to write, if it could
        return other.poll() is None

    with tessera.open(path) as store, subprocess.Popen(program, stdout=subprocess.PIPE) as other:
        assert store._door._engine.submit(slowly).result()
        assert other.wait(60) == 0
        assert store.counts(recount=True).queues["q"].ready == 2
        assert store.verify().ok


def test_a_look_whose_state_was_written_over_begins_again(path: str) -> None:
    """A look that has lost its mark in the log sees one state of the store all the same: it begins again when
    another process has moved newer pages into the file meanwhile.
    """
    seen: list[int] = []

    def look(tx: Any, _runtime: object) -> int:
        seen.append(len(tx.all("late", now=tx.now)))
        if len(seen) == 1:
            query(path)
            program = [sys.executable, "-c", ENQUEUES, path, "20"]
            subprocess.run(program, stdout=subprocess.PIPE, check=True)
        return len(seen)

    with tessera.open(path) as store:
        store.enqueue(queue="q", kind="k", brief={})
        assert store._door._engine.read(look) == 2


@pytest.mark.parametrize(
    ("end", "holds"),
    [
        (WalPosition(9, 1, 5, 5), True),  # commits since, nothing newer moved
        (WalPosition(9, 1, 5, 9), False),  # a checkpoint is moving what came after
        (WalPosition(0, 2, 0, 0), False),  # the log has started again under a look that needed it
    ],
)
def test_what_a_look_can_rely_on(end: WalPosition, holds: bool) -> None:
    """Where the log was and is tells whether a look has seen one state."""
    assert WalPosition(5, 1, 3, 3).holds(end) is holds


@pytest.mark.parametrize(
    ("end", "holds"),
    [(WalPosition(4, 2, 0, 0), True), (WalPosition(4, 2, 4, 4), False), (WalPosition(4, 3, 0, 0), False)],
)
def test_a_look_that_needs_no_log(end: WalPosition, holds: bool) -> None:
    """What is all in the file may be read while the log starts again, not while it is moved after that."""
    assert WalPosition(5, 1, 5, 5).holds(end) is holds


def test_the_right_to_write_is_for_one_process(path: str) -> None:
    """Connections of one process hold it together; another process gets it once all have left."""
    one, other = os.open(path, os.O_RDWR), os.open(path, os.O_RDWR)
    ours, theirs = Writing(one), Writing(other)
    assert ours.take("a", 0)
    assert ours.take("b", 0)
    ours.leave("a")
    assert not theirs.take("c", 2)
    ours.leave("b")
    ours.leave("b")
    assert theirs.take("c", 0)
    os.close(one)
    os.close(other)
