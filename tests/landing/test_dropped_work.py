"""Landed work that the user removes from the target branch does not return with a dependent task."""

from __future__ import annotations

from pathlib import Path

import pytest

from tessera.repository.git.repository import Repository
from tests.landing.dropped_commits import drop
from tests.support.team.landings import finish_on_top
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.costly


def reword(project: Project) -> None:
    project.git("commit", "--quiet", "--amend", "--only", "-m", "My own words")


@pytest.mark.parametrize("how", ["dropped", "merged and dropped", "reworded and deleted", "force-pushed"])
def test_a_dependent_starts_from_the_target_as_it_is(
    project: Project, workers: Workers, origin: Path, how: str
) -> None:
    landing = {"strategy": "merge" if "merged" in how else "squash"}
    landing |= {"push": "origin"} if how == "force-pushed" else {}
    workers.task("a", "touch a.txt")
    workers.drain(**landing)
    if how == "reworded and deleted":
        reword(project)
        project.git("rm", "--quiet", "a.txt")
        project.git("commit", "--quiet", "-m", "Delete a.txt", "--", "a.txt")
    else:
        drop(project, "a.txt")
    project.git("push", "--quiet", "--force", "origin", "main")

    workers.task("b", "test ! -e a.txt; touch b.txt", depends_on=["a"])
    workers.drain(**landing)
    assert project.files() == ["README", "b.txt"]
    assert "Do not restore" in workers.prompts("b")[0]


@pytest.mark.parametrize("change", ["dropped", "reworded"])
def test_a_dependent_that_already_has_the_work_lands_without_it(
    project: Project, workers: Workers, change: str
) -> None:
    workers.task("a", "touch a.txt")
    workers.drain(strategy="squash")
    finish_on_top(project, "b", "a", {"b.txt": "text"})
    if change == "reworded":
        reword(project)
    else:
        drop(project, "a.txt")
    workers.land(strategy="squash")
    assert project.holds("main:b.txt")
    assert project.holds("main:a.txt") == (change != "dropped")


def test_work_that_lands_while_a_dependent_starts_is_not_dropped(
    project: Project, workers: Workers, monkeypatch: pytest.MonkeyPatch
) -> None:
    stale = [project.git("rev-parse", "main")]
    starting_point = Repository.starting_point
    workers.task("a", "touch a.txt")
    workers.drain(strategy="squash")
    monkeypatch.setattr(
        Repository, "starting_point", lambda self: stale.pop() if stale else starting_point(self)
    )
    workers.task("b", "cp a.txt b.txt", depends_on=["a"])
    workers.drain(strategy="squash")
    assert project.files() == ["README", "a.txt", "b.txt"]


def test_work_that_landed_in_another_branch_is_not_dropped(project: Project, workers: Workers) -> None:
    workers.task("a", "touch a.txt")
    workers.work()
    workers.land(into="other")
    workers.task("b", "cp a.txt b.txt", depends_on=["a"])
    workers.drain()
    assert project.files() == ["README", "a.txt", "b.txt"]


def test_work_that_landed_in_a_deleted_branch_is_dropped(project: Project, workers: Workers) -> None:
    workers.task("a", "touch a.txt")
    workers.work()
    workers.land(into="trial")
    project.git("branch", "--quiet", "-D", "trial")
    workers.task("b", "test ! -e a.txt; touch b.txt", depends_on=["a"])
    workers.drain()
    assert project.files() == ["README", "b.txt"]
