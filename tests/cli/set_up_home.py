"""A home directory with a repository, for tests of set-ups."""

import subprocess

import pytest

from tessera.swarm.sandbox import sandbox
from tessera.swarm.sandbox.bubblewrap import Bubblewrap
from tests.cli.conftest import Cli


def git(*args, cwd="."):
    command = ["git", "-c", "user.name=a", "-c", "user.email=a@example.org", *args]
    return subprocess.run(command, cwd=cwd, check=True, capture_output=True, text=True).stdout


@pytest.fixture
def home(tmp_path, monkeypatch):
    """A home with the repository `api` as the current directory, and its linked worktree `wt`."""
    for name in ("XDG_CONFIG_HOME", "GITA_PROJECT_HOME", "CLAUDE_CONFIG_DIR", "CODEX_HOME", "TESSERA_STORE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("TESSERA_WAKE_HOME", str(tmp_path / "run"))
    monkeypatch.setenv("TESSERA_WAKE_FIND", "none")
    monkeypatch.setattr(sandbox, "_candidates", lambda _: [Bubblewrap])  # no test starts it
    monkeypatch.setattr(Bubblewrap, "problem", lambda _: None)
    git("init", "--quiet", "api", cwd=tmp_path)
    monkeypatch.chdir(tmp_path / "api")
    git("commit", "--allow-empty", "-m", "Start")
    git("worktree", "add", "../wt")
    return tmp_path


@pytest.fixture
def run(home):
    cli = Cli("")
    del cli.env["TESSERA_STORE"]
    return cli


def files(home):
    """Return the files of the home, except the store's and the stored host name."""
    found = (path for path in home.rglob("*") if path.is_file() and "tessera" not in path.parent.name)
    return {path: path.read_bytes() for path in found if path.parent.name != "hosts"}


def install(run, client="claude", *options):
    return run("mcp", "install", client, "--queue", "jobs", "--yes", *options)
