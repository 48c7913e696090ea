"""`tessera land`: one branch after another, each checked on the merged state."""

from __future__ import annotations

import subprocess
import venv
from pathlib import Path

import pytest

from tessera.swarm.git import target_branch
from tessera.swarm.git.repository import GitFailed, Repository
from tessera.swarm.git.target_branch import TargetBranch
from tessera.swarm.landing import handler as landing
from tests.swarm.project import AGENT, Project
from tests.system.agents.waiting import until

WORK = ("work", "fixes", "--worker", "w", "--agent", AGENT, "--poll", "0.05", "--land")
PLAIN = ("work", "fixes", "--worker", "w", "--land", "--once", "--worktree", "--")
LAND = ("land", "fixes", "--worker", "l", "--into", "main", "--once")


def test_branches_land(project: Project) -> None:
    """What conflicts or does not pass comes back as a task, whose agent begins with the work and mends it.
    The user's own changes are left alone, and a branch that touches them waits.
    """
    project.git("config", "merge.autoStash", "true")
    project.task("first", "write a.txt first")
    project.task("second", "write a.txt second", alone=["path:a.txt"])
    project.task("breaks", "break broken")
    project.task("readme", "write README landed")
    project.run(*WORK, "--drain")
    project.store.define_queue("fixes", paused=True)  # so that what comes back is seen
    (project.path / "README").write_text("My own words.\n")

    with project.start("land", "fixes", "--worker", "l", "--check", "test ! -e broken") as lander:
        landed = {
            name: until(lambda name=name: project.outputs(f"land:{name}"), f"{name} to land")[0]
            for name in ("first", "second", "breaks")
        }
        assert project.git("show", "main:a.txt") == "first"
        assert (
            project.git("rev-parse", f"{landed['first']['landed']}^2")
            == project.outputs("first")[0]["commit"]
        )
        assert landed["second"]["sent_back_as"] == "again1:second"
        assert "Conflicts in a.txt" in landed["second"]["why"]
        assert "Do first" in landed["second"]["why"]  # why the other side has changed it
        assert "Do second" in landed["second"]["why"]
        assert "`test ! -e broken` fails on the merged state" in landed["breaks"]["why"]
        assert (project.path / "README").read_text() == "My own words.\n"
        until(lambda: project.store.task("land:readme").not_before, "the last one to wait")
        assert project.git("stash", "list") == ""
        project.git("checkout", "--quiet", "README")
        project.run("tasks", "edit", "land:readme", "--delay", "0")

        project.store.define_queue("fixes", paused=False)
        project.run(*WORK, "--drain")
        again = [f"land:again1:{name}" for name in ("second", "breaks")]
        until(lambda: all(project.outputs(name) for name in [*again, "land:readme"]), "all to land")
        came_back = project.store.task("land:again1:second").brief
        assert came_back["alone"] == ["path:a.txt"]  # what it had the first time
        lander.terminate()
        said = lander.communicate(timeout=60)[1]
        assert lander.returncode == 0
    assert "tessera/second/1 has not landed: Conflicts in a.txt. It goes back as again1:second" in said
    assert "main is unchanged, and no merge is left to resolve" in said
    assert project.git("show", "main:a.txt") == "second"
    assert (project.path / "README").read_text() == "landed\n"
    assert project.git("ls-tree", "--name-only", "main") == "README\na.txt"
    assert project.git("status", "--porcelain") == ""
    assert project.git("branch", "--format=%(refname:short)") == "main"  # the others have landed


def test_pushes(project: Project, tmp_path: Path) -> None:
    """Nothing is pushed unless a remote is named, and nothing there is overwritten without `--force`."""
    remote = str(tmp_path / "remote")
    project.git("init", "--quiet", "--bare", remote)
    project.git("remote", "add", "origin", remote)
    project.commit("theirs", "Only in the remote.")
    project.git("push", "--quiet", "origin", "main")
    theirs = project.git("rev-parse", "main")
    project.git("reset", "--quiet", "--hard", "HEAD~")
    project.store.define_queue("fixes.landing", backoff_base_seconds=0)
    for name in ("a", "b"):
        project.task(name, f"write {name}.txt one")
    project.run(*WORK, "--drain")
    land = ("land", "fixes", "--worker", "l", "--once")

    project.run(*land)
    assert "has landed in main, but origin has not taken it" in project.run(*land, "--push", "origin")
    assert project.git("-C", remote, "rev-parse", "main") == theirs

    project.run(*land, "--push", "origin", "--force")
    assert project.git("-C", remote, "rev-parse", "main") == project.outputs("land:b")[-1]["landed"]
    assert len(project.git("log", "--merges", "--oneline").splitlines()) == 2

    colleagues = project.git("commit-tree", "-p", "main", "-m", "Fetched, never merged", "main^{tree}")
    project.git("push", "--quiet", "origin", f"{colleagues}:main")
    with pytest.raises(GitFailed, match="rejected"):
        TargetBranch(Repository(project.path), "main").push("origin", force=True)


@pytest.mark.parametrize(
    ("obstacle", "said", "mended"),
    [
        ("git rebase --root --exec false", "a rebase or a bisection of main", "git rebase --abort"),
        ("echo a.txt > .git/info/exclude; echo mine > a.txt", "it would overwrite a.txt", "rm a.txt"),
        ("mv ../check ../away", "cannot run, with the branch or without", "mv ../away ../check"),
    ],
    ids=["rebase", "ignored file", "no check"],
)
def test_what_is_in_the_way(project: Project, tmp_path: Path, obstacle: str, said: str, mended: str) -> None:
    """The branch waits and a person is told. No agent is troubled, and it lands once the way is free."""
    (tmp_path / "check").touch(0o700)
    finished(project)
    before, land = project.git("rev-parse", "main"), (*LAND, "--check", str(tmp_path / "check"))
    subprocess.run(obstacle, shell=True, cwd=project.path, env=project.env, capture_output=True, check=False)
    project.run(*land)
    (question,) = project.store.questions(open=True).questions
    assert said in question.question
    assert project.git("rev-parse", "main") == before

    subprocess.run(mended, shell=True, cwd=project.path, env=project.env, check=True)
    project.run("tasks", "edit", "land:a", "--delay", "0")
    project.run(*land)
    assert project.holds("main:a.txt")
    assert project.store.question(question.question_id).answered_at is not None


def test_a_check_that_fails_anyway(project: Project) -> None:
    """The agent has one try at it. Then a person is asked, whose answer gives it another one."""
    land = (*LAND, "--check", "cat missing")
    finished(project)
    project.run(*land)
    project.run(*PLAIN, "touch", "b.txt")
    (project.path / "b.txt").write_text("In the way, which is asked about first.")
    project.run(*land)
    (project.path / "b.txt").unlink()
    project.store.edit_tasks(["land:again1:a"], delay_seconds=0)
    project.run(*land)
    (question,) = project.store.questions(open=True).questions
    assert "fails without the branch too" in question.question
    assert "cat: missing" in question.question
    assert project.store.counts().queues["fixes"].ready == 0

    project.store.answer(question.question_id, "Try again")
    project.store.edit_tasks(["land:again1:a"], delay_seconds=0)
    project.run(*land)
    assert project.outputs("land:again1:a")[0]["sent_back_as"] == "again2:a"


@pytest.mark.parametrize("answer", ["allow", "refuse"])
def test_work_that_began_on_another_branch(project: Project, answer: str) -> None:
    """The commits of that branch would land with it, so a person is asked."""
    project.git("switch", "--quiet", "--create", "feature")
    project.commit("unfinished", "Not for main.")
    finished(project)
    project.git("switch", "--quiet", "main")
    assert "Change unfinished" in project.run(*LAND)
    project.store.resume("land:a", answer)
    project.run(*LAND)
    assert project.holds("main:unfinished") == (answer == "allow")
    assert project.holds("tessera/a/1") == (answer == "refuse")


def test_work_that_builds_on_such_work(project: Project) -> None:
    """It began from the target itself, but has merged the other branch with its dependency."""
    project.git("switch", "--quiet", "--create", "feature")
    project.commit("unfinished", "Not for main.")
    finished(project)
    project.git("switch", "--quiet", "main")
    project.store.cancel("land:a", "Not wanted.")
    project.store.enqueue(queue="fixes", kind="code", brief={}, task_id="b", depends_on=["a"])
    project.run(*PLAIN, "touch", "b.txt")
    assert "Change unfinished" in project.run(*LAND)
    assert not project.holds("main:unfinished")


def test_a_commit_that_is_taken_back_during_the_check(project: Project) -> None:
    """The landing does not bring it back."""
    finished(project)
    before = project.git("rev-parse", "main")
    project.commit("secret", "A key.")
    project.run(*LAND, "--check", f"git -C {project.path} reset --hard {before}")
    assert project.git("ls-tree", "--name-only", "main") == "README\na.txt"


def test_hooks_see_no_unchecked_work(project: Project, tmp_path: Path) -> None:
    """One of them may push or deploy."""
    for name in ("prepare-commit-msg", "post-commit", "post-merge"):
        hook = project.path / ".git" / "hooks" / name
        hook.write_text(f"#!/bin/sh\ntouch {tmp_path}/ran\n")
        hook.chmod(0o700)
    finished(project)
    assert "It goes back" in project.run(*LAND, "--check", "false")
    assert not (tmp_path / "ran").exists()


def test_a_refused_push_is_told_of_until_a_later_one_is_taken(project: Project, tmp_path: Path) -> None:
    remote = str(tmp_path / "remote")
    project.git("clone", "--quiet", "--bare", ".", remote)
    project.git("remote", "add", "--fetch", "origin", remote)
    project.git("config", "remote.origin.receivepack", "false")
    project.store.define_queue("fixes.landing", max_attempts=1)
    finished(project)
    project.run(*LAND, "--push", "origin")
    (project.path / "swarm.toml").write_text("[[agents]]\ncommand = 'true'\n[landing]\npush = 'origin'")
    assert "origin does not have all of main" in project.run("up", "--drain")
    assert project.store.failures() != []

    project.git("config", "--unset", "remote.origin.receivepack")
    project.task("b")
    project.run(*PLAIN, "touch", "b.txt")
    project.run(*LAND, "--push", "origin")
    assert project.store.failures() == []


def test_a_remote_that_is_silent(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    """The push fails in the end."""
    project.git("remote", "add", "origin", ".")
    project.git("config", "remote.origin.receivepack", "sleep 100; :")
    monkeypatch.setattr(target_branch, "PUSH_SECONDS_MAX", 0.2)
    with pytest.raises(GitFailed, match="has not ended within"):
        TargetBranch(Repository(project.path), "main").push("origin", force=False)


@pytest.mark.parametrize("folder", ["src", "."])
def test_the_check_imports_the_merged_code(project: Project, folder: str) -> None:
    """The project is installed with `pip install -e`, which names the user's checkout. The files are those
    that setuptools writes for each layout.
    """
    (project.path / folder / "calc").mkdir(parents=True)
    project.commit(f"{folder}/calc/__init__.py", "SUM = 3")
    venv.create(project.path / ".venv")
    (packages,) = project.path.glob(".venv/lib/python*/site-packages")
    if folder == "src":
        (packages / "__editable__.calc-1.pth").write_text(f"{project.path}/src\n")
    else:
        mapping = {"calc": f"{project.path}/calc"}
        (packages / "__editable___calc_1_finder.py").write_text(f"MAPPING: dict[str, str] = {mapping}\n")
    shows = f"{project.path}/.venv/bin/python -BP -c 'import calc; print(calc.SUM); exit(calc.SUM != 3)'"
    project.task("a")

    project.run(*PLAIN, "sh", "-c", f"echo SUM = 0 > {folder}/calc/__init__.py; {shows}; true")
    project.run(*LAND, "--check", shows)

    assert project.outputs("a")[0]["answer"].strip() == "0"
    assert "merged state:\n\n0\n" in project.outputs("land:a")[0]["why"]


def test_submodules(project: Project, tmp_path: Path) -> None:
    """The check has them. What an agent writes into one stays, and no commit lands that only it has."""
    add_submodule(project, tmp_path)
    finished(project)
    project.run(*LAND, "--check", "test -e lib/README")
    assert project.holds("main:a.txt")

    project.task("writes")
    project.run(*PLAIN, "touch", "lib/new.txt", "b.txt")
    assert "lib is a submodule" in project.outputs("writes")[0]
    assert (project.path / ".tessera/worktrees/writes+1/lib/new.txt").exists()
    project.store.cancel("writes", "It cannot land.")

    project.task("commits")
    commit = "git -C lib commit --allow-empty --message Mine"
    project.run(*PLAIN, "sh", "-c", f"git submodule update && touch lib/built && {commit}")
    assert "a commit of a submodule that cannot be fetched" in project.run(*LAND)


def test_the_check_without_the_branch_has_submodules(project: Project, tmp_path: Path) -> None:
    """A branch removes the one that the check needs. That is its agent's to mend, and no person is asked."""
    add_submodule(project, tmp_path)
    project.task("a")
    project.run(*PLAIN, "git", "rm", "lib")
    assert "It goes back as again1:a" in project.run(*LAND, "--check", "test -e lib/README || exit 127")
    assert project.store.questions().questions == []


def test_files_that_git_ignores(project: Project) -> None:
    """A person is told if a task has written nothing else, or if the check may be among them."""
    project.commit(".gitignore", "tool")
    project.task("ignored")
    assert "only files that git ignores, such as tool" in project.run(*PLAIN, "touch", "tool")
    finished(project)
    assert "without the files that git ignores" in project.run(*LAND, "--check", "./tool")


def finished(project: Project) -> None:
    """A task `a` whose branch waits to land."""
    project.task("a")
    project.run(*PLAIN, "touch", "a.txt")


def add_submodule(project: Project, folder: Path) -> None:
    """Commit a submodule `lib`, which has a README."""
    project.env |= {
        "GIT_CONFIG_COUNT": "1",
        "GIT_CONFIG_KEY_0": "protocol.file.allow",
        "GIT_CONFIG_VALUE_0": "always",
    }
    project.git("clone", "--quiet", ".", str(folder / "lib"))
    project.git("submodule", "add", str(folder / "lib"), "lib")
    project.git("commit", "--message", "Add lib")


def test_a_requeued_landing_merges_its_branch(project: Project) -> None:
    """The landing's successor still knows the commit of the task that it depends on."""
    project.store.define_queue("fixes.landing", max_attempts=1)
    project.task("first", "write a.txt first")
    project.run(*WORK, "--drain")
    lease = project.store.claim("fixes.landing", "killed")
    project.store.submit(lease.task_id, lease.fencing_token, None, "died", ok=False, error="killed")

    project.run("tasks", "requeue", "--yes")
    project.run(*LAND)

    assert project.git("show", "main:a.txt") == "first"


def test_a_landing_with_nothing_to_merge_fails(project: Project) -> None:
    """It is not reported as done."""
    project.store.define_queue("fixes.landing", max_attempts=1)
    project.task("first")
    landing.hand_over(project.store, "fixes.landing", "first", "First", [])
    project.store.cancel("first", "not needed")

    with project.start(*LAND) as lander:
        lander.communicate(timeout=60)

    task = project.store.task("land:first")
    assert (task.state, task.last_error.partition(":")[0]) == ("dead", "nothing to merge")
