"""The job of a lead whose agents a real supervisor has started."""

import pytest

from tests.monitoring.workflows.job_checks import page
from tests.support.harness import StoreHarness
from tests.support.team.started_team import continued_as
from tests.support.waiting import until

pytestmark = pytest.mark.costly


def test_a_job_follows_reading_approval_and_a_further_commit(team, project):
    team.set_up(landing={"check": "test ! -e broken", "strategy": "squash"})
    lead = team.lead()
    read = lead.start("await go", "say It is fine.")
    until(lambda: project.store.task(read).state == "leased")
    lead.call("tell", task_id=read, text="Be brief")
    (team.sessions / "go").touch()
    lead.result(read)
    change = lead.change("write a a", ask_user=True)

    def tasks():
        return project.store.team_jobs(read).jobs[0].tasks

    def approve(task_id):
        def shown():
            return next(each for each in tasks() if each.task_id == task_id)

        until(lambda: shown().question, 120)
        assert (shown().stage, shown().has_diff) == ("needs-you", True)
        asked = shown().question
        commit = project.store.handover(asked.task_id).checkpoint["review"]["commit"]
        project.store.answer(asked.question_id, {"decision": "approve", "commit": commit})
        lead.result(task_id)

    approve(change)
    follow_up = continued_as(lead.call("tell", task_id=change, text="write b b"))
    approve(follow_up)
    found = tasks()
    messages = page(StoreHarness(None, None, project.store), change).messages

    assert [(each.stage, each.has_diff, len(each.commits)) for each in found] == [
        ("done", False, 0),
        ("landed", True, 1),
        ("landed", True, 1),
    ]
    assert found[1].review.endswith(" approved")
    assert [(each.verb, each.text) for each in messages if each.is_from_lead][1::2] == [
        ("wrote about", "Be brief"),
        ("followed up on", "write b b"),
    ]
    assert [each.verb for each in messages if each.task_id in (change, follow_up)] == [
        *("delegated", "finished", "approved", "landed"),
        *("followed up on", "finished", "approved", "landed"),
    ]
