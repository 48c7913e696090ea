"""Fixtures that run the example's plan, worker and reviewer in this process, on a simulated clock."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from examples.stdlib_swarm.plan import REPORT, Keys, Plan, plan_for, set_up
from examples.stdlib_swarm.reviewer import Reviewer
from examples.stdlib_swarm.summary import Evidence, Run, evidence
from examples.stdlib_swarm.swarm import KilledWorker
from examples.stdlib_swarm.worker import create_worker
from tessera.library import Tessera
from tessera.testing import World, temporary_store

LAPSE_SECONDS = 3  # lease timeout of the queue `study`


class InProcessSwarm:
    """The demo swarm with a single worker, advanced one step at a time."""

    def __init__(self, store: Tessera, world: World, packages: Sequence[str]) -> None:
        self.store = store
        self.world = world
        self.plan: Plan = plan_for(packages)
        self.keys: Keys = set_up(store, self.plan)
        self.worker = create_worker(store.as_key(self.keys.worker), "worker-1")
        self.reviewer = Reviewer(store.as_key(self.keys.reviewer), thinking_seconds=0)

    def step(self) -> None:
        """Process one task. If none is ready, let the reviewer poll and advance the clock by a second."""
        if self.worker.run_once() is None:
            self.reviewer.poll()
            self.world.pass_seconds(1)

    def finish(self) -> None:
        """Run until the report is done."""
        while self.store.task(REPORT).state != "done":
            self.step()

    def killed(self) -> KilledWorker:
        """Simulate a killed worker: claim a file task and let its lease expire."""
        while True:
            lease = self.store.as_key(self.keys.worker).claim("study", "worker-9", ["file"])
            if lease is None:
                self.step()
            elif lease.brief["stumble"]:
                self.store.release(lease.task_id, lease.fencing_token)
                self.step()
            else:
                self.world.pass_seconds(LAPSE_SECONDS)
                return KilledWorker("worker-9", lease.task_id, lease.fencing_token, lease.brief["file"])

    def run(self, directory: Path) -> Run:
        """Run the whole demo and write its report to `directory`."""
        killed = self.killed()
        self.finish()
        for name, file in self.store.results(REPORT)[-1].output["files"].items():
            (directory / name).write_text(file["text"], encoding="utf-8")
        return Run(self.plan.tasks, killed, self.keys.reviewer_id, seconds=1)


@pytest.fixture
def swarm_on(store: Tessera, world: World) -> Callable[..., InProcessSwarm]:
    """A factory for a swarm that studies the given packages."""
    return lambda *packages: InProcessSwarm(store, world, packages)


@pytest.fixture(scope="module")
def completed_run(tmp_path_factory: pytest.TempPathFactory) -> tuple[Evidence, Run, Path]:
    """The evidence, run details and report directory of a run with a kill, a retry and an approval."""
    directory, world = tmp_path_factory.mktemp("demo"), World()
    with temporary_store(world) as store:
        run = InProcessSwarm(store, world, ["json", "tomllib"]).run(directory)
        return evidence(store), run, directory
