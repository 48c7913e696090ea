"""Agents and teams keep their names when the host name changes."""

from pathlib import Path

import pytest

from tessera.core.runtime import real_runtime
from tessera.core.system import identity
from tessera.landing.lifecycle import other_clones
from tessera.team.joined.joining import OwnSessions
from tessera.team.joined.launch import Launch
from tessera.team.joined.programs.agent import Agent


@pytest.fixture
def be(tmp_path, monkeypatch):
    """Run on a machine with this host name. All machines share their home."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))

    def be(name, machine=b"laptop"):
        monkeypatch.setattr("platform.node", lambda: name)
        monkeypatch.setattr(identity, "system_id", lambda: machine)

    return be


def test_an_agent_keeps_its_address(be):
    sessions = OwnSessions(Launch("unused.db", None, "joined", ["q"], "tessera"), real_runtime())
    for name in ("Home.local", "office"):
        be(name)
        team = sessions._team(Agent())
        team.mail.close()
        assert team.name_prefix.startswith("home.")


def test_a_team_knows_its_own_workers(be):
    root = Path("/api")
    be("home")
    worker = other_clones.worker_name("claude-1", root)
    be("office")
    assert other_clones.foreign([worker], root) == set()
    be("server", machine=b"server")

    assert other_clones.foreign([worker], root) == {"home:/api"}


def test_teams_on_cloned_machines_stay_apart(be, monkeypatch):
    monkeypatch.setattr("sys.platform", "linux")
    for name in ("vm1", "vm2"):
        be(name)
        monkeypatch.setattr(identity, "_boot_id", name.encode)
        assert other_clones.worker_name("c", Path("/api")) == f"c@{name}:/api"


def test_without_a_machine_id_or_a_writable_home_the_current_name_is_used(be):
    for name in ("home", "office"):
        be(name, machine=b"")
        assert identity.host_name() == name
        be(name)
        assert identity.host_name({"HOME": "/dev/null"}) == name
