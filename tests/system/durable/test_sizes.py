"""Maps of any size, and the number of requests that a long replay takes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

import pytest

import tessera
from tests.system.durable.conftest import EVERYWHERE_IF_LONG, LONG, Deployment

pytestmark = pytest.mark.costly


# The sizes of the outer map and of each inner map, if there are any.
SHAPES = [
    (0, None),
    (1, None),
    (1_001, None),
    (2, 2),
    *([(10_000, None), (3, 1_001), (50, 20)] if LONG else []),
]


@pytest.fixture
def app(deployment: Deployment) -> Iterator[tessera.App]:
    """An app whose queue has the default settings."""
    tessera.App(deployment.owner).setup()
    app = tessera.App(deployment.url, key=deployment.key)
    yield app
    app.close()


@pytest.mark.parametrize("deployment", EVERYWHERE_IF_LONG, indirect=True)
def test_maps(app: tessera.App) -> None:
    """Each item runs once, and the results keep the order of the items."""
    calls: Counter[int] = Counter()

    @app.task
    async def double(number: int) -> int:
        calls[number] += 1
        return 2 * number

    @app.task
    def inner(context: tessera.SyncTaskContext, numbers: list[int]) -> list[int]:
        return context.map(double, numbers)

    @app.task
    async def outer(context: tessera.TaskContext, size: int, inner_size: int | None) -> list[int]:
        if inner_size is None:
            return await context.map(double, range(size))
        groups = [list(range(group * inner_size, (group + 1) * inner_size)) for group in range(size)]
        return [number for group in await context.map(inner, groups) for number in group]

    with app.background(parallel=64):
        for size, inner_size in SHAPES:
            calls.clear()
            numbers = range(size * (inner_size or 1))
            assert outer.enqueue(size, inner_size).result(timeout=600) == [2 * number for number in numbers]
            assert calls == Counter(numbers)


def test_replaying_1000_steps_takes_a_few_requests(cluster) -> None:
    """The steps are read in pages, and none is run or written again."""
    app, calls, requests = tessera.App(cluster.store), [], []

    def square(number: int) -> int:
        calls.append(number)
        return number**2

    @app.task
    def long(context: tessera.SyncTaskContext) -> int:
        total = sum(context.step("square", square, number) for number in range(1_000))
        return total if context.approval("Finish?") else 0

    handle, worker = long.enqueue(), app.worker(parallel=1)
    assert worker.run_once().word == "parked"
    cluster.store.resume(handle.task_id, True)
    cluster.observers.append(lambda operation, *_: requests.append(operation))
    worker.run_once()

    assert requests == ["health", "claim", "steps", "steps", "update_waits", "record_steps", "submit"]
    assert handle.result(timeout=0) == sum(number**2 for number in range(1_000))
    assert calls == list(range(1_000))
