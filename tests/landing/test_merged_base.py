"""An agent merges `main` into the target `feature`. The base stays a parent, and stays others' work."""

from __future__ import annotations

import json
import sys

import pytest

from tessera.changes.git_history import presence
from tessera.changes.git_history.presence import Presence, Wanted
from tessera.changes.git_history.reader import Reader
from tests.support.large_change import numbered_lines
from tests.support.team.landings import predicates, submitted
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers

pytestmark = pytest.mark.costly

COMMIT = "git add --all; git commit --no-verify -qm"
MERGE = f"git merge main || echo resolved > shared; {COMMIT} Merge"
TEST = "import unittest\n\n\nclass Case(unittest.TestCase):\n    def test_one(self):\n        assert 1\n"


@pytest.fixture(autouse=True)
def diverged(project: Project) -> None:
    """Both branches have edited `shared`, and `main` has also removed a test and added a file."""
    project.commit("shared", "old")
    project.commit("test_old.py", TEST)
    project.git("branch", "feature")
    project.git("rm", "--quiet", "test_old.py")
    project.git("commit", "--quiet", "--message=Remove a test", "--", "test_old.py")
    project.commit("shared", "of main")
    project.commit("others", "a colleague's work")
    project.git("switch", "--quiet", "feature")
    project.commit("shared", "of feature")


def parents(project: Project) -> list[str]:
    return project.git("log", "-1", "--format=%P", "feature").split()


def presence_of(project: Project, commit: str) -> Presence:
    wanted = Wanted(commit)
    return presence.find(Reader(project.path / ".git"), project.git("rev-parse", "feature"), [wanted])[
        wanted
    ].presence


@pytest.mark.parametrize("strategy", ["squash", "rebase"])
def test_the_base_stays_a_parent_and_the_agents_commits_do_not(
    project: Project, workers: Workers, strategy: str
) -> None:
    project.git("switch", "--quiet", "--create", "side")
    project.commit("side", "not on the base")
    project.git("switch", "--quiet", "feature")
    expected = project.git("rev-parse", "feature", "main").split()
    workers.task("a", f"echo 1 > own; {COMMIT} First; git merge side; {MERGE}; echo 2 > own")
    workers.work({"strategy": strategy})
    project.git("branch", "users-look", submitted(project, "a")["commit"])

    workers.land(strategy=strategy)

    assert parents(project) == expected
    assert project.git("diff", "--name-only", "main...feature").split() == ["own", "shared", "side"]
    assert [each.get("commits", []) for each in predicates(project, "feature")] == [[]]


def test_the_base_is_the_branch_from_which_the_user_created_the_target(
    project: Project, workers: Workers
) -> None:
    """The merge is a fast-forward for the agent, and the base moves on before it lands."""
    project.git("switch", "--quiet", "--create", "child")
    project.git("switch", "--quiet", "feature")
    project.commit("later", "on the base")
    project.git("switch", "--quiet", "child")
    expected = project.git("rev-parse", "child", "feature").split()
    workers.task("a", "git merge feature")
    workers.work({"strategy": "squash"})
    project.git("switch", "--quiet", "feature")
    project.commit("latest", "not merged")
    project.git("switch", "--quiet", "child")

    workers.land(strategy="squash")

    assert project.git("log", "-1", "--format=%P", "child").split() == expected


def test_a_commit_that_the_user_has_dropped_from_the_target_is_no_parent(
    project: Project, workers: Workers
) -> None:
    project.git("update-ref", "refs/remotes/origin/feature", "feature")
    workers.task("a", "echo 1 > own")
    workers.work({"strategy": "squash"})
    project.git("commit", "--quiet", "--amend", "--message=Reworded")

    workers.land(strategy="squash")

    assert len(parents(project)) == 1
    assert "own" in project.files("feature")


def test_a_review_shows_the_resolution_in_every_round(project, workers, cli, tmp_path):
    (source := tmp_path / "long.py").write_text(numbered_lines("long", 3_001))
    workers.sections["review"] = {"person": True}
    expected = project.git("rev-parse", "feature", "main").split()
    workers.task("a", f"{MERGE}; cp {source} long.py", "echo 2 > second")
    workers.drain(strategy="squash")

    shown = cli.run("review", "show", "a")
    assert all(part in shown for part in ("2 files", "-of main", "-of feature", "+resolved", "+end_of_long"))
    assert "colleague" not in shown

    cli.run("review", "request-changes", "a", "--message", "More")
    workers.drain(strategy="squash")
    assert "colleague" not in cli.run("review", "show", "a")
    commit = json.loads(cli.run("review", "show", "a", "--json"))["commit"]
    cli.run("review", "approve", "a", "--commit", commit)
    workers.drain(strategy="squash")
    assert (parents(project), "second" in project.files("feature")) == (expected, True)


def test_later_work_reverts_and_resets_treat_it_as_one_change(project: Project, workers: Workers) -> None:
    workers.task("a", MERGE)
    workers.task("b", "echo 1 > later", depends_on=["a"])
    workers.drain(strategy="squash")
    (landed,) = parents(project)
    assert project.git("diff", "--name-only", landed, "feature") == "later"
    assert presence_of(project, landed) is Presence.PRESENT

    project.git("reset", "--quiet", "--hard")  # a revert needs a clean index
    project.git("revert", "--no-edit", "--mainline=1", landed)
    assert presence_of(project, landed) is Presence.REVERTED

    project.git("reset", "--quiet", "--hard", f"{landed}^")
    project.git("merge", "--quiet", "--no-edit", "--strategy-option=ours", "main")
    assert presence_of(project, landed) is not Presence.PRESENT


@pytest.mark.parametrize(("remote", "parent_count"), [("origin", 2), ("contributor", 1)])
def test_a_fork_is_no_base(project: Project, workers: Workers, remote: str, parent_count: int) -> None:
    commit = project.git("commit-tree", "-p", "feature", "-m", "Remote", "main^{tree}")
    project.git("update-ref", f"refs/remotes/{remote}/main", commit)
    workers.task("a", f"git merge --no-ff --no-edit {remote}/main")

    workers.drain(strategy="squash")

    assert "others" in project.files("feature")
    assert len(parents(project)) == parent_count


def test_the_gates_judge_only_the_changes_own_work(project: Project, workers: Workers) -> None:
    """The base has removed a test. The agent removes another in its merge, and restores it when asked."""
    project.commit("test_own.py", TEST.replace("one", "two"))
    project.commit("test_stays.py", TEST.replace("one", "three"))
    workers.task("a", f"{MERGE}; rm test_own.py", "git checkout feature -- test_own.py")

    log = workers.drain(strategy="squash", gates=True, check=f"{sys.executable} -B -m unittest discover")

    complaint = workers.prompts("a")[1].partition("The gates held back")[2]
    assert ("test_own.py" in complaint, "test_old.py" in complaint, "worth reading" in log) == (
        True,
        False,
        False,
    )
    assert parents(project)[1:] == [project.git("rev-parse", "main")]


def test_a_merge_that_changes_no_file_lands(project: Project, workers: Workers) -> None:
    """The base also has a file that an agent could not add."""
    project.git("switch", "--quiet", "main")
    project.commit("large", "x" * 2_000)
    project.git("switch", "--quiet", "feature")
    workers.task("a", "git merge --strategy=ours main")

    workers.drain(strategy="squash", gates=True, max_file_mb=0.001)

    assert parents(project)[1:] == [project.git("rev-parse", "main")]
