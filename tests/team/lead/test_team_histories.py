"""Random histories of two leads, with kills, `down`, `up` and edits. `make soak-teams` runs more seeds."""

import random

import pytest

from tests.support.long_runs import LONG
from tests.support.team.started_team import snapshot_refs
from tests.support.team.team_history import AMPLE_USD, History
from tests.support.waiting import until

STEPS = 20


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(20) if LONG else [2])
def test_no_result_is_lost_and_only_what_the_user_allowed_runs(team, project, seed):
    history = History(team, random.Random(seed), day_usd=AMPLE_USD if seed % 3 == 0 else 0.6)
    try:
        for _ in range(STEPS):
            history.step()
        history.settle()
    finally:
        print(history.log.read_text())  # noqa: T201 - shown if the test fails
    if seed % 5:  # saves the wait until the supervisor is idle
        project.run("down")
    for lead in history.leads:
        lead.kill()
    until(lambda: not team.processes(), 120)

    history.check()
    _check_starts(history.log.read_text())
    assert {task_id: history.received[task_id] for task_id in history.promised} == history.promised
    assert (project.worktrees(), snapshot_refs(project)) == ([], [])


def _check_starts(log):
    allowed = set()
    unaffordable = set()
    is_down = False
    for event, *words in map(str.split, log.splitlines()):
        if event == "allow":
            allowed.add(words[0])
            is_down = False
        elif event == "down":
            is_down = True
        elif event == "unaffordable":
            unaffordable.add(words[0])
        elif event == "raised":
            unaffordable.clear()
        elif event == "start":
            command, task_id = words
            assert not is_down
            assert command in allowed
            assert task_id not in unaffordable
