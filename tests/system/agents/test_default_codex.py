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


def test_in_a_terminal_it_needs_no_look_up(home: Home, model: Model) -> None:
    model.script = work("jobs")
    home.run("tessera", "mcp", "install", "codex", "--queue", "jobs", "--yes")
    with closing(Terminal(home)) as terminal:
        terminal.start("codex")
        home.run("tessera", "enqueue", "jobs", "k", "{}", "--wait")
        terminal.until("Nothing is left")

    requests = model.conversation("[Tessera wake")
    assert code_mode.EXEC in requests[0].tools
    assert "mcp__tessera__claim" in requests[0].tools
    assert len(requests) == 4  # claim, submit, claim and the final message


@pytest.mark.parametrize("sandbox", [["--no-sandbox"], pytest.param([], marks=pytest.mark.slow)])
@pytest.mark.parametrize("program", ["codex", "claude"])
def test_an_agent_in_a_team_reports_without_a_look_up(
    home: Home, model: Model, program: str, sandbox: list[str]
) -> None:
    text = f"Print the number in {home.path}."

    def script() -> Steps:
        output = yield tool_calls.shell(program, "echo 40 2 | tr -d ' 0'")
        yield from report("no_change", output)

    model.script = script
    home.env["TESSERA_PORT"] = "0"
    home.run("tessera", "init", *sandbox, "--count", "1", "--agent", program, "--check", "true")
    home.turn_review_off()
    with tessera.open(home.project / "tessera.db") as store:
        store.define_queue("tasks")
        store.enqueue(queue="tasks", kind="code", brief={"text": text}, task_id="one")

        home.run("tessera", "up", "--drain")

        assert store.results("one")[0].output["answer"].strip().endswith("42")
        transcript = str(store.transcript("one"))
    assert "echo 40 2" in transcript
    assert "_startup" not in transcript  # the adapter's notice that Codex already has the server
    assert len(model.conversation(text)) == 3  # the command, report and the final message
