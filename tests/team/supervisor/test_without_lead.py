"""Started agents continue after their lead has exited, whatever the user does to the repository."""

import shutil
import subprocess

import pytest

import tessera
from tessera.core.locations.repository_store import recorded, repository_of
from tessera.team.agents.launching.programs import TESSERA
from tessera.team.started.records import Records
from tessera.team.supervisor import locks
from tests.support.team import mcp_client
from tests.support.team.started_team import SCRIPTED
from tests.support.waiting import until

pytestmark = pytest.mark.costly

LANDING = {"check": "exit 0", "strategy": "squash"}


def has_no_workers(team):
    return not (team.workers() or team.workers("land"))


@pytest.mark.parametrize("trigger", ["git", "time"])
def test_the_supervisor_waits_alone_until_a_blocked_change_can_land(team, project, trigger):
    team.shorten_waits(**({"retry_seconds": 6} if trigger == "time" else {}))
    project.commit("docs/kept", "Kept.")
    team.set_up(landing=LANDING)
    own = project.write("docs/new", "The user's.")
    lead = team.lead()
    lead.until(lead.change("write docs/new theirs", uncommitted=False), "is blocked")
    lead.kill()
    until(lambda: has_no_workers(team))

    if trigger == "git":
        project.git("clean", "--force", "docs")
        project.commit("other", "Other.")
    else:
        own.unlink()

    until(lambda: project.holds("main:docs/new"))
    until(lambda: not team.processes())


def test_a_step_waits_without_a_worker_for_an_approval_of_its_need(team, project):
    team.shorten_waits()
    team.set_up(landing=LANDING)
    lead = team.lead()
    first = lead.change("write a a", ask_user=True)
    lead.change("sh cp a b", needs=[first])
    lead.until(first, "waits for the user's answer")
    lead.kill()
    until(lambda: has_no_workers(team))

    asked = project.store.questions(open=True).questions[0]
    assert team.supervisor()
    verdict = {"decision": "approve", "commit": project.store.code_change(first).change.commit}
    project.store.answer(asked.question_id, verdict)

    until(lambda: project.holds("main:b"))


@pytest.mark.parametrize("starter", ["lead", "team"])
def test_a_corrected_key_reaches_the_agents(team, project, starter):
    team.shorten_waits(retry_seconds=1)
    command = 'test "$KEY" = good || { echo "Not logged in \u00b7 Please run /login"; exit 1; }; touch a'
    team.set_up({"command": command}, landing=LANDING)
    lead = team.lead()
    lead.until(lead.change(), "is not logged in")
    lead.kill()
    until(lambda: team.records.supervisor().is_resting)

    project.env["KEY"] = "good"
    if starter == "lead":
        team.lead().change(title="Another")
    else:
        project.run("team")

    until(lambda: project.holds("main:a"))


def test_reading_does_not_restart_what_the_user_has_stopped(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    task_id = lead.change("sh sleep 600")
    until(lambda: project.store.task(task_id).state == "leased")
    lead.kill()
    ui = team.web_ui()

    team.end_supervisor()

    assert project.store.task(task_id).state == "ready"
    assert all("has exited" in text for text in (project.run("status"), ui.get("/admin").text))
    assert team.supervisor() is None


def by_http(team, question_id, store):
    service = team.serve(team.home)  # outside the repository
    assert service.call("POST", f"/v1/questions/{question_id}/answer", {"answer": "2026"}).status == 200


def by_mcp(team, question_id, store):
    command = [*TESSERA, "mcp", "stdio", "--short"]
    with mcp_client.start(command, {**team.project.env, "CLAUDECODE": "1"}) as process:
        assert "Answered" in mcp_client.McpClient(process).call(
            "answer", question_id=question_id, answer="2026"
        )


def by_another_lead(team, question_id, store):
    assert "Answered" in team.lead().call("answer", question_id=question_id, answer="2026")


def by_python(team, question_id, store):
    team.python(f"tessera.open().answer({question_id!r}, '2026')")


@pytest.mark.parametrize("answer", [by_http, by_mcp, by_another_lead, by_python])
def test_an_answer_through_any_interface_restarts_the_supervisor(team, project, answer, monkeypatch):
    monkeypatch.chdir(project.path)
    project.env["TESSERA_STORE"] = store = str(project.path / ".git" / "team.db")
    team.set_up(landing=LANDING)
    lead = team.lead()
    lead.until(lead.change("stop NEED INPUT: Which year?", "write a a"), "Which year")
    lead.kill()
    team.end_supervisor()

    with tessera.open(store) as opened:
        answer(team, opened.questions(open=True).questions[0].question_id, opened)

    until(lambda: project.holds("main:a"))


def test_a_decision_starts_nothing_after_down(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    task_id = lead.change("write a a", ask_user=True)
    lead.until(task_id, "waits for the user's answer")
    lead.kill()
    project.run("down")

    assert "stopped with `tessera down`" in project.run("answer", task_id, "approve")
    assert team.supervisor() is None

    project.run("team", "--yes")
    until(lambda: project.holds("main:a"))


@pytest.mark.parametrize("command", [("stash", "--include-untracked"), ("clean", "-xfd")])
def test_work_continues_when_git_removes_the_settings(team, project, command):
    team.set_up(landing=LANDING)
    lead = team.lead()
    task_id = lead.change("await go", "write a a")
    lead.until(task_id, "is working")

    project.git(*command)
    assert not (project.path / "swarm.toml").exists()
    assert "done by" in lead.result(lead.change("write b b"))
    assert "Needs attention\nNothing." in project.run("status")
    (team.sessions / "go").touch()

    assert "It passed the check `exit 0`" in lead.result(task_id)
    assert project.store.task(task_id).attempts == 2  # by its agent, and by the merge worker


def test_a_forge_that_the_user_has_not_agreed_to_runs_no_command(team, project, origin):
    ran = team.sessions / "ran"
    landing = {**LANDING, "push": "origin"}
    team.set_up(landing=landing)
    forge = {"url": "https://forge.invalid/a/b", "kind": "gitea", "token_command": f"touch {ran}"}
    project.write_config(SCRIPTED, landing=landing, forge=forge)
    lead = team.lead()

    assert "has changed (forge)" in lead.result(lead.change("write a a"))
    assert "done by" in lead.result(lead.start("say Done."))
    assert (project.holds("main:a"), ran.exists()) == (True, False)


def test_down_finds_a_team_after_git_has_removed_its_lock(team, project):
    team.set_up(landing=LANDING)
    with project.start("up") as up:
        until(lambda: (running := team.records.running()) and running.obstacles)
        project.git("clean", "-xfd")
        until(lambda: locks.is_held(locks.up_lock(project.path)))

        assert "have stopped" in project.run("down")
        assert up.wait() == 0


def start_with_own_store(team, project):
    """Start an agent in a repository that contains its store, and return its task's id."""
    del project.env["TESSERA_STORE"]
    team.set_up(landing=LANDING)
    lead = team.lead()
    task_id = lead.change("write a a", "await go", "write b b")
    until(lambda: any(project.state.glob("worktrees/*/a")))
    return lead, task_id


def run_in(directory, project, *arguments):
    options = {"cwd": directory, "env": project.env, "text": True, "stderr": subprocess.STDOUT}
    return subprocess.check_output([*TESSERA, *arguments], **options)


def test_a_moved_repository_continues_after_the_set_up(team, project):
    lead, task_id = start_with_own_store(team, project)
    moved = project.path.rename(project.path.with_name("moved"))
    try:
        lead.until(task_id, "This repository has moved")
        assert "This repository has moved" in run_in(moved, project, "status")

        run_in(moved, project, "team", "--yes")
        (team.sessions / "go").touch()

        until(lambda: (moved / "b").exists(), 60)  # sooner than the old lease expires
        assert (moved / "a").exists()
        assert "Traceback" not in Records(repository_of(moved)).log.read_text()
        assert not project.path.exists()
    finally:
        run_in(moved, project, "down")
        moved.rename(project.path)


def test_a_copy_has_its_own_agents_and_leaves_the_originals_work_alone(team, project):
    lead, task_id = start_with_own_store(team, project)
    copy = shutil.copytree(project.path, project.path.with_name("copy"), symlinks=True)

    assert "its unfinished tasks are cancelled" in run_in(copy, project, "team", "--yes")
    other = team.lead(copy)
    assert "It has landed" in other.result(other.change("write c c"))
    (team.sessions / "go").touch()

    assert "It has landed" in lead.result(task_id)
    assert project.files() == ["README", "a", "b"]
    assert [(copy / name).exists() for name in "abc"] == [False, False, True]
    with tessera.open(recorded(repository_of(copy))) as store:
        assert store.task(task_id).state == "cancelled"
