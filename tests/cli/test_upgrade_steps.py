"""The upgrade steps for a repository's settings and processes. `system/released` has real repositories."""

import json
import subprocess
from pathlib import Path

import msgspec
import pytest

from tessera.cli.maintenance import upgrade_steps
from tessera.core.locations.repository_store import repository_of
from tessera.core.names import VERSION
from tessera.core.system.file_lock import locked
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import Checkout
from tessera.team.setup import set_up_record
from tessera.team.started.records import Records, SupervisorReport
from tessera.team.supervisor import locks
from tessera.wake import paths
from tessera.wake.client import Client
from tessera.wake.presence import this_process
from tests.support.team.project import IDENTITY

HEADER_OF_0_8 = "# The agents that `tessera up` starts, and how their work lands.\n"
UP_TO_DATE = {
    "sandbox": "network = 'packages'",
    "workspace": "",
    "landing": "check = 'make test'\ngates = true\nhooks = true",
    "budget": "day_usd = 5",
}
SWITCHES = "gates = true\nhooks = true\n"


@pytest.fixture(autouse=True)
def checkout(tmp_path, monkeypatch):
    """A checkout in which version 0.8 has run agents."""
    monkeypatch.chdir(tmp_path)
    for name, value in {**IDENTITY, "TESSERA_WAKE_HOME": str(tmp_path)}.items():
        monkeypatch.setenv(name, value)
    subprocess.run(["git", "init", "--quiet", "--template="], check=True)
    checkout = Checkout(tmp_path, create_first_commit=True)
    checkout.state.mkdir(exist_ok=True)
    (checkout.state / "state").write_text("project-1234")
    write_settings()
    return checkout


def write_settings(header="", **sections):
    text = "".join(f"[{name}]\n{lines}\n" for name, lines in (UP_TO_DATE | sections).items())
    Path("swarm.toml").write_text(f"{header}[[agents]]\nprogram = 'claude'\n{text}")


def steps():
    return [f"{step.says} -> {step.do}" for step in upgrade_steps.of_directory(Path.cwd())]


@pytest.mark.parametrize(
    ("section", "before", "finding", "after"),
    [
        ("sandbox", "network = 'open'", "sandbox.network", "network = 'none'"),
        ("sandbox", "enabled = true", "package hosts", "hosts = ['localhost:5432']"),
        ("workspace", "copy = ['.env']", "workspace.copy", "copy = ['data']"),
        ("workspace", "setup = 'npm ci'", "no copy of node_modules", "setup = 'make'"),
        ("workspace", "setup = 'test $TESSERA_WORKTREE = landing'", "landing/CHECKOUT", ""),
        ("landing", SWITCHES, "waits for your approval", f"{SWITCHES}check = 'true'"),
        ("landing", f"{SWITCHES}check = 'pytest || true'", "a failing test", f"{SWITCHES}check = 'pytest'"),
        ("landing", "check = 'make'\ngates = false", "not set `hooks`,", f"{SWITCHES}check = 'make'"),
        ("budget", "", "$20", "[budgets.tasks]\nday_usd = 50"),
    ],
)
def test_a_step_applies_until_it_is_done_or_the_new_version_has_run(
    checkout, section, before, finding, after
):
    Path(".worktreeinclude").write_text("/node_modules/\n")
    write_settings(**{section: after})
    assert steps() == []

    write_settings(**{section: before})
    (step,) = steps()
    assert finding in step

    state_directory.confirm_settings(checkout)
    assert steps() == []


def test_a_new_repository_has_no_steps(checkout):
    (checkout.state / "state").unlink()
    write_settings(sandbox="", landing="", budget="", workspace="copy = ['.env']")
    assert steps() == []


def test_invalid_settings_are_left_to_the_other_checks():
    Path("swarm.toml").write_text("[")
    assert steps() == []


def test_the_budget_that_0_8_wrote_is_listed_until_it_is_removed(checkout):
    state_directory.confirm_settings(checkout)
    written = {"budgets.team-agents": "day_usd = 20.0\nday_tokens = 50000000"}
    write_settings(HEADER_OF_0_8, **written)
    (step,) = steps()
    assert "remove that section" in step

    for header, sections in ((HEADER_OF_0_8, {}), ("", written)):
        write_settings(header, **sections)
        assert steps() == []


def test_only_an_older_supervisor_must_stop(checkout):
    locks.up_lock(checkout.root).parent.mkdir()
    with locks.only_one(locks.up_lock(checkout.root)):
        assert "`tessera down`" in steps()[0]

        Records(repository_of(checkout.root)).save(SupervisorReport(this_process(), is_on_demand=True))
        assert steps() == []

        report_of_0_8 = {"process": this_process(), "is_on_demand": True, "obstacles": {}, "problem": ""}
        (checkout.state / "team-supervisor.json").write_bytes(msgspec.json.encode(report_of_0_8))
        assert "`tessera down`" in steps()[0]


@pytest.mark.parametrize(("version", "count"), [("0.8.0", 1), (VERSION, 0)])
def test_only_an_older_wake_service_must_restart(monkeypatch, version, count):
    monkeypatch.setattr(Client, "ping", lambda _: {"version": version, "pid": 1234})
    with locked(paths.run_directory() / paths.LOCK):
        assert ["`kill 1234`" in step for step in steps()] == [True] * count
    assert steps() == []


@pytest.mark.parametrize(
    ("allowed", "count"),
    [
        (["mcp__tessera__submit"], 1),
        (["mcp__tessera__submit", "mcp__tessera__next_task"], 0),
        (["mcp__tessera__submit", "mcp__tessera"], 0),
        (["mcp__tessera__*"], 0),
        (["mcp__tessera2__submit"], 0),
    ],
)
def test_tools_that_are_allowed_one_by_one(checkout, allowed, count):
    server = set_up_record.Installed("claude", "tessera", ["jobs"], [])
    set_up_record.write(repository_of(checkout.root), set_up_record.SetUp([server]))
    Path(".claude").mkdir()
    Path(".claude/settings.local.json").write_text(json.dumps({"permissions": {"allow": allowed}}))

    assert ["add mcp__tessera__next_task" in step for step in steps()] == [True] * count
