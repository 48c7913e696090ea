"""A team follows a remote that other people push to, rewrite, protect or take offline."""

from __future__ import annotations

import re
from pathlib import Path

import msgspec
import pytest

from tessera.repository import blockers
from tests.support.team.landings import (
    QUEUE,
    RecordedCheck,
    SharedRemote,
    files,
    finish,
    land,
    lander,
    outcome,
    problem,
    submitted,
)
from tests.support.team.project import Project
from tests.system.agents.waiting import until

BRANCH = {"a": {"a.txt": "agent"}}


@pytest.fixture
def remote(project: Project, tmp_path: Path) -> SharedRemote:
    """The project's `origin`, which has the same commits as the project."""
    return SharedRemote(project, tmp_path)


@pytest.mark.costly
def test_tasks_start_from_a_colleagues_push(project: Project, remote: SharedRemote) -> None:
    """Afterwards the checkout equals the remote, which has no refs left over."""
    project.write_config({"command": "ls > $TESSERA_TASK_ID.txt"}, landing={"push": "origin"})
    remote.push("theirs.txt")
    project.task("a")
    project.task("b")

    project.run("up", "--drain")

    assert remote.files() == {"theirs.txt", "a.txt", "b.txt"}
    assert "theirs.txt" in remote.git("show", "main:a.txt")
    assert project.status() == ["?? swarm.toml"]
    assert project.git("rev-parse", "main", "origin/main").split() == [remote.head()] * 2
    assert remote.git("for-each-ref", "--format=%(refname)") == "refs/heads/main"


@pytest.mark.costly
def test_a_push_during_the_check_causes_a_rebuild(
    project: Project, remote: SharedRemote, tmp_path: Path
) -> None:
    start = remote.head()
    check = RecordedCheck(tmp_path, f"test -e theirs.txt || {remote.push_command('theirs.txt')}")
    finish(project, BRANCH)

    land(project, push="origin", check=check.command, strategy="squash")

    assert check.runs == 2
    assert remote.files() == {"a.txt", "theirs.txt"}
    assert outcome(project, "a")["landed"] == remote.head() == project.git("rev-parse", "main")
    check.assert_only_passed_trees(project, *remote.options, since=start)
    check.assert_only_passed_trees(project, since=start)


@pytest.mark.costly
def test_local_commits_are_checked_and_pushed_with_the_landing(
    project: Project, remote: SharedRemote
) -> None:
    project.commit("mine.txt", "mine")
    finish(project, BRANCH)

    land(project, push="origin", check="test -e mine.txt")

    assert remote.files() == {"a.txt", "mine.txt"}
    assert project.git("rev-parse", "main") == remote.head()


def test_a_diverged_local_branch_keeps_its_commits(project: Project, remote: SharedRemote) -> None:
    project.commit("mine.txt", "mine")
    mine = project.git("rev-parse", "main")
    finish(project, BRANCH)
    remote.push("theirs.txt")

    land(project, push="origin")

    assert remote.files() == files(project) == {"a.txt", "mine.txt", "theirs.txt"}
    assert project.git("merge-base", mine, "main") == mine


@pytest.mark.costly
def test_a_local_commit_that_conflicts_with_the_remote(project: Project, remote: SharedRemote) -> None:
    finish(project, BRANCH)
    project.commit("both.txt", "mine")
    mine = project.git("rev-parse", "main")
    theirs = remote.push("both.txt")

    land(project, push="origin")

    assert "git pull" in problem(project, "a")
    assert (project.git("rev-parse", "main"), remote.head()) == (mine, theirs)

    project.git("pull", "--quiet", "--rebase", "--autostash", "--strategy-option=theirs")
    land(project, push="origin")
    assert remote.files() == {"a.txt", "both.txt"}


@pytest.mark.costly
def test_uncommitted_changes_do_not_delay_the_push(project: Project, remote: SharedRemote) -> None:
    start = remote.head()
    finish(project, {"a": {"README": "agent"}})
    (project.path / "README").write_text("mine")

    assert "README" in land(project, push="origin")

    assert remote.git("show", "main:README") == "agent"
    assert (project.git("rev-parse", "main"), (project.path / "README").read_text()) == (start, "mine")

    project.git("checkout", "--quiet", "README")
    finish(project, {"b": {"b.txt": "agent"}})
    land(project, push="origin")
    assert project.git("rev-parse", "main") == remote.head()


@pytest.mark.costly
def test_a_target_that_is_not_checked_out(project: Project, remote: SharedRemote) -> None:
    finish(project, BRANCH)
    project.git("switch", "--quiet", "--create", "feature")
    remote.push("theirs.txt")

    land(project, push="origin")

    assert remote.files() == files(project) == {"a.txt", "theirs.txt"}
    assert project.status() == []
    assert not (project.path / "a.txt").exists()


@pytest.mark.costly
@pytest.mark.parametrize(("push", "fetched"), [("origin", True), ("../remote.git", False)])
def test_a_commit_that_the_remote_dropped_does_not_return(
    project: Project, remote: SharedRemote, push: str, fetched: bool
) -> None:
    """The local branch got the commit from a landing. One task started before it, and one after it."""
    start = remote.head()
    remote.push("secret.txt")
    finish(project, {"first": {"first.txt": "agent"}})
    land(project, push=push)
    finish(project, {"before": {"before.txt": "agent"}}, base=start)
    finish(project, {"after": {"after.txt": "agent"}})
    remote.git("update-ref", "refs/heads/main", start)
    if fetched:
        project.git("fetch", "--quiet")

    messages = land(project, push=push)

    assert remote.files() == {"before.txt", "after.txt"}
    assert "secret.txt" in files(project)

    project.git(*re.findall("run: git (rebase .*)", messages)[0].split(), "--autostash")
    assert project.git("rev-parse", "main") == remote.head()


@pytest.mark.costly
def test_a_commit_that_is_dropped_during_the_check_does_not_return(
    project: Project, remote: SharedRemote
) -> None:
    start = remote.head()
    finish(project, BRANCH)
    remote.push("secret.txt")

    land(project, push="origin", check=f"git -C {remote.path} update-ref refs/heads/main {start}")

    assert remote.files() == files(project) == {"a.txt"}


@pytest.mark.costly
def test_a_push_that_is_killed_after_it_succeeded(project: Project, remote: SharedRemote) -> None:
    """The next attempt finds the squashed commit, and updates the local branch."""
    project.write(".git/hooks/pre-push", f"#!/bin/sh\necho $PPID > {remote.path}/pusher", executable=True)
    remote.hook("post-receive", "rm $0; kill -9 $(cat pusher)")
    finish(project, BRANCH)

    land(project, push="origin", strategy="squash")

    assert project.store.task("a").attempts == 3  # the first was the agent's
    assert remote.git("log", "--format=%s").splitlines() == ["Do a", "Change README"]
    assert outcome(project, "a")["landed"] == remote.head() == project.git("rev-parse", "main")


@pytest.mark.costly
def test_force_replaces_only_commits_that_the_user_rewrote(project: Project, remote: SharedRemote) -> None:
    project.commit("draft.txt", "mine")
    project.git("push", "--quiet")
    project.git("rm", "--quiet", "draft.txt")
    project.git("reset", "--quiet", "--soft", "HEAD~")
    project.commit("final.txt", "mine")
    finish(project, BRANCH)
    land(project, push="origin", force=True)
    assert remote.files() == {"a.txt", "final.txt"}

    remote.push("theirs.txt")
    project.git("fetch", "--quiet")
    finish(project, {"b": {"b.txt": "agent"}})
    land(project, push="origin", force=True)
    assert remote.files() == {"a.txt", "b.txt", "final.txt", "theirs.txt"}


@pytest.mark.costly
def test_an_unreachable_remote_blocks_until_it_returns(project: Project, remote: SharedRemote) -> None:
    """First the fetch fails, and then only the push."""
    start = remote.head()
    finish(project, BRANCH)
    away = remote.path.rename(remote.path.with_name("away"))
    land(project, push="origin")
    assert "does not appear to be a git repository" in problem(project, "a")

    away.rename(remote.path)
    project.git("config", "remote.origin.pushurl", str(away))
    land(project, push="origin")
    assert problem(project, "a")
    assert project.git("rev-parse", "main") == start

    project.git("config", "--unset", "remote.origin.pushurl")
    land(project, push="origin")
    assert outcome(project, "a")["landed"] == remote.head()
    assert blockers.open_questions(project.store, QUEUE) == []


@pytest.mark.costly
def test_a_protected_branch(project: Project, remote: SharedRemote, tmp_path: Path) -> None:
    """The user sees the remote's reason. Retries do not repeat the check, and the advice works."""
    start = remote.head()
    check = RecordedCheck(tmp_path)
    reason = "Changes to main need a pull request with two approvals. " * 5
    remote.hook("update", f"test $1 != refs/heads/main || {{ echo '{reason}'; exit 1; }}")
    project.store.define_queue(QUEUE, max_attempts=2, backoff_base_seconds=0)
    finish(project, BRANCH)

    land(project, push="origin", check=check.command)

    error = project.outputs("a")[0]
    assert reason.strip() in error
    assert project.git("rev-parse", "main") == remote.head() == start
    assert project.holds("tessera/a/1")
    assert check.runs == 1

    (branch,) = re.findall(r'into = "(.*?)"', error)
    (command,) = re.findall(r"`tessera (.*?)`", error)
    project.run(*command.split(), "--yes")
    land(project, push="origin", into=branch)
    assert remote.git("show", f"{branch}:a.txt") == "agent"


@pytest.mark.costly
def test_a_branch_that_the_remote_rejects_does_not_take_its_batch_along(
    project: Project, remote: SharedRemote
) -> None:
    remote.hook("update", "! git cat-file -e $3:secret.txt")
    project.store.define_queue(QUEUE, backoff_base_seconds=0)
    finish(project, {"leak": {"secret.txt": "agent"}, **BRANCH})

    land(project, push="origin", check="exit 0")

    assert remote.files() == {"a.txt"}
    assert project.store.task("leak").state == "dead"
    assert outcome(project, "a")["landed"] == remote.head()


@pytest.mark.costly
def test_unchecked_work_is_published_only_while_another_clone_needs_it(
    project, cli, remote, tmp_path, monkeypatch
):
    def published():
        return remote.git("for-each-ref", "--format=%(refname)", "refs/tessera").split()

    project.write_config({"command": "touch $TESSERA_TASK_ID"}, landing={"push": "origin", "check": "false"})
    remote.hook("update", f"echo $1 >> {tmp_path}/pushed")
    project.task("a")
    monkeypatch.setattr("tessera.team.supervisor.idle.BLOCKED_SECONDS", 0)
    cli.run("up", "--drain", code=1)
    assert not (tmp_path / "pushed").exists()

    project.task("b")
    project.store.claim("fixes", "claude-1@elsewhere:/project")
    with lander(project, push="origin", check="false"):
        assert until(published, "the push") == [f"refs/tessera/finished/{submitted(project, 'a')['commit']}"]

    project.store.cancel("a", "Not wanted.")
    with lander(project, push="origin", check="false"):
        until(lambda: not published(), "the ref to be deleted")


@pytest.mark.costly
def test_an_empty_remote_gets_the_branch(project: Project, remote: SharedRemote) -> None:
    remote.git("update-ref", "-d", "refs/heads/main")
    finish(project, BRANCH)

    land(project, push="origin")

    assert remote.head() == project.git("rev-parse", "main") == outcome(project, "a")["landed"]


@pytest.mark.costly
def test_a_token_in_the_url_is_never_shown(project: Project, remote: SharedRemote, closed_port: int) -> None:
    """First the remote is unreachable, then it rejects the push, and then it accepts."""
    url = f"http://s3cret@127.0.0.1:{closed_port}/project.git?token=s3cret"
    project.store.define_queue(QUEUE, backoff_base_seconds=0)
    finish(project, BRANCH)
    shown = land(project, push=url)
    assert "127.0.0.1" in problem(project, "a")

    project.git("config", f"url.{remote.path}.insteadOf", url)
    remote.hook("update", f"echo 'Denied for {url}'; rm $0; exit 1")
    shown += land(project, push=url)

    rejection, landed = project.outputs("a")
    assert "Denied" in rejection
    assert landed["landed"] == remote.head()
    stored = [project.store.questions(), project.store.results("a"), project.store.events()]
    assert "s3cret" not in shown + msgspec.json.encode(stored).decode() + remote.git("log")
