"""Started agents with other stores, a second repository, and the user's commands."""

import pytest

from tessera.core.names import TEAM_QUEUE
from tests.support.team.project import Project
from tests.support.team.started_team import SCRIPTED, Team, snapshot_refs
from tests.support.waiting import until

pytestmark = pytest.mark.costly


def _serve(team, project):
    """Put the project's store behind a service, and return a key."""
    key = project.store.issue_key(scopes=["admin"], effect_classes=["read"]).key
    project.env["TESSERA_LOG_REQUESTS"] = "errors"  # the others would fill its pipe
    service = team.enter_context(project.start("serve", "--port", "0"))
    project.env["TESSERA_STORE"] = service.stdout.readline().strip()
    return key


@pytest.mark.parametrize("source", ["file", "variable"])
def test_agents_start_behind_a_service_and_get_no_key(team, project, source):
    key = _serve(team, project)
    file = team.home / "key"
    file.write_text(key)
    options = ("--key-file", str(file)) if source == "file" else ()
    project.env |= {} if options else {"TESSERA_KEY": key}
    project.write_config(SCRIPTED)
    output = project.run("team", "claude", "--yes", *options)
    lead = team.lead(None, *options)
    project.write("notes", key)

    output += lead.ask("show env | grep TESSERA_KEY; cat notes README")

    assert "A project." in output
    assert key not in output + team.records.log.read_text()


@pytest.mark.parametrize("kind", ["service", pytest.param("postgres", marks=pytest.mark.external)])
def test_an_idle_agent_takes_no_task_after_another_has_spent_the_budget(team, project, request, kind):
    if kind == "service":
        project.env["TESSERA_KEY"] = _serve(team, project)
    elif kind == "postgres":
        project.env["TESSERA_STORE"] = request.getfixturevalue("dsn")
    team.set_up(budgets={TEAM_QUEUE: {"day_usd": 0.2}})
    lead = team.lead()
    lead.ask("say One.")

    assert "more than 0.20 USD" in lead.until(lead.start("say Two."), "more than|done by")


def test_two_repositories_share_a_store(team, project, tmp_path):
    other = Project(tmp_path / "other")
    other.store.close()
    other.env["TESSERA_STORE"] = project.env["TESSERA_STORE"]
    other.write("README", "Another.")
    team.set_up()
    with Team(other) as second:
        second.set_up()
        lead = second.lead()
        task_id = lead.start("await go", "show cat README")
        assert team.lead().ask("show cat README") == "A project."
        project.run("down")
        assert snapshot_refs(project) == []
        (second.sessions / "go").touch()
        assert "> Another." in lead.result(task_id)


def test_a_drain_finishes_the_tasks_that_it_takes_over(team, project):
    team.set_up()
    lead = team.lead()
    task_id = lead.start("await go", "say Done.")
    lead.until(task_id, "is working")
    lead.kill()

    with project.start("up", "--drain") as up:
        until(lambda: up.poll() is not None or project.store.task(task_id).attempts == 2)
        (team.sessions / "go").touch()
        up.communicate()

    assert (up.returncode, project.store.task(task_id).state) == (0, "done")
    assert snapshot_refs(project) == []


def test_a_raised_budget_needs_no_answer(team):
    team.set_up(budgets={TEAM_QUEUE: {"day_usd": 0.2}})
    lead = team.lead()
    lead.ask("say One.")
    task_id = lead.start("say Two.")
    lead.until(task_id, "more than 0.20 USD")

    team.set_up(budgets={TEAM_QUEUE: {"day_usd": 5}})

    assert "> Two." in lead.result(task_id)


def test_down_finds_a_supervisor_whose_report_is_missing(team, project):
    team.set_up()
    lead = team.lead()
    lead.until(lead.start("await go"), "is working")
    lead.kill()
    team.supervisor().suspend()
    team.records.forget_supervisor()  # as a second lead does that starts one at the same moment

    assert "have stopped" in project.run("down")
