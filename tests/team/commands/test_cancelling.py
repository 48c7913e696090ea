"""`cancel` stops the user's task at any stage, or fails with the reason."""

from __future__ import annotations

import json

import pytest

from tessera.landing.dependencies import task_status
from tessera.landing.lifecycle import held_change
from tessera.landing.merging.destinations import Destination
from tessera.repository.checks.checker import Checker
from tessera.repository.git.command import GitKilled
from tests.support.team.landings import finish, independent, land
from tests.support.team.shell_workers import QUEUE

pytestmark = pytest.mark.costly


CHECK = "test ! -e broken"
CANCEL = ("tasks", "cancel", "--reason", "No.")


@pytest.fixture
def before(monkeypatch):
    """Return a function that runs an action before the next call of `owner.name`."""

    def install(owner, name, action):
        original = getattr(owner, name)

        def wrapper(*args, **kwargs):
            monkeypatch.setattr(owner, name, original)
            action()
            return original(*args, **kwargs)

        monkeypatch.setattr(owner, name, wrapper)

    return install


def status(project, task_id="a"):
    return task_status.of_changes(project.store, [project.store.code_change(task_id)])[0].status


@pytest.mark.parametrize("stages", [0, 1, 2, 3])
@pytest.mark.parametrize("command", [("cancel", "a", "No."), (*CANCEL, "a"), (*CANCEL, "--kind", "code")])
def test_a_task_is_cancelled_at_each_stage(project, workers, cli, stages, command):
    workers.task("a", "touch a.txt broken", "rm broken")
    for stage in [workers.work, lambda: workers.land(check=CHECK), workers.work][:stages]:
        stage()
    cli.run(*command)
    workers.drain(check=CHECK)
    assert (status(project), project.files()) == ("cancelled", ["README"])


def test_the_rest_of_a_batch_lands_and_the_cancellation_can_be_undone(project, cli, before):
    finish(project, independent(3))
    outputs = []
    before(Checker, "run", lambda: outputs.append(project.run(*CANCEL, "t001", "--json")))
    land(project, check="exit 0")
    result = json.loads(outputs[0])
    assert result["cancelled"] == ["t001"]
    assert project.files() == ["README", "t000.txt", "t002.txt"]
    cli.run("tasks", "undo", result["change_id"])
    land(project)
    assert project.holds("main:t001.txt")


def test_a_landing_that_is_cancelled_while_it_sends_work_back_starts_no_agent(project, workers, before):
    workers.task("a", "touch a.txt broken", "rm broken")
    workers.work()
    before(held_change, "report", lambda: project.run(*CANCEL, "a"))
    workers.drain(check=CHECK)
    assert (status(project), len(workers.prompts("a"))) == ("cancelled", 1)


def test_cancelling_fails_once_the_target_is_moving(project, workers, cli, before):
    finish(project, {"a": {"a.txt": "text"}})
    outputs = []
    before(Destination, "advance", lambda: outputs.append(project.run(*CANCEL, "a", code=1)))
    workers.land()
    commit = project.git("rev-parse", "--short=12", "main")
    assert "too late" in outputs[0]
    assert status(project) == "landed"
    assert f"has landed as commit {commit}" in cli.run("cancel", "a", "No.", code=1)
    assert commit in cli.run(*CANCEL, "a", code=1)


def test_cancelling_after_an_interrupted_move_names_the_commit(project, workers, cli, before):
    def crash():
        raise GitKilled("killed")

    finish(project, {"a": {"a.txt": "text"}})
    before(Destination, "forget", crash)
    workers.land()
    assert project.git("rev-parse", "--short=12", "main") in cli.run(*CANCEL, "a", code=1)


def test_the_finished_work_of_subtasks_is_withdrawn(project, workers, cli):
    workers.task("a", "touch a.txt")
    lease = project.store.claim(QUEUE, "agent")
    (child,) = project.store.split("a", lease.fencing_token, [{"brief": {}}])
    workers.scripts(child, "touch part.txt")
    workers.work()
    assert "1 cancelled" in cli.run(*CANCEL, "a")
    workers.drain()
    assert (status(project, child), project.files()) == ("cancelled", ["README"])


def test_a_filter_finds_changes_that_wait_to_land(project, workers, cli):
    finish(project, independent(2))
    assert "2 cancelled" in cli.run(*CANCEL, "--queue", QUEUE)
