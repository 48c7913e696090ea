"""Agent programs as workers: they find the guide as a skill, and their reply becomes the task's output."""

from __future__ import annotations

import json

import pytest

from tessera.core import guide
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Steps, say

ONE_SHOT = {"claude": ("claude", "-p"), "codex": ("codex", "exec", "--skip-git-repo-check")}
REPORTING = {
    "claude": ("claude", "-p", "--output-format", "json"),
    "codex": ("codex", "exec", "--skip-git-repo-check", "--json"),
}
# Codex omits skill descriptions when it does not recognize the model.
LISTED = {
    "claude": guide.skill("tessera").splitlines()[2].removeprefix("description: "),
    "codex": "- tessera: ",
}


@pytest.mark.parametrize("program", ONE_SHOT)
def test_the_skill_is_found(home: Home, model: Model, program: str) -> None:
    """The model sees the skill while it is installed, and not after it is removed."""
    install = ("tessera", "mcp", "install", program, "--skill", "--yes")
    for options, is_listed in (((), True), (("--remove",), False)):
        home.run(*install, *options)
        home.run(*ONE_SHOT[program], "Which skills have you got?")
        assert (LISTED[program] in json.dumps(model.turns[-1].document)) is is_listed


def test_claude_code_reads_the_skill(home: Home, model: Model) -> None:
    """Loading the skill gives the model the guide verbatim."""

    def script() -> Steps:
        yield Say((yield Call("Skill", {"skill": "tessera"})))

    model.script = script
    home.run("tessera", "mcp", "install", "claude", "--skill", "--yes")
    home.run(*ONE_SHOT["claude"], "Work on the queue review.")
    home.run("tessera", "mcp", "install", "claude", "--skill", "--remove", "--yes")
    assert any(guide.text().strip() in prompt for prompt in model.turns[-1].prompts)


@pytest.mark.parametrize("reports", [False, True], ids=["text", "report"])
@pytest.mark.parametrize("program", ONE_SHOT)
def test_the_answer_is_the_output(home: Home, model: Model, program: str, reports: bool) -> None:
    """`tessera work --text` submits the agent's reply, and records a job if the agent reports its usage."""
    model.script = say("Looks fine.\nShip it.")
    task_id = f"{program}-{reports}"
    command = (REPORTING if reports else ONE_SHOT)[program]

    home.run("tessera", "queues", "define", "review")
    home.run("tessera", "enqueue", "review", "code", '{"pull_request": 7}', "--task-id", task_id)
    home.run("tessera", "work", "review", "--worker", "w", "--once", "--text", "--", *command, "Review it.")

    results = json.loads(home.run("tessera", "tasks", "results", task_id, "--json"))["results"]
    assert [result["output"] for result in results] == ["Looks fine.\nShip it."]
    assert any('{"pull_request":7}' in prompt for prompt in model.turns[-1].prompts)
    jobs = json.loads(home.run("tessera", "jobs", "list", task_id, "--json"))["jobs"]
    assert [job["usage"]["output_tokens"] > 0 for job in jobs] == [True] * reports
