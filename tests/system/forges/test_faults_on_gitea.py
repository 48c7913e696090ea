"""`kill -9` and lost responses on a real Gitea. `make soak-forges` runs ten seeds."""

from __future__ import annotations

import pytest

from tests.support.long_runs import cases
from tests.system.forges import faults
from tests.system.forges.scenario import MakeScenario

pytestmark = pytest.mark.slow


@cases("seed", *range(10))
def test_kills_and_lost_responses(make_scenario: MakeScenario, seed: int) -> None:
    """No pull request, comment, task or merge is duplicated or lost."""
    faults.survive(make_scenario("gitea"), seed)
