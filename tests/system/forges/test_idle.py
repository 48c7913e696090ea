"""An idle repository with 20 open pull requests uses less than a tenth of GitHub's hourly rate limit."""

from __future__ import annotations

import dataclasses
import os
from collections.abc import Callable
from contextlib import closing
from unittest import mock

import pytest

import tessera
from tessera.changes.change import Phase
from tessera.changes.lookups import all_changes
from tessera.core.limits import SECOND_US
from tessera.core.runtime import real_runtime
from tessera.core.timestamps import instant_us
from tessera.landing.merging import turns
from tessera.landing.poller import Mirror
from tessera.repository import config
from tessera.repository.forges.connect import open_forge
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.supervisor import lander
from tessera.team.supervisor.workers import agent_worker
from tessera.worker import Worker
from tests.repository.forges.github.server import HOURLY_LIMIT
from tests.repository.forges.github.team import GitHubTeam
from tests.support.team.project import Project
from tests.support.team.shell_workers import Reporter

pytestmark = pytest.mark.slow

PULL_REQUESTS = 20
QUEUE = "fixes"


def test_idle_hour(make_team: Callable[..., GitHubTeam], project: Project) -> None:
    """The hour begins right after the last activity, when Tessera reads the most. Settings are the defaults.

    Each pull request has passed CI and waits for a review, and its issue has a status comment. The count
    includes the landings whose delay ends.
    """
    team = make_team("github", protected=False)
    real = real_runtime()
    skipped_us = 0
    server = team.server

    def skip(seconds: float) -> None:
        nonlocal skipped_us
        skipped_us += int(seconds * SECOND_US)

    store_clock = dataclasses.replace(real, now_us=lambda: real.now_us() + skipped_us)
    clock = dataclasses.replace(store_clock, elapsed_us=lambda: real.elapsed_us() + skipped_us, sleep=skip)
    server.clock = lambda: clock.now_us() / SECOND_US
    project.commit(".github/workflows/ci.yml", "name: ci")
    project.git("remote", "add", "origin", team.git_url())
    project.git("push", "--quiet", "--force", "origin", "main")
    team.protect()
    for number in range(PULL_REQUESTS):
        team.open_issue(f"Add file {number}", label="agent")
    settings = team.settings(issues=config.Issues("agent"), pull_requests=config.PullRequests())
    spec = WorkerSpec("w", str(project.path), (QUEUE,), landing=config.Landing(push="origin"), forge=settings)
    agents = config.Agents(command='echo done | tee "$TESSERA_TASK_ID.txt"')
    agents_spec = WorkerSpec("a", spec.repository, spec.queues, agents, landing=spec.landing, forge=settings)
    messages: list[str] = []
    with (
        mock.patch.dict(os.environ, project.env, clear=True),
        mock.patch.object(turns.Turns, "may_claim", return_value=0),  # it would wait in real time
        tessera.open(project.env["TESSERA_STORE"], runtime=store_clock) as store,
        closing(open_forge(settings, team.env, clock)) as forge,
        agent_worker(
            agents_spec, store, {}, messages.append, real_runtime(), Reporter(), breaker=None
        ) as author,
    ):
        merger = lander.create_worker(spec, store, messages.append, real_runtime(), once=True, forge=forge)
        mirror = Mirror(forge, store, spec, messages.append, clock)

        def run_due(worker: Worker, phase: Phase) -> None:
            for task in [each.task for each in all_changes(store, QUEUE, phase=phase, unfinished=True)]:
                if not task.not_before or instant_us(task.not_before) <= clock.now_us():
                    worker.run_once()

        def run_for(seconds: float) -> None:
            for _ in range(round(seconds / settings.poll_seconds)):
                skip(settings.poll_seconds)
                mirror.poll(lambda _: False)
                run_due(author, Phase.WORKING)
                run_due(merger, Phase.LANDING)

        run_for(60)
        for pull in team.pulls():
            team.finish_ci(pull["head"]["sha"])
        server.requests.clear()
        run_for(3600)
        statuses = [request.status for request in server.requests]
        counted = len(statuses) - statuses.count(304)
        print(f"{counted} of {len(statuses)} requests in an hour count against the limit")  # noqa: T201
        assert counted < HOURLY_LIMIT / 10

        assert len(team.pulls("open")) == PULL_REQUESTS, messages
        for issue in team.issues():
            (comment,) = team.comments(issue["number"])
            assert "waiting for review" in comment["body"]
        last = team.pulls()[-1]["number"]
        team.review(last, "changes_requested", "Add more.")
        run_for(settings.poll_seconds)
        assert sum(each.change.round for each in all_changes(store, QUEUE)) == 1  # it reacts within one poll
