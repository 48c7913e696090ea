"""Fixtures that put a forge and a user's home into the scripted model's network namespace."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing

import pytest

from tests.repository.forges.fixtures import make_team
from tests.repository.forges.gitea import Gitea, running
from tests.repository.forges.proxy import LossyProxy
from tests.repository.forges.team import Team
from tests.support.team.fixtures import project
from tests.system.agents.conftest import shared_model
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.forges.work import FILES

pytest.register_assert_rewrite("tests.system.forges.faults", "tests.system.forges.scenario")
from tests.system.forges.scenario import Scenario  # noqa: E402

__all__ = ["make_team", "project", "shared_model"]


@pytest.fixture(scope="module")
def gitea(shared_model: Model) -> Iterator[Gitea]:
    """A Gitea of this module's own, because the shared one cannot be reached from the namespace."""
    with running() as server:
        yield server


@pytest.fixture
def make_scenario(shared_model: Model, make_team: Callable[..., Team]) -> Iterator[Callable[[str], Scenario]]:
    """A factory for the scenario on "gitea" or "github"."""
    with ExitStack() as stack:

        def make(kind: str) -> Scenario:
            team = make_team(kind, FILES)
            proxy = stack.enter_context(closing(LossyProxy(team)))
            home = stack.enter_context(closing(Home(shared_model)))
            return stack.enter_context(closing(Scenario(team, proxy, home)))

        yield make
