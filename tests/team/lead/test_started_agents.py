"""A lead starts agents on snapshots of its checkout, through its MCP server and a real supervisor."""

import re
import signal

import pytest

from tessera.core.names import TEAM_QUEUE
from tests.support.team.project import AGENT
from tests.support.team.started_team import SCRIPTED, continued_as
from tests.support.waiting import until

pytestmark = pytest.mark.costly


def test_an_agent_sees_the_uncommitted_changes_and_changes_nothing(team, project):
    team.set_up(workspace={"setup": "false", "copy": ["user/ignored"]}, landing={"check": "false"})
    project.write(".env", "TOKEN=8fa31c77be0d4e51")
    branches = project.branches()
    lead = team.lead()

    response = lead.call("delegate", text="Look", worktree="read")
    answer = lead.ask("show git diff --name-status; cat user/edited; ls -A . user", "write README new")

    assert "> .env (may contain a secret)" in response
    assert "M\tuser/edited\nA\tuser/private\nM\tuser/staged\nthe user's edited file" in answer
    assert ".env" not in answer
    assert "ignored" not in answer
    assert (project.branches(), (project.path / "README").read_text()) == (branches, "A project.\n")


def test_a_result_has_its_author_and_cost_and_a_long_one_continues(team):
    team.set_up()
    lead = team.lead()
    task_id = lead.start("cost 0.5", "show seq 2000")

    text = lead.result(task_id)
    first = int(re.search(r"and first (\d+)", text)[1])

    assert f"{task_id} | Look | done by scripted#{task_id[-4:]}:\n> 1\n" in text
    assert "Cost of this task, in total: $0.75" in text
    assert "\n> 2000\n" in lead.call("status", task_id=task_id, first=first)


def test_to_chooses_a_block_and_only_its_worker_starts(team):
    team.set_up(
        {**SCRIPTED, "name": "quick", "model": "small"}, {**SCRIPTED, "name": "deep", "model": "large"}
    )
    lead = team.lead()

    assert lead.ask("with large say Large.", "with small say Small.", to="Deep") == "Large."
    assert len(team.workers()) == 1
    assert "only quick (" in lead.error("delegate", text="Look", worktree="read", to="gemini")
    assert re.search(
        r"You can start: quick \(.*small\), deep \(.*large\)", str(lead.request("tools/call", name="peers"))
    )


def test_a_command_with_an_odd_first_word_can_be_chosen(team):
    team.set_up({"command": "GPUS=0,1@a echo Done."})

    assert team.lead().ask(to="GPUS=0,1@a-1") == "Done."


def test_tell_continues_the_conversation_on_the_current_files(team, project):
    team.set_up({**SCRIPTED, "name": "first"}, {**SCRIPTED, "name": "second"})
    log = team.sessions / "log"
    lead = team.lead()
    task_id = lead.start(f"log {log}", to="second")
    lead.result(task_id)
    project.write("README", "Fixed.")

    follow_up = continued_as(lead.call("tell", task_id=task_id, text=f"log {log}\nshow cat README"))
    assert f"done by second#{follow_up[-4:]}:\n> Fixed." in lead.result(follow_up)
    lead.call("tell", task_id=task_id, text=f"log {log}\nprompt")
    text = lead.result(task_id)

    assert "wrote this message, not a person" in text
    assert "can land" not in text
    assert len(set(log.read_text().splitlines())) == 1
    assert project.store.sent_tasks().tasks == []


def test_a_message_to_a_task_that_has_just_ended_returns_its_unread_result(team, project):
    team.set_up()
    lead = team.lead()
    task_id = lead.start("say First.")
    until(lambda: project.store.task(task_id).state == "done")

    assert "> First." in lead.call("tell", task_id=task_id, text="say Second.")
    assert "> Second." in lead.result(task_id)


def test_the_same_words_about_other_files_are_another_task(team, project):
    team.set_up()
    lead = team.lead()
    first = lead.start("await go")

    assert lead.start("await go") == first
    project.write("README", "Changed.")
    assert lead.start("await go") != first


@pytest.mark.parametrize("victim", ["agent", "worker", "supervisor"])
def test_a_task_continues_after_a_kill_and_leaves_no_branch(team, project, victim):
    team.set_up()
    branches = project.branches()
    lead = team.lead()
    task_id = lead.start(
        "sh test -e $SCRIPTED_SESSIONS/killed || echo scratch > README", "await killed", "say Done."
    )
    until(lambda: any((path / "README").read_text() == "scratch\n" for path in _worktrees(project)))
    supervisor = team.supervisor()
    (worker,) = team.workers()
    agents = [
        each for each in worker.children(recursive=True) if "scripted_agent" in " ".join(each.cmdline())
    ]

    {"agent": agents[-1], "worker": worker, "supervisor": supervisor}[victim].kill()
    until(lambda: project.store.task(task_id).attempts == 2, 60)  # a lease lasts 100 seconds
    (team.sessions / "killed").touch()

    assert "> Done." in lead.result(task_id)
    assert project.branches() == branches


def _worktrees(project):
    return [path.parent for path in project.state.glob("worktrees/*/README")]


def test_work_survives_the_lead_and_an_answer_restarts_it(team, project):
    team.set_up()
    lead = team.lead()
    task_id = lead.start("await go", "stop NEED INPUT: Which year?", "say Thanks.")
    lead.kill()
    (team.sessions / "go").touch()
    until(lambda: project.store.task(task_id).state == "waiting")
    team.end_supervisor()

    project.run("answer", task_id, "2026")
    until(lambda: project.store.task(task_id).state == "done")

    assert "> Thanks." in team.lead().call("status")


def test_the_lead_does_not_undo_down(team, project):
    team.set_up()
    lead = team.lead()
    task_id = lead.start("await go", "say Done.")
    lead.until(task_id, "is working")

    assert "have stopped" in project.run("down")
    assert "`tessera team`" in lead.until(task_id, "stopped with `tessera down`")
    assert "tessera down" in lead.error("delegate", text="More", worktree="read")
    assert team.supervisor() is None

    (team.sessions / "go").touch()
    project.run("team", "--yes")
    assert "> Done." in lead.result(task_id)


def test_the_users_own_team_takes_the_supervisors_place(team, project):
    team.set_up()
    project.task("planned", "write planned.txt Text")
    lead = team.lead()
    task_id = lead.start("await go", "say Done.")
    lead.until(task_id, "is working")
    assert project.store.task("planned").attempts == 0  # only `up` runs the user's other tasks

    with project.start("up") as up:
        until(lambda: (each := team.supervisor()) and each.pid == up.pid)
        (team.sessions / "go").touch()
        assert "> Done." in lead.result(task_id)
        assert lead.ask("say Again.") == "Again."
        until(lambda: project.holds("main:planned.txt"))
        up.send_signal(signal.SIGINT)
        up.communicate()

    assert lead.ask("say On demand.") == "On demand."


def test_a_team_from_before_the_set_up_is_reported(team, project):
    project.write_config(SCRIPTED)
    with project.start("up"):
        until(lambda: "fixes.landing" in project.store.counts().queues)
        assert "restart it" in project.run("team", "claude", "--yes")
        assert "Restart it" in team.lead().error("delegate", text="Look", worktree="read")


def test_a_changed_command_takes_effect_only_once_the_user_agrees(team, project):
    team.set_up()
    ran = team.sessions / "ran"
    lead = team.lead()
    task_id = lead.start("await go")
    lead.until(task_id, "is working")

    project.write_config({"command": f"touch {ran}; echo Other.", "name": "scripted", "count": 2})
    assert "agents.command" in lead.until(task_id, "Agents keep the settings that were agreed to")
    assert "swarm.toml has changed" in project.run("status")
    assert "swarm.toml has changed" in lead.call("delegate", text="More", worktree="read")
    assert lead.ask("say As agreed.") == "As agreed."
    assert not ran.exists()

    assert "changed:" in project.run("team", "--yes")
    assert "> Other." in lead.result(task_id)
    assert "has changed" not in lead.call("status") + project.run("status")


def test_a_spent_budget_is_reported_with_its_question(team, project):
    team.set_up(budgets={TEAM_QUEUE: {"day_usd": 0.4}})
    lead = team.lead()
    lead.ask("say One.")
    lead.ask("say Two.")
    task_id = lead.start("say Three.")

    text = lead.until(task_id, "more than 0.40 USD")
    question_id = re.search(r"only question_id (\w+)", text)[1]
    assert "only a person" in lead.error("answer", question_id=question_id, answer="allow")
    assert project.store.task(task_id).attempts == 0

    project.run("answer", question_id, "allow")
    assert "> Three." in lead.result(task_id)


def test_a_usage_limit_is_reported_with_its_end(team):
    team.set_up()
    lead = team.lead()

    text = lead.until(
        lead.start("fail You've hit your usage limit. Try again in 3 hours."), "is paused until"
    )

    assert "use another program" in text


def test_a_missing_program_is_reported_and_the_others_work(team):
    output = team.set_up(SCRIPTED, {"program": "absent-agent"})
    lead = team.lead()

    assert "warning: 'absent-agent' is not installed" in output
    lead.until(lead.start("say One.", to="absent-agent"), "No agent can start.*not installed")
    assert lead.ask("say Two.") == "Two."


def test_an_agent_that_cannot_start_is_reported_as_blocked(team):
    team.set_up({"program": "false"})
    lead = team.lead()

    text = lead.until(lead.start("say One."), "is blocked. Tell the user")

    assert "tessera answer" not in text


def test_a_task_whose_agents_were_removed_is_reported(team, project):
    team.set_up({**SCRIPTED, "name": "old"})
    lead = team.lead()
    task_id = lead.start("await go", to="old")

    team.set_up({**SCRIPTED, "name": "new"})

    lead.until(task_id, "do not include a task's recipient")
    assert "Cancelled" in lead.call("cancel", task_id=task_id)


def test_a_snapshot_cannot_wait_for_changes_but_can_wait_for_findings(team):
    team.set_up()
    lead = team.lead()
    response = lead.call("delegate", text="Write the parser")
    live = re.search(r"delegated-\w+", response)[0]
    first = lead.start("await go", "say Finding.")
    second = lead.start("prompt", after=[first])

    assert "With worktree, delegate starts" in response
    assert "once that one has ended" in lead.error("delegate", text="Look", worktree="read", after=[live])
    (team.sessions / "go").touch()
    assert "Finding." in lead.result(second)


def test_only_a_lead_starts_agents(team, project):
    team.set_up({"program": AGENT})
    lead = team.lead()
    task_id = lead.start("split")
    assert "cannot start others" in lead.result(task_id)
    assert project.store.task(task_id).children == []

    project.store.enqueue(queue="jobs", kind="task", brief={})
    assert "only started agents" in lead.error("claim", queue=TEAM_QUEUE)
    lead.request("tools/call", name="claim", arguments={})
    assert "holds a task" in lead.error("delegate", text="Look", worktree="read")


def test_an_earlier_set_up_starts_nothing(team, project):
    project.write_config(SCRIPTED)
    project.run("mcp", "install", "claude", "--queue", "jobs", "--yes")
    lead = team.lead()

    assert "Ask the user to run `tessera team`" in lead.error("delegate", text="Look", worktree="read")
    assert "After the user has run `tessera team`" in lead.call("delegate", text="Look")
    assert TEAM_QUEUE not in project.store.counts().queues
