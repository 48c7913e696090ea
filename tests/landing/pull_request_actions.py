"""A team that lands through pull requests, and what people and CI do to them."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.repository.forges.team import Json, Team
from tests.support.long_runs import LONG
from tests.support.team.forge_workers import ForgeWorkers
from tests.support.team.project import Project
from tests.system.agents.waiting import until


@pytest.fixture(params=["github", "gitea"] if LONG else ["github"])
def workers(request: pytest.FixtureRequest, project: Project, make_team: Callable[..., Team]) -> ForgeWorkers:
    """A team on a repository whose `main` requires CI and one approval."""
    workers = ForgeWorkers(project, make_team(request.param, protected=False))
    workers.team.protect()
    return workers


def head(workers: ForgeWorkers, pull: Json) -> str:
    """Return the commit of a pull request's branch, once the forge has noticed it."""
    commit = workers.team.fetch()[pull["head"]["ref"]]
    until(lambda: workers.team.pull(pull["number"])["head"]["sha"] == commit, "the forge to notice the push")
    return commit


def accept(workers: ForgeWorkers, pull: Json) -> None:
    """Let CI pass on a pull request, and approve it."""
    workers.team.finish_ci(head(workers, pull))
    workers.team.review(pull["number"], "approved")


def merge_with_own_message(team: Team, number: int) -> None:
    """Squash a pull request without any of Tessera's trailers."""
    if team.kind == "github":
        team.call("PUT", f"pulls/{number}/merge", merge_method="squash", commit_message="Mine")
    else:
        body = {"Do": "squash", "MergeMessageField": "Mine"}
        until(lambda: team.request("POST", f"pulls/{number}/merge", json=body).is_success, "the merge")
    assert "Source-Commit" not in team.git("log", "--format=%B", team.fetch()["main"])
