"""Messages to a task are buffered, ordered and received once."""

import asyncio
from dataclasses import dataclass

import pytest

import tessera
from tessera.durable import InvalidMessage, MessageTimeout
from tessera.errors import IdempotencyConflict, InvalidRequest, InvalidState
from tessera.queue.waits import mailboxes
from tessera.testing import run_task


@dataclass
class Payment:
    cents: int


async def collect(context, count):
    return [await context.receive(str) for _ in range(count)]


def collect_blocking(context, count):
    return [context.receive(str) for _ in range(count)]


@pytest.mark.parametrize("flow", [collect, collect_blocking])
def test_messages_arrive_early_or_late_in_order_and_once(pipeline, flow):
    pipeline.enqueue(flow, 4)
    for value in "aab":
        pipeline.handle.send(value, key=value)
    assert pipeline.run().attempts == pipeline.run(86_400).attempts == 1
    for value in "cd":
        pipeline.handle.send(value)
        pipeline.run()

    assert pipeline.result == list("abcd")
    assert pipeline.task.failures == 0
    pipeline.handle.send("a", key="a")
    with pytest.raises(IdempotencyConflict):
        pipeline.handle.send("z", key="a")
    with pytest.raises(InvalidState, match=r"has ended \(done\)"):
        pipeline.handle.send("e")


def test_a_timeout_takes_no_message_and_is_replayed(pipeline):
    def flow(context):
        try:
            return context.receive(timeout=30)
        except MessageTimeout:
            context.sleep(60)
            return ["late", context.receive(timeout=0)]

    pipeline.start(flow)
    pipeline.world.pass_seconds(31)
    pipeline.handle.send("hello")
    pipeline.finish()

    assert pipeline.result == ["late", "hello"]


def test_a_message_that_came_in_time_counts_although_the_worker_is_late(pipeline):
    def flow(context):
        return context.receive(timeout=30)

    pipeline.start(flow)
    pipeline.handle.send("hello")
    pipeline.run(3_600)

    assert pipeline.result == "hello"


@pytest.mark.parametrize("is_early", [False, True])
def test_the_loser_of_a_race_leaves_its_message(pipeline, is_early):
    async def flow(context):
        calls = [asyncio.ensure_future(context.receive(mailbox=name)) for name in ("left", "right")]
        done, pending = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        for call in pending:
            call.cancel()
        values = [call.result() for call in done]
        await context.sleep(1)
        while len(values) < 2:
            values.append(await context.receive(mailbox={"L": "right", "R": "left"}[values[0]]))
        return sorted(values)

    (pipeline.enqueue if is_early else pipeline.start)(flow)
    pipeline.handle.send("L", mailbox="left")
    pipeline.handle.send("R", mailbox="right")
    pipeline.finish()

    assert pipeline.result == ["L", "R"]


def test_a_message_that_a_failed_attempt_received_is_not_lost(pipeline):
    def flow(context):
        try:
            context.step("a", pipeline.effect, "a")
        except ConnectionError:
            context.receive()
            raise
        return [context.receive(), context.receive(timeout=5)]

    pipeline.failures["a"] = 1
    pipeline.enqueue(flow)
    for value in "xy":
        pipeline.handle.send(value)
    pipeline.finish()

    assert pipeline.result == ["x", "y"]


def test_concurrent_calls_get_different_messages(pipeline):
    async def flow(context):
        values = await asyncio.gather(*(context.receive(int) for _ in range(3)))
        await context.sleep(1)
        return values

    pipeline.start(flow)
    for number in range(3):
        pipeline.handle.send(number)
        pipeline.run()
    pipeline.finish()

    assert pipeline.result == [0, 1, 2]


def test_the_sender_learns_of_a_wrong_type_if_the_task_is_waiting(pipeline):
    def flow(context):
        return context.receive(Payment).cents

    pipeline.start(flow)
    with pytest.raises(InvalidRequest, match="cents"):
        pipeline.handle.send({"cents": "many"})
    pipeline.handle.send(Payment(5))
    pipeline.run()

    assert pipeline.result == 5


@pytest.mark.parametrize("is_caught", [False, True])
def test_an_early_message_of_the_wrong_type_does_not_block_the_next(pipeline, is_caught):
    def flow(context):
        try:
            return context.receive(Payment).cents
        except InvalidMessage:
            if not is_caught:
                raise
            context.sleep(1)
            return context.receive(Payment).cents

    pipeline.enqueue(flow)
    pipeline.handle.send("wrong")
    pipeline.handle.send(Payment(5))
    pipeline.finish()

    assert pipeline.result == 5


@pytest.mark.parametrize("from_scratch", [False, True])
def test_messages_follow_a_requeue(pipeline, from_scratch):
    def flow(context):
        first = context.receive()
        context.step("a", pipeline.effect, "a")
        return [first, context.receive(), context.receive()]

    pipeline.failures["a"] = 3
    pipeline.enqueue(flow)
    for value in "ab":
        pipeline.handle.send(value, key=value)
    pipeline.finish()
    with pytest.raises(InvalidState, match="tessera retry"):
        pipeline.handle.send("c")
    pipeline.store.requeue(pipeline.handle.task_id, from_scratch=from_scratch)
    for value in "bc":
        pipeline.handle.send(value, key=value)
    pipeline.finish()

    assert pipeline.result == list("abc")


def test_continuing_as_new_neither_loses_nor_repeats_a_message(pipeline):
    def flow(context, seen: list[int]):
        seen = [*seen, context.receive(int)]
        return seen if len(seen) == 5 else context.continue_as_new(seen)

    pipeline.enqueue(flow, [])
    for number in range(5):
        pipeline.handle.send(number)
        if number % 2 == 0:
            pipeline.run()

    assert pipeline.result == [0, 1, 2, 3, 4]


def test_a_full_mailbox_takes_messages_again_after_some_are_received(pipeline, monkeypatch):
    monkeypatch.setattr(mailboxes, "UNREAD_MESSAGES_MAX", 2)
    pipeline.enqueue(collect, 3)
    for value in "ab":
        pipeline.handle.send(value)
    with pytest.raises(InvalidState, match="mailbox is full"):
        pipeline.handle.send("c")
    pipeline.run()
    pipeline.handle.send("c")
    pipeline.run()

    assert pipeline.result == list("abc")


def test_a_message_answers_no_question_and_ends_no_sleep(pipeline):
    def flow(context):
        context.sleep(60)
        return [context.approval("Pay?"), context.receive()]

    pipeline.start(flow)
    pipeline.handle.send(True)
    assert (pipeline.run().attempts, pipeline.questions) == (1, [])
    pipeline.run(60)
    pipeline.handle.send(True)
    assert (pipeline.run().state, pipeline.questions) == ("waiting", ["Pay?"])
    pipeline.answer("Pay?", False)

    assert pipeline.result == [False, True]


def test_a_task_that_waits_for_a_message_cleans_up_when_it_is_cancelled(pipeline):
    async def flow(context):
        try:
            await context.receive()
        finally:
            await context.step("undo", pipeline.effect, "undo")

    pipeline.start(flow)
    pipeline.handle.cancel()
    pipeline.run()

    assert pipeline.effects == ["undo"]


def test_run_task_sends_messages():
    task = tessera.App().task(collect)

    assert run_task(task, 2, send_messages=["a", "b"]).result == ["a", "b"]
    with pytest.raises(AssertionError, match="not in `send_messages`"):
        run_task(task, 2, send_messages=["a"])


@pytest.mark.parametrize("flow", [collect, collect_blocking])
@pytest.mark.parametrize("unread", [0, 25])
def test_unread_messages_are_reported_when_a_task_ends(pipeline, caplog, flow, unread):
    pipeline.enqueue(flow, 1)
    for number in range(1 + unread):
        pipeline.handle.send(str(number))
    listed = pipeline.store.task_messages(pipeline.run().task_id, after=22, unread=True)

    assert (listed.unread, len(listed.messages)) == (unread, 4 if unread else 0)
    assert (f"ends with unread messages ({unread})" in caplog.text) == bool(unread)
