"""A lead's changes with the user's commands, other settings and stores, and a repository in trouble."""

import json
import re
from contextlib import suppress

import psutil
import pytest

from tessera.core.names import TEAM_QUEUE
from tests.support.long_runs import slow_after
from tests.support.team.project import AGENT_SCRIPT, Project
from tests.support.team.started_team import Team
from tests.support.waiting import until

pytestmark = pytest.mark.costly

LANDING = {"check": "test ! -e broken", "strategy": "squash", "gates": True}
ASKS_USER = "waits for the user's answer"
BLOCKED = "is blocked. Tell the user"


@pytest.fixture
def neighbour(team, project, tmp_path):
    """A team in another repository, with the same store. Leads take turns: they get the same name."""
    other = Project(tmp_path / "other")
    other.store.close()
    other.env["TESSERA_STORE"] = project.env["TESSERA_STORE"]
    with Team(other) as neighbour:
        neighbour.set_up(landing=LANDING)
        yield neighbour


def leave(team, lead):
    """End a lead and its supervisor, which saves the wait until that is idle."""
    lead.kill()
    with suppress(psutil.NoSuchProcess):
        if supervisor := team.supervisor():
            supervisor.terminate()
    until(lambda: not team.processes())


def slow_check(team):
    """Return settings whose check of a file `a` runs until the file `go` exists."""
    return {**LANDING, "check": f"while test -e a -a ! -e {team.sessions}/go; do sleep 0.1; done"}


def approve(project, lead, task_id):
    commit = re.search(r", commit (\w+)\)", lead.until(task_id, ASKS_USER))[1]
    project.run("answer", task_id, "approve", "--commit", commit)


def wait_for_a_repair(project):
    until(lambda: any(each.change.round for each in project.store.code_changes().changes))


@pytest.mark.parametrize("command", slow_after(1, ["cancel", "tasks cancel"]))
def test_cancel_starts_the_next_step_after_the_lead_has_exited(team, project, command):
    team.set_up(landing=LANDING)
    lead = team.lead()
    first = lead.change("write a a", ask_user=True)
    lead.change("write b b", after=[first])
    lead.until(first, ASKS_USER)
    leave(team, lead)

    project.run(*command.split(), first)

    until(lambda: project.files() == ["README", "b"])


def test_a_rejected_change_is_redone_after_the_lead_has_exited(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    task_id = lead.change("write a a", ask_user=True)
    lead.until(task_id, ASKS_USER)
    project.run("answer", task_id, "reject")
    text = lead.result(task_id)
    assert "| was rejected:" in text
    branch = re.search(r"It is on the branch (\S+):", text)[1]
    assert (project.files(), project.files(branch)) == (["README"], ["README", "a"])
    leave(team, lead)

    project.run("redo", task_id, "> write b b")

    until(lambda: project.store.questions(open=True).questions)
    lead = team.lead()
    approve(project, lead, task_id)
    assert 'Changed files (2): ["a","b"]' in lead.result(task_id)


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


def test_a_repair_that_waits_for_the_user_does_not_hold_up_other_changes(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    first = lead.change("write shared a", "fix write shared a+b", ask_user=True)
    lead.until(first, ASKS_USER)
    project.commit("shared", "b")
    approve(project, lead, first)
    wait_for_a_repair(project)
    lead.until(first, ASKS_USER)

    assert "done by" in lead.result(lead.change("write shared c"))
    assert (project.path / "shared").read_text() == "c\n"


def test_a_slow_check_in_one_repository_does_not_hold_up_another(team, neighbour):
    team.set_up(landing=slow_check(team))
    lead = team.lead()
    lead.until(lead.change("write a a"), "running while")
    lead.kill()

    neighbour.lead().change("write b b")

    until(lambda: neighbour.project.files() == ["README", "b"])
    assert team.project.files() == ["README"]


def test_an_agent_hears_only_of_the_changes_for_its_own_branch(team, project, neighbour):
    lead = neighbour.lead()
    lead.change("await never", title="In another repository")
    lead.kill()
    team.set_up(landing=LANDING)
    lead = team.lead()
    project.git("switch", "--quiet", "-c", "feature")
    lead.change("write a a", title="On another branch", ask_user=True)
    until(lambda: project.store.questions(open=True).questions)
    project.git("switch", "--quiet", "main")
    lead.change("await never", title="On the same branch")

    task_id = lead.change("write b b", "prompt")

    until(lambda: project.outputs(task_id))
    prompt = json.dumps(project.outputs(task_id))
    assert set(re.findall(r"[IO]n (?:another|the same) \w+(?= \()", prompt)) == {"On the same branch"}


@pytest.mark.parametrize("strategy", slow_after(1, ["squash", "merge", "rebase"]))
def test_the_lead_is_told_the_files_that_the_landing_has_changed(team, project, strategy):
    team.set_up(landing={**LANDING, "strategy": strategy})
    lead = team.lead()
    first_commit = ("write a a", "write same x", "sh git add . && git commit -qm One")
    task_id = lead.change(*first_commit, f"sh touch {team.sessions}/started", "await go", "write b b")
    until((team.sessions / "started").exists)
    project.commit("same", "x")
    (team.sessions / "go").touch()

    assert 'Changed files (2): ["a","b"]' in lead.result(task_id)
    assert project.files() == ["README", "a", "b", "same"]


@pytest.mark.slow
def test_a_failed_landing_continues_after_retry_or_tell(team, project):
    team.set_up(
        landing={**LANDING, "check": f"test -e {team.sessions}/go || kill -9 $$", "preflight": "skip"}
    )
    lead = team.lead()
    first = lead.change("await start", "write a a")
    second = lead.change("await start", "write b b")
    until(project.worktrees)
    project.store.define_queue(TEAM_QUEUE, max_attempts=1)
    (team.sessions / "start").touch()
    assert all("It is on the branch" in lead.result(each) for each in (first, second))
    (team.sessions / "go").touch()

    project.run("retry", first)
    lead.call("tell", task_id=second, text="write c c")

    assert all("done by" in lead.result(each) for each in (first, second))
    assert project.files() == ["README", "a", "b", "c"]


@pytest.mark.slow
def test_a_change_waits_until_another_has_fixed_the_branch(team, project):
    team.set_up(landing=LANDING)
    project.commit("broken", "x")
    lead = team.lead()
    task_id = lead.change("write a a")
    assert "fails on main, even without this branch" in lead.until(task_id, BLOCKED)

    lead.change("sh rm broken")

    assert "done by" in lead.result(task_id)
    assert project.files() == ["README", "a"]


@pytest.mark.slow
def test_a_change_follows_a_branch_that_is_renamed_during_its_check(team, project):
    project.git("switch", "--quiet", "-c", "feature")
    team.set_up(landing=slow_check(team))
    lead = team.lead()
    task_id = lead.change("write a a")
    lead.until(task_id, "running while")

    project.git("branch", "-m", "renamed")
    (team.sessions / "go").touch()

    assert "landed in renamed" in lead.result(task_id)
    assert project.files("renamed") == ["README", "a"]


@pytest.mark.slow
def test_a_change_waits_for_the_users_rebase(team, project, tmp_path):
    linked = tmp_path / "linked"
    project.git("worktree", "add", "--quiet", "-b", "linked", str(linked))
    team.set_up(landing=LANDING)
    lead = team.lead(linked)
    task_id = lead.change("await go", "write a a")

    project.git("-C", str(linked), "-c", "sequence.editor=echo break >", "rebase", "-i", "HEAD")
    (team.sessions / "go").touch()

    assert "a rebase or bisect of linked is in progress" in lead.until(task_id, BLOCKED)
    project.git("-C", str(linked), "rebase", "--continue")
    assert "landed in linked" in lead.result(task_id)


@pytest.mark.slow
@pytest.mark.parametrize("command", ["down", "up --drain"])
def test_a_chain_keeps_its_branch_if_a_command_interrupts_its_landing(team, project, command):
    project.git("switch", "--quiet", "-c", "feature")
    team.set_up(landing=slow_check(team))
    lead = team.lead()
    task_id = lead.change("write a a")
    later = lead.change("sh cp a b", needs=[task_id])
    lead.until(task_id, "running while")
    project.git("switch", "--quiet", "main")

    if command == "down":
        project.run("down")
        lead.until(task_id, "stopped with `tessera down`")
        (team.sessions / "go").touch()
        project.run("team", "claude", "--yes")
    else:
        attempts = project.store.task(task_id).attempts
        with project.start(*command.split()) as up:
            until(lambda: project.store.task(task_id).attempts > attempts)
            (team.sessions / "go").touch()
            output = up.communicate()
        assert (up.returncode, project.files("feature")) == (0, ["README", "a", "b"]), output

    assert "landed in feature" in lead.result(later)
    assert (project.files("main"), project.files("feature")) == (["README"], ["README", "a", "b"])


@pytest.mark.slow
def test_retention_spares_what_unfinished_changes_need(team, project):
    team.set_up(landing=LANDING)
    lead = team.lead()
    first = lead.change("write a a")
    lead.result(first)
    lead.call("tell", task_id=first, text="await go\nwrite b b")
    second = lead.change("sh cp b c", needs=[first], ask_user=True)
    project.store.set_retention("tasks", "*", 0)
    project.store.remove_expired()
    (team.sessions / "go").touch()
    lead.until(second, ASKS_USER)
    assert project.store.remove_expired()

    lead.call("tell", task_id=second, text="write d d")
    approve(project, lead, second)

    assert "done by" in lead.result(second)
    assert project.files() == ["README", "a", "b", "c", "d"]


@pytest.mark.slow
@pytest.mark.external
def test_a_change_is_repaired_in_the_sandbox(team, project):
    sandbox = {"read": [str(AGENT_SCRIPT.parent)], "write": [str(team.sessions)]}
    team.set_up(landing=LANDING, sandbox={**sandbox, "env": ["SCRIPTED_SESSIONS"]})
    lead = team.lead()

    text = lead.result(lead.change("write a a", "break broken", f"sh touch {project.path}/b || true"))

    assert 'Changed files (1): ["a"]' in text
    assert not (project.path / "b").exists()


@pytest.mark.slow
def test_changes_are_repaired_steered_and_approved_on_postgres(team, project, dsn):
    project.env["TESSERA_STORE"] = dsn
    team.set_up(landing=LANDING)
    lead = team.lead()
    first = lead.change("write a a", "break broken")
    second = lead.change("sh cp a b", needs=[first], ask_user=True)
    lead.until(second, ASKS_USER)

    lead.call("tell", task_id=second, text="write c c")
    approve(project, lead, second)

    assert 'Changed files (2): ["b","c"]' in lead.result(second)
