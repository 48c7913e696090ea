"""A change that no lead has delegated stays with the branch and the repository in which its agent started."""

from contextlib import closing

import pytest

from tessera.core.names import TEAM_QUEUE
from tessera.core.task_addresses import recipient_of
from tessera.team.started.records import ANY
from tests.support.team.project import Project
from tests.support.team.started_team import Team
from tests.support.waiting import until

pytestmark = pytest.mark.costly

LANDING = {"check": "exit 0"}
APPROVAL = {"tessera_call": {"change": {"target": "", "needs_approval": True}}}


@pytest.fixture
def other_team(project, tmp_path):
    """The team of another repository that uses the same store."""
    other = Project(tmp_path / "other")
    other.env["TESSERA_STORE"] = project.env["TESSERA_STORE"]
    with closing(other.store), Team(other) as team:
        yield team


def add_from_elsewhere(project):
    """Add a change that names no repository, and that needs the user's approval."""
    brief = {"do": "Change\n> write a a", **APPROVAL}
    return project.store.enqueue(queue=TEAM_QUEUE, kind="task", brief=brief)


def question_of(project, task_id):
    until(lambda: project.store.questions(task_id=task_id, open=True).questions, 120)
    return project.store.questions(task_id=task_id, open=True).questions[0]


def decide(project, task_id, decision, **fields):
    asked = question_of(project, task_id)
    commit = project.store.code_change(task_id).change.commit
    project.store.answer(asked.question_id, {"decision": decision, "commit": commit, **fields})


def test_a_change_is_repaired_and_lands_in_the_branch_from_which_it_started(team, project):
    project.git("switch", "--quiet", "-c", "feature")
    project.commit("feature", "Only here.")
    team.set_up(landing=LANDING)
    task_id = add_from_elsewhere(project)
    project.run("team", "--yes")
    question_of(project, task_id)
    team.end_supervisor()
    project.git("switch", "--quiet", "main")
    project.git("branch", "--move", "feature", "renamed")

    decide(project, task_id, "request-changes", comment="> sh cp feature b")
    project.run("team", "--yes")
    decide(project, task_id, "approve")

    project.run("tasks", "wait", task_id)
    assert (project.files("main"), project.files("renamed")) == (["README"], ["README", "a", "b", "feature"])


def test_a_change_waits_while_no_branch_is_checked_out(team, project):
    team.set_up(landing=LANDING)
    project.git("switch", "--quiet", "--detach")

    task_id = project.run("enqueue", TEAM_QUEUE, "Change\n> write a a").strip()
    assert "is not on a branch" in question_of(project, task_id).question
    project.git("switch", "--quiet", "main")

    project.run("tasks", "wait", task_id)
    assert (project.holds("main:a"), project.store.task(task_id).failures) == (True, 0)


def test_a_change_stays_with_the_repository_whose_agent_started_it(team, project, other_team):
    other = other_team.project
    team.set_up(landing=LANDING)
    task_id = add_from_elsewhere(project)
    project.run("team", "--yes")
    question_of(project, task_id)
    team.end_supervisor()
    other_team.set_up(landing=LANDING)

    for decision in ("request-changes", "approve"):
        decide(project, task_id, decision, comment="> write b b")
        attempts = project.store.task(task_id).attempts
        other.run("tasks", "wait", other.run("enqueue", TEAM_QUEUE, f"Other\n> write {decision} x").strip())
        assert project.store.task(task_id).attempts == attempts
        project.run("team", "--yes")
        until(lambda: project.store.task(task_id).state in ("waiting", "done"), 120)
        team.end_supervisor()

    assert project.files() == ["README", "a", "b"]
    assert other.files() == ["README", "approve", "request-changes"]


def test_a_command_and_the_web_ui_add_a_change_for_their_own_repository(team, project):
    team.set_up(landing=LANDING)
    project.run("down")

    project.run("enqueue", TEAM_QUEUE, "From the shell")
    team.web_ui().send("/admin/add-task", "/admin/add-task", queue=TEAM_QUEUE, text="From the form")

    recipients = [recipient_of(found.task.labels) for found in project.store.code_changes().changes]
    assert recipients == [team.records.consent().address(ANY)] * 2
