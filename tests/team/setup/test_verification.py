"""`tessera team` tries the settings before an agent is paid, explains a failure, and holds changes back."""

import os
import pty
import re
import subprocess
import sys
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from tessera.repository.config import Landing, Workspace
from tessera.team.agents.launching.programs import TESSERA
from tessera.team.verification import diagnosis
from tests.support.team.landings import RecordedCheck
from tests.support.team.small_suite import OLD, TESTS, UNITTEST
from tests.support.team.started_team import ASKS, SCRIPTED, question_id, users_files
from tests.support.waiting import until

pytestmark = pytest.mark.costly

NEEDS_SAMPLES = (
    TESTS
    + """\
    @unittest.skipUnless(os.path.exists("samples"), "no samples")
    def test_samples(self): pass
"""
)


@contextmanager
def on_terminal(project, *args):
    """Run `tessera team`. Yield a function that waits for a text, types a reply, and returns the screen."""
    ours, theirs = pty.openpty()
    os.set_blocking(ours, False)
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), theirs)
    command = ["setsid", "--ctty", *TESSERA, "team", *args]
    shown = bytearray()

    def expect(text, reply=None):
        def appears():
            shown.extend(screen.read() or b"")
            return text.encode() in shown

        try:
            until(appears, 90)
        except AssertionError:
            raise AssertionError(f"no {text!r} in: {shown.decode()}") from None
        if reply is not None:
            os.write(ours, f"{reply}\n".encode())
        return shown.decode()

    with (
        open(ours, "rb", buffering=0) as screen,
        open(theirs, "wb"),
        subprocess.Popen(command, cwd=project.path, env=project.env, **streams) as process,
    ):
        try:
            yield expect
            assert process.wait(60) == 0
        finally:
            process.kill()


def ignore(project, name):
    project.commit(".gitignore", f"/{name.partition('/')[0]}\n")
    project.write(name, "text")


def test_working_settings_are_verified_once(team, project, tmp_path):
    project.commit("test_files.py", TESTS)
    check = RecordedCheck(tmp_path, UNITTEST)

    output = team.set_up(workspace={"setup": "true"}, landing={"check": check.command})
    project.run("team")
    project.commit("later", "text")
    lead = team.lead()

    assert "running the setup `true`" in output
    assert "3 passed" in output
    assert "It has landed" in lead.result(lead.change("write a text"))
    assert check.runs == 2


def test_no_change_starts_while_the_check_cannot_run(team, project):
    output = team.set_up(landing={"check": "no-such-runner"})
    lead = team.lead()

    response = lead.call("delegate", text="Change\nwrite a text", worktree="change")
    status = lead.until(lead.change("write b text"), ASKS)

    for text in (output, response, status):
        assert "The program no-such-runner is missing" in text
    assert not list(team.sessions.iterdir())
    assert "ready" in lead.ask("say ready")
    assert "running the check" not in project.run("team")
    assert "running the check" in project.run("team", "--verify", code=1)


@pytest.mark.parametrize("broken", ["check", "setup"])
def test_the_user_lets_a_fix_of_the_build_start(team, project, broken):
    commands = {"check": "exit 0", "setup": "true", broken: "sh build.sh"}
    team.set_up(workspace={"setup": commands["setup"]}, landing={"check": commands["check"]})
    lead = team.lead()

    task_id = lead.change("write build.sh true")
    project.run("answer", question_id(lead.until(task_id, ASKS)), "allow")

    assert "It has landed" in lead.result(task_id)


@pytest.mark.parametrize("fix", ["commit", "settings"])
def test_a_waiting_change_starts_after_a_fix(team, project, fix):
    team.set_up(landing={"check": "sh check.sh"})
    lead = team.lead()
    task_id = lead.change("write a text")
    lead.until(task_id, ASKS)

    if fix == "commit":
        project.commit("check.sh", "true")
    else:
        team.set_up(landing={"check": "exit 0"})

    assert "It has landed" in lead.result(task_id)


def test_a_script_agrees_to_known_failures_and_the_lead_hears_of_them_once(team, project, tmp_path):
    project.commit("test_files.py", TESTS)
    project.commit("old", "text")
    check = RecordedCheck(tmp_path, UNITTEST)
    assert f"Already failing, 1 test: {OLD}" in team.set_up(landing={"check": check.command})
    project.run("team", "--accept-failures")
    lead = team.lead()

    responses = [lead.call("delegate", text="Change\nwrite a text", worktree="change") for _ in range(2)]

    assert [OLD in each for each in responses] == [True, False]
    assert "has agreed" in responses[0]
    until(lambda: "a" in project.files(), 120)
    assert check.runs == 3  # the verification, the change, and the target again


def test_a_failing_test_that_was_fixed_outside_git_is_not_shown_again(team, project, tmp_path):
    project.commit("test_files.py", TESTS)
    settings = {
        "workspace": {"setup": f"test -e {tmp_path}/fixed || touch old"},
        "landing": {"check": UNITTEST},
    }
    assert OLD in team.set_up(**settings)
    (tmp_path / "fixed").touch()

    output = project.run("team")

    assert "3 passed" in output
    assert OLD not in output


def test_the_checkout_is_compared_and_the_user_agrees_on_a_terminal(team, project):
    project.commit("test_files.py", NEEDS_SAMPLES)
    project.commit("old", "text")
    ignore(project, "samples/a")
    project.write_config(SCRIPTED, landing={"check": UNITTEST})
    project.run("mcp", "install", "claude", "--queue", "jobs", "--yes")

    with on_terminal(project, "claude") as expect:
        expect("Allow this?", "y")
        expect(f"The check is: {UNITTEST}")
        before = users_files(project.path)
        expect("Run the check in your checkout too", "y")
        screen = expect("Let changes land while these tests fail", "y")
        expect("Changes land if no other test fails")

    assert "A worktree lacks your ignored samples" in screen
    assert "Passing in your checkout, but skipped in a worktree, 1 test: test_files.py" in screen
    assert users_files(project.path) == before
    lead = team.lead()
    assert "It has landed" in lead.result(lead.change("write a text"))


def test_what_the_check_overwrites_in_the_checkout_can_be_restored(team, project):
    project.commit("test_files.py", TESTS)
    for name in ("old", "edited", "clean", "gone"):
        project.commit(name, "committed")
    ignore(project, "local.ini")
    project.write("edited", "mine")
    project.write("new dir/draft", "mine")
    (project.path / "edited").chmod(0o600)
    build = "rm -rf gone edited new*; echo built | tee edited clean local.ini output"
    project.write_config(SCRIPTED, landing={"check": f"{build}; {UNITTEST}"})

    with on_terminal(project, "claude") as expect:
        expect("Allow this?", "y")
        expect("A run in your checkout")
        before = users_files(project.path)
        expect("Run the check in your checkout too", "y")
        screen = expect("Let changes land while these tests fail", "n")
        expect("You are asked before a change lands")

    assert "changed: clean, edited, local.ini; deleted: gone, new dir/draft." in screen
    assert "New in your checkout: output." in screen
    subprocess.run(re.search(r"To restore them: ([^\r\n]*)", screen)[1], shell=True, check=True, cwd="/")
    assert users_files(project.path) == before | {"output": b"built\n"}
    assert (project.path / "edited").stat().st_mode & 0o777 == 0o600


def test_no_agreement_is_offered_for_tests_that_pass_with_the_users_environment(team, project):
    project.commit("test_files.py", TESTS)
    project.commit(".gitignore", "venv\n")
    python = f'#!/bin/sh\nexec {sys.executable} "$@"\n'
    project.commit("python", python)
    project.write("venv/bin/python", python, executable=True)
    setup = "touch old && mkdir -p .venv/bin && install python .venv/bin"
    check = ".venv/bin/python -B -m unittest"
    project.write_config(SCRIPTED, workspace={"setup": setup}, landing={"check": check})

    with on_terminal(project, "claude") as expect:
        expect("Allow this?", "y")
        expect("Run the check in your checkout too", "y")
        screen = expect("You are asked before a change lands")

    assert f"Passing in your checkout, but failing in a worktree, 1 test: {OLD}" in screen
    assert "Let changes land" not in screen


def test_the_checkout_keeps_the_users_own_poetry_environment(tmp_path, monkeypatch):
    poetry = tmp_path / "own/bin/poetry"
    poetry.parent.mkdir(parents=True)
    poetry.write_text(f'#!/bin/sh\ntest -z "$POETRY_VIRTUALENVS_IN_PROJECT" && echo {tmp_path}/own')
    poetry.chmod(0o700)
    poetry.with_name("python").symlink_to(sys.executable)
    (tmp_path / "poetry.lock").touch()
    (tmp_path / "test_files.py").write_text(TESTS)
    monkeypatch.setenv("PATH", f"{poetry.parent}:{os.environ['PATH']}")
    workers = SimpleNamespace(
        landing=Landing(".venv/bin/python -m unittest"),
        workspace=Workspace(env={"POETRY_VIRTUALENVS_IN_PROJECT": "true"}),
    )

    assert diagnosis.run_in_checkout(tmp_path, workers, str).summary == "3 passed"


def test_yes_asks_nothing_on_a_terminal(team, project):
    project.commit("test_files.py", TESTS)
    project.commit("old", "text")
    project.write_config(SCRIPTED, landing={"check": UNITTEST})

    with on_terminal(project, "claude", "--yes") as expect:
        assert "[y/N]" not in expect("Start or restart")


def test_a_check_that_needs_its_own_port_never_runs_in_the_checkout(team, project):
    project.commit("test_files.py", NEEDS_SAMPLES)
    workspace = {"env": {"DATABASE_PORT": "${TESSERA_PORT_0}"}}
    project.write_config(SCRIPTED, workspace=workspace, landing={"check": UNITTEST})

    with on_terminal(project, "claude") as expect:
        expect("Allow this?", "y")
        assert "in your checkout" not in expect("Start or restart")


def test_ordinary_skips_blame_no_file(team, project):
    project.commit("test_files.py", NEEDS_SAMPLES)
    ignore(project, "build/a")

    output = team.set_up(landing={"check": UNITTEST})

    assert "Skipped, 1 test" in output
    assert "A worktree lacks" not in output


def test_a_change_waits_for_a_verification_in_the_background(team, project, tmp_path):
    check = RecordedCheck(tmp_path, f"until test -e {tmp_path}/go; do sleep 0.1; done")
    project.write_config(SCRIPTED, landing={"check": check.command})
    with on_terminal(project, "claude") as expect:
        expect("Allow this?", "y")
        expect("running the check", "")
        expect("It continues in the background")
    with on_terminal(project) as expect:
        expect("running the check", "")
    lead = team.lead()

    task_id = lead.change("write a text")
    lead.until(task_id, "first verifies")
    assert "ready" in lead.ask("say ready")
    (tmp_path / "go").touch()

    assert "It has landed" in lead.result(task_id)
    assert check.runs == 2


def test_a_hook_that_always_fails_is_found(team, project):
    project.write(".git/hooks/pre-commit", "#!/bin/sh\nno-such-linter\n", executable=True)

    output = team.set_up()

    assert "pre-commit hook fails" in output
    assert "The program no-such-linter is missing" in output


@pytest.mark.external
def test_what_the_sandbox_lacks_is_named(team, project):
    (project.path.parent / "fare").mkdir()
    project.write(".venv/bin/own-tool", "#!/bin/sh\n", executable=True)
    project.write(".venv/pyvenv.cfg", "version = 2.7.1\n")
    project.commit(".gitignore", ".venv\n")
    project.commit("check.sh", 'test "$FARE_ZONE"; ls ../fare; own-tool')
    project.env["FARE_ZONE"] = "a-private-value"

    output = team.set_up(sandbox={"enabled": True}, landing={"check": "sh check.sh"})

    for cause in ("sets FARE_ZONE", "names ../fare", "own-tool is missing. You have", "you use 2.7"):
        assert cause in output
    assert "a-private-value" not in output


def test_up_starts_on_a_red_branch_after_the_agreement(project, tmp_path):
    project.commit("test_files.py", TESTS)
    project.commit("old", "text")
    check = RecordedCheck(tmp_path, UNITTEST)
    project.write_config(landing={"check": check.command, "preflight": "require"})
    project.task("a", "write a text")

    refusal = project.run("up", "--drain", code=1)
    project.run("up", "--drain", "--accept-failures")

    assert OLD in refusal
    assert "--accept-failures" in refusal
    assert "a" in project.files()
    assert check.runs == 3  # the preflight, the change, and the target again
    project.run("up", "--drain")


def test_the_first_set_up_offers_a_branch_for_each_change(team, project, origin):
    project.write_config(SCRIPTED, landing={"check": "true"})

    with on_terminal(project, "claude") as expect:
        expect("Allow this?", "y")
        expect("Commit each change to a new branch instead", "y")
        expect("Start or restart")

    assert "branch_per_change = true" in (project.path / "swarm.toml").read_text()
    assert team.records.consent().settings["landing"]["branch_per_change"]
