"""A home directory with a repository, for tests of set-ups."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tessera.agent_programs import PROGRAMS
from tessera.core.locations.repository_store import repository_of
from tessera.repository.sandbox import sandbox
from tessera.repository.sandbox.bubblewrap import Bubblewrap
from tessera.team.setup import agreed_settings
from tessera.team.started.records import Records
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


@pytest.fixture(autouse=True)
def programs(home, monkeypatch):
    """Install only `claude`, with its adapter, and `opencode`."""
    for name in ("claude", "claude-agent-acp", "opencode"):
        (home / "bin").mkdir(exist_ok=True)
        (home / "bin" / name).touch(0o755)
    for name in ("git", "sh"):
        (home / "bin" / name).symlink_to(shutil.which(name))
    monkeypatch.setenv("PATH", str(home / "bin"))
    for program in PROGRAMS.values():
        for name in program.marker_variables:
            monkeypatch.delenv(name, raising=False)


def approved():
    return agreed_settings.approved(Records(repository_of(Path.cwd())))


def files(home):
    """Return the files of the home, except the store's and the stored host name."""
    found = (path for path in home.rglob("*") if path.is_file() and "tessera" not in path.parent.name)
    return {path: path.read_bytes() for path in found if path.parent.name != "hosts"}


def install(run, client="claude", *options):
    return run("mcp", "install", client, "--queue", "jobs", "--yes", *options)
