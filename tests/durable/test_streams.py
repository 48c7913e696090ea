"""What a reader of a task's stream sees, after failures, interruptions, replays and requeues."""

import asyncio
from dataclasses import dataclass

import pytest

import tessera.worker
from tessera.durable import emit
from tessera.durable.history import stream_writer
from tessera.errors import InvalidRequest
from tests.support.streams import events_of, shown
from tests.support.waiting import until


def text(pipeline):
    return shown(events_of(pipeline.store, pipeline.handle.task_id))


def kinds(pipeline):
    return [event.type for event in events_of(pipeline.store, pipeline.handle.task_id)]


def speaker(pipeline):
    def speak(name):
        emit(f"{name} starts, ")
        emit(f"{pipeline.effect(name)} ends. ")

    return speak


def test_a_replayed_step_sends_nothing(pipeline):
    async def flow(context):
        await context.step("a", speaker(pipeline), "a")
        await context.sleep(10)
        await context.step("b", speaker(pipeline), "b")

    pipeline.start(flow)
    pipeline.finish()

    assert text(pipeline) == "a starts, a1 ends. b starts, b1 ends. "
    assert kinds(pipeline) == ["chunk"] * 4
    assert [event.name for event in pipeline.handle.stream()] == ["a", "a", "b", "b"]


@pytest.mark.parametrize("retries", [None, 2], ids=["the task retries", "the step retries"])
def test_a_step_that_runs_again_withdraws_its_chunks(pipeline, retries):
    def flow(context):
        context.step("a", speaker(pipeline), "a")
        context.options(retries=retries, backoff=0).step("b", speaker(pipeline), "b")

    pipeline.failures["b"] = 2
    pipeline.start(flow)
    pipeline.finish()

    assert text(pipeline) == "a starts, a1 ends. b starts, b3 ends. "
    assert kinds(pipeline).count("reset") == 2


@pytest.mark.parametrize("is_renamed", [False, True], ids=["same code", "new code"])
def test_an_interrupted_step_is_reset_even_if_it_never_runs_again(pipeline, is_renamed):
    async def speak():
        emit("half a sen")
        if "stuck" not in pipeline.effects:
            await asyncio.to_thread(until, lambda: text(pipeline))
            await pipeline.hang("stuck")
        emit("tence")

    async def flow(context):
        await context.step("old", speak)

    async def new_flow(context):
        await context.step("new", speak)

    pipeline.enqueue(flow)
    pipeline.stop_worker_at("stuck")
    pipeline.deploy(new_flow if is_renamed else flow)
    pipeline.finish()

    assert text(pipeline) == "half a sentence"
    assert [each.type for each in pipeline.handle.stream(compact=True)] == [
        "chunk",
        "reset",
        "chunk",
        "step_end",
    ]


def test_concurrent_steps_with_one_name_are_reset_separately(pipeline):
    async def flow(context):
        await asyncio.gather(
            *(context.step("say", speaker(pipeline), name) for name in "abc"), return_exceptions=True
        )

    pipeline.failures["b"] = 1
    pipeline.start(flow)

    assert sorted(text(pipeline).split(". ")) == ["", "a starts, a1 ends", "c starts, c1 ends"]


def test_a_reader_can_continue_behind_any_event(pipeline):
    def flow(context):
        for name in "ab":
            context.step(name, lambda: [context.emit(number) for number in range(20)])

    pipeline.start(flow)
    events = list(pipeline.handle.stream())

    assert [event.data for event in events] == [*range(20)] * 2
    for count, event in enumerate(events, 1):
        assert events_of(pipeline.store, pipeline.handle.task_id, event.id) == events[count:]


@pytest.mark.costly
@pytest.mark.parametrize("from_scratch", [False, True])
def test_the_stream_follows_a_requeue(pipeline, from_scratch):
    def flow(context):
        for name in "ab":
            context.step(name, speaker(pipeline), name)

    pipeline.failures["b"] = 3
    pipeline.start(flow)
    assert pipeline.finish().state == "dead"
    seen = list(pipeline.handle.stream())
    pipeline.store.requeue(pipeline.handle.task_id, from_scratch=from_scratch)
    pipeline.finish()

    expected = f"a starts, a{1 + from_scratch} ends. b starts, b4 ends. "
    assert text(pipeline) == expected == shown([*seen, *pipeline.handle.stream(after=seen[-1].id)])


def test_the_stream_continues_as_new(pipeline):
    def flow(context, turn=0):
        context.step("say", context.emit, f"{turn} ")
        if turn < 2:
            context.continue_as_new(turn + 1)

    pipeline.start(flow)
    pipeline.finish()

    assert text(pipeline) == "0 1 2 "


def test_an_event_id_does_not_open_another_stream(pipeline):
    def flow(context):
        context.step("say", context.emit, "private")

    pipeline.start(flow)
    (event,) = pipeline.handle.stream()
    pipeline.start(flow)

    for after in (event.id, "nonsense"):
        with pytest.raises(InvalidRequest, match="after: "):
            list(pipeline.handle.stream(after=after))


@dataclass
class Delta:
    text: str


@pytest.mark.parametrize(
    ("chunk", "error"),
    [(Delta("é"), None), (object(), "cannot emit this chunk"), ("x" * 70_000, "split the chunk")],
)
def test_chunks_are_json(pipeline, chunk, error):
    def flow(context):
        context.step("say", lambda: emit(chunk))

    task = pipeline.start(flow)

    if error:
        assert task.state == "dead"
        assert error in task.last_error
    else:
        assert [event.data for event in pipeline.handle.stream()] == [{"text": "é"}]


def test_only_a_step_can_emit(pipeline):
    def flow(context):
        context.emit("again and again")

    assert "must be called inside a step" in pipeline.start(flow).last_error


@pytest.mark.costly
def test_a_long_stream_keeps_its_beginning_and_its_end(pipeline, monkeypatch):
    def flow(context):
        for number in range(100):
            context.step("say", context.emit, f"{number:060000}")
        raise tessera.worker.Failed("the traceback is in the same transcript", retry=False)

    monkeypatch.setattr("tessera.queue.transcripts.operations.STREAM_HEAD_BYTES", 3 << 20)
    pipeline.start(flow)

    numbers = [
        int(event.data[-3:]) if event.type == "chunk" else event.type for event in pipeline.handle.stream()
    ]
    assert numbers[:53] == [*range(52), "gap"]
    assert numbers[53:] == list(range(numbers[53], 100))
    assert 60 < numbers[53] < 85


def test_a_full_buffer_leaves_a_gap(pipeline, monkeypatch):
    async def flood():
        for _ in range(100):
            emit("x" * 97)

    async def flow(context):
        await context.step("flood", flood)
        await context.step("next", context.emit, "end")

    monkeypatch.setattr(stream_writer, "BUFFER_BYTES_MAX", 1_000)
    pipeline.start(flow)

    assert kinds(pipeline) == ["chunk"] * 10 + ["gap", "chunk"]
