"""A team of shell scripts that lands through pull requests, and runs in the test's process."""

from __future__ import annotations

import dataclasses
import math
import os
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Any
from unittest import mock

import msgspec

from tessera.changes.change import Phase
from tessera.changes.lookups import all_changes, output_of
from tessera.changes.models import StoredChange
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime, real_runtime
from tessera.core.timestamps import instant_us
from tessera.landing import poller
from tessera.landing.lifecycle import workflow_steps
from tessera.landing.lifecycle.pull_request_state import link_of
from tessera.landing.pull_requests.watcher import Watcher
from tessera.repository import config
from tessera.repository.forges.connect import open_forge
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.supervisor.lander import create_worker
from tests.repository.forges.team import Json, Team
from tests.support.team.project import Project
from tests.support.team.shell_workers import QUEUE, QUEUES, Workers
from tests.system.agents.waiting import until

SOON_US = 10 * SECOND_US  # a landing with a longer delay runs only if the watcher wakes it


def skipping_sleeps() -> Runtime:
    """Return a runtime whose sleeps only advance its monotonic clock, such as those that pace writes."""
    real = real_runtime()
    skipped = list[float]()
    return dataclasses.replace(
        real, elapsed_us=lambda: real.elapsed_us() + math.ceil(sum(skipped) * SECOND_US), sleep=skipped.append
    )


class ForgeWorkers(Workers):
    """A project whose remote is a team's repository, which must not be protected yet.

    Attributes:
        landing: The settings of the `[landing]` section.
        rules: The settings of the `[forge.pull_requests]` section, or None to land without them.
        label: The label of the issues that become tasks, or None.
        url: The address at which the team reaches the forge's API.
        lander_store: The store with the key of the lander and the watcher.
        messages: Everything that the team has printed.
    """

    def __init__(self, project: Project, team: Team) -> None:
        super().__init__(project)
        self.team = team
        self.url = team.url
        self.landing: dict[str, Any] = {"push": "origin", "strategy": "squash", "into": "main"}
        self.rules: dict[str, Any] | None = {}
        self.label: str | None = None
        self.lander_store = project.store
        self.messages = self._messages
        self._forge_clock = skipping_sleeps() if team.kind == "github" else real_runtime()
        project.env |= team.env
        workflow = ".github/workflows/ci.yml"
        project.commit(workflow, (team.directory / workflow).read_text())
        project.git("remote", "add", "origin", team.fetch_url())
        project.git("config", "remote.origin.pushurl", team.git_url())
        team.send(project.git, "+main")
        project.git("update-ref", "refs/remotes/origin/main", "main")
        self._define_queues()
        self._store.define_queue(poller.queue_for(QUEUES))

    @contextmanager
    def watcher(self, runtime: Runtime | None = None, **settings: Any) -> Iterator[Watcher]:
        """Yield a watcher with these `[forge]` settings."""
        spec = self._spec(None, self.landing)
        assert spec.forge is not None
        forge_settings = msgspec.structs.replace(spec.forge, **settings)
        spec = msgspec.structs.replace(spec, forge=forge_settings)
        with closing(open_forge(forge_settings, self.team.env, self._forge_clock)) as forge:
            yield Watcher(forge, self.lander_store, spec, self.messages.append, runtime or real_runtime())

    def poll(self) -> None:
        """Poll the forge as a process that has just started, and so remembers nothing."""
        spec = self._spec(None, self.landing)
        env = self._project.env
        assert spec.forge is not None
        with (
            mock.patch.dict(os.environ, env, clear=True),
            closing(open_forge(spec.forge, self.team.env, self._forge_clock)) as forge,
        ):
            poller.Mirror(forge, self.lander_store, spec, self.messages.append, real_runtime()).poll(
                lambda _: False
            )

    def move_to(self, project: Project) -> None:
        """Continue in another clone, with that project's store."""
        if "origin" not in project.git("remote"):
            project.env |= self.team.env
            project.git("remote", "add", "origin", self.team.fetch_url())
            project.git("config", "remote.origin.pushurl", self.team.git_url())
        self.checkout = project.path
        self._project = project
        self._store = self.lander_store = project.store
        self._define_queues()

    def issue(self, title: str, *scripts: str) -> tuple[int, str]:
        """Open a labelled issue whose task runs `scripts`. Return its number and the id of that task."""
        self.label = "agents"
        number = self.team.open_issue(title, label=self.label)
        task_id = f"{self.team.repository.partition('/')[2]}-issue-{number}"
        self.scripts(task_id, *scripts)
        until(lambda: self.poll() or self._store.find_tasks(id_prefix=task_id).tasks, "the issue's task")
        return number, task_id

    def posts(self, number: int) -> list[str]:
        """Return the team's comments on an issue or a pull request."""
        return [
            each["body"] for each in self.team.comments(number) if each["body"].startswith("<!-- tessera")
        ]

    def step(self, *, agents: bool = True) -> None:
        """Poll once, and then give each task and landing that is due one lease."""
        self.poll()
        self._reporter.released.clear()
        if self._make_due(Phase.LANDING):
            self._land(self.landing)
        if agents and self._make_due(Phase.WORKING):
            self._work({}, self.landing)

    def reach(self, task_id: str, status: str, *, rounds: int | None = None, agents: bool = True) -> Json:
        """Run until a task has a status and its agent has run `rounds` times. Return its pull request."""
        self.run_until(
            lambda: self.status(task_id) == status and rounds in (None, len(self.prompts(task_id))),
            agents=agents,
        )
        link = link_of(self.change(task_id))
        assert link is not None
        return self.team.pull(link.number)

    def run_until(self, condition: Callable[[], object], *, agents: bool = True) -> None:
        """Run at least one step, and more until a condition holds."""
        until(lambda: self.step(agents=agents) or condition(), "the team")

    def change(self, task_id: str) -> StoredChange:
        """Return a task's change. For a workflow's call, return its newest landing or repair."""
        newest = workflow_steps.newest(self._store, task_id)
        assert newest is not None
        return self._store.code_change(newest.task.task_id)

    def status(self, task_id: str) -> str:
        """Return what a task's pull request waits for, or else how far the task has come."""
        found = self.change(task_id)
        link = link_of(found)
        if link and link.waiting_for:
            return link.waiting_for
        if found.task.state == "done":
            return "landed" if found.change.landed else "done"
        return "failed" if found.has_ended else found.change.phase

    def outcome(self, task_id: str) -> Json:
        """Return the result of a delivered task."""
        return output_of(self._store, self.change(task_id).task.task_id) or {}

    def _define_queues(self) -> None:
        self._store.define_queue(QUEUE, coding_agents=True)
        self._store.define_queue(QUEUES[1], backoff_base_seconds=0)

    def _spec(self, agents: dict[str, Any] | None, landing: dict[str, Any]) -> WorkerSpec:
        rules = None if self.rules is None else config.PullRequests(**self.rules)
        issues = config.Issues(self.label) if self.label else None
        forge = self.team.settings(url=self.url, poll_seconds=0.001, pull_requests=rules, issues=issues)
        return msgspec.structs.replace(super()._spec(agents, landing), forge=forge, is_supervised=True)

    def _work(self, agents: dict[str, Any], landing: dict[str, Any]) -> None:
        """Also let a retry, which has a new id, continue with the scripts of its change."""
        for found in all_changes(self._store, QUEUE, unfinished=True):
            directory = self._scripts / found.task.task_id
            if found.task.requeued_from and not directory.is_symlink() and not directory.exists():
                directory.symlink_to(found.change.change_id)
        super()._work(agents, landing)

    def _land(self, landing: dict[str, Any]) -> None:
        spec = self._spec(None, landing)
        env = self._project.env
        assert spec.forge is not None
        with (
            mock.patch.dict(os.environ, env, clear=True),
            closing(open_forge(spec.forge, env, self._forge_clock)) as forge,
        ):
            say = self.messages.append
            self._run(
                create_worker(
                    spec, self.lander_store, say, real_runtime(), self._reporter, True, forge=forge
                ),
                Phase.LANDING,
            )

    def _make_due(self, phase: Phase) -> bool:
        """End the short delays of the tasks in a phase. Return True if one can be claimed."""
        now_us = real_runtime().now_us()
        for task in map(self._store.task, self._ready(phase)):
            if task.not_before and instant_us(task.not_before) < now_us + SOON_US:
                self._store.edit_tasks([task.task_id], delay_seconds=0)
        return self._has_claimable(phase)

    def _has_claimable(self, phase: Phase) -> bool:
        ready = map(self._store.task, self._ready(phase) - self._reporter.released)
        return any(not task.not_before for task in ready)
