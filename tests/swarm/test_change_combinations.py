"""A lead's changes with the user's commands, other settings and stores, and a repository in trouble."""

import pytest

from tessera.features.user_tasks.names import TEAM_LANDINGS
from tests.support.long_runs import slow_after
from tests.support.waiting import until

pytestmark = pytest.mark.costly

LANDING = {"check": "test ! -e broken", "strategy": "squash", "gates": True}
ASKS_USER = "waits for the user's answer"
BLOCKED = "is blocked. Tell the user"


def slow_check(team):
    """Return settings whose check of a file `a` runs until the file `go` exists."""
    return {**LANDING, "check": f"while test -e a -a ! -e {team.sessions}/go; do sleep 0.1; done"}


def wait_for_a_repair(project):
    until(lambda: project.store.find_tasks(queue=TEAM_LANDINGS, state="done").tasks)


@pytest.mark.parametrize("case", slow_after(2, ["landing", "landing -m", "repair", "agent -m"]))
def test_the_lead_waits_again_for_a_change_that_the_user_retries(team, project, case):
    stage, *option = case.split()
    team.set_up(landing=slow_check(team) if stage == "landing" else LANDING)
    lead = team.lead()
    steps = {"agent": ["await go"], "landing": [], "repair": ["break broken", "fix await go"]}[stage]
    task_id = lead.change("write a a", *steps, title="First")
    later = lead.change("sh cp a b", needs=[task_id])
    if stage == "repair":
        wait_for_a_repair(project)
    lead.until(task_id, "running while" if stage == "landing" else "is working")
    project.run("cancel", task_id)
    assert "was cancelled" in lead.result(task_id)
    lead.until(later, "has not started")
    (team.sessions / "go").touch()

    project.run("retry", task_id, *(["-m", "> write a a"] if option else []))

    assert "| First |" in lead.call("status", wait_seconds=0)
    assert "done by" in lead.result(later)
    assert project.files() == ["README", "a", "b"]
