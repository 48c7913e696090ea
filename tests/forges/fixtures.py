"""Fixtures for tests with a forge. Other directories import them with `from tests.forges.fixtures import *`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from tests.forges.gitea import Gitea, GiteaTeam, running
from tests.forges.proxy import LossyProxy
from tests.forges.team import Team

__all__ = ["gitea", "gitea_team", "make_team", "proxy", "team"]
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
        team = GiteaTeam(request.getfixturevalue("gitea"), name, tmp_path / name)
        request.addfinalizer(team.http.close)
        team.set_up(*arguments, **options)
        return team

    return make


@pytest.fixture(params=["gitea"])
def team(request: pytest.FixtureRequest, make_team: Callable[..., Team]) -> Team:
    """A new repository on each forge. Its `main` requires CI and one approval."""
    return make_team(request.param)


@pytest.fixture
def gitea_team(make_team: Callable[..., Team]) -> Team:
    """A new repository on Gitea. Its `main` requires CI and one approval."""
    return make_team("gitea")


@pytest.fixture
def proxy(team: Team) -> Iterator[LossyProxy]:
    """A proxy in front of `team`."""
    with closing(LossyProxy(team)) as proxy:
        yield proxy
