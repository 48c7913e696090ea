"""The lead, `tessera status` and the web UI give the same reason for a stall, and only while it lasts."""

import subprocess
import sys

import pytest

from tessera.core.locations import checkout_update
from tessera.repository import blockers
from tests.support.team.started_team import SCRIPTED
from tests.support.waiting import until
from tests.team.supervisor.surfaces import Surfaces, plain

pytestmark = pytest.mark.costly


def test_down_and_a_missing_consent(team, project):
    team.set_up()
    lead = team.lead()
    task_id = lead.change("write a a", ask_user=True)
    lead.until(task_id, "waits for the user's answer")
    surfaces = Surfaces(team, lead)

    project.run("down")
    surfaces.until_all_say("The agents were stopped with `tessera down`. To let them continue, run")
    assert "were stopped" in surfaces.ui.get(f"/admin/tasks/{task_id}/workflow").text
    (team.records.repository.state / "team-consent.json").unlink()
    surfaces.until_all_say("No consent is stored for starting agents in this repository. To give it, run")
    project.run("team", "claude", "--yes")

    surfaces.until_none_says("run `tessera team`")


def test_a_dead_supervisor_stays_dead_while_the_user_only_looks(team, project):
    team.set_up()
    lead = team.lead()
    lead.until(lead.change("await go", "write a a"), "is working")
    lead.kill()
    team.end_supervisor()
    surfaces = Surfaces(team)

    surfaces.until_all_say(
        "The supervisor that runs the agents has exited. To restart it, run `tessera team`."
    )
    assert team.supervisor() is None
    project.run("team")

    surfaces.until_none_says("has exited")


def test_a_missing_program(team):
    team.set_up(SCRIPTED, {"program": "absent-agent"})
    lead = team.lead()
    task_id = lead.start("say One.", to="absent-agent")
    surfaces = Surfaces(team, lead)

    surfaces.until_all_say("'absent-agent' is not installed")
    lead.call("cancel", task_id=task_id)

    surfaces.until_none_says("is not installed")


def test_an_incomplete_update_replaces_the_advice_to_commit(team, project):
    team.set_up()
    project.write("README", "The user's.")
    lead = team.lead()
    task_id = lead.change("write README new")
    lead.until(task_id, "commit or stash README")
    status = plain(project.run("status"))
    assert "commit or stash README" in status
    assert "tessera up" not in status
    project.run("down")
    state = team.records.repository.state
    head = project.git("rev-parse", "main").strip()

    checkout_update.save(state, checkout_update.Update("main", head, head))
    sentence = checkout_update.incomplete(state)

    status = plain(project.run("status"))
    assert plain(sentence) in status
    assert "commit or stash" not in status
    surfaces = Surfaces(team, lead)
    surfaces.until_all_say(sentence)
    surfaces.until_none_says("commit or stash")
    lead.call("cancel", task_id=task_id)
    surfaces.until_all_say(sentence)  # even without a task

    project.run("team", "--yes")
    surfaces.until_none_says("is incomplete")


def test_an_incomplete_update_is_reported_without_a_team_too(team, project):
    state = team.records.repository.state
    state.mkdir(exist_ok=True)
    head = project.git("rev-parse", "main").strip()
    surfaces = Surfaces(team)

    checkout_update.save(state, checkout_update.Update("main", head, head))

    surfaces.until_all_say(checkout_update.incomplete(state))


def test_the_reason_of_a_blocked_landing_follows_the_checkout_and_ends_before_the_check(team, project):
    checking = team.sessions / "checking"
    project.commit("other", "Other.")
    check = f"touch {checking}; until test -e {team.sessions}/go; do sleep 0.1; done"
    team.set_up(landing={"check": check, "preflight": "skip"})
    project.write("README", "The user's.")
    lead = team.lead()
    task_id = lead.change("write README new", "write other new")
    lead.until(task_id, "commit or stash README")

    project.write("other", "The user's.")
    project.git("checkout", "README")
    assert "README" not in lead.until(task_id, "commit or stash other")
    project.git("checkout", "other")
    until(checking.exists)

    assert "commit or stash" not in lead.call("status") + project.run("status")


def test_a_reviewers_old_error_ends_when_its_review_runs(team, project):
    program = team.sessions / "critic"
    team.set_up(SCRIPTED, {"command": str(program), "name": "critic"})
    lead = team.lead()
    task_id = lead.change("write a a", to="scripted", review="critic")
    lead.until(task_id, "the reviewer cannot start")

    (team.sessions / "draft").write_text("#!/bin/sh\nsleep 600\n")
    (team.sessions / "draft").chmod(0o755)
    (team.sessions / "draft").rename(program)

    lead.until(task_id, "is reviewing")
    assert list(blockers.all_open_questions(project.store, None)) == []


@pytest.mark.external
def test_a_full_disk(tmp_path):
    script = 'mount -t tmpfs -o size=40m tmpfs "$1"; exec "$0" -m tests.team.supervisor.full_disk_team "$1"'
    subprocess.run(
        ["unshare", "--map-root-user", "--mount", "sh", "-ec", script, sys.executable, tmp_path], check=True
    )
