"""Each way to give a change a proof, with the scripted agent."""

from pathlib import Path

import pytest

from tests.support.team.project import AGENT, AGENT_SCRIPT
from tests.support.team.started_team import question_id
from tests.support.waiting import until

SHOWN = "Its proof fails without it, and passes with it"
DECIDE = "decision about its proof"
WORKFLOWS = Path(__file__).parents[1] / "agents" / "workflows.py"


@pytest.fixture
def sandbox(team):
    return {"read": [str(AGENT_SCRIPT.parent)], "write": [str(team.sessions)], "env": ["SCRIPTED_SESSIONS"]}


def last_message(project):
    return project.git("log", "-1", "--format=%B", "main")


@pytest.mark.costly
def test_without_a_sandbox_no_agent_starts(team, project):
    team.set_up()
    lead = team.lead()

    refused = lead.error("delegate", text="Fix it.", worktree="change", proof="true")
    assert "Call again without proof" in refused
    assert "only to a change" in lead.error("delegate", text="Look.", worktree="read", proof="true")
    assert "only in a sandbox" in project.run("enqueue", "team-agents", "Fix it.", "--proof", "true", code=1)

    task = team.python("print(tessera.open().enqueue('fixes', 'Fix it.', proof='true'))")
    assert "only in a sandbox" in project.run("up", "--drain", code=1)
    assert "only in a sandbox" in project.run("tasks", "show", task)


@pytest.mark.external
def test_a_lead_replaces_a_proof_and_gives_an_untracked_script(team, project, sandbox):
    team.set_up(sandbox=sandbox)
    project.write("repro.sh", "grep -q fixed app")
    lead = team.lead()

    task = lead.change("write app fixed", proof="sh repro.sh; true")
    asked = lead.until(task, DECIDE)
    assert "already passes" in asked
    lead.call("answer", question_id=question_id(asked), answer="replace: sh repro.sh")

    assert "| done by" in lead.result(task)
    assert SHOWN in last_message(project)
    assert "repro.sh" not in project.files()


@pytest.mark.external
def test_an_agent_that_changes_nothing_is_not_done_while_its_proof_fails(team, project, sandbox):
    team.set_up(sandbox=sandbox)
    lead = team.lead()

    task = lead.change("report no_change Already fixed.", proof="test -e app")
    asked = lead.until(task, DECIDE)
    assert "its author has not fixed that" in asked
    lead.call("answer", question_id=question_id(asked), answer="drop")

    assert "ended without a change" in lead.result(task)


@pytest.mark.slow
@pytest.mark.external
def test_uncommitted_work_is_the_old_code(team, project, sandbox):
    team.set_up(sandbox=sandbox)
    project.write("app", "TODO")
    lead = team.lead()

    report = lead.result(lead.change("write app DONE", uncommitted=True, proof="! grep -s TODO app"))

    assert "applied to the user's files" in report
    assert SHOWN in report


@pytest.mark.external
def test_the_shell_gives_a_proof_with_its_script(team, project, sandbox):
    project.write_config({"program": AGENT}, sandbox=sandbox, landing={"preflight": "skip"})
    project.write("repro.sh", "grep -q fixed app")

    assert "repro.sh" in project.run("enqueue", "fixes", "Fix\n> write app fixed", "--proof", "sh repro.sh")
    project.run("up", "--drain")

    assert SHOWN in last_message(project)


@pytest.mark.external
def test_a_workflows_repair_has_the_replaced_proof(team, project, sandbox):
    store = project.store
    project.env["SCRIPTED_EVERY_TURN"] = "sh test -e a && touch b; touch a"
    sandbox["env"].append("SCRIPTED_EVERY_TURN")
    project.write_config({"program": AGENT}, sandbox=sandbox, landing={"preflight": "skip"})

    with project.start("up", "--app", f"{WORKFLOWS}:proved") as process:
        until(lambda: store.questions(open=True).questions, 120)
        (asked,) = store.questions(open=True).questions
        store.answer(asked.question_id, "replace: test -e b")
        until(lambda: process.poll() is not None or store.questions(open=True).questions, 60)
        assert not store.questions(open=True).questions
        output = "".join(process.communicate())

    assert {"a", "b"} <= set(project.files()), output
    assert SHOWN in last_message(project)
