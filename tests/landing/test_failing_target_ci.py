"""A CI job that also fails on the target branch starts no round."""

from __future__ import annotations

from collections.abc import Callable
from unittest import mock

import pytest

from tessera.core.runtime import real_runtime
from tessera.landing.lifecycle.pull_request_state import FROM_PEOPLE, link_of
from tessera.repository.forges.github import Checks
from tessera.repository.forges.model import Check, ForgeError, ForgeUnavailable
from tessera.team.supervisor.idle import Drain
from tests.landing.pull_request_actions import head
from tests.repository.forges.fixtures import *  # noqa: F403
from tests.repository.forges.team import Team
from tests.support.long_runs import LONG
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.project import Project
from tests.support.team.shell_workers import QUEUE

pytestmark = pytest.mark.costly

WAITS = "failed on main too"


class Scene:
    """An open pull request that Tessera may merge, and whose job `lint` has just failed."""

    def __init__(self, project: Project, team: Team) -> None:
        self.team = team
        self.store = project.store
        self.workers = ForgeWorkers(project, team)
        self.workers.rules["merge"] = True
        self.workers.task("a", "touch a", "touch b")
        self.pull = self.workers.reach("a", "CI")
        self.head = head(self.workers, self.pull)
        team.finish_ci(self.head)
        team.post_status(self.head, "failure", "lint (pull_request)", "line too long")

    def on_main(self, state: str) -> None:
        self.team.post_status(self.team.fetch()["main"], state, "lint (push)")

    def waits(self, text: str = WAITS) -> None:
        self.workers.run_until(lambda: text in str(link_of(self.store.code_change("a"))))
        assert (len(self.workers.prompts("a")), head(self.workers, self.pull)) == (1, self.head)

    def round(self) -> str:
        self.workers.run_until(lambda: len(self.workers.prompts("a")) == 2)
        return self.workers.prompts("a")[1]

    def lands_without_a_round(self) -> None:
        self.workers.run_until(lambda: self.store.task("a").state == "done")
        assert self.workers.outcome("a")["landed"]
        assert len(self.workers.prompts("a")) == 1

    def passes_after_an_update(self) -> None:
        self.workers.run_until(lambda: head(self.workers, self.pull) != self.head)
        self.team.finish_ci(head(self.workers, self.pull))
        self.lands_without_a_round()


@pytest.fixture(params=["github", "gitea"] if LONG else ["github"])
def scene(request: pytest.FixtureRequest, project: Project, make_team: Callable[..., Team]) -> Scene:
    return Scene(project, make_team(request.param, protected=False))


@pytest.mark.parametrize(
    "scene", ["github", pytest.param("gitea", marks=pytest.mark.external)], indirect=True
)
def test_it_waits_and_continues_when_the_target_is_repaired(scene: Scene) -> None:
    scene.team.push("main", {"broken": "1"})
    scene.on_main("failure")
    scene.waits()
    drain = Drain(scene.store, [QUEUE], real_runtime())
    assert not drain.is_empty()
    assert not drain.is_stuck()
    scene.team.push("main", {"repair": "1"})
    scene.waits()
    scene.on_main("pending")
    scene.waits()

    scene.on_main("success")

    scene.passes_after_an_update()
    assert sum(WAITS in line for line in scene.workers.messages) == 1
    assert sum("also failed on `main`" in post for post in scene.workers.posts(scene.pull["number"])) == 1


def test_a_target_that_was_repaired_before_the_failure_was_seen(scene: Scene) -> None:
    scene.on_main("failure")
    scene.team.push("main", {"repair": "1"})
    scene.on_main("success")
    scene.passes_after_an_update()


def test_the_agent_gets_the_jobs_that_fail_only_on_the_pull_request(scene: Scene) -> None:
    scene.on_main("failure")
    scene.team.post_status(scene.head, "failure", "types")

    prompt = scene.round()

    assert "needs changes: the job `types` failed." in prompt
    assert "`lint (pull_request)` also failed without your change" in prompt


@pytest.mark.parametrize("ending", ["success", "timeout"])
def test_a_pending_job_on_the_target(scene: Scene, monkeypatch: pytest.MonkeyPatch, ending: str) -> None:
    scene.on_main("pending")
    scene.waits("main has no result to compare yet")

    if ending == "timeout":
        monkeypatch.setattr("tessera.landing.pull_requests.reconcile.CI_WAIT_US", 0)
    else:
        scene.on_main(ending)

    assert "line too long" in scene.round()


@pytest.mark.parametrize("comment", ["/tessera retry", "Please fix the linter here."])
def test_a_person_can_start_a_round(scene: Scene, comment: str) -> None:
    scene.on_main("failure")
    scene.waits()
    scene.team.comment(scene.pull["number"], comment)
    assert "line too long" in scene.round()


def test_a_person_can_accept_the_failure(scene: Scene) -> None:
    scene.on_main("failure")
    scene.waits()
    scene.team.comment(scene.pull["number"], "/tessera accept")
    scene.lands_without_a_round()


@pytest.mark.parametrize("scene", ["github"], indirect=True)
def test_a_job_of_github_actions_and_a_target_that_cannot_be_read(scene: Scene) -> None:
    scene.on_main("failure")
    for commit in (scene.head, scene.team.fetch()["main"]):
        scene.team.finish_ci(commit, passed=False)
    scene.waits(f"`test` {WAITS}")
    of_commit = Checks.of_commit
    error: ForgeError = ForgeUnavailable("it is down")

    def only_of_head(checks: Checks, commit: str) -> list[Check]:
        if commit != scene.head:
            raise error
        return of_commit(checks, commit)

    with mock.patch.object(Checks, "of_commit", only_of_head):
        scene.waits("waiting for the forge")
        error = ForgeError("the token lacks a permission")
        assert "line too long" in scene.round()


def test_a_drain_lets_the_agent_try_in_the_end(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tessera.landing.pull_requests.rounds.DRAIN_WAIT_MINUTES", 0)
    scene.on_main("failure")
    scene.waits()
    scene.workers.step()
    scene.waits()
    assert link_of(scene.store.code_change("a")).waiting_for in FROM_PEOPLE
    scene.workers.sections["drains"] = True
    assert "line too long" in scene.round()


def test_a_late_drain_still_notices_the_repair(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    scene.on_main("failure")
    scene.waits()
    scene.team.push("main", {"repair": "1"})
    scene.on_main("success")
    monkeypatch.setattr("tessera.landing.pull_requests.rounds.DRAIN_WAIT_MINUTES", 0)
    scene.workers.sections["drains"] = True
    scene.passes_after_an_update()
