"""The browser adds and continues a team's work, while no lead and no supervisor runs."""

import subprocess

import pytest

from tests.server.browser.conftest import WAIT_MS, sign_in, visit
from tests.server.running import HOST
from tests.support.team.fixtures import REAL_POPEN
from tests.support.team.project import Project
from tests.support.team.started_team import SCRIPTED, Team, critic_in
from tests.support.waiting import until


@pytest.fixture
def team(tmp_path, monkeypatch):
    monkeypatch.setattr(subprocess, "Popen", REAL_POPEN)
    project = Project(tmp_path)
    with project.store, Team(project) as team:
        yield team


def test_a_typed_change_ends_in_a_reviewed_commit(team, browser):
    project = team.project
    team.set_up(SCRIPTED, landing={"check": "exit 0"}, review={"command": critic_in(team)["command"]})
    team.end_supervisor()
    service = team.serve()
    with browser.new_context(base_url=f"http://{HOST}:{service.port}") as context:
        page = context.new_page()
        page.set_default_timeout(WAIT_MS)
        page.goto("/admin")
        sign_in(page, service.admin)

        def type_in(text):
            visit(page, "/admin/team")
            page.locator("summary", has_text="Add task").click()
            page.get_by_label("What should an agent do?").fill(text)

        type_in("Add a\n> write a a")
        page.get_by_role("button", name="Add to the queue").click()
        until(lambda: project.holds("main:a"), 120)
        assert "Review: Add a" in (team.sessions / "reviews").read_text()
        assert "approved by sh, reviewer agent: Add a" in team.records.log.read_text()

        type_in("Add b\n> write b b")
        page.get_by_label("Branch", exact=True).fill("feature")
        page.get_by_label("Let me review the change").check()
        page.get_by_role("button", name="Add to the queue").click()
        until(lambda: project.store.questions(open=True).questions, 120)
        (asked,) = project.store.questions(open=True).questions
        assert not project.holds("feature:b")
        visit(page, f"/admin/tasks/{asked.task_id}/workflow")
        page.get_by_role("button", name="Approve: Add b").click()
        until(lambda: project.holds("feature:b"), 120)
        assert not project.holds("main:b")


def test_an_approval_an_answer_and_a_retry_each_end_in_a_commit(team, browser):
    project = team.project
    team.set_up(landing={"check": "exit 0"})
    project.store.define_queue("team-agents", max_attempts=1)
    lead = team.lead()
    approved = lead.change("write approved a", title="Approved", ask_user=True)
    answered = lead.change("stop NEED INPUT: Which year?", "write answered a", title="Answered")
    retried = lead.change("sh cp $SCRIPTED_SESSIONS/ready retried || kill -9 $PPID", title="Retried")
    lead.until(approved, "waits for the user's answer")
    lead.until(answered, "Which year")
    lead.until(retried, "failed, and is not retried")
    lead.kill()
    (team.sessions / "ready").touch()
    service = team.serve()
    with browser.new_context(base_url=f"http://{HOST}:{service.port}") as context:
        page = context.new_page()
        page.set_default_timeout(WAIT_MS)
        page.goto("/admin")
        sign_in(page, service.admin)

        def open_without_supervisor(path):
            until(
                lambda: not any(each.ready or each.leased for each in project.store.counts().queues.values())
            )
            team.end_supervisor()
            visit(page, path)

        open_without_supervisor(f"/admin/team/tasks/{retried}")
        page.get_by_role("button", name="Retry").click()
        until(lambda: project.holds("main:retried"))

        open_without_supervisor(f"/admin/tasks/{answered}/workflow")
        page.get_by_label("Your answer: Answered").fill("2026")
        page.get_by_role("button", name="Answer", exact=True).click()
        until(lambda: project.holds("main:answered"))

        open_without_supervisor(f"/admin/tasks/{approved}/workflow")
        page.get_by_role("button", name="Approve: Approved").click()
        until(lambda: project.holds("main:approved"))
        assert "has exited" not in page.inner_text("main")
