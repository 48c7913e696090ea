"""A blocked event loop, in real time and on every kind of store."""

import asyncio
import threading

import pytest

import tessera
from tessera.core.limits import SECOND_US
from tessera.core.timestamps import instant_us
from tests.support.waiting import until
from tests.support.workers import named_line, running


def expiries(store):
    return [instant_us(task.expires_at) for task in store.tasks(state="leased").tasks]


@pytest.mark.costly
def test_blocking_call_loses_no_lease(deployment, caplog):
    """The loop stays blocked until the watchdog has extended each lease by a few seconds."""
    owner, effects, gate = deployment.owner, [], threading.Event()

    async def block():
        effects.append("block")
        with caplog.handler.lock:  # as a write to a full pipe holds it
            gate.wait(300)  # blocks

    async def wait():
        effects.append("wait")
        await asyncio.to_thread(gate.wait, 300)
        await asyncio.sleep(0.01)

    with tessera.open(deployment.url, key=deployment.key) as store:
        owner.define_queue("q", heartbeat_seconds=4, miss_limit=10)
        app = tessera.App(store, queue="q")

        @app.task
        async def blocker(context: tessera.TaskContext):
            await context.step("sdk", block)

        @app.task
        async def healthy(context: tessera.TaskContext):
            await context.step("wait", wait)

        with running(app.worker()):
            handles = [healthy.enqueue()]
            until(lambda: effects)
            handles.append(blocker.enqueue())
            until(lambda: "block" in effects)
            handles.append(healthy.enqueue())  # a long poll claims it, and the response stays unread
            extended_us = max(expiries(owner)) + 5 * SECOND_US
            until(lambda: min(expiries(owner)) > extended_us)
            gate.set()
            for each in handles:
                each.result(timeout=60)

    assert [owner.task(each.task_id).fencing_token for each in handles] == [1, 1, 1]
    assert effects == ["wait", "block", "wait"]
    until(lambda: "step 'sdk' is at" in caplog.text)
    (warning,) = [each for each in caplog.messages if "step 'sdk' is at" in each]
    assert warning.startswith(handles[1].task_id)
    assert named_line(warning).endswith("# blocks")
