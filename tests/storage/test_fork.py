"""Tests that a forked child cannot use or damage its parent's store."""

from __future__ import annotations

import gc
import os
import threading
from collections.abc import Callable

import pytest

import tessera
from tessera.core.errors import TesseraError
from tessera.library import Tessera
from tests.storage.forked import Child, holds, put

ACTIONS: dict[str, Callable[[Tessera], object]] = {
    "verb": lambda store: put(store),
    "look": lambda store: store.counts(),
    "key": lambda store: store.as_key("secret").queues(),
}


@pytest.mark.parametrize("action", ACTIONS)
@pytest.mark.parametrize("used", [False, True], ids=["unused", "used"])
def test_a_child_cannot_use_its_parents_store(path: str, action: str, used: bool) -> None:
    """Every call in the child fails immediately with a definite `unavailable` that says what to do."""
    with tessera.open(path) as store:
        if used:
            put(store), store.counts()

        def refusals(_wait: object) -> str:
            found = []
            for _ in range(3):
                with pytest.raises(TesseraError) as caught:
                    ACTIONS[action](store)
                found.append(f"{caught.value.code}, {caught.value.definite}: {caught.value.detail}")
            (output,) = set(found)
            return output

        assert Child(refusals).output() == (
            "unavailable, True: a forked process cannot use its parent's store: "
            "open the store again in the child"
        )
        put(store)
    holds(path, 2 + used)


def test_closing_in_the_child_is_harmless(path: str) -> None:
    """Closing or garbage-collecting the store in the child does not affect the parent."""
    store = tessera.open(path)
    put(store), store.counts()

    def lets_go(_wait: object) -> str:
        nonlocal store
        store.close()
        store.close()
        store = None
        gc.collect()
        return "let go"

    assert Child(lets_go).output() == "let go"
    put(store), store.counts()
    store.close()
    holds(path, 3)


def test_a_child_reopens_the_store(path: str) -> None:
    """A child can reopen the store. Parent and child see each other's writes, and none is lost."""
    with tessera.open(path) as store:
        put(store), store.counts()

        def works(wait: Callable[[], None]) -> str:
            with tessera.open(path) as own:
                put(own, 10)
                wait()
                seen = own.counts().queues["q"].ready
                put(own, 100)
                return f"saw {seen}"

        child = Child(works)
        put(store, 1_000)
        child.resume()
        for _ in range(50):
            put(store)
        assert child.output() in [f"saw {1_012 + n}" for n in range(51)]
        assert store.counts().queues["q"].ready == 1_162
        put(store)
    holds(path, 1_163)


@pytest.mark.parametrize("again", [False, True], ids=["closed", "opened again"])
def test_a_childs_writes_survive_the_parent_closing(path: str, again: bool) -> None:
    """The child's writes survive when the parent closes, and possibly reopens, its store."""
    store = tessera.open(path)
    put(store), store.counts()
    read_end, write_end = os.pipe()

    def works(wait: Callable[[], None]) -> str:
        with tessera.open(path) as own:
            put(own), own.counts()
            os.write(write_end, b"!")
            wait()
            put(own, 10)
            return f"saw {own.counts().queues['q'].ready}"

    child = Child(works)
    os.read(read_end, 1)
    store.close()
    if again:
        store = tessera.open(path)
        put(store, 100)
    child.resume()
    assert child.output() == f"saw {113 if again else 13}"
    store.close()
    os.close(read_end), os.close(write_end)
    holds(path, 113 if again else 13)


def test_a_grandchild_cannot_use_the_childs_store(path: str) -> None:
    """A grandchild cannot use a store that the child opened."""
    with tessera.open(path) as store:

        def forks_again(_wait: object) -> str:
            with tessera.open(path) as own:
                put(own)
                inner = Child(lambda _: put(own)).output()
                put(own)
                return inner

        assert Child(forks_again).output().startswith("Unavailable: a forked process cannot use")
        put(store)
    holds(path, 4)


@pytest.mark.costly
def test_a_fork_during_concurrent_use_is_safe(path: str) -> None:
    """A fork while other threads use the store neither deadlocks the child nor disturbs those threads."""
    with tessera.open(path) as store:
        done = threading.Event()
        made = [0] * 4

        def work(number: int) -> None:
            while not done.is_set():
                put(store)
                made[number] += 1
                store.counts()

        threads = [threading.Thread(target=work, args=(number,)) for number in range(4)]
        for thread in threads:
            thread.start()
        output = {Child(lambda _: put(store)).output() for _ in range(20)}
        done.set()
        for thread in threads:
            thread.join()
        assert all(result.startswith("Unavailable: a forked process cannot use") for result in output), output
    holds(path, 1 + sum(made))
