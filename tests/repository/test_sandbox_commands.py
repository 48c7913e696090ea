"""How `up`, `down`, `work`, `land` and `doctor` choose the sandbox, and what they report about it."""

from __future__ import annotations

from pathlib import Path

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.checks.checker import Checker
from tessera.repository.git.repository import Repository
from tessera.repository.sandbox import sandbox
from tessera.repository.sandbox.bubblewrap import Bubblewrap
from tessera.repository.workspace.workspaces import Workspaces
from tessera.worker.circuit_breaker import ImmediateBreaker
from tests.support.team.cli_runner import InProcess
from tests.support.team.in_process import worker_for
from tests.support.team.landings import submitted
from tests.support.team.project import Project

COMMAND = {"command": "true"}
BUBBLEWRAP = {"backend": "bubblewrap"}
WORK = ("work", "fixes", "--worker", "w", "--once")
LAND = ("land", "fixes", "--worker", "l", "--once")


def break_sandbox(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Bubblewrap, "problem", lambda _: "it is not installed")


@pytest.mark.external
def test_up_and_doctor_report_what_is_enforced(project: Project, cli: InProcess, tmp_path: Path) -> None:
    """The preflight runs in the sandbox, and its failures name the settings that widen the sandbox."""
    data = tmp_path / "data"
    data.write_text("outside")

    def report(**sections: object) -> str:
        landing = {"check": f"cat {data} && exit 9", "preflight": "require"}
        project.write_config(COMMAND, landing=landing, **sections)
        return cli.run("up", "--drain", code=1)

    output = report(sandbox={"enabled": False})
    assert (sandbox.TURNED_OFF in output, "outside" in output) == (True, True)

    output = report(sandbox=BUBBLEWRAP)
    assert "sandbox: bubblewrap\n  Files: only the workspace" in output
    assert f"No such file or directory\n(exit code 1)\n{sandbox.DENIAL_HINT}" in output
    assert "Files: only the workspace" in cli.run("doctor")
    assert f"No such file or directory\n{sandbox.DENIAL_HINT}" in report(
        sandbox=BUBBLEWRAP, workspace={"setup": f"cat {data}"}
    )
    output = report(sandbox={"read": [str(data), "absent"]})
    assert "outside\n(exit code 9)" in output
    assert sandbox.DENIAL_HINT not in output
    for text in (output, " ".join(cli.run("doctor").split())):
        assert "`read` under [sandbox] lists absent, which does not exist" in text
    project.write_config(COMMAND, sandbox={"network": "localhost:1"})
    assert "or a list of hosts" in " ".join(cli.run("doctor", code=1).split())

    project.write_config(COMMAND)
    del project.env["TESSERA_STORE"]
    assert "`tessera up` creates it" in cli.run("doctor")


@pytest.mark.external
def test_the_named_program_is_readable(project: Project, workers, tmp_path: Path) -> None:
    """Its neighbors are not, and the first failure names the settings that would help."""
    workers.sandbox = {}
    outside = tmp_path / "my agent"
    untracked = project.path / "agent.sh"
    data = tmp_path / "data"
    data.touch()
    for script in (outside, untracked):
        script.write_text(f"#!/bin/sh\ntest ! -e {data} && echo $1\n")
        script.chmod(0o755)
    for name, command in zip("abc", (f"'{outside}'", f'A=1 sh -e "{outside}"', "./agent.sh"), strict=True):
        workers.task(name)
        workers.work(command=f"{command} $TESSERA_TASK_ID")
        assert submitted(project, name)["answer"] == name
    workers.task("d")
    workers.task("e")
    assert workers.work(command=f"cat {data}").count(sandbox.DENIAL_HINT) == 1


@pytest.mark.external
def test_a_command_that_cannot_start_blocks_its_task(
    project: Project, cli: InProcess, tmp_path: Path
) -> None:
    """The task keeps one question until the command runs."""
    script = tmp_path / "agent"
    messages = []
    agents = config.Agents(command=str(script))
    breaker = ImmediateBreaker()
    project.write_config(COMMAND | {"queue": "fixes"})
    project.task("a")
    settings = {"sandbox": config.Sandbox(), "is_supervised": True, "breaker": breaker}
    with worker_for(project, agents, messages, **settings) as worker:
        for _ in range(2):
            worker.run_once()
            project.store.edit_tasks(["a"], delay_seconds=0)
        (question,) = project.store.questions(open=True).questions
        assert f"{script}: not found\n{sandbox.DENIAL_HINT}" in question.question
        assert "a task is blocked" in cli.run("doctor", code=1)
        script.write_text("#!/bin/sh\n")
        script.chmod(0o755)
        worker.run_once()
    task = project.store.task("a")
    assert (task.state, task.failures, project.store.questions(open=True).questions) == ("done", 0, [])


def test_an_unavailable_sandbox_stops_every_command(
    project: Project, cli: InProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    break_sandbox(monkeypatch)
    project.write_config(COMMAND, sandbox=BUBBLEWRAP)
    project.task("a")
    file = ("--config", config.FILE)
    for command in (("up",), ("doctor",), (*LAND, *file), (*WORK, *file, "--worktree", "--", "true")):
        output = cli.run(*command, code=1)
        assert "bubblewrap: it is not installed" in output
        assert "set `enabled = false`" in output
    assert project.store.task("a").attempts == 0
    assert "add --worktree or --agent" in cli.run(*WORK, "--sandbox", "--", "true", code=2)


@pytest.mark.external
def test_the_key_file_is_hidden_in_a_readable_directory(
    project: Project, cli: InProcess, tmp_path: Path
) -> None:
    (shared := tmp_path / "shared").mkdir()
    (shared / "key").write_text(project.store.issue_key(scopes=["admin"]).key)
    (shared / "notes").write_text("notes")
    project.write_config(COMMAND, sandbox={"read": [str(shared)]})
    project.task("a")
    options = ("--config", config.FILE, "--key-file", str(shared / "key"), "--worktree")
    cli.run(*WORK, *options, "--", "sh", "-c", f"cat {shared}/* | wc -c")
    assert project.outputs("a")[0]["answer"] == str(len("notes"))


@pytest.mark.external
@pytest.mark.parametrize("file", [None, '[[agents]]\ncommand = "true"'])
def test_the_sandbox_and_the_gates_are_on_unless_they_are_turned_off(
    project: Project, cli: InProcess, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file: str | None
) -> None:
    monkeypatch.setattr(project, "unconfined", list)
    marker = tmp_path / "marker"
    touch = f"touch {marker}; echo $TESSERA_TASK_ID >> file"
    settings = ["--config", str(project.write(config.FILE, file))] if file else []
    for name, land in (("a", []), ("b", ["--no-sandbox"])):
        project.task(name)
        cli.run(*WORK, *settings, "--land", "--worktree", "--", "sh", "-c", touch)
        assert not marker.exists()
        cli.run(*LAND, *settings, *land, "--check", touch)
        assert marker.exists() == bool(land)
    assert project.git("show", "main:file").split() == ["a", "b"]

    project.task("c")
    cli.run(*WORK, *settings, "--land", "--worktree", "--", "sh", "-c", f"echo ghp_{'aB3x' * 9} > token")
    cli.run(*LAND, *settings, "--check", "true")
    assert "token" not in project.files()


def test_a_worker_without_a_file_follows_the_repositorys_sandbox_section(
    project: Project, cli: InProcess, tmp_path: Path
) -> None:
    project.write_config(COMMAND, sandbox={"enabled": False})
    project.task("a")
    cli.run(*WORK, "--worktree", "--", "touch", "file", str(tmp_path / "marker"))
    assert (tmp_path / "marker").exists()


@pytest.mark.external
@pytest.mark.parametrize("is_available", [True, False])
def test_teardown_stays_in_the_sandbox_of_its_worktree(
    project: Project, cli: InProcess, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_available: bool
) -> None:
    """This holds even if `swarm.toml` has turned the sandbox off since."""
    marker = tmp_path / "marker"
    repository = Repository(project.path, real_runtime())
    worktree = repository.worktrees.begin("a", 1, repository.local_target())[0]
    Workspaces.open(repository, config.Workspace(), config.Sandbox(**BUBBLEWRAP), print).prepare(worktree)
    teardown = f"touch {marker}; exit 7"
    project.write_config(COMMAND, workspace={"teardown": teardown}, sandbox={"enabled": False})
    if not is_available:
        break_sandbox(monkeypatch)
    output = cli.run("down", "--undo")
    assert ("failed with exit code 7" if is_available else "skipped the teardown") in output
    assert not marker.exists()
    assert not worktree.path.exists()


@pytest.mark.external
def test_private_homes_follow_the_settings(
    project: Project, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A newly readable file appears in an existing home, and each check starts with a new home."""
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".npmrc").write_text("registry")
    check = "test ! -e ~/old && test ! -e $TMPDIR/old && touch ~/old $TMPDIR/old"
    repository = Repository(project.path, real_runtime(), config.Landing(check=check))
    worktree = repository.worktrees.begin("a", 1, repository.local_target())[0]
    for read in ((), ("~/.npmrc",)):
        workspaces = Workspaces.open(repository, config.Workspace(), config.Sandbox(read=read), print)
        assert workspaces.launcher(worktree).run("cat ~/.npmrc", timeout=500).ok == bool(read)
        assert Checker(repository, workspaces).run(repository.local_target()).failure is None


@pytest.mark.external
def test_a_change_to_the_sandboxs_settings_lands_only_with_approval(project, workers):
    workers.sandbox = {"write": [str(project.path.with_name("scripts"))]}
    workers.task("a", "printf '[sandbox]\\nenabled = false\\n' > swarm.toml; echo .env > .worktreeinclude")
    workers.drain(into="main")
    assert not (project.path / "swarm.toml").exists()
    (question,) = project.store.questions(open=True).questions
    assert question.question.endswith("what the sandbox allows: .worktreeinclude, swarm.toml")
    project.store.answer(question.question_id, "allow")
    workers.land(into="main")
    assert (project.path / "swarm.toml").exists()


@pytest.mark.external
def test_linked_and_nested_settings_need_approval_too(project, workers):
    project.commit("settings/included", ".env")
    (project.path / ".worktreeinclude").symlink_to("settings/included")
    workers.sandbox = {"write": [str(project.path.with_name("scripts"))]}
    workers.task(
        "a",
        "echo '*' > settings/included; touch settings/swarm.toml settings/other Swarm.TOML .WorktreeInclude",
    )
    workers.drain(into="main")
    (question,) = project.store.questions(open=True).questions
    assert question.question.endswith(
        "what the sandbox allows: .WorktreeInclude, Swarm.TOML, settings/included, settings/swarm.toml"
    )
