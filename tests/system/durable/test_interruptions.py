"""No recorded step runs twice, wherever a worker is killed or frozen."""

from __future__ import annotations

import multiprocessing
import os
import signal
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import count
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Any
from unittest import mock

import psutil
import pytest

import tessera
from tessera import models
from tests.support.waiting import until
from tests.system.durable import workflow
from tests.system.durable.conftest import EVERYWHERE_IF_LONG, LONG, Deployment
from tests.system.durable.workflow import STEPS, Case, Workflow

pytestmark = pytest.mark.parametrize("deployment", EVERYWHERE_IF_LONG, indirect=True)
STYLES = ("sync", "async")
FREEZES = ("between steps #1", "inside a step #2", "before update_waits #1", "before update_waits #5")


@dataclass
class Interrupted:
    """A case, its first worker, and what had happened when that worker was interrupted."""

    case: Case
    process: BaseProcess
    recorded: dict[str, str] = field(default_factory=dict)
    effects: int = 0

    def is_stopped(self) -> bool:
        """Return True if the worker is frozen or has exited."""
        if not self.process.is_alive():
            return True
        return psutil.Process(self.process.pid).status() == psutil.STATUS_STOPPED


class Cases:
    """Cases that share a store."""

    def __init__(self, deployment: Deployment, store: tessera.Tessera, directory: Path) -> None:
        self._store = store  # the second worker's
        self._deployment, self._owner, self._directory = deployment, deployment.owner, directory
        self._forks = multiprocessing.get_context("forkserver")
        self._forks.set_forkserver_preload(["tests.system.durable.preload"])
        self.started: list[Interrupted] = []

    def start(self, style: str, target: str | int, signal_number: int) -> Interrupted:
        """Enqueue the workflow, and start a worker that sends itself a signal at `target`."""
        deployment = self._deployment
        case = Case(self._directory, style, len(self.started))
        self._owner.define_queue(
            case.queue, heartbeat_seconds=workflow.LEASE_SECONDS, miss_limit=1, lease_seconds=3_600
        )
        self._owner.enqueue(queue=case.queue, kind="whole", brief={}, task_id=case.queue)
        arguments = case, deployment.url, deployment.key, deployment.owner_url, target, signal_number
        process = self._forks.Process(target=workflow.work, args=arguments)
        with mock.patch("tempfile.tempdir", "/tmp"):  # the fork server's socket needs a short path
            process.start()
        self.started.append(Interrupted(case, process))
        return self.started[-1]

    def steps(self, case: Case) -> list[models.Step]:
        """Return everything that the workflow and its children have recorded."""
        tasks = self._owner.tasks(case.queue).tasks
        return [step for task in tasks for step in self._owner.steps(task.task_id).steps]

    def results(self, case: Case) -> dict[str, str]:
        """Return the recorded result of each step."""
        return {step.name: step.output for step in self.steps(case) if step.kind == "step"}

    def snapshot(self, case: Case) -> Any:
        """Return all that a worker could change."""
        return self._owner.tasks(case.queue), self.steps(case), case.read("effects")

    def take_over(self) -> None:
        """End the leases, which are too long to expire, and finish every case with a second worker."""
        for interrupted in self.started:
            interrupted.recorded = self.results(interrupted.case)
            interrupted.effects = len(interrupted.case.read("effects"))
        for task in self._owner.tasks(state="leased", limit=1_000).tasks:
            self._owner.release(task.task_id, task.fencing_token)
        for interrupted in self.started:
            Workflow(interrupted.case, self._store).finish(self._owner)

    def verify(self, interrupted: Interrupted) -> None:
        """Check that the second worker ran exactly the steps that the first had not recorded."""
        case = interrupted.case
        effects, results, where = case.read("effects"), self.results(case), case.read("signals")
        later = sorted(effect["name"] for effect in effects[interrupted.effects :])
        assert later == sorted(set(STEPS) - set(interrupted.recorded)), where
        assert results == {effect["name"]: effect["result"] for effect in effects}, where
        assert self._owner.result(case.queue, 0) == [*(results[name] for name in STEPS), "approved"], where
        keys = {(effect["name"], effect["key"]) for effect in effects}
        assert len(keys) == len({key for _, key in keys}) == len(STEPS), where
        task = self._owner.task(case.queue)
        assert (task.parks, len(task.children)) == (1, 2), where


@pytest.fixture
def cases(deployment: Deployment, tmp_path: Path) -> Iterator[Cases]:
    """Cases whose processes end with the test."""
    with tessera.open(deployment.url, key=deployment.key) as store:
        yield (cases := Cases(deployment, store, tmp_path))
    for interrupted in cases.started:
        interrupted.process.kill()
        interrupted.process.join()
        interrupted.process.close()


def test_killed_at_every_boundary(cases: Cases) -> None:
    """A worker is killed at its first point, another at its second, and so on until one survives.

    The short form alternates between the sync and the async workflow.
    """
    for first in count(1, 4):
        processes = [
            cases.start(style, number, signal.SIGKILL).process
            for number in range(first, first + 4)
            for style in (STYLES if LONG else [STYLES[number % 2]])
        ]
        for process in processes:
            process.join(60)
        assert {process.exitcode for process in processes} <= {0, -signal.SIGKILL}
        if processes[-1].exitcode == 0:
            break

    cases.take_over()

    for interrupted in cases.started:
        cases.verify(interrupted)
    expected = {f"{when} {operation}" for when in ("before", "after") for operation in workflow.WRITES}
    points = {point for each in cases.started for point in each.case.read("signals")}
    assert points == {*expected, "inside a step", "between steps"}
    keys = {effect["key"] for each in cases.started for effect in each.case.read("effects")}
    assert len(keys) == len(cases.started) * len(STEPS)


def test_frozen_worker_wakes_after_the_task_is_done(cases: Cases) -> None:
    """The stale worker starts no step, records nothing, and reports that it lost the lease."""
    for point in FREEZES:
        frozen = [cases.start(style, point, signal.SIGSTOP) for style in STYLES]
        for each in frozen:
            until(each.is_stopped)  # an earlier SIGCONT would be lost
        assert all(each.process.is_alive() for each in frozen)
    cases.take_over()
    before = [cases.snapshot(each.case) for each in cases.started]

    for interrupted in cases.started:
        os.kill(interrupted.process.pid, signal.SIGCONT)
        interrupted.process.join(60)

    assert [cases.snapshot(each.case) for each in cases.started] == before
    for interrupted in cases.started:
        assert interrupted.process.exitcode == 0
        assert interrupted.case.read("reports")[-1] == "lost"
        cases.verify(interrupted)
