"""Fixtures for tests with a forge. The `conftest.py` of another directory can import all of them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from tests.repository.forges.gitea import Gitea, GiteaTeam, running
from tests.repository.forges.github.server import GitHub
from tests.repository.forges.github.team import GitHubTeam
from tests.repository.forges.proxy import LossyProxy
from tests.repository.forges.team import Team

__all__ = ["gitea", "gitea_team", "github_team", "make_team", "proxy", "team"]
_numbers = count(1)
_started: list[Gitea] = []


@pytest.fixture
def gitea(request: pytest.FixtureRequest) -> Gitea:
    """The Gitea of this process. A session fixture would run once for each directory that imports it."""
    if not _started:
        stack = ExitStack()
        request.config.add_cleanup(stack.close)
        _started.append(stack.enter_context(running()))
    return _started[0]


@pytest.fixture
def make_team(request: pytest.FixtureRequest, tmp_path: Path) -> Callable[..., Team]:
    """A factory that takes "gitea" or "github" and the arguments of `Team.set_up`."""

    def make(kind: str, *arguments: Any, **options: Any) -> Team:
        name = f"project{next(_numbers)}"
        if kind == "gitea":
            team: Team = GiteaTeam(request.getfixturevalue("gitea"), name, tmp_path / name)
        else:
            server = GitHub(tmp_path / f"{name}.git", name)
            request.addfinalizer(server.close)
            team = GitHubTeam(server, name, tmp_path / name)
        request.addfinalizer(team.http.close)
        team.set_up(*arguments, **options)
        return team

    return make


@pytest.fixture(params=["gitea", "github"])
def team(request: pytest.FixtureRequest, make_team: Callable[..., Team]) -> Team:
    """A new repository on each forge. Its `main` requires CI and one approval."""
    return make_team(request.param)


@pytest.fixture
def gitea_team(make_team: Callable[..., Team]) -> Team:
    """A new repository on Gitea. Its `main` requires CI and one approval."""
    return make_team("gitea")


@pytest.fixture
def github_team(make_team: Callable[..., Team]) -> Team:
    """A new repository on the fake GitHub. Its `main` requires CI and one approval."""
    return make_team("github")


@pytest.fixture
def proxy(team: Team) -> Iterator[LossyProxy]:
    """A proxy in front of `team`."""
    with closing(LossyProxy(team)) as proxy:
        yield proxy
