"""A run that passes a change or excuses a failure has a new installation, and is newer than the change."""

import shutil

import pytest

from tessera.repository.checks import check_worktree, results
from tessera.repository.config import Workspace
from tessera.repository.processes.launcher import never
from tests.landing.target_runs import check_target, checker_of, target_of
from tests.support.long_runs import costly_after
from tests.support.team.landings import RecordedCheck, files, finish, land, outcome, problem
from tests.support.team.scripted_reviewer import APPROVE, Reviewer
from tests.support.team.small_suite import OLD, TESTS, UNITTEST
from tests.support.waiting import until


def test_a_change_to_any_input_of_install_reaches_the_check(project):
    project.commit("requirements.txt", "")
    project.commit("tools/schema", "name price")
    workspace = Workspace(install="mkdir node_modules && cp tools/schema node_modules/client")
    check = "grep price node_modules/client"
    assert check_target(project, check, workspace).failure is None
    finish(project, {"drop": {"tools/schema": "name"}})

    land(project, check=check, workspace=workspace)

    assert outcome(project, "drop")["sent_back"]


@pytest.mark.parametrize("cause", costly_after(1, ["outside", "copied"]))
def test_a_failure_that_has_ended_excuses_nothing(project, tmp_path, cause):
    project.commit("test_files.py", TESTS)
    project.commit(".gitignore", "settings")
    settings = project.path / "settings" if cause == "copied" else tmp_path / "settings"
    settings.write_text("touch old")
    source = "./settings" if cause == "copied" else settings
    workspace = Workspace(copy=("settings",), setup=f". {source}")
    assert check_target(project, UNITTEST, workspace).failure.tests == (OLD,)
    settings.write_text("true")
    finish(project, {"breaks": {"old": "text"}})

    land(project, check=UNITTEST, workspace=workspace)

    why = outcome(project, "breaks")["why"]
    assert OLD in why
    assert "already fail" not in why


@pytest.mark.costly
def test_a_batch_shares_the_targets_run(project, tmp_path):
    project.commit("test_files.py", TESTS)
    project.commit("old", "text")
    check = RecordedCheck(tmp_path, UNITTEST)
    check_target(project, check.command, Workspace())
    finish(project, {name: {name: "text"} for name in "abc"})

    land(project, check=check.command)

    assert (files(project) >= set("abc"), check.runs) == (True, 3)


@pytest.mark.costly
def test_a_run_with_other_copied_files_excuses_nothing(project):
    project.commit("test_files.py", TESTS)
    project.commit("old", "text")
    project.commit(".gitignore", "settings")
    settings = project.write("settings", "text")
    workspace = Workspace(copy=("settings",), teardown=f"echo more >> {settings}")
    check_target(project, UNITTEST, workspace)
    finish(project, {"a": {"a": "text"}})

    land(project, check=UNITTEST, workspace=workspace)

    assert "the files that `copy` names in swarm.toml keep changing" in problem(project, "a")


@pytest.mark.costly
def test_files_that_passed_before_the_change_are_checked_again(project, tmp_path):
    project.commit("value", "1")
    check = f"grep 2 value || test ! -e {tmp_path}/newer-service"
    assert check_target(project, check, Workspace()).failure is None
    project.commit("value", "2")
    (tmp_path / "newer-service").touch()
    finish(project, {"revert": {"value": "1"}})

    land(project, check=check)

    assert outcome(project, "revert")["sent_back"]


@pytest.mark.costly
def test_the_users_values_stay_in_the_variables_that_turn_caches_off(project):
    workspace = Workspace(env={"GRADLE_OPTS": "-Dport=${TESSERA_PORT_0}"})
    check = 'test "$GRADLE_OPTS" = "-Dport=$TESSERA_PORT_0 -Dorg.gradle.caching=false"'

    assert check_target(project, check, workspace).failure is None


@pytest.mark.costly
@pytest.mark.parametrize("variable", ["POETRY_VIRTUALENVS_PATH", "HATCH_DATA_DIR"])
def test_no_run_gets_an_environment_that_a_tool_keeps_outside_the_project(project, tmp_path, variable):
    check = f'kept="${{{variable}:-{tmp_path}}}/environment"; test ! -e "$kept" && mkdir -p "$kept"'

    assert [check_target(project, check, Workspace()).failure for _ in range(2)] == [None, None]


@pytest.mark.costly
class TestPreparedTarget:
    @pytest.fixture
    def log(self, project, tmp_path):
        project.commit(".gitignore", "node_modules")
        (tmp_path / "log").touch()
        return tmp_path / "log"

    @pytest.fixture
    def run(self, project, log):
        """Prepare the target, and return a function that checks it. The installation knows its path."""
        workspace = Workspace(
            install=f"echo install >> {log}; mkdir node_modules; pwd > node_modules/path",
            setup=f"echo setup >> {log}",
            teardown="rm -r node_modules",
        )
        checker = checker_of(project, 'test "$(cat node_modules/path)" = "$(pwd)"', workspace)
        checker.prepare_target(never)
        checker.prepare_target(never)
        return lambda: checker.run(target_of(project))

    def test_it_serves_one_run(self, run, log):
        assert log.read_text().split() == ["install"]
        assert [run().failure, run().failure] == [None, None]
        assert log.read_text().split() == ["install", "setup", "install", "setup"]

    def test_it_does_not_serve_other_files(self, project, run, log):
        project.commit("new", "text")
        assert run().failure is None
        assert log.read_text().split() == ["install", "install", "setup"]

    def test_it_expires(self, run, log, monkeypatch):
        monkeypatch.setattr(check_worktree, "PREPARED_US_MAX", 0)
        assert run().failure is None
        assert log.read_text().split() == ["install", "install", "setup"]

    @pytest.mark.parametrize("name", ["files", "private", "git"])
    def test_an_incomplete_one_is_replaced(self, project, run, name):
        shutil.rmtree(project.state / "prepared" / name)
        assert run().failure is None

    def test_it_is_installed_while_the_agent_works(self, team, project, log):
        project.commit("test_files.py", TESTS)
        project.commit("old", "text")
        install = f"git rev-parse HEAD >> {log}; mkdir node_modules"
        team.set_up(workspace={"install": install}, landing={"check": UNITTEST})
        results.accept_failures(project.state, [OLD])
        target = project.git("rev-parse", "main")
        lead = team.lead()

        task_id = lead.change("await go", "write feature text")
        until((project.state / "prepared/record.json").exists)
        (team.sessions / "go").touch()

        assert "It has landed" in lead.result(task_id)
        assert log.read_text().split() == [target, target, project.git("rev-parse", "main")]


@pytest.mark.costly
def test_the_gates_compare_the_tests_during_the_review(project, workers, tmp_path):
    project.commit("test_files.py", TESTS)
    check = RecordedCheck(tmp_path, UNITTEST)
    Reviewer(
        workers,
        tmp_path,
        f"until test $(wc -l < {tmp_path}/check.passed) = 4; do sleep 0.05; done; {APPROVE}",
    )
    finish(project, {"one": {"code.py": "", "test_files.py": TESTS + "    def test_more(self): pass"}})

    assert "landed: Do one" in workers.land(check=check.command, gates=True)

    assert check.runs == 4  # the change, the target, and each side's tests on the other's code
