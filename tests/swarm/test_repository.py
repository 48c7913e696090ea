"""A repository in which several agents begin and end at once, and in which git is killed."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from shutil import which

import pytest

from tessera.swarm.git.repository import GitFailed, GitKilled, Repository
from tessera.swarm.git.target_branch import TargetBranch
from tessera.swarm.git.worktrees import Worktrees
from tessera.swarm.supervisor import leftovers
from tests.swarm.project import Project

# Git as it is, but it notes when two processes change worktrees at once.
GIT = """\
#!/bin/sh
case "$1 $2" in "worktree "*) mkdir "{busy}" || touch "{together}" ;; esac
{git} "$@"
code=$?
case "$1 $2" in "worktree "*) rmdir "{busy}" ;; esac
exit $code
"""


def test_worktrees_change_one_at_a_time(
    project: Project, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else git removes the folder of all worktrees while another one is about to be made in it."""
    together = tmp_path / "together"
    wrapper = tmp_path / "bin" / "git"
    wrapper.parent.mkdir()
    wrapper.write_text(GIT.format(git=which("git"), busy=tmp_path / "busy", together=together))
    wrapper.chmod(0o755)
    monkeypatch.setenv("PATH", f"{wrapper.parent}:{project.env['PATH']}")

    def attempt(task: str) -> None:
        worktrees = Worktrees(Repository(project.path))
        worktrees.put_away(worktrees.begin(task, 1, "main").path, "Unfinished")

    with ThreadPoolExecutor() as agents:
        list(agents.map(attempt, ["one", "two", "three", "four"]))
    assert project.worktrees() == []
    assert not together.exists()


def killed_at(project: Project, name: str) -> None:
    """Let git be killed once, as it is about to write a file of this name. Those before it are written."""
    mark = project.path.with_name("killed")
    (project.path / ".git/info/attributes").write_text(f"{name} filter=kill\n")
    project.git("config", "filter.kill.smudge", f"test -e {mark} || {{ touch {mark}; kill -9 0; }}; cat")


def test_git_is_killed_while_it_makes_a_worktree(project: Project) -> None:
    """The half that is there goes. The files that it lacks are not taken for deleted ones."""
    project.commit("z.txt", "The last file.")
    killed_at(project, "z.txt")
    worktrees = Worktrees(Repository(project.path))
    with pytest.raises(GitKilled):
        worktrees.begin("task", 1, "main")
    assert Path(worktrees.begin("task", 2, "main").path, "z.txt").exists()
    assert project.git("branch", "--no-merged") == ""
    assert len(project.git("worktree", "list").splitlines()) == 2


def test_git_is_killed_in_the_users_folder(project: Project) -> None:
    """Its lock and the files that it had written go. What the user has changed, before or since, stays."""
    for name in ("a.txt", "gone.txt", "m.txt", "z.txt"):
        project.commit(name, "old")
    project.git("switch", "--quiet", "--create", "work")
    project.git("rm", "gone.txt")
    for name in ("a.txt", "b.txt", "m.txt", "z.txt"):
        project.commit(name, "new")
    project.git("switch", "--quiet", "main")
    (project.path / "README").write_text("Mine.\n")
    killed_at(project, "z.txt")
    target, commits = TargetBranch(Repository(project.path), "main"), project.git("rev-parse", "main", "work")
    with pytest.raises(GitKilled):
        target.forward(*commits.split())
    assert (project.path / ".git/index.lock").exists()
    (project.path / "m.txt").write_text("Mine, since.\n")

    assert target.mend()
    assert project.git("status", "--porcelain").split() == ["M", "README", "M", "m.txt"]
    assert "m.txt" in target.forward(*commits.split())
    project.git("checkout", "m.txt")
    assert target.forward(*commits.split()) is None
    assert (project.path / "z.txt").read_text() == "new\n"


def test_locks(project: Project) -> None:
    """A lock that is held costs no worktree. One that nobody holds is removed, but not the user's own."""
    worktrees = Worktrees(Repository(project.path))
    folder = Path(worktrees.begin("task", 1, "main").path)
    (folder / "a.txt").write_text("one\n")
    users = project.path / ".git/index.lock"
    users.touch()
    with (project.path / ".git/worktrees/task+1/index.lock").open("w"), pytest.raises(GitFailed):
        worktrees.put_away(folder, "Unfinished")
    assert (folder / "a.txt").exists()

    worktrees.put_away(folder, "Unfinished")
    assert project.holds("tessera/task/1:a.txt")
    assert users.exists()


def test_work_that_was_on_no_branch_is_told_of(project: Project) -> None:
    said: list[str] = []
    worktrees, folder = Worktrees(Repository(project.path), said.append), project.path / ".tessera/opened.1"
    worktrees.add(folder, "main", "--detach")
    (folder / "mine.txt").touch()
    worktrees.put_away(folder, "Mine")
    assert project.holds(f"{said[0].split()[-1]}:mine.txt")


def test_leftovers(project: Project) -> None:
    """The worktree of a task that has ended goes, and its work is listed, also what was on no branch. Those
    of waiting and of unknown tasks stay. A name that is taken is passed over.
    """
    repository = Repository(project.path)
    worktrees = Worktrees(repository)
    project.git("branch", "tessera/waits/1")
    for name in ("waits", "is:over"):
        project.task(name)
    project.store.cancel("is:over", "Not wanted.")
    made = {name: worktrees.begin(name, 1, "main") for name in ("waits", "is:over", "unknown")}
    project.git("-C", made["is:over"].path, "checkout", "--detach")
    Path(made["is:over"].path, "a.txt").write_text("one\n")

    leftovers.collect(project.store, repository)
    leftovers.drop_merged(repository, "main")
    saved, unknown, waits = leftovers.report(repository, "main")
    assert project.git("show", f"{saved.split()[-1]}:a.txt") == "one"
    assert "unknown+1 (0.0 MB)" in unknown
    assert "waits+2" in waits
    assert repository.branches()[1:] == ["tessera/unknown/1", "tessera/waits/2"]
