"""After a fork, parent and child use separate connections and generate different ids."""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import Callable
from functools import partial

import pytest

import tessera
from tessera.core import runtime
from tessera.core.runtime import real_runtime
from tessera.library import Tessera
from tessera.testing import Service

# These tests fork beside running threads on purpose, as pre-forking servers do.
pytestmark = pytest.mark.filterwarnings("ignore:This process .* is multi-threaded:DeprecationWarning")


CHILDREN = 4
CALLS = 25


def _in_child(work: Callable[[], str]) -> tuple[int, int]:
    """Fork a child that writes the result of `work` to a pipe. Return its pid and the pipe."""
    read_fd, write_fd = os.pipe()
    pid = os.fork()
    if pid == 0:
        os.close(read_fd)
        try:
            output = work()
        except BaseException as error:
            output = repr(error)
        os.write(write_fd, output.encode())
        os._exit(0)
    os.close(write_fd)
    return pid, read_fd


def _output_of(child: tuple[int, int]) -> str:
    pid, read_fd = child
    with os.fdopen(read_fd) as pipe:
        output = pipe.read()
    os.waitpid(pid, 0)
    return output


def test_forked_processes_get_their_own_responses(service: Service, owner: Tessera) -> None:
    """A parent and its children can share a client without receiving each other's responses."""
    key = owner.issue_key(scopes=["admin", "store"]).key
    with tessera.Client(service.url, key=key) as client:
        client.queues()  # open a connection before forking

        def calls(name: str) -> str:
            for n in range(CALLS):
                store = f"fork-{name}-{n}"
                assert client.put_record(store, "k", name).store == store
            return "ok"

        children = [_in_child(partial(calls, str(index))) for index in range(CHILDREN)]
        assert calls("parent") == "ok"
        assert [_output_of(child) for child in children] == ["ok"] * CHILDREN
        assert client.queues() is not None


@pytest.mark.costly
def test_forked_async_clients_get_their_own_responses(service: Service, owner: Tessera) -> None:
    """Children with their own event loops can share their parent's async client."""
    key = owner.issue_key(scopes=["admin", "store"]).key
    client = tessera.AsyncClient(service.url, key=key)

    async def calls(name: str) -> str:
        for n in range(CALLS):
            store = f"fork-on-a-loop-{name}-{n}"
            assert (await client.put_record(store, "k", name)).store == store
        return "ok"

    async def parent() -> None:
        await client.queues()  # open a connection before forking
        children = [_in_child(lambda n=n: asyncio.run(calls(str(n)))) for n in range(CHILDREN)]
        assert await calls("parent") == "ok"
        assert [_output_of(child) for child in children] == ["ok"] * CHILDREN
        assert await client.queues() is not None
        await client.close()

    asyncio.run(parent())


@pytest.mark.costly
def test_a_closed_client_stays_closed_in_a_child(service: Service) -> None:
    """A child does not reopen a client that its parent closed."""
    client = tessera.Client(service.url, key="none")
    client.close()

    def query() -> str:
        with pytest.raises(tessera.TesseraError) as rejected:
            client.queues()
        return str(rejected.value)

    assert _output_of(_in_child(query)) == "the client is closed"


def test_forked_children_generate_distinct_ids() -> None:
    """Forked children generate distinct ids, although they inherit the same random state."""
    new_id = real_runtime().new_id
    new_id("t_")
    tails = [_output_of(_in_child(lambda: new_id("t_")[-15:])) for _ in range(CHILDREN)]
    assert len({*tails, new_id("t_")[-15:]}) == CHILDREN + 1
    assert all(isinstance(source, random.Random) for source in runtime._generators)
