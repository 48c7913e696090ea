"""A lead hears what git shows about the rounds of its changes."""

import pytest

from tests.support.waiting import until

pytestmark = pytest.mark.costly


def test_both_results_say_what_a_conflict_has_dropped(team, project):
    team.set_up(landing={"check": "true", "strategy": "squash"})
    lead = team.lead()
    started = f"write {team.sessions}/started yes"
    winner = lead.change(started, "await go", "write list beta", "report done Adds beta.")
    until((team.sessions / "started").exists)
    first = lead.change("write list alpha", title="Add alpha")
    lead.result(first)
    (team.sessions / "go").touch()

    later = lead.result(winner)

    assert f'dropped the work of task {first} ("Add alpha") in list' in later
    assert later.count("> Adds beta.") == 1
    assert f"Some of this work is gone. Tell the user:\n> Task {winner}" in lead.result(first)


def test_the_lead_decides_about_an_intended_failure(team, project):
    team.set_up(landing={"check": "test ! -e test || test -e fix"})
    lead = team.lead()
    task_id = lead.change("write test text", "intend It shows the bug.")

    result = lead.result(task_id)
    assert all(part in result for part in ("It shows the bug.", "belong in one change", "call tell"))

    lead.call("tell", task_id=task_id, text="Fix it.\nwrite fix text")
    assert "has landed" in lead.until(task_id, "done by")
    assert project.files() == ["README", "fix", "test"]
