"""What a lead hears about its started agents, and what their prompts have."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from tessera.repository.permissions.tool_calls import ToolCall
from tessera.team.agents.acp_client.acp_updates import activity_of
from tessera.team.agents.launching.programs import TESSERA
from tests.support.team.agent_dialogue import prompts
from tests.support.team.started_team import SCRIPTED
from tests.support.waiting import until

pytestmark = pytest.mark.costly

LANDING = {"check": "test ! -e broken", "strategy": "squash", "gates": True}
READY = "results are ready"


def news(lead):
    """Return what would wake the lead. Any other tool's result has it too."""
    return json.dumps(lead.request("tools/call", name="peers", arguments={}))


def test_an_answer_waits_for_other_answers_but_not_for_unrelated_changes(team, project):
    team.set_up({**SCRIPTED, "count": 3}, landing=LANDING)
    lead = team.lead()
    groundwork = lead.start("say Use CSV.")
    change = lead.change("await land", "write a a", needs=[groundwork])
    quick, slow = lead.start("say Quick."), lead.start("await think", "say Slow.")
    until(lambda: project.store.task(change).state == "leased", 60)
    until(lambda: project.store.task(quick).state == "done", 60)
    lead.call("status", task_id=slow)
    assert READY not in news(lead)

    (team.sessions / "think").touch()
    until(lambda: READY in news(lead), 60)
    assert all("done by" in lead.call("status", task_id=each) for each in (quick, slow))
    assert READY not in news(lead)  # the groundwork is reported with the change that needs it

    (team.sessions / "land").touch()
    until(lambda: READY in news(lead), 60)
    assert lead.call("status").count("| done by") == 2
    assert f"{groundwork} (done): Use CSV.\n" in prompts(project, change)[0]


def test_a_working_agent_has_one_name_a_directory_and_a_command_to_watch_it(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    task_id = lead.change("write a a", "await go", "break broken", "fix await repair")
    name = f"scripted#{task_id[-4:]}"

    text = lead.until(task_id, "Its files are in")
    assert re.search(rf"\| {name} is working on it, for \d+ ?\w+ so far\.", text)
    assert text.count(f"tessera logs --follow {task_id}") == 1
    until(Path(re.search(r"Its files are in (\S+)\. ", text)[1], "a").exists)
    for command in ("status", "top", "search", f"show {task_id}", f"logs {task_id}"):
        printed = subprocess.check_output(
            [*TESSERA, *command.split()], cwd=project.path, env=project.env | {"COLUMNS": "250"}, text=True
        )
        assert (name in printed, "scripted@" in printed) == (True, False), f"{command}: {printed}"
    assert [each.task_id for each in project.store.find_tasks(worker=name).tasks] == [task_id]
    ui = team.web_ui()
    for path in ("/admin", "/admin/tasks", f"/admin/tasks/{task_id}", "/admin/team"):
        assert name in ui.get(path).text, path

    (team.sessions / "go").touch()
    assert name in lead.until(task_id, "further round, because it has failed in the merge queue")
    (team.sessions / "repair").touch()
    assert f"done by {name}:" in lead.result(task_id)
    assert "could not be merged, because it has failed in" in "".join(prompts(project, task_id)[1:])


def test_another_lead_corrects_and_lands_the_change_of_one_that_has_exited(team, project):
    team.set_up(landing=LANDING)
    first, second = team.lead(), team.lead()
    task_id = first.change("write a a", "say Hm.", "think", title="Add a")
    until((team.sessions / "thinking").exists, 60)
    second.call("peers")  # it takes a name of its own
    first.kill()

    assert re.search(rf"{task_id} \| Add a \| scripted#\w+ is working.* has exited", second.call("status"))
    second.call("tell", task_id=task_id, text="write b b")
    assert "It has landed" in second.result(task_id)

    assert project.files() == ["README", "a", "b"]
    (note,) = project.store.notes(task_id).notes
    message = f"# Message from {note.worker}\n\nThe AI agent {note.worker} wrote this message"
    assert message in prompts(project, task_id)[-1]


def test_a_dependent_gets_the_messages_of_all_landed_commits(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    steps = ["write a a", "break broken", "report done Adds a.", "fix report done Repaired."]
    first = lead.change(*steps, title="Add a")
    lead.result(first)
    lead.call("tell", task_id=first, text="write c c\nreport done Adds c too.")
    lead.result(first)

    second = lead.change("write b b", needs=[first])
    lead.result(second)

    results = prompts(project, second)[0].partition("depends on\n\n")[2].partition("\n# ")[0]
    assert re.search(r"\(done\): Add a\s+Repaired\..*Adds c too\.", results, re.S)
    assert "{" not in results


@pytest.mark.parametrize("has_documents", [False, True])
def test_a_change_is_offered_the_searches_only_if_there_is_something_to_find(team, project, has_documents):
    team.set_up(landing=LANDING)
    if has_documents:
        project.store.put_record("jobs", "style", "Use tabs.")
    lead = team.lead()
    task_id = lead.change("write a a", "tools")

    assert ("search_nouns" in lead.result(task_id)) == has_documents
    assert ("search_nouns" in prompts(project, task_id)[0]) == has_documents


@pytest.mark.parametrize(
    ("call", "expected"),
    [
        (ToolCall("execute", raw_input={"command": "python - <<'P'\nimport re\nP"}), "running python"),
        (
            ToolCall("execute", raw_input={"command": "cd web && CI=1 npm run test -- -u"}),
            "running npm run test",
        ),
        (ToolCall("execute", raw_input={"command": ["sh", "-c", "/bin/cat a.py"]}), "running cat"),
        (ToolCall("execute", raw_input={"command": "(make)"}), "running a command"),
        (ToolCall("execute", raw_input={"command": "ls", "description": "List\nfiles"}), "List files"),
        (ToolCall("edit", "Edit files", locations=["/w/src/a.py"]), "editing a.py"),
        (ToolCall("search", 'grep -n "x|y" src'), "searching"),
        (ToolCall("other", name="mcp__tessera__report"), "using the tool report"),
        (ToolCall("fetch", "Fetch the manual"), "Fetch the manual"),
    ],
)
def test_a_step_is_described_in_words(call, expected):
    assert activity_of(call) == expected
