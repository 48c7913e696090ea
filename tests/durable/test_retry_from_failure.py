"""A retry from the failure keeps what came before it, and discards what its handlers did."""

import asyncio
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress

import pytest

from tessera.errors import InvalidRequest, InvalidState, TaskFailed


def listed(pipeline):
    found = pipeline.store.preview_requeue([pipeline.task.task_id], from_failure=True)
    return [each.steps for each in found]


def fail(pipeline, flow, *broken, **options):
    """Run a function until it has died of the `broken` effects, and then repair those."""
    pipeline.failures.update(dict.fromkeys(broken, 100))
    pipeline.enqueue(flow, **options)
    assert pipeline.finish().state == "dead"
    pipeline.failures.clear()
    pipeline.effects.clear()


def resume(pipeline):
    """Retry from the failure, and return the effects since the failure."""
    pipeline.handle.retry(from_failure=True)
    assert pipeline.finish().state == "done", pipeline.task.last_error
    return pipeline.effects


@pytest.fixture
def step(pipeline):
    return lambda context, name: context.step(name, pipeline.effect, name)


@pytest.fixture
def marked(step):
    @asynccontextmanager
    async def marked(context, name="mark"):
        try:
            yield
        except Exception:
            await step(context, name)
            raise

    return marked


@pytest.fixture
def flow(step):
    async def flow(context):
        await step(context, "upload")
        try:
            await step(context, "read")
            await step(context, "save")
        except Exception:
            await step(context, "mark")
            raise
        finally:
            await step(context, "close")

    return flow


@pytest.mark.costly
@pytest.mark.parametrize("plain_first", [False, True])
def test_only_the_failed_page_of_forty_runs_again(pipeline, step, marked, plain_first):
    @pipeline.child
    async def page(context, number: int):
        await step(context, f"scan {number}")
        async with marked(context, "mark page"):
            return await step(context, f"read {number}")

    async def flow(context):
        async with marked(context):
            pages = await context.map(page, range(40))
        await step(context, "finish")
        return len(pages)

    fail(pipeline, flow, "read 7")
    assert pipeline.task.last_error.endswith(f"`tessera retry {pipeline.task.task_id} --from-failure`")
    if plain_first:
        pipeline.handle.retry()
        assert pipeline.finish().state == "dead"

    assert listed(pipeline) == [["mark"], ["mark page"]]
    assert resume(pipeline) == ["read 7", "finish"]
    assert pipeline.result == 40


def test_a_second_failure_runs_the_handlers_again(pipeline, flow):
    fail(pipeline, flow, "read", retries=0)
    pipeline.failures["save"] = 1
    asyncio.run(pipeline.handle.retry_async(from_failure=True))
    pipeline.handle.retry(from_failure=True)
    assert pipeline.finish().state == "dead"

    assert listed(pipeline) == [["mark", "close"]]
    assert resume(pipeline) == ["read", "save", "mark", "close", "save", "close"]
    with pytest.raises(InvalidState, match="not failed"):
        pipeline.handle.retry()


@pytest.mark.costly
@pytest.mark.parametrize("link", ["cause", "context", "none", "later"])
def test_a_handler_may_raise_another_exception(pipeline, step, link):
    def flow(context):
        try:
            return step(context, "read")
        except ConnectionError as error:
            note, failure = step(context, "mark"), error
            if link == "context":
                raise ValueError(note)  # noqa: B904
            if link != "later":
                raise ValueError(note) from (error if link == "cause" else None)
        raise failure

    fail(pipeline, flow, "read")
    assert listed(pipeline) == [["mark"]]
    assert resume(pipeline) == ["read"]


@pytest.mark.costly
@pytest.mark.parametrize("broken", ["inside", "after"])
def test_a_failure_with_a_fallback_stays(pipeline, step, marked, broken):
    async def flow(context):
        async with marked(context):
            try:
                async with marked(context, "log"):
                    await step(context, "primary")
            except ConnectionError:
                await step(context, "fallback")
                await step(context, "inside")
            await step(context, "after")

    fail(pipeline, flow, "primary", broken)
    assert listed(pipeline) == [["mark"]]
    assert resume(pipeline) == [*dict.fromkeys([broken, "after"])]


@pytest.mark.costly
@pytest.mark.parametrize("plain_first", [False, True])
def test_a_bug_between_steps(pipeline, step, marked, plain_first):
    fields = {}

    async def flow(context):
        async with marked(context):
            try:
                await step(context, "primary")
            except ConnectionError:
                await step(context, "fallback")
                await step(context, fields["next"])

    fail(pipeline, flow, "primary")
    fields["next"] = "save"
    if plain_first:
        pipeline.handle.retry()
        assert "has changed" in pipeline.finish().last_error
    assert resume(pipeline) == ["save"]


def test_a_handler_that_fails_too(pipeline, flow):
    fail(pipeline, flow, "read", "mark")
    assert resume(pipeline) == ["read", "save", "close"]


def test_a_sibling_that_finishes_after_the_failure_is_paid_once(pipeline, step):
    async def slow():
        while "mark" not in pipeline.effects:
            await asyncio.sleep(0.001)
        return pipeline.effect("slow")

    async def flow(context):
        async def sibling():
            await context.step("slow", slow)
            await step(context, "next")

        async def notify():
            await step(context, "mark")

        other = asyncio.create_task(sibling())
        try:
            await asyncio.gather(other, step(context, "read"))
        except ConnectionError:
            await asyncio.gather(notify(), other)
            raise

    fail(pipeline, flow, "read", retries=0)
    assert listed(pipeline) == [["mark"]]
    assert resume(pipeline) == ["read"]


@pytest.mark.costly
def test_every_failed_branch_continues(pipeline, step, marked):
    names = [f"read {number}" for number in range(60)]

    async def flow(context):
        async def read(name):
            async with marked(context):
                await step(context, name)

        for error in filter(None, await asyncio.gather(*map(read, names), return_exceptions=True)):
            raise error

    fail(pipeline, flow, *names[10:], retries=0)
    assert listed(pipeline) == [["mark"] * 50]
    assert Counter(resume(pipeline)) == Counter(names[10:])


def test_siblings_that_the_failure_cancelled_continue(pipeline, step, marked):
    @pipeline.child
    async def child(context):
        await context.sleep(600)
        await step(context, "child")

    async def hang():
        await (pipeline.hang("hang") if pipeline.failures else asyncio.sleep(0))

    async def flow(context):
        async def read():
            async def guarded():
                try:
                    await context.step("hang", hang)
                finally:
                    await step(context, "close")

            await context.sleep(1)
            group.create_task(guarded())
            await step(context, "read")

        async with marked(context), asyncio.TaskGroup() as group:
            group.create_task(context.call(child))
            group.create_task(read())

    fail(pipeline, flow, "read", retries=0)
    assert sorted(resume(pipeline)) == ["child", "close", "read"]


def test_a_loop_that_raises_at_its_end_keeps_the_later_items(pipeline, marked):
    async def flow(context):
        errors = []
        async with marked(context):
            for name in "abcd":
                try:
                    await context.step("read", pipeline.effect, name)
                except ConnectionError as error:
                    errors.append(error)
            if errors:
                raise errors[0]

    fail(pipeline, flow, "a", "c")
    assert resume(pipeline) == ["a", "c"]


def test_a_failure_in_a_loop_of_fallbacks_stays(pipeline, step, marked):
    async def flow(context):
        async with marked(context):
            for name in ("first provider", "second provider"):
                try:
                    await step(context, name)
                    break
                except ConnectionError:
                    continue
            assert not pipeline.failures

    fail(pipeline, flow, "first provider")
    assert resume(pipeline) == []


@pytest.mark.costly
def test_children_whose_failures_were_returned_run_again(pipeline, step, marked):
    @pipeline.child
    async def page(context, name: str):
        await step(context, name)

    async def flow(context):
        with suppress(TaskFailed):
            await context.call(page, "optional")
        async with marked(context):
            if any(await context.map(page, "ab", return_exceptions=True)):
                raise ValueError("a page has failed")

    fail(pipeline, flow, "b", "optional")
    assert resume(pipeline) == ["b"]


def test_a_question_that_timed_out_is_asked_again(pipeline, marked):
    async def flow(context):
        async with marked(context):
            return await context.approval("Publish?", timeout=100)

    fail(pipeline, flow)
    pipeline.handle.retry(from_failure=True)
    pipeline.run()
    assert pipeline.answer("Publish?").state == "done"


@pytest.mark.costly
@pytest.mark.parametrize("handler", ["inside", "outside"])
def test_steps_inside_a_step(pipeline, step, marked, handler):
    async def flow(context):
        async def outer():
            await step(context, "scan")
            try:
                await step(context, "read")
            except ConnectionError as error:
                if handler == "inside":
                    await step(context, "mark")
                raise ValueError("unreadable") from error

        try:
            await context.step("outer", outer)
        except ValueError:
            if handler == "outside":
                await step(context, "mark")
                await context.sleep(10)
            raise

    fail(pipeline, flow, "read")
    assert resume(pipeline) == ["read"]


def test_a_handlers_children_and_questions_start_again(pipeline, step):
    @pipeline.child
    async def report(context):
        await step(context, "report")

    async def flow(context):
        try:
            await step(context, "read")
        finally:
            await context.call(report)
            await context.approval("Close?")

    pipeline.failures["read"] = 1
    pipeline.start(flow, retries=0)
    assert pipeline.answer("Close?").state == "dead"
    assert listed(pipeline) == [["report", "approval"]]

    pipeline.handle.retry(from_failure=True)
    pipeline.run()
    assert pipeline.answer("Close?").state == "done"
    assert pipeline.effects == ["read", "report"] * 2


@pytest.mark.costly
def test_a_handlers_failed_child_does_not_run_again(pipeline, step):
    @pipeline.child
    async def child(context, name: str):
        await step(context, name)

    async def flow(context):
        try:
            await context.call(child, "read")
        except TaskFailed:
            await context.call(child, "refund")
            raise

    fail(pipeline, flow, "read", "refund")
    assert resume(pipeline) == ["read"]


def test_only_discarded_steps_get_new_idempotency_keys(pipeline):
    keys = {"read": set(), "close": set()}

    async def flow(context):
        def call(name):
            keys[name].add(context.idempotency_key)
            pipeline.effect(name)

        try:
            await context.step("read", call, "read")
        finally:
            await context.step("close", call, "close")

    fail(pipeline, flow, "read")
    pipeline.failures["close"] = 1
    assert resume(pipeline) == ["read", "close", "close"]
    assert (len(keys["read"]), len(keys["close"])) == (1, 2)


def test_discarded_steps_keep_their_costs_and_leave_the_stream(pipeline):
    def say(context, text):
        context.emit(text)
        context.cost(1.0, model="m")
        pipeline.effect(text)

    @pipeline.child
    def report(context):
        context.step("report", lambda: say(context, "report"))

    def flow(context):
        context.step("scan", lambda: say(context, "scan"))
        try:
            context.step("read", lambda: say(context, "read"))
        except ConnectionError:
            context.step("mark", lambda: say(context, "mark"))
            context.call(report)
            raise
        context.sleep(10)

    fail(pipeline, flow, "read", retries=0)
    resume(pipeline)

    shown, resets = {}, 0
    for event in pipeline.handle.stream(children=True):
        if event.type == "chunk":
            shown[event.step] = event.data
        elif event.type == "reset":
            shown.pop(event.step, None)
            resets += 1
    assert (list(shown.values()), resets) == (["scan", "read"], 3)
    assert pipeline.handle.cost().usd == 5


def test_an_undo_restores_the_discarded_steps(pipeline, flow):
    fail(pipeline, flow, "read")
    for _ in range(2):
        change = pipeline.store.requeue_tasks([pipeline.task.task_id], from_failure=True)
        pipeline.store.undo_change(change.change_id)
        pipeline.run(60)
        assert listed(pipeline) == [["mark", "close"]]

    pipeline.handle.retry()
    assert (pipeline.finish().state, pipeline.effects) == ("dead", [])
    assert resume(pipeline) == ["read", "save", "close"]


def test_without_handlers_it_is_a_plain_retry(pipeline, flow):
    fail(pipeline, flow, "upload")
    assert listed(pipeline) == []
    with pytest.raises(InvalidRequest, match="choose one"):
        pipeline.store.requeue(pipeline.task.task_id, from_failure=True, from_scratch=True)
    assert resume(pipeline) == ["upload", "read", "save", "close"]


def test_undoing_a_plain_retry_adds_no_failure(pipeline, flow):
    fail(pipeline, flow, "read")
    pipeline.store.undo_change(pipeline.store.requeue_tasks([pipeline.task.task_id]).change_id)
    pipeline.run(60)
    assert len(pipeline.store.tasks(state="dead").tasks) == 1
    assert resume(pipeline) == ["read", "save", "close"]


def test_retention_may_remove_the_failed_task_during_its_retry(pipeline, flow):
    fail(pipeline, flow, "read")
    store = pipeline.store
    successor = store.requeue(pipeline.task.task_id, from_failure=True)
    store.set_retention("tasks", "*", 0)
    pipeline.world.pass_seconds(86_400)
    store.remove_expired()
    pipeline.app.worker().run_once()
    assert (store.task(successor).state, pipeline.effects) == ("done", ["read", "save", "close"])


def test_a_timeout_starts_again(pipeline, step, marked):
    async def flow(context):
        await step(context, "upload")
        async with marked(context), asyncio.timeout(600):
            try:
                await context.approval("Publish?")
            finally:
                await step(context, "close")

    fail(pipeline, flow, retries=0)
    assert listed(pipeline) == [["close", "mark"]]
    pipeline.handle.retry(from_failure=True)
    pipeline.run()
    assert (pipeline.answer("Publish?").state, pipeline.effects) == ("done", ["close"])


def test_steps_in_a_thread_pool_are_paid_once(pipeline, step):
    def flow(context):
        try:
            with ThreadPoolExecutor(3) as pool:
                futures = [pool.submit(step, context, name) for name in "abcdef"]
            return [future.result() for future in futures]
        finally:
            step(context, "close")

    fail(pipeline, flow, "b", "e", retries=0)
    assert sorted(resume(pipeline)) == ["b", "close", "e"]


@pytest.mark.costly
@pytest.mark.parametrize("return_exceptions", [False, True])
def test_gathered_children_are_paid_once(pipeline, step, marked, return_exceptions):
    @pipeline.child
    async def page(context, name: str):
        await context.sleep(600 if name in "cd" else 0)
        await step(context, name)

    async def flow(context, is_first: bool = True):
        if is_first:
            context.continue_as_new(False)
        async with marked(context):
            calls = (context.call(page, name) for name in "abcd")
            for error in filter(None, await asyncio.gather(*calls, return_exceptions=return_exceptions)):
                raise error

    fail(pipeline, flow, "b", "d")
    assert sorted(resume(pipeline)) == ["b", "d"]


def test_a_worker_inside_an_except_block_handles_nothing(pipeline, flow):
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        fail(pipeline, flow, "save")
    assert resume(pipeline) == ["save", "close"]


def test_a_bulk_retry_of_several_batches(pipeline, flow, monkeypatch):
    monkeypatch.setattr("tessera.monitoring.triage.bulk_requeue.TASKS_PER_CHANGE_MAX", 2)
    for _ in range(3):
        fail(pipeline, flow, "read", retries=0)
    dead = [task.task_id for task in pipeline.store.tasks(state="dead").tasks]
    assert len(pipeline.store.preview_requeue(dead)) == 3
    pipeline.store.requeue_tasks(dead, from_failure=True)
    assert resume(pipeline) == ["read", "save", "close"] * 3
