"""A team of joined agents, and the commands that show its problems to the user."""

import shlex

import pytest

from tessera.wake.paths import state_directory
from tests.support.agent_homes import Home

LEAD = "pc.api-claude-1"
CODEX = "pc.api-codex-1"


@pytest.fixture(autouse=True)
def here(cli, url, store, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    cli.env |= {"XDG_STATE_HOME": str(tmp_path / "state"), "CODEX_THREAD_ID": None}
    return Home(state_directory(), url, store)


def attention(cli):
    return cli.json("status")["attention"]


def follow(cli, problem):
    return cli(*shlex.split(problem["command"])[1:])
