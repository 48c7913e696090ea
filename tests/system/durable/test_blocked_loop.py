"""A blocked event loop, in real time and on every kind of store."""

import asyncio
import threading

import pytest

import tessera
from tests.support.waiting import until
from tests.support.workers import named_line, running


def test_blocking_call_loses_no_lease(deployment, caplog):
    """The loop stays blocked until every lease would have lapsed."""
    owner, effects, gate = deployment.owner, [], threading.Event()

    async def block():
        effects.append("block")
        with caplog.handler.lock:  # as a write to a full pipe holds it
            gate.wait(60)  # blocks

    async def wait():
        effects.append("wait")
        await asyncio.to_thread(gate.wait, 60)
        await asyncio.sleep(0.01)

    with tessera.open(deployment.url, key=deployment.key) as store:
        owner.define_queue("q", heartbeat_seconds=1, miss_limit=4)
        app = tessera.App(store, queue="q")

        @app.task
        async def blocker(context: tessera.TaskContext):
            await context.step("sdk", block)

        @app.task
        async def healthy(context: tessera.TaskContext):
            await context.options(timeout=3.5).step("wait", wait)

        with running(app.worker()):
            handles = [healthy.enqueue()]
            until(lambda: effects)
            handles.append(blocker.enqueue())
            until(lambda: "block" in effects)
            handles.append(healthy.enqueue())  # a long poll claims it, and the response stays unread
            lapse = max(owner.task(each.task_id).expires_at or "" for each in handles)
            until(lambda: owner.health().time > lapse)
            gate.set()
            for each in handles:
                each.result(timeout=60)

    assert [owner.task(each.task_id).fencing_token for each in handles] == [1, 1, 1]
    assert effects == ["wait", "block", "wait"]
    until(lambda: "step 'sdk' is at" in caplog.text)
    (warning,) = [each for each in caplog.messages if "step 'sdk' is at" in each]
    assert warning.startswith(handles[1].task_id)
    assert named_line(warning).endswith("# blocks")


@pytest.mark.parametrize("limit", ["`lease_seconds`", "timed out", "grace period"])
def test_loop_that_stays_blocked_fails_only_the_culprit(tmp_path, monkeypatch, limit):
    monkeypatch.setattr("tessera.worker.activity.CLEANUP_SECONDS", 0.1)
    monkeypatch.setattr("tessera.worker.watchdog.WARN_SECONDS", 0.5)
    monkeypatch.setattr("tessera.worker.lease_clock.MARGIN_PART", 1)
    gate, blocked, stuck = threading.Event(), threading.Event(), []

    async def block():
        blocked.set()
        gate.wait(60)  # blocks

    with tessera.open(str(tmp_path / "store.db")) as store:
        app = tessera.App(store, heartbeat_seconds=1, lease_seconds=3 if "lease" in limit else 600)

        @app.task(retries=0)
        async def healthy():
            await asyncio.to_thread(gate.wait, 60)

        @app.task(retries=0)
        async def blocker(context: tessera.TaskContext):
            await context.options(timeout=0.1 if limit == "timed out" else None).step("sdk", block)

        with running(worker := app.worker(grace_seconds=0)) as run:
            run.watchdog._on_stuck = stuck.append
            innocent, culprit = healthy.enqueue().task_id, blocker.enqueue().task_id
            until(blocked.is_set)
            if "grace" in limit:
                worker.stop()
            until(lambda: stuck)
            assert stuck == [run.problem()]
            assert (store.task(innocent).state, store.task(innocent).failures) == ("ready", 0)
            task = store.task(culprit)
            assert task.state == "dead"
            assert limit in task.last_error
            assert named_line(task.last_error).endswith("# blocks")
            gate.set()
            if "grace" not in limit:
                until(lambda: store.task(innocent).state == "done" and run.problem() is None)
