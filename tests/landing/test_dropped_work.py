"""Landed work that the user removes from the target branch does not return with a dependent task."""

from __future__ import annotations

from pathlib import Path

import pytest

from tessera.landing.lifecycle import tasks
from tessera.repository.git.repository import Repository
from tests.landing.dropped_commits import drop
from tests.support.team.project import Project
from tests.support.team.shell_swarm import QUEUES, Swarm

pytestmark = pytest.mark.costly


def reword(project: Project) -> None:
    project.git("commit", "--quiet", "--amend", "--only", "-m", "My own words")


@pytest.mark.parametrize("how", ["dropped", "merged and dropped", "reworded and deleted", "force-pushed"])
def test_a_dependent_starts_from_the_target_as_it_is(
    project: Project, swarm: Swarm, origin: Path, how: str
) -> None:
    landing = {"strategy": "merge" if "merged" in how else "squash"}
    landing |= {"push": "origin"} if how == "force-pushed" else {}
    swarm.task("a", "touch a.txt")
    swarm.drain(**landing)
    if how == "reworded and deleted":
        reword(project)
        project.git("rm", "--quiet", "a.txt")
        project.git("commit", "--quiet", "-m", "Delete a.txt", "--", "a.txt")
    else:
        drop(project, "a.txt")
    project.git("push", "--quiet", "--force", "origin", "main")

    swarm.task("b", "test ! -e a.txt; touch b.txt", depends_on=["a"])
    swarm.drain(**landing)
    assert project.files() == ["README", "b.txt"]
    assert "Do not restore" in swarm.prompts("b")[0]


@pytest.mark.parametrize("change", ["dropped", "dropped and expired", "reworded"])
def test_a_dependent_that_already_has_the_work_lands_without_it(
    project: Project, swarm: Swarm, change: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A person decides only if retention has removed the record of whether that work landed."""
    store = project.store
    swarm.task("a", "touch a.txt")
    swarm.task("b", "touch b.txt", depends_on=["a"])
    swarm.work()
    first, second = (store.claim(QUEUES[1], "worker") for _ in "ab")
    store.release("land:a", first.fencing_token)
    swarm.land(strategy="squash")
    store.release("land:b", second.fencing_token)
    if "expired" in change:
        monkeypatch.setattr(tasks, "stored_output", lambda *_: None)
    if change == "reworded":
        reword(project)
    else:
        drop(project, "a.txt")
    if "expired" in change:
        assert "It includes work that is no longer in main: tessera/a/1" in swarm.land(strategy="squash")
        assert project.files() == ["README"]
        store.resume("land:b", "allow")
    swarm.land(strategy="squash")
    assert project.holds("main:b.txt")
    assert project.holds("main:a.txt") == (change != "dropped")


def test_work_that_lands_while_a_dependent_starts_is_not_dropped(
    project: Project, swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    stale = [project.git("rev-parse", "main")]
    starting_point = Repository.starting_point
    swarm.task("a", "touch a.txt")
    swarm.drain(strategy="squash")
    monkeypatch.setattr(
        Repository, "starting_point", lambda self: stale.pop() if stale else starting_point(self)
    )
    swarm.task("b", "cp a.txt b.txt", depends_on=["a"])
    swarm.drain(strategy="squash")
    assert project.files() == ["README", "a.txt", "b.txt"]


def test_work_that_landed_in_another_branch_is_not_dropped(project: Project, swarm: Swarm) -> None:
    swarm.task("a", "touch a.txt")
    swarm.work()
    swarm.land(into="other")
    swarm.task("b", "cp a.txt b.txt", depends_on=["a"])
    swarm.drain()
    assert project.files() == ["README", "a.txt", "b.txt"]


def test_work_that_landed_in_a_deleted_branch_is_dropped(project: Project, swarm: Swarm) -> None:
    swarm.task("a", "touch a.txt")
    swarm.work()
    swarm.land(into="trial")
    project.git("branch", "--quiet", "-D", "trial")
    swarm.task("b", "test ! -e a.txt; touch b.txt", depends_on=["a"])
    swarm.drain()
    assert project.files() == ["README", "b.txt"]
