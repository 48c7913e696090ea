"""Codex with its default model's settings, which calls Tessera's tools from JavaScript."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest

import tessera
from tests.system.agents import code_mode, tool_calls
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Steps, report, work
from tests.system.agents.terminals import Terminal


@pytest.fixture
def home(model: Model) -> Iterator[Home]:
    with closing(Home(model, default_codex=True)) as home:
        yield home


def test_in_a_terminal_it_looks_up_the_tools_once(home: Home, model: Model) -> None:
    model.script = work("jobs")
    home.run("tessera", "mcp", "install", "codex", "--queue", "jobs", "--yes")
    with closing(Terminal(home)) as terminal:
        terminal.start("codex")
        home.run("tessera", "enqueue", "jobs", "k", "{}", "--wait")
        terminal.until("Nothing is left")

    requests = model.conversation("[Tessera wake")
    assert code_mode.EXEC in requests[0].tools
    assert "mcp__tessera__claim" not in requests[0].tools
    assert len(requests) == 5  # the look-up, claim, submit, claim and the final message


def test_it_works_in_a_swarm(home: Home, model: Model) -> None:
    def script() -> Steps:
        output = yield tool_calls.shell("codex", "echo $((6 * 7))")
        yield from report("no_change", output)

    model.script = script
    home.env["TESSERA_PORT"] = "0"
    home.run("tessera", "init", "--no-sandbox", "--count", "1", "--agent", "codex")
    with tessera.open(home.project / "tessera.db") as store:
        store.define_queue("tasks")
        store.enqueue(queue="tasks", kind="code", brief={"text": "Multiply."}, task_id="one")

        home.run("tessera", "up", "--drain")

        assert "Process exited with code 0\\n42" in str(store.results("one")[0].output)
    assert len(model.conversation("Multiply.")) == 4  # the command, the look-up, report and the final message
