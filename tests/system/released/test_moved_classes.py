"""A history names classes by the module paths of the release that wrote it."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.support.last_release import released_source

pytestmark = pytest.mark.usefixtures("new_interpreters")


PROGRAM = """
import sys
import tessera

app, is_old = tessera.App("store.db"), sys.argv[1] == "old"

def read():
    assert is_old, "a recorded step ran again"
    return tessera.models.QueueCounts(done=7)

def fail():
    assert is_old, "a recorded step ran again"
    from tessera.alerts.webhook_channel import NotDelivered
    raise NotDelivered("no route")

@app.task(retries=0)
def report(context: tessera.SyncTaskContext) -> list:
    counts = context.step("read", read)
    context.step("use", lambda given: given.done if is_old else 1 / 0, counts)
    try:
        context.step("fail", fail)
    except Exception as error:
        raised = type(error)
    context.receive(str)
    from tessera.monitoring.alerts.webhook_channel import NotDelivered
    return [counts == tessera.models.QueueCounts(done=7), raised is NotDelivered]

handle = report.options(task_id="t").enqueue() if is_old else report.handle("t")
if not is_old:
    handle.send("continue")
app.work(once=True)
if not is_old:
    print(handle.result(timeout=0))
"""


@pytest.fixture(scope="module", params=["ce57eb98", "0781d31c", "03a7432c"])
def source(request):
    return released_source(request.param)


@pytest.mark.costly
def test_a_history_with_moved_classes_is_replayed(source, tmp_path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    for version, environment in (("old", os.environ | {"PYTHONPATH": str(source)}), ("new", None)):
        command = [sys.executable, "program.py", version]
        run = subprocess.run(
            command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        assert run.returncode == 0, run.stderr
    assert run.stdout == "[True, True]\n"
