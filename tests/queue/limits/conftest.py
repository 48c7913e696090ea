"""One store per engine, and a new queue in it for each test."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache
from itertools import count

import pytest

import tessera
from tessera.testing import World
from tessera.testing.postgres import database
from tests.queue.limits.scene import Scene
from tests.system.cloudflare.databases import Databases

_numbers = count(1)


@pytest.fixture(scope="package")  # it must end before the session stops PostgreSQL
def shared_scene(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Callable[[str], Scene]]:
    """Open the store of an engine on first use. It must pass verification after the last test."""
    opened: list[tessera.Tessera] = []
    with ExitStack() as stack:

        @cache
        def on(engine: str) -> Scene:
            if engine == "postgres":
                url = stack.enter_context(database(request.getfixturevalue("postgres")))
            elif engine == "d1":
                url = stack.enter_context(Databases()).urls[0]
            else:
                url = str(tmp_path_factory.mktemp("limits") / "store.db")
            world = World()
            opened.append(stack.enter_context(tessera.open(url, runtime=world.runtime())))
            return Scene(engine, opened[-1], world, "q")

        yield on
        assert [finding for store in opened for finding in store.verify().findings] == []


@pytest.fixture(params=["sqlite", "postgres"])
def scene(request: pytest.FixtureRequest, shared_scene: Callable[[str], Scene]) -> Iterator[Scene]:
    """A new, empty queue. D1 is slow, so only tests marked with `on_every_engine` also run there."""
    shared = shared_scene(request.param)
    yield Scene(shared.engine, shared.store, shared.world, f"q{next(_numbers)}")
    for limit in shared.store.shared_limits().limits:  # they would turn off the fast path of later tests
        shared.store.remove_shared_limit(limit.resource)
