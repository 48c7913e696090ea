"""Every interface adds the same change as a lead, and starts the team only if the user allows that."""

import pytest

from tessera.core.names import TEAM_QUEUE
from tests.support.team.project import AGENT
from tests.support.waiting import until

pytestmark = pytest.mark.costly

# The reviewer finds the same steps in its prompt, and so approves.
WORDS = "Add a\n> write a a\n> verdict approve"
TASK = {"queue": TEAM_QUEUE, "kind": "task", "brief": {"do": WORDS}}
_THROUGH_ASGI = """
import asyncio, httpx
async def main():
    app = tessera.asgi_app()
    client = httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://localhost")
    async with app.lifespan(None), client:
        response = await client.post("/v1/tasks", json={task!r}, headers={{"Authorization": "Bearer {key}"}})
        response.raise_for_status()
asyncio.run(main())
"""


@pytest.fixture(autouse=True)
def set_up(team):
    team.set_up({"program": AGENT}, landing={"check": "exit 0"}, review={"by_default": True})
    team.end_supervisor()


def by_shell(team, key):
    (team.home / "key").write_text(key)
    team.project.run("enqueue", TEAM_QUEUE, WORDS, "--key-file", str(team.home / "key"))


def by_python(team, key):
    team.python(f"tessera.open(key={key!r}).enqueue(**{TASK!r})")


def by_http(team, key):
    assert team.serve().call("POST", "/v1/tasks", TASK, key=key).status < 300


def by_asgi_app(team, key):
    team.python(_THROUGH_ASGI.format(task=TASK, key=key))


def key_with(project, *scopes):
    return project.store.issue_key(scopes=list(scopes), effect_classes=["read", "write-repo"]).key


@pytest.mark.parametrize("add", [by_shell, by_python, by_http, by_asgi_app])
def test_only_an_admins_change_starts_the_team(team, project, add):
    add(team, key_with(project))
    assert team.supervisor() is None

    add(team, key_with(project, "admin"))
    assert team.supervisor()


def test_a_change_from_the_shell_is_reviewed_and_lands_in_the_branch_that_is_checked_out(team, project):
    project.git("switch", "--quiet", "-c", "feature")

    task_id = project.run("enqueue", TEAM_QUEUE, WORDS).strip()

    project.run("tasks", "wait", task_id)
    assert (project.files("main"), project.files("feature")) == (["README"], ["README", "a"])
    assert "reviewer agent." in team.lead().call("status", task_id=task_id)
    assert [task.task_id for job in project.store.team_jobs(task_id).jobs for task in job.tasks] == [task_id]


def test_nothing_starts_after_down_or_without_consent(team, project):
    project.run("down")
    assert "stopped with `tessera down`" in project.run("enqueue", TEAM_QUEUE, WORDS)
    assert team.supervisor() is None

    team.records.remove()
    project.run("enqueue", TEAM_QUEUE, WORDS)
    assert team.supervisor() is None


def test_a_task_for_another_queue_starts_nothing(team, project):
    by_python(team, key_with(project))

    project.run("enqueue", "jobs", "Summarise the report")

    assert team.supervisor() is None
    assert "has exited" in project.run("status")


def test_a_retry_from_python_starts_the_team(team, project):
    task_id = project.store.enqueue(**TASK)
    project.store.cancel(task_id, "Not now.")

    team.python(f"tessera.open().requeue_tasks([{task_id!r}])")

    until(lambda: project.holds("main:a"), 120)


def test_the_form_refuses_a_branch_that_it_cannot_create(team, project):
    project.git("branch", "release")
    ui = team.web_ui()

    for fields, problem in (
        ({"queue": TEAM_QUEUE, "branch": "release"}, "Tessera has not created it"),
        ({"queue": TEAM_QUEUE, "branch": "a b"}, "cannot be the name of a branch"),
        ({"queue": "jobs", "branch": "new"}, "applies only to a task in words for any agent of a team"),
    ):
        assert problem in ui.send("/admin/add-task", "/admin/add-task", 400, text=WORDS, **fields).text
    assert (project.branches(), project.store.code_changes().changes) == (["main", "release"], [])
