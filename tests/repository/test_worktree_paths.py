"""Commands get a worktree path without hidden components, and a short `TMPDIR`."""

import shutil
import sys
import tempfile
from pathlib import Path

import pytest

from tessera.core.locations.git_layout import git_directory_of_owner
from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.checks.checker import Checker
from tessera.repository.git import state_directory
from tessera.repository.git.repository import Repository
from tessera.repository.workspace.workspaces import Workspaces

pytestmark = pytest.mark.costly


@pytest.fixture
def home(project, tmp_path, monkeypatch):
    path = tmp_path / "someone"
    path.mkdir(mode=0o755)
    for name, value in {"HOME": path, "XDG_STATE_HOME": path / ".local/state"}.items():
        monkeypatch.setenv(name, str(value))
        project.env[name] = str(value)
    return path


def run(repository, command, **sandbox):
    workspaces = Workspaces.open(repository, config.Workspace(), config.Sandbox(**sandbox), print)
    worktree = repository.worktrees.begin("a", 1, repository.local_target())[0]
    workspaces.prepare(worktree)
    try:
        return workspaces.launcher(worktree).run(command, timeout=500)
    finally:
        workspaces.release(worktree)


@pytest.mark.external
@pytest.mark.parametrize("backend", ["bubblewrap", "landlock", None])
def test_the_real_path_is_visible_and_private(project, home, backend):
    """A sandbox that may read the home directory still cannot read other worktrees."""
    repository = Repository(project.path, real_runtime())
    other = repository.worktrees.add("other", repository.local_target())
    command = f"git status -s; pwd -P; cat {other.path}/README > /dev/null 2>&1"
    result = run(
        repository, command, enabled=bool(backend), backend=backend or "auto", network="open", read=("~",)
    )
    visible = home / "tessera-worktrees"
    assert result.output == f"{visible}/{repository.clone.state.name}/worktrees/a+1"
    assert result.ok == (backend is None)
    assert visible.stat().st_mode & 0o777 == 0o700
    assert git_directory_of_owner(other.path) == project.path / ".git"
    state_directory.remove(repository.checkout)
    assert not visible.exists()


@pytest.mark.parametrize("unsafe", ["shared", "link"])
def test_an_unsafe_place_is_not_used(project, cli, home, tmp_path, unsafe):
    if unsafe == "shared":
        home.chmod(0o1777)
    else:
        (home / "tessera-worktrees").symlink_to(tmp_path)
    project.write_config({"command": "true"})
    assert "below a hidden directory" in cli.run("up", "--drain")
    assert project.worktree_path("landing").parent.exists()


def test_worktrees_of_earlier_releases_keep_their_paths(project, home):
    """So does a conversation that continues after a review. The check moves immediately."""
    earlier = Repository(project.path, real_runtime())
    earlier.clone.areas = [earlier.clone.state]
    commit = earlier.local_target()
    earlier.worktrees.add("landing", commit)
    path = earlier.worktrees.begin("a", 1, commit)[0].path
    (path / "half").touch()

    repository = Repository(project.path, real_runtime())
    workspaces = Workspaces(repository, config.Workspace(), print)
    workspaces.remove(repository.worktrees.find("a+1"), "Work")
    assert project.holds("tessera/a/1:half")
    assert repository.worktrees.begin("b", 1, commit, at=path)[0].path == path
    with Checker(repository, workspaces).worktree(commit) as worktree:
        assert worktree.path.is_relative_to(home / "tessera-worktrees")


def test_the_user_may_delete_the_worktrees(project, home):
    repository = Repository(project.path, real_runtime())
    repository.worktrees.add("landing", repository.local_target())
    repository.worktrees.begin("a", 1, repository.local_target())
    shutil.rmtree(home / "tessera-worktrees")
    project.write_config({"command": "echo 1 > new"}, landing={"check": "test -e README"})
    project.task("a")
    project.run("up", "--drain")
    assert project.files() == ["README", "new"]


@pytest.mark.external
@pytest.mark.parametrize("backend", ["bubblewrap", "landlock"])
def test_sockets_fit_in_the_temporary_directory(project, tmp_path, monkeypatch, backend):
    """This holds if the sandbox exposes a path in /var/tmp, and if the user's own `TMPDIR` is long."""
    monkeypatch.setattr(tempfile, "tempdir", tempfile.mkdtemp("long" * 20, dir=tmp_path))
    code = "import os, socket; socket.socket(socket.AF_UNIX).bind(os.environ['TMPDIR'] + '/' + 'x' * 50)"
    with tempfile.TemporaryDirectory(dir=Path("/var/tmp")) as exposed:
        result = run(
            Repository(project.path, real_runtime()),
            [sys.executable, "-c", code],
            backend=backend,
            network="open",
            read=(exposed,),
        )
    assert result.ok, result.output
