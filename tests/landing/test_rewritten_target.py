"""A task lands its own change, whatever the user has done to the commits from which it started."""

from __future__ import annotations

import pytest

from tests.landing.dropped_commits import drop
from tests.support.long_runs import cases
from tests.support.team.landings import SharedRemote

pytestmark = pytest.mark.costly


def amend_away(project, name):
    project.git("rm", "--quiet", name)
    project.git("commit", "--quiet", "--amend", "--allow-empty", "-m", "Amended", "--", name)


def has_ever_had(project, name):
    return bool(project.git("log", "--full-history", "--oneline", "main", "--", name))


@pytest.mark.parametrize(
    ("strategy", "remove"),
    [("squash", amend_away), ("merge", drop), ("rebase", amend_away), (None, amend_away)],
)
def test_a_removed_file_stays_out_of_the_history(project, workers, strategy, remove):
    project.commit("staff.csv", "private")
    workers.task("a", "touch a.txt")
    workers.work()
    project.git("branch", "backup")
    remove(project, "staff.csv")

    assert "landed: Do a (1 file)" in workers.land(strategy=strategy)

    assert project.files() == ["README", "a.txt"]
    assert not has_ever_had(project, "staff.csv")
    assert project.branches() == ["backup", "main"]


@cases("push", None, "origin", always=2)
def test_a_pull_with_rebase_causes_no_question(project, workers, tmp_path, push):
    remote = SharedRemote(project, tmp_path)
    project.commit("mine", "one")
    workers.task("a", "echo two > mine")
    workers.work({"push": push})
    remote.push("theirs")
    project.git("pull", "--quiet", "--rebase", "--autostash")

    workers.land(strategy="merge", push=push)

    log = project.git("log", "--format=%s", "user-topic..main").splitlines()
    assert log == ["Do a", "Change mine", "Colleague adds theirs"]
    assert project.git("show", "main:mine") == "two"


def test_a_colleagues_force_push_counts_although_the_local_branch_is_stale(project, workers, tmp_path):
    project.commit("staff.csv", "private")
    remote = SharedRemote(project, tmp_path)
    workers.task("a", "touch a.txt")
    workers.work({"push": "origin"})
    remote.git("update-ref", "refs/heads/main", "main~")

    workers.land(push="origin")

    assert remote.files() == {"a.txt"}


@pytest.mark.parametrize("remove", [amend_away, drop])
def test_a_repair_neither_sees_a_removed_file_nor_is_blamed_for_it(project, workers, remove):
    project.commit("large", "x" * 20_000)
    workers.task("a", "touch a.txt broken", "test ! -e large; rm broken")
    workers.work()
    remove(project, "large")

    workers.drain(strategy="merge", check="test ! -e broken", max_file_mb=0.01)

    assert workers.errors("a") == []
    assert project.files() == ["README", "a.txt"]
    assert not has_ever_had(project, "large")
    assert project.branches() == ["main"]


@cases("strategy", "squash", "merge", always=2)
def test_a_repair_does_not_undo_a_commit_that_the_user_has_restored(project, workers, strategy):
    project.commit("mine", "text")
    restored = project.git("rev-parse", "main")
    workers.task("a", "touch a.txt broken", "rm broken")
    workers.work()
    drop(project, "mine")
    workers.land(check="test ! -e broken")
    workers.work({"strategy": strategy})
    project.git("merge", "--quiet", "--ff-only", restored)

    workers.land(strategy=strategy)

    assert project.files() == ["README", "a.txt", "mine"]


def test_an_edit_of_a_removed_file_is_a_conflict(project, workers):
    project.commit("staff.csv", "private")
    workers.task("a", "echo more >> staff.csv; touch a.txt", "git rm -q staff.csv")
    workers.work()
    amend_away(project, "staff.csv")

    assert "Conflicts in staff.csv" in workers.drain(strategy="squash")

    assert project.files() == ["README", "a.txt"]


def test_a_repair_keeps_an_unpushed_commit_that_the_next_landing_pushes(project, workers, tmp_path):
    remote = SharedRemote(project, tmp_path)
    project.commit("mine", "one")
    workers.task("a", "touch a.txt broken", "test -e mine; rm broken")
    workers.work({"push": "origin"})
    remote.push("theirs")

    workers.drain(push="origin", check="test ! -e broken")

    assert remote.files() == {"a.txt", "mine", "theirs"}


def test_only_the_agents_own_edit_of_the_sandbox_settings_needs_approval(project, workers):
    project.commit(".worktreeinclude", "old")
    project.commit(".worktreeinclude", "new")
    workers.task("a", "touch a.txt")
    workers.task("b", "echo old > .worktreeinclude")
    workers.work()
    project.git("commit", "--quiet", "--amend", "--only", "-m", "Reworded")
    workers.sandbox = {}

    assert "what the sandbox allows: .worktreeinclude" in workers.land()

    assert [project.store.task(name).state for name in "ab"] == ["done", "waiting"]


def test_a_refusal_outlasts_the_reason_for_the_question(project, workers):
    project.git("switch", "--quiet", "--create", "feature")
    project.commit("unfinished", "Not for main.")
    workers.task("a", "touch a.txt")
    workers.work()
    project.git("switch", "--quiet", "main")
    workers.land()
    project.store.resume("a", "refuse")
    project.git("branch", "--quiet", "-D", "feature")

    assert "will not land" in workers.land()
