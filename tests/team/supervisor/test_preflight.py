"""What `tessera up` verifies and explains before it starts an agent."""

from __future__ import annotations

import re
import signal
import subprocess
from pathlib import Path

import pytest

from tessera.core.runtime import real_runtime
from tessera.core.text.safe_text import last_lines
from tessera.repository import config
from tessera.repository.checks.checker import Checker
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktrees import Worktrees
from tessera.repository.processes import launcher
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.supervisor.processes import Signals
from tests.support.team.cli_runner import InProcess
from tests.support.team.project import Project
from tests.support.waiting import until

COMMAND = {"command": "true"}


def add_remote(project: Project) -> Path:
    """Add the remote `origin`, and return a colleague's clone of it."""
    remote = project.path.parent / "remote.git"
    colleague = project.path.parent / "colleague"
    project.git("init", "--quiet", "--bare", "--initial-branch=main", str(remote))
    project.git("remote", "add", "origin", str(remote))
    project.git("push", "--quiet", "origin", "main")
    project.git("clone", "--quiet", str(remote), str(colleague))
    return colleague


def push_from(project: Project, colleague: Path) -> None:
    project.git("-C", str(colleague), "commit", "--quiet", "--allow-empty", "-m", "Another change")
    project.git("-C", str(colleague), "push", "--quiet")


@pytest.mark.costly
def test_a_passed_preflight_is_remembered(project: Project, cli: InProcess, tmp_path: Path) -> None:
    """It runs again when the commit or the settings change. A missing target branch is created."""
    log = tmp_path / "log"

    def steps(check: str, **landing: str) -> list[str]:
        log.write_text("")
        workspace = {"setup": f"echo setup >> {log}"}
        project.write_config(
            COMMAND, workspace=workspace, landing={"check": f"echo {check} >> {log}", **landing}
        )
        outputs.append(cli.run("up", "--drain"))
        return log.read_text().split()

    outputs: list[str] = []
    assert steps("one") == ["setup", "one"]
    assert re.findall(r"^preflight: (\D+?)(?: /|\d|$)", outputs[-1], re.MULTILINE) == [
        "creating a fresh worktree of main",
        "running the setup `echo setup >>",
        "running the check `echo one >>",
        "passed in ",
    ]
    assert "commits are not signed" in outputs[-1]
    assert steps("one") == []
    assert "has passed before" in outputs[-1]
    assert steps("two") == ["setup", "two"]
    project.commit("a.txt", "one")
    assert steps("two", preflight="skip") == []
    assert steps("two", into="agents") == ["setup", "two"]
    assert "created the branch agents" in outputs[-1]
    assert project.git("rev-parse", "agents") == project.git("rev-parse", "main")


def test_a_failing_setup_refuses_to_start(project: Project, cli: InProcess) -> None:
    project.write_config(COMMAND, workspace={"setup": "echo no registry; exit 3"})
    project.task("a")
    output = cli.run("up", "--drain", code=1)
    assert "failed with exit code 3:\nno registry\n" in output
    assert "Fix that command under [workspace]" in output
    assert project.store.task("a").attempts == 0


@pytest.mark.costly
def test_long_output_is_cut_between_lines(project: Project, cli: InProcess) -> None:
    """The omission is marked. A single line that is too long keeps its end."""
    lines = "seq -f 'fetching package %g' 1000; exit 3"
    project.write_config(COMMAND, workspace={"setup": lines})
    assert "code 3:\n[earlier output omitted]\nfetching package 9" in cli.run("up", "--drain", code=1)
    project.write_config(COMMAND, landing={"check": lines, "preflight": "require"})
    assert "main:\n\n[earlier output omitted]\nfetching package 9" in cli.run("up", "--drain", code=1)
    assert last_lines("one\ntwo\nsix", 7) == "[earlier output omitted]\ntwo\nsix"
    assert last_lines("one\nthree", 3) == "[earlier output omitted]\n…ree"


@pytest.mark.costly
def test_a_failing_check(project: Project, cli: InProcess) -> None:
    """It refuses to start only if required. The explanation names the likely cause."""
    project.write_config(COMMAND, landing={"check": ".venv/bin/pytest"})
    for _ in range(2):  # a failure is not remembered
        output = cli.run("up", "--drain")
        assert "warning: `.venv/bin/pytest` fails on main" in output
        assert "Set an `install` command" in output
        assert "Agents start anyway" in output

    project.task("a")
    project.write_config(COMMAND, landing={"check": "echo 1 failed; false", "preflight": "require"})
    output = cli.run("up", "--drain", code=1)
    assert "1 failed\n(exit code 1)" in output
    assert "without your uncommitted changes" in output
    assert "correct `setup` under [workspace] or `check`" in output
    assert 'To start anyway, set preflight = "warn"' in output
    project.write_config(
        COMMAND, landing={"check": "sleep 600", "timeout_seconds": 0.1, "preflight": "require"}
    )
    assert "raise timeout_seconds" in cli.run("up", "--drain", code=1)
    assert project.store.task("a").attempts == 0


def test_a_full_disk_is_named(project: Project, cli: InProcess, monkeypatch: pytest.MonkeyPatch) -> None:
    def add(*_: object) -> None:
        raise GitError("error: unable to write file README: No space left on device")

    monkeypatch.setattr(Worktrees, "add", add)
    project.write_config(COMMAND)
    project.task("a")
    assert "no agent was started: the disk is full" in cli.run("up", "--drain", code=1)
    assert project.store.task("a").attempts == 0


@pytest.mark.costly
@pytest.mark.usefixtures("default_signals")
@pytest.mark.parametrize("step", ["fetch", "check"])
def test_ctrl_c_interrupts_the_preflight(project: Project, tmp_path: Path, step: str) -> None:
    started = tmp_path / "started"
    hang = f"touch {started}; while test -e {started}; do sleep 0.05; done"
    if step == "fetch":
        add_remote(project)
        project.git("config", "remote.origin.uploadpack", f"{hang}; git-upload-pack")
    project.write_config(
        COMMAND, landing={"push": "origin"} if step == "fetch" else {"check": f"seq 2; {hang}"}
    )
    project.task("a")
    flags = ["--drain"] if step == "check" else []  # an interrupted drain has failed
    with project.start("up", *flags) as workers:
        until(started.exists)
        try:
            workers.send_signal(signal.SIGINT)
            assert workers.wait() == len(flags)
        finally:
            started.unlink()
        output = workers.stderr.read()
    assert "stopped before any agent started" in output
    assert bool(re.search(r"was interrupted. Its last output:\s+1\s+2", output)) == (step == "check")
    assert project.store.task("a").attempts == 0


@pytest.mark.external
def test_the_signer_is_tested(project: Project, cli: InProcess, tmp_path: Path) -> None:
    """An unusable signer is an error with `sign = true`, and a warning if only git's config asks for it."""
    key = tmp_path / "signing-key"
    for name, value in (("gpg.format", "ssh"), ("user.signingKey", str(key)), ("commit.gpgSign", "true")):
        project.git("config", name, value)
    project.write_config(COMMAND)
    assert "git cannot sign, so commits are not signed" in cli.run("up", "--drain")
    project.write_config(COMMAND, landing={"sign": True})
    assert "git cannot sign commits, so no agent was started" in cli.run("up", "--drain", code=1)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key)], check=True)
    assert "commits are signed" in cli.run("up", "--drain")


@pytest.mark.costly
def test_the_remote_is_compared_and_followed(project: Project, cli: InProcess, tmp_path: Path) -> None:
    """`up` says what will happen to unpushed commits, and finally fast-forwards the checkout."""
    colleague = add_remote(project)
    project.write_config(COMMAND, landing={"push": "origin", "preflight": "skip"})
    push_from(project, colleague)
    assert "your main" not in cli.run("up", "--drain")
    assert project.git("log", "-1", "--format=%s") == "Another change"

    project.commit("a.txt", "one")
    assert "your main is ahead of origin (commits: 1)" in cli.run("up", "--drain")
    push_from(project, colleague)
    assert "your main has diverged from origin (1 ahead, 1 behind)" in cli.run("up", "--drain")

    (tmp_path / "remote.git").rename(tmp_path / "gone.git")
    output = cli.run("up", "--drain", code=1)
    assert "cannot fetch main from origin, so no agent was started" in output
    assert "does not appear to be a git repository" in output


def test_nothing_passes_without_a_check(project: Project, cli: InProcess) -> None:
    project.write_config(COMMAND, landing={"check": ""})
    for _ in range(2):
        output = cli.run("up", "--drain")
        assert "nothing was tested" in output
        assert "passed" not in output


def test_a_silent_check_shows_its_last_output(
    project: Project, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The check ends only once its output has been reported."""
    monkeypatch.setattr(launcher, "SILENCE_SECONDS", 0)
    log = tmp_path / "log"
    check = f"echo 55 failing; until grep -qx '55 failing' {log}; do sleep 0.05; done"
    repository = Repository(project.path, real_runtime(), config.Landing(check=check, timeout_seconds=500))
    checker = Checker(repository, Workspaces(repository, config.Workspace(), print), log.write_text)
    assert checker.run(repository.local_target()).failure is None
    assert "the check is still running, and has been silent" in log.read_text()


@pytest.mark.external
@pytest.mark.parametrize("setup", [None, "cat ~/data"])
def test_advice_about_the_sandbox_is_not_for_agents(project: Project, setup: str | None) -> None:
    repository = Repository(project.path, real_runtime(), config.Landing(check="cat ~/data"))
    workspaces = Workspaces.open(repository, config.Workspace(setup=setup), config.Sandbox(), print)
    failure = Checker(repository, workspaces).run(repository.local_target()).failure
    assert "[sandbox]" in failure.hint
    assert "[sandbox]" not in failure.describe("the merged state")


def test_a_signal_that_interrupts_the_wait_for_one_does_not_deadlock():
    with Signals() as signals:
        with signals.stop._cond:
            signal.raise_signal(signal.SIGTERM)
            assert signals.any_arrived()
        assert signals.stop.wait(120)
