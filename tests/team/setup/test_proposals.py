"""A lead tries and proposes settings, and only the user accepts them."""

import subprocess

import pytest

from tessera.team.agents.launching.programs import TESSERA
from tessera.team.setup import agreed_settings
from tests.support.team.landings import RecordedCheck
from tests.support.team.small_suite import TESTS, UNITTEST
from tests.support.team.started_team import ASKS

pytestmark = pytest.mark.costly

SETTINGS = """\
[[agents]]
command = "echo text > a"
queue = "fixes"

[review]
by_default = false

# How a worktree is prepared.
[workspace]
setup = "true"  # installs nothing

[landing]
check = "echo run; test -e built || cat built"  # needs a build
"""
FIX = {"workspace.setup": "touch built"}


@pytest.fixture
def sandboxed(team, project):
    project.commit(".gitignore", "built\nprivate\n")
    (project.path / "swarm.toml").write_text(SETTINGS)
    project.run("team", "claude", "--yes")
    return team


def agreed(team):
    return agreed_settings.approved(team.records).settings


@pytest.mark.external
def test_a_tried_proposal_is_accepted_and_the_waiting_change_lands(sandboxed, project):
    lead = sandboxed.lead()
    task_id = lead.change()
    assert "call propose_settings" in lead.until(task_id, ASKS)
    assert "built: No such file" in lead.call("propose_settings")

    assert "fails on main" in lead.call("propose_settings", settings={"workspace.setup": "touch other"})
    assert "The check on main" in lead.call("propose_settings", settings=FIX)
    assert "`tessera team`" in lead.call("propose_settings", settings=FIX, ask_user=True)
    assert (agreed(sandboxed).workspace.setup, (project.path / "swarm.toml").read_text()) == (
        "true",
        SETTINGS,
    )
    project.run("team", "--yes")
    assert agreed(sandboxed).workspace.setup == "true", "a script accepts nothing that nobody has seen"
    options = dict(cwd=project.path, env=project.env, text=True, stderr=subprocess.STDOUT)
    output = subprocess.check_output([*TESSERA, "team"], input="y\n", **options)

    assert 'workspace.setup = "touch built"' in output
    assert "running the check" not in output, "the trial is the baseline"
    assert (project.path / "swarm.toml").read_text() == SETTINGS.replace('"true"', '"touch built"')
    assert "It has landed" in lead.result(task_id)
    assert sandboxed.records.proposal() is None


@pytest.mark.external
def test_a_trial_is_confined_and_gets_no_further_access(sandboxed, project, tmp_path):
    project.write("private", "text")
    (tmp_path / "outside").mkdir()
    (tmp_path / "outside/data").touch()
    settings = {
        "workspace.setup": f"touch {project.path}/escaped; test -e private -o -e {tmp_path}/outside/data",
        "workspace.copy": ["private"],
        "sandbox.read": [str(tmp_path / "outside")],
    }

    response = sandboxed.lead().call("propose_settings", settings=settings)

    assert "without sandbox.read, workspace.copy" in response
    assert "failed with exit code 1" in response
    assert not (project.path / "escaped").exists()


def test_the_lead_gets_the_output_of_failing_tests(team, project):
    project.commit("test_files.py", TESTS)
    project.commit("old", "text")
    team.set_up(landing={"check": UNITTEST})

    assert "AssertionError" in team.lead().call("propose_settings")


def test_nothing_is_tried_without_a_sandbox(team, tmp_path):
    check = RecordedCheck(tmp_path)
    team.set_up()

    response = team.lead().call("propose_settings", settings={"landing.check": check.command})

    assert "Nothing was tried" in response
    assert check.runs == 0


def test_invalid_proposals_are_not_stored(team):
    team.set_up()
    lead = team.lead()
    problems = {
        "you can propose only": {"sandbox.enabled": False},
        "not valid": {"workspace.copy": "a"},
        "a secret": {"workspace.env": {"KEY": "sk-ant-api03-" + "a1B2" * 24}},
    }

    for problem, settings in problems.items():
        assert problem in lead.error("propose_settings", settings=settings, ask_user=True)
    assert team.records.proposal() is None


def test_only_the_user_decides_and_can_decline(team, project):
    team.set_up()
    team.lead().call("propose_settings", settings={"workspace.setup": "true\x1b[2K"}, ask_user=True)

    def run(*flags, **env):
        options = dict(cwd=project.path, env=project.env | env, text=True, capture_output=True)
        return subprocess.run([*TESSERA, "team", *flags], input="n\n", **options)

    run("--yes", CLAUDECODE="1")
    assert team.records.proposal()
    declined = run()

    assert r'workspace.setup = "true\u001b[2K"' in declined.stdout
    assert (team.records.proposal(), agreed(team).workspace.setup) == (None, None)
    assert run().returncode == 0
