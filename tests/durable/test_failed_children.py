"""Retrying a task function that died because a child died."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

import tessera
from tessera.worker import Failed


@pytest.mark.costly
@pytest.mark.parametrize("way", ["parent", "downstream", "all"])
def test_dead_children_run_again_with_their_steps(store: tessera.Tessera, way: str) -> None:
    """No step is repeated, at any level, and finished children do not run again."""
    app, paid, ran, broken = tessera.App(store, queue="q"), [], [], {1, 12}

    @app.task
    def leaf(context: tessera.SyncTaskContext, n: int) -> int:
        ran.append(n)
        context.step("pay", paid.append, n)
        if n in broken:
            raise Failed("broken", retry=False)
        return n

    @app.task
    async def branch(context: tessera.TaskContext, first: int) -> int:
        return sum(await context.map(leaf, range(first, first + 3)))

    @app.task
    async def root(context: tessera.TaskContext) -> list[int]:
        return await context.map(branch, [0, 10, 20])

    handle = root.enqueue()
    list(iter(app.worker().run_once, None))
    dead = store.tasks(state="dead").tasks
    assert sorted(task.depth for task in dead) == [0, 1, 1, 2, 2]
    broken.clear()
    ran.clear()

    if way == "all":
        store.requeue_tasks([task.task_id for task in dead])
    else:
        store.requeue(dead[0 if way == "parent" else -1].task_id, downstream=way == "downstream")
    list(iter(app.worker().run_once, None))

    assert handle.result(timeout=0) == [3, 33, 63]
    assert (sorted(ran), sorted(paid)) == ([1, 12], [0, 1, 2, 10, 11, 12, 20, 21, 22])


def test_an_approval_does_not_cover_a_child_that_was_retried_later(store: tessera.Tessera) -> None:
    app, broken = tessera.App(store, queue="q"), {"b"}

    @app.task(retries=0)
    def draft(text: str) -> str:
        if text in broken:
            raise ConnectionError
        return text

    @app.task
    async def publish(context: tessera.TaskContext) -> list[str]:
        drafts = await context.map(draft, "ab", return_exceptions=True)
        return (
            [each for each in drafts if isinstance(each, str)] if await context.approval("Publish?") else []
        )

    def work() -> str:
        list(iter(app.worker().run_once, None))
        return handle.state()

    handle = publish.enqueue()
    assert work() == "waiting"
    broken.clear()
    store.requeue(store.tasks(state="dead").tasks[0].task_id)
    work()

    store.resume(handle.task_id, True)
    assert work() == "waiting"
    store.resume(handle.task_id, True)
    assert (work(), handle.result(timeout=0)) == ("done", ["a", "b"])


def test_an_approval_does_not_cover_a_child_with_new_arguments(store: tessera.Tessera) -> None:
    app, tone = tessera.App(store, queue="q"), ["polite"]

    @app.task
    def draft(text: str) -> str:
        return text

    @app.task(rerun_changed=True)
    async def publish(context: tessera.TaskContext) -> str | None:
        text = await context.call(draft, tone[0])
        return text if await context.approval("Publish?") else None

    handle = publish.enqueue()
    for answer in (True, False):
        list(iter(app.worker().run_once, None))
        store.resume(handle.task_id, answer)
        tone[0] = "rude"
    list(iter(app.worker().run_once, None))

    assert handle.result(timeout=0) is None


@pytest.mark.costly
@pytest.mark.parametrize(
    ("way", "retried"),
    [("gather", "bc"), ("group", "b"), ("sequence", "b"), ("own error", ""), ("collected", "ab")],
)
def test_a_handled_failure_is_kept(store: tessera.Tessera, way: str, retried: str) -> None:
    app, ran = tessera.App(store, queue="q"), []

    @app.task(retries=0)
    def child(name: str) -> None:
        ran.append(name)
        if name != "good":
            raise ConnectionError

    @app.task(retries=0)
    async def parent(context: tessera.TaskContext) -> None:
        async def handles() -> None:
            with suppress(tessera.TaskFailed):
                await context.call(child, "a")

        async def fails(name: str) -> None:
            await context.call(child, name)
            raise Failed("not approved", retry=False)

        if way == "sequence":
            await handles()
            await fails("b")
        elif way == "group":
            async with asyncio.TaskGroup() as group:
                group.create_task(handles())
                group.create_task(fails("b"))
        elif way == "collected":
            await context.map(child, "ab", return_exceptions=True)
            raise Failed("some have failed", retry=False)
        await asyncio.gather(handles(), *map(fails, retried or ["good"]))

    handle = parent.enqueue()
    list(iter(app.worker().run_once, None))
    for _ in range(2):
        ran.clear()
        store.requeue(store.task(handle.task_id, follow=True).task_id)
        list(iter(app.worker().run_once, None))

        assert sorted(ran) == list(retried)
