"""Claude Code delegates a task to a team of Codex, set up as in the guide."""

from __future__ import annotations

import json

import pytest

from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Steps, document, report
from tests.system.agents.waiting import until

pytestmark = pytest.mark.slow  # `mcp/test_delegation.py` covers the tools and their key without real programs


def delegating() -> Steps:
    """Delegate a task as a report and then as a change, and reply with both results."""
    results = {}
    for name in ("report", "change"):
        progress = document((yield Call("delegate", {"task": "Write hello.txt", "report": name == "report"})))
        while not progress["finished"] and "user_action" not in progress:
            progress = document((yield Call("status", {"task_id": progress["task_id"]})))
        results[name] = progress
    yield Say(json.dumps(results))


def working() -> Steps:
    """Do the task with a tool that only Codex has."""
    yield Call("exec_command", {"cmd": "echo hello > hello.txt"})
    yield from report("done", "Wrote hello.txt.")


def test_claude_delegates_and_codex_does_the_work(home: Home, model: Model) -> None:
    """The answer, the files and the landed commit come back to Claude Code. A report lands nothing."""
    model.script_for = lambda request: working if "# Your task" in "".join(request.prompts) else delegating
    home.env["TESSERA_PORT"] = "0"
    home.run("tessera", "init", "--no-sandbox", "--count", "1", "--agent", "codex", "--check", "true")
    home.turn_review_off()
    for client in ("claude", "codex"):  # the team's Codex must still get its own tools
        home.run("tessera", "mcp", "install", client, "--delegate", "--yes")
    home.start("tessera", "up")
    until(lambda: "tessera top" in (home.path / "log").read_text(), "the team to start")

    results = document(home.run("claude", "--allowedTools", "mcp__tessera", "-p", "Delegate the greeting."))

    result = results["change"]
    reported = results["report"]
    assert (reported["status"], reported["answer"]) == ("finished without changes", "Wrote hello.txt.")
    assert result["status"] == "landed", (result, (home.path / "log").read_text())
    assert (result["answer"], result["files"]) == ("Wrote hello.txt.", ["hello.txt"])
    assert home.run("git", "show", f"{result['commit']}:hello.txt") == "hello\n"
    assert "Agent: codex" in home.run("git", "log")
