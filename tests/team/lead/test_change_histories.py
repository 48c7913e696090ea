"""Random histories of changes, with kills and a busy user. `make soak-teams` runs more seeds."""

import random

import pytest

from tests.support.long_runs import LONG
from tests.support.team.change_history import ChangeHistory
from tests.support.waiting import until
from tests.team.lead.place_history import PlaceHistory

STEPS = 30


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(12) if LONG else [10])
def test_only_checked_changes_land_and_the_leads_are_told_the_truth(team, project, seed):
    history = ChangeHistory(team, random.Random(seed), strategy="merge" if seed % 3 == 0 else "squash")
    try:
        for _ in range(STEPS):
            history.step()
        history.settle()
        project.run("down")
        history.verify()
    finally:
        print(history.log.read_text())  # noqa: T201 - shown if the test fails
    for lead in history.leads:
        lead.kill()
    until(lambda: not team.processes())

    assert project.worktrees() == []


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(8) if LONG else [0])
def test_the_user_loses_no_byte_and_exactly_one_attempt_lands(team, project, seed):
    history = PlaceHistory(team, random.Random(seed))
    try:
        for _ in range(STEPS):
            history.step()
        history.settle()
        project.run("down")
        history.verify()
    finally:
        print(history.log.read_text())  # noqa: T201 - shown if the test fails
