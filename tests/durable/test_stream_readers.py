"""An app's readers share one polling thread, without depending on each other."""

import asyncio

import pytest

from tessera.errors import InvalidRequest


def test_a_reader_that_fails_or_leaves_does_not_disturb_the_others(pipeline):
    def flow(context):
        context.step("say", context.emit, "first")
        context.step("say", context.emit, context.receive(str))

    async def read(after=None):
        return [event.data async for event in pipeline.handle.stream(after)]

    async def main():
        staying, leaving, failing = map(asyncio.create_task, (read(), read(), read("nonsense")))
        with pytest.raises(InvalidRequest, match="after: "):
            await failing
        leaving.cancel()
        await pipeline.handle.send_async("second")
        await asyncio.to_thread(pipeline.run)
        return await staying

    pipeline.start(flow)

    assert asyncio.run(asyncio.wait_for(main(), 60)) == ["first", "second"]
