"""Tests for forking while an engine cannot pause."""

from __future__ import annotations

import os
import threading

import pytest

import tessera
from tessera.core.runtime import Runtime, real_runtime
from tessera.library import Tessera
from tessera.opening import LocalTransport
from tessera.storage.port import Transaction
from tessera.storage.sqlite.thread_engine import DirectEngine
from tessera.testing import LoopThread
from tests.storage.forked import Child, holds, put

FORK_ERROR = "Unavailable: this process was forked from one that had the store open and was using it"


def test_a_child_of_a_service_cannot_open_its_store(path: str) -> None:
    """After a fork from an event-loop engine, the child can neither use nor reopen the file, by any name."""
    engine = LoopThread(path, real_runtime())
    loop_store = Tessera(LocalTransport(engine, real_runtime()))
    put(loop_store), loop_store.counts()
    alias = f"{path}-alias"
    os.symlink(path, alias)

    def tries(name: str) -> str:
        with tessera.open(name) as own:
            return put(own)

    assert Child(lambda _: tries(path)).output().startswith(FORK_ERROR)
    assert Child(lambda _: tries(alias)).output().startswith(FORK_ERROR)
    detail = Child(lambda _: str(engine.engine.submit(None).exception().detail)).output()
    assert detail.startswith("a forked process cannot use its parent's store")
    assert Child(lambda _: str(engine.engine.close())).output() == "None"
    put(loop_store), loop_store.counts()
    loop_store.close()
    holds(path, 3)


def test_a_child_forked_in_a_query_cannot_reopen_the_store(
    path: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a fork inside a query, the child cannot reopen that file, but can open another."""
    monkeypatch.setattr("tessera.storage.sqlite.readers.QUERY_WAIT_SECONDS_MAX", 0.01)
    other = f"{path}-other"

    def opens(name: str) -> str:
        with tessera.open(name) as own:
            own.define_queue("q")
            return put(own)

    def forks(_tx: Transaction, _runtime: Runtime) -> list[str]:
        return [Child(lambda _, name=name: opens(name)).output() for name in (path, other)]

    engine = DirectEngine(path, real_runtime())
    output = engine.read(forks)
    assert output[0].startswith(FORK_ERROR)
    assert output[1] == "put"
    engine.close()
    holds(path, 1)


@pytest.mark.costly
def test_concurrent_forks_are_serialized(path: str) -> None:
    """Concurrent forks are serialized. Every child is rejected, and the parent's store keeps working."""
    with tessera.open(path) as store:
        output: list[str] = []
        pool = [
            threading.Thread(
                target=lambda: output.extend(Child(lambda _: put(store)).output() for _ in range(5))
            )
            for _ in range(4)
        ]
        for thread in pool:
            thread.start()
        put(store)
        for thread in pool:
            thread.join()
        assert len(output) == 20
        assert all(result.startswith("Unavailable: a forked process cannot use") for result in output), output
        put(store)
    holds(path, 3)
