"""An id names one call, on each engine and with an ordinary key."""

import asyncio

import pytest

import tessera
from tessera.errors import IdempotencyConflict
from tests.system.durable.conftest import Deployment


@pytest.mark.costly
def test_an_id_names_one_call(deployment: Deployment) -> None:
    owner, app = deployment.owner, tessera.App(deployment.url, queue="q", key=deployment.key)
    owner.define_queue("q", max_attempts=1)

    @app.task
    def total(numbers: set[int], start: int = 0) -> int:
        return sum(numbers, start)

    @app.task
    def other(numbers: set[int]) -> None: ...

    def check() -> None:
        assert named.enqueue({0, 8}).task_id == named.enqueue({8, 0}, start=0).task_id == "one"
        with pytest.raises(
            IdempotencyConflict, match=r"one already exists with other arguments.*new task_id"
        ):
            named.enqueue({0})
        with pytest.raises(IdempotencyConflict, match="as a call of total, not other"):
            asyncio.run(other.options(task_id="one").enqueue_async({0, 8}))

    named = total.options(task_id="one")
    check()
    for number in (1, 2):
        owner.edit_tasks(["one"], brief={"numbers": [number]})
    check()
    assert named.enqueue({2}).task_id == "one"
    owner.claim("q", "w")
    owner.submit("one", 1, None, "one:1", ok=False, error="broken")
    owner.requeue("one")
    check()
    assert len(owner.tasks().tasks) == 2
    app.close()
