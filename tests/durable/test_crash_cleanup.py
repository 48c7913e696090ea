"""The clean-up of a task that has died of crashes. `tests/system/durable` kills real processes."""

import asyncio
from contextlib import asynccontextmanager, suppress

import pytest

from tessera.errors import InvalidState, TaskCrashed, TaskFailed
from tessera.queue.lifecycle.endings import cleanup_id
from tessera.testing import temporary_store


def crash(pipeline, flow):
    """Stop a worker in the step "parse", and let leases expire until that task is dead."""
    store = pipeline.store
    pipeline.enqueue(flow)
    pipeline.stop_worker_at("parse")
    while not store.tasks(state="dead").tasks:
        store.claim(pipeline.task.queue, "crashing")
        pipeline.world.pass_seconds(3_600)
        store.reap()
    pipeline.effects[:] = ["died"]


def clean_up(pipeline, state="done"):
    """Run the clean-up task, and return its effects."""
    for _ in range(5):
        pipeline.run(600)
    cleanup = pipeline.store.task(cleanup_id(pipeline.handle.task_id))
    assert cleanup.state == state, cleanup.last_error
    return pipeline.effects[1:]


@pytest.fixture
def step(pipeline):
    async def work(name):
        if name == "parse" and "died" not in pipeline.effects:
            await pipeline.hang(name)
        return pipeline.effect(name)

    return lambda context, name: context.step(name, work, name)


@pytest.fixture
def flow(step):
    async def flow(context):
        await step(context, "upload")
        try:
            await step(context, "parse")
        except Exception as error:
            await step(context, f"mark {type(error).__name__}")
            await context.sleep(100)
            raise ValueError("unreadable") from error
        finally:
            await step(context, "delete")

    return flow


def test_handlers_run_and_only_a_retry_from_the_failure_continues(pipeline, flow):
    crash(pipeline, flow)
    pipeline.run()
    with pytest.raises(InvalidState, match="clean-up has not ended"):
        pipeline.handle.retry(from_failure=True)
    assert clean_up(pipeline) == ["mark TaskCrashed", "delete"]

    for _ in ("before an undo", "after it"):
        with pytest.raises(InvalidState, match="--from-failure"):
            pipeline.handle.retry()
        (listed,) = pipeline.store.preview_requeue([pipeline.task.task_id])
        assert listed.steps == ["mark TaskCrashed", "sleep", "delete"]
        change = pipeline.store.requeue_tasks([pipeline.task.task_id], from_failure=True)
        pipeline.store.undo_change(change.change_id)

    pipeline.handle.retry(from_failure=True)
    assert pipeline.finish().state == "done"
    assert pipeline.effects[3:] == ["parse", "delete"]


def test_a_plain_retry_replaces_a_cleanup_that_has_not_begun(pipeline, flow):
    crash(pipeline, flow)
    pipeline.handle.retry()
    assert clean_up(pipeline, "cancelled") == ["parse", "delete"]


def test_a_plain_retry_continues_a_function_without_handlers(pipeline, step):
    async def flow(context):
        await step(context, "upload")
        await step(context, "parse")

    crash(pipeline, flow)
    assert clean_up(pipeline) == []
    pipeline.handle.retry()
    assert (pipeline.finish().state, pipeline.effects[1:]) == ("done", ["parse"])


def test_a_retry_does_not_share_keys_or_children_with_the_cleanup(pipeline, step):
    keys = set()

    @pipeline.child
    async def report(context):
        await step(context, "report")

    async def flow(context):
        try:
            await step(context, "parse")
        finally:
            await context.step("close", lambda: keys.add(context.idempotency_key))
            await context.call(report)

    crash(pipeline, flow)
    clean_up(pipeline)
    pipeline.handle.retry(from_failure=True)
    assert pipeline.finish().state == "done", pipeline.task.last_error
    assert (len(keys), pipeline.effects[1:]) == (2, ["report", "parse", "report"])


def test_a_failing_cleanup_step_is_retried(pipeline, flow):
    crash(pipeline, flow)
    pipeline.failures["delete"] = 1
    assert clean_up(pipeline) == ["mark TaskCrashed", "delete", "delete"]


def test_a_bug_in_a_handler_fails_the_cleanup(pipeline, step):
    async def flow(context):
        try:
            await step(context, "parse")
        except TaskCrashed as error:
            await step(context, error.response)

    crash(pipeline, flow)
    assert clean_up(pipeline, "dead") == []


@pytest.mark.costly
@pytest.mark.parametrize("way", ["again", "loop", "endless", "ignored"])
def test_catching_the_crash_does_not_continue_the_work(pipeline, step, way):
    async def work(context):
        while way == "endless":
            with suppress(Exception):
                await step(context, "parse")
        for name in ("parse", "second", "third"):
            try:
                await step(context, name)
            except Exception:
                if way != "ignored":
                    await step(context, name if way == "again" else "skip")
        await step(context, "finish")

    async def flow(context):
        try:
            await work(context)
        except Exception:
            await step(context, "mark")
        finally:
            await step(context, "delete")

    crash(pipeline, flow)
    expected = {"loop": ["skip", "mark"], "endless": []}.get(way, ["mark"])
    assert clean_up(pipeline) == [*expected, "delete"]


def test_every_branch_cleans_up(pipeline, step):
    async def flow(context):
        async def branch(name):
            try:
                await (step(context, name) if name == "parse" else context.approval("Publish?"))
            except Exception:
                await step(context, f"mark {name}")
                await step(context, f"close {name}")
                raise

        await asyncio.gather(branch("parse"), branch("ask"))

    crash(pipeline, flow)
    assert sorted(clean_up(pipeline)) == ["close ask", "close parse", "mark ask", "mark parse"]
    assert pipeline.questions == []


def test_a_parent_continues_with_its_crashed_child(pipeline, step, flow):
    child = pipeline.child(flow, name="child")

    async def parent(context):
        try:
            await context.call(child)
        except TaskFailed:
            await step(context, "mark parent")
            raise

    crash(pipeline, parent)
    pipeline.finish()
    pipeline.run(600)
    assert sorted(pipeline.effects[1:]) == ["delete", "mark TaskCrashed", "mark parent"]
    assert len(pipeline.store.preview_requeue([pipeline.task.task_id], from_failure=True)) == 2

    pipeline.handle.retry(from_failure=True)
    assert (pipeline.finish().state, pipeline.effects[4:]) == ("done", ["parse", "delete"])


@pytest.mark.parametrize("suppressed", [KeyError, Exception])
def test_a_context_manager_around_a_task_group(pipeline, step, suppressed):
    @asynccontextmanager
    async def uploaded(context):
        await step(context, "upload")
        try:
            yield
        finally:
            await step(context, "delete")

    async def flow(context):
        async with uploaded(context):
            with suppress(suppressed):
                async with asyncio.TaskGroup() as group:
                    group.create_task(step(context, "parse"))
                    group.create_task(context.sleep(10))
        async with uploaded(context):
            await step(context, "finish")

    crash(pipeline, flow)
    assert clean_up(pipeline) == ["delete"]


def test_a_plain_retry_outlasts_retention_and_an_export(pipeline, step):
    @pipeline.child
    async def child(context):
        await step(context, "parse")

    async def parent(context):
        with suppress(TaskFailed):
            await context.call(child)
        await context.approval("Close?")

    def expire():
        child.enqueue()  # the newest task and result are never removed
        pipeline.run(60)
        pipeline.world.pass_seconds(86_400)
        store.remove_expired()
        return {task.task_id for task in store.tasks().tasks}

    store = pipeline.store
    crash(pipeline, parent)
    (dead,) = (task.task_id for task in store.tasks(state="dead").tasks)
    store.set_retention("tasks", "*", 0)
    assert {dead, cleanup_id(dead)} <= expire()

    with temporary_store(pipeline.world) as target:
        target.import_lines(store.export())
        assert target.task(target.requeue(dead)).state == "ready"
    successor = store.requeue(dead)
    pipeline.run()
    assert store.task(successor).state == "done"

    while pipeline.questions:
        pipeline.answer("Close?")
    assert not {dead, cleanup_id(dead)} & expire()
