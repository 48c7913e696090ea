"""The module paths of earlier releases still work: in imports, pickles and stored histories."""

from __future__ import annotations

import os
import subprocess
import sys
from importlib import import_module
from importlib.util import find_spec

import pytest

from tessera.core.moved_modules import current_name
from tests.support.last_release import released_source

pytestmark = pytest.mark.usefixtures("new_interpreters")


# Internal modules whose mechanisms were replaced.
REMOVED = {
    "tessera.cli.workers.demo_events",
    "tessera.durable.history.doubts",
    "tessera.durable.inputs.dataflow",
    "tessera.durable.inputs.repetition",
    "tessera.durable.transactions.writes",
    "tessera.features.data.recall.index_words",
    "tessera.plans.formats.markdown.background",
    "tessera.plans.formats.markdown.openspec",
    "tessera.plans.formats.markdown.ralph",
    "tessera.recall.index_words",
    "tessera.service.repeated_heads",
    "tessera.service.response_writers",
    "tessera.swarm.demo.queue_agent",
    "tessera.swarm.demo.queue_scene",
    "tessera.swarm.demo.team_agent",
    "tessera.swarm.demo.team_scene",
    "tessera.swarm.demo.team_session",
    "tessera.swarm.forges.cache",
    "tessera.swarm.gates.additions",
    "tessera.swarm.gates.additions.calls",
    "tessera.swarm.gates.additions.data_files",
    "tessera.swarm.gates.additions.new_code",
    "tessera.swarm.gates.additions.outline",
    "tessera.swarm.gates.additions.selection",
    "tessera.swarm.gates.additions.source_files",
    "tessera.swarm.gates.additions.statements",
    "tessera.swarm.gates.additions.surroundings",
    "tessera.swarm.gates.additions.tables",
    "tessera.swarm.gates.effects",
    "tessera.swarm.gates.names",
    "tessera.swarm.gates.syntax",
    "tessera.swarm.gates.weakened_tests",
    "tessera.swarm.git.changed_lines",
    "tessera.swarm.git.presence",
    "tessera.swarm.landing.check",
    "tessera.swarm.landing.passed_trees",
    "tessera.swarm.runners.agent_limits.queue_budgets",
    "tessera.swarm.runners.launching.npm_packages",
    "tessera.wake.event_bridge",
}
PROGRAM = """
import pickle, sys
import tessera

app, is_old = tessera.App("store.db"), sys.argv[1] == "old"

def read():
    assert is_old, "a recorded step ran again"
    counts = tessera.models.QueueCounts(done=7)
    return [counts, pickle.dumps(counts)]

def fail():
    assert is_old, "a recorded step ran again"
    from tessera.alerts.webhook_channel import NotDelivered
    raise NotDelivered("no route")

@app.task(retries=0)
def report(context: tessera.SyncTaskContext) -> list:
    counts, pickled = context.step("read", read)
    context.step("use", lambda given: given.done if is_old else 1 / 0, counts)
    try:
        context.step("fail", fail)
    except Exception as error:
        raised = type(error)
    context.receive(str)
    from tessera.alerts.webhook_channel import NotDelivered
    from tessera.queue.models import QueueCounts
    return [counts == pickle.loads(pickled) == QueueCounts(done=7), raised is NotDelivered]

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


def test_every_module_is_found(source) -> None:
    paths = (path.relative_to(source).with_suffix("") for path in source.rglob("*.py"))
    names = {".".join(path.parts).removesuffix(".__init__") for path in paths}
    assert {name for name in names if find_spec(name) is None} == REMOVED & names


@pytest.mark.parametrize(
    "old",
    [
        "queue.models",
        "queue.claim",
        "core.paging",
        "lineage.lineages",
        "durable.task",
        "plans.formats.markdown",
    ],
)
def test_an_old_path_yields_the_current_module(old) -> None:
    name = f"tessera.{old}"
    parent, _, child = name.rpartition(".")
    module = getattr(__import__(parent, fromlist=[child]), child)
    assert module is import_module(name) is import_module(current_name(name))
    assert module.__spec__.name == current_name(name) != name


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
