"""Programs that fork without Python's hooks. Usage: `python -m MODULE SCENARIO STORE`.

Each runs in a new interpreter, because such a fork cannot survive the busy threads of other tests.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import tessera
from tessera.core.runtime import real_runtime
from tessera.durable import stream_reader
from tessera.storage.sqlite.lock_holders import holders
from tessera.storage.sqlite.thread_engine import DirectEngine
from tests.storage.forked import Child, fork_in_c, put
from tests.support.waiting import until


def ids(url: str) -> None:
    new_id = real_runtime().new_id
    random_parts = {Child(lambda _: new_id("")[-15:], fork_in_c).output() for _ in range(3)}
    assert len(random_parts) == 3


def preloaded_app(url: str) -> None:
    with closing(tessera.App(url)) as app:
        task = app.task(lambda: None, name="nothing")
        task.enqueue()
        inherited = app.store

        def serve(_wait: object) -> str:
            with ThreadPoolExecutor(4) as threads:
                list(threads.map(lambda _: task.enqueue(), range(4)))
            return str(app.store is inherited)

        children = [Child(serve, fork_in_c) for _ in range(3)]
        assert [child.output() for child in children] == ["False"] * 3
        task.enqueue()
        assert app.store.counts().queues["default"].ready == 14


def preloaded_store(url: str) -> None:
    """A child's writes last even if the parent closes the store between them."""
    store = tessera.open(url)
    store.define_queue("q")
    store.counts()
    assert Child(lambda _: store.close() or put(store), fork_in_c).output().endswith("the store is closed")
    put(store)
    read_end, write_end = os.pipe()

    def serve(wait: Callable[[], None]) -> str:
        try:
            store.define_queue("other")
            assert "://" in url or os.getpid() in holders(url).present
        finally:
            os.write(write_end, b"!")
        wait()
        assert Child(lambda _: put(store), fork_in_c).output() == "put"
        return put(store)

    child = Child(serve, fork_in_c)
    os.read(read_end, 1)
    store.close()
    child.resume()
    assert child.output() == "put"
    with tessera.open(url) as store:
        assert store.counts().queues["q"].ready == 3


def streams(url: str) -> None:
    """The parent's polling thread lingers after a read, but the child does not have it."""
    stream_reader.LINGER_SECONDS = 600
    with closing(tessera.App(url)) as app:
        handle = app.task(lambda: None, name="nothing").enqueue()
        handle.cancel()
        events = str(list(handle.stream()))
        # The thread first wakes from a pause. If it did so during the fork, it would block the child.
        (poller,) = stream_reader._pollers
        until(lambda: poller._changed._waiters)
        output = Child(lambda _: str(list(handle.stream())), fork_in_c).output()
        assert output == events, output


def during_an_operation(url: str) -> None:
    def fork(*_: object) -> str:
        return Child(lambda _: put(tessera.open(url)), fork_in_c).output()

    with closing(DirectEngine(url, real_runtime())) as engine:
        assert "--lazy-apps" in engine.read(fork)
        assert "--lazy-apps" in engine.submit(fork).result()


if __name__ == "__main__":
    sys.setswitchinterval(60)  # a thread that has asked for the interpreter lock would block the child
    globals()[sys.argv[1]](sys.argv[2])
