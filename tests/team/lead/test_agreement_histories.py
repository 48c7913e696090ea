"""`tasks wait`, `tasks show`, `status`, the lead, the web UI and git agree. `make soak-changes` runs 200."""

import random
from pprint import pformat

import pytest

from tests.support import long_runs
from tests.team.lead.agreement_history import History, Team

HISTORIES = 4  # for each team
STEPS = 7


@pytest.mark.costly
@long_runs.cases("first_seed", *range(0, 200, HISTORIES))
def test_all_interfaces_agree_after_every_step(team, cli, first_seed):
    shared = Team(team, cli)
    for seed in range(first_seed, first_seed + HISTORIES):
        history = History(shared, random.Random(seed))
        try:
            history.play(STEPS)
        except BaseException as error:
            error.add_note(f"seed {seed}: {pformat(history.steps, width=160)}")
            raise
