"""A wait or a retry lets a `finally` block release its lock, or else the task stops."""

import re
import threading
from textwrap import indent
from types import SimpleNamespace

import pytest

PROGRAM = """
async def flow(context):
    async def audit():
        await context.step("audit", effect, "audit")

    assert lock.acquire(blocking=False)
    try:
        {body}
    finally:
{cleanup}
"""
BODIES = {"wait": "await context.sleep(1)", "retry": 'await context.step("work", effect, "work")'}
AUDIT = 'await context.step("audit", effect, "audit")'
RELEASE = "\nlock.release()"


class Held:
    def __init__(self, lock):
        self._lock = lock

    def __delitem__(self, name):
        self._lock.release()


@pytest.fixture(params=[True, False], ids=["async", "sync"])
def run(request, pipeline):
    def run(body, cleanup):
        source = PROGRAM.format(body=body, cleanup=indent(cleanup, " " * 8))
        module = {"__name__": "program", "effect": pipeline.effect, "lock": run.lock}
        module |= {"pool": SimpleNamespace(map=run.lock.release), "held": Held(run.lock)}
        exec(source if request.param else re.sub("async |await ", "", source), module)
        pipeline.failures["work"] = 1
        pipeline.start(module["flow"])
        return pipeline.finish()

    run.lock = threading.Semaphore()
    return run


@pytest.mark.parametrize("body", BODIES)
@pytest.mark.parametrize(
    ("cleanup", "audits"),
    [
        (AUDIT + RELEASE, 1),
        ("await audit()" + RELEASE, 1),
        (AUDIT + "\npool.map()", 1),
        (AUDIT + "\ndel held['lock']", 1),
        (f"for _ in 'ab': {AUDIT}" + RELEASE, 2),
        (f"lock.release()\nreceipt = {AUDIT}\nawait context.step('send', len, receipt)", 1),
    ],
)
def test_the_rest_of_the_block_runs(pipeline, run, body, cleanup, audits):
    task = run(BODIES[body], cleanup)

    assert (task.state, pipeline.effects.count("audit")) == ("done", audits), task.last_error
    assert pipeline.effects[-1] == "audit"
    assert run.lock.acquire(blocking=False)


@pytest.mark.parametrize(
    ("body", "cleanup"),
    [
        (BODIES["wait"], f"receipt = {AUDIT}"),
        (BODIES["retry"], f"receipt = {AUDIT}"),
        ("pass", "await context.sleep(1)"),
    ],
)
def test_the_task_stops_if_the_block_cannot_continue(run, body, cleanup):
    assert "would skip the rest of the `finally` block at" in run(body, cleanup + RELEASE).last_error


def test_the_operator_accepts_a_harmless_rest(pipeline, run):
    run(BODIES["wait"], f"lock.release()\nreceipt = {AUDIT}\nprint(receipt)")
    pipeline.retry("reuse")

    assert (pipeline.finish().state, pipeline.effects) == ("done", ["audit"])
