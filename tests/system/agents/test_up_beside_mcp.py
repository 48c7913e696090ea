"""A team whose agent program already has project settings, and a service from `tessera mcp install`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

import tessera
from tessera.testing import serving
from tests.support.long_runs import LONG
from tests.system.agents import project_settings
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Steps, report, say

pytestmark = pytest.mark.slow


@pytest.fixture
def own_home() -> Iterator[Home]:
    """A home that shares no settings or store with other tests."""
    model = Model()
    home = Home(model)
    home.env["TESSERA_PORT"] = "0"
    yield home
    home.close()
    model.close()


@pytest.mark.parametrize("agent", ["claude --live", "codex --live", *(["claude", "codex"] if LONG else [])])
def test_an_agent_has_its_tools_and_the_projects_settings(own_home: Home, tmp_path: Path, agent: str) -> None:
    """The installed MCP entry does not replace the task's tools or cause an error or a prompt.

    The checkout's settings apply in the worktree. Only a live Claude Code needs the user's trust again.
    test_sandbox.py checks the same settings in a sandbox.
    """
    home = own_home
    program = agent.split()[0]
    files = ["local.txt", "shared.txt"] if program == "claude" else []

    def notes() -> Steps:
        yield Call("note", {"task_id": "one", "text": "With its own tools."})
        if files:
            yield from project_settings.allowed_calls()
        yield from report("done" if files else "no_change", "Noted.")

    project_settings.add(home)
    home.model.script_for = lambda request: (
        notes if "# Your task" in "".join(request.prompts) else say("Ready.")
    )
    with serving(tmp_path / "other.db") as other, tessera.open(str(home.project / "tessera.db")) as store:
        home.run("tessera", "mcp", "install", program, "--store", other.url, "--yes")
        home.run(
            "tessera", "init", "--no-sandbox", "--check", "true", "--count", "1", "--agent", *agent.split()
        )
        home.turn_review_off()
        trusted = home.trust_worktree("live.claude-1") if agent == "claude --live" else set()
        store.define_queue("tasks")
        store.enqueue(queue="tasks", kind="code", brief={}, task_id="one")

        home.run("tessera", "up", "--drain")

        assert [note.text for note in store.handover("one").notes] == ["With its own tools."]
        assert store.results("one")[0].output.get("files", []) == files
    assert project_settings.markers(home) == project_settings.EXPECTED[program]
    assert project_settings.trusted_directories(home) == {str(home.project), *trusted}
