"""Agent programs as workers: they find the guide as a skill, and what they answer is a task's output."""

from __future__ import annotations

import json

import pytest

from tessera.core import guide
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Steps, say

ONCE = {"claude": ("claude", "-p"), "codex": ("codex", "exec", "--skip-git-repo-check")}
REPORTING = {
    "claude": ("claude", "-p", "--output-format", "json"),
    "codex": ("codex", "exec", "--skip-git-repo-check", "--json"),
}
# Codex leaves out what skills are about when it does not know the model.
LISTED = {
    "claude": guide.skill("tessera").splitlines()[2].removeprefix("description: "),
    "codex": "- tessera: ",
}


@pytest.mark.parametrize("program", ONCE)
def test_the_skill_is_found(home: Home, model: Model, program: str) -> None:
    """The model is told of the skill as long as it is installed, and no longer."""
    install = ("tessera", "mcp", "install", program, "--skill", "--yes")
    for words, told in (((), True), (("--remove",), False)):
        home.run(*install, *words)
        home.run(*ONCE[program], "Which skills have you got?")
        assert (LISTED[program] in json.dumps(model.turns[-1].document)) is told


def test_claude_code_reads_the_skill(home: Home, model: Model) -> None:
    """What the model gets of the skill is the guide, word for word."""

    def script() -> Steps:
        yield Say((yield Call("Skill", {"skill": "tessera"})))

    model.script = script
    home.run("tessera", "mcp", "install", "claude", "--skill", "--yes")
    home.run(*ONCE["claude"], "Work on the queue review.")
    home.run("tessera", "mcp", "install", "claude", "--skill", "--remove", "--yes")
    assert any(guide.text().strip() in said for said in model.turns[-1].prompts)


@pytest.mark.parametrize("reports", [False, True], ids=["text", "report"])
@pytest.mark.parametrize("program", ONCE)
def test_the_answer_is_the_output(home: Home, model: Model, program: str, reports: bool) -> None:
    """`tessera work --text` hands in what the agent says. If it reports its run, that is noted as a job."""
    model.script = say("Looks fine.\nShip it.")
    task_id = f"{program}-{reports}"
    command = (REPORTING if reports else ONCE)[program]

    home.run("tessera", "queues", "define", "review")
    home.run("tessera", "enqueue", "review", "code", '{"pull_request": 7}', "--task-id", task_id)
    home.run("tessera", "work", "review", "--worker", "w", "--once", "--text", "--", *command, "Review it.")

    results = json.loads(home.run("tessera", "tasks", "results", task_id, "--json"))["results"]
    assert [result["output"] for result in results] == ["Looks fine.\nShip it."]
    assert any('{"pull_request":7}' in said for said in model.turns[-1].prompts)
    jobs = json.loads(home.run("tessera", "jobs", "list", task_id, "--json"))["jobs"]
    assert [job["usage"]["output_tokens"] > 0 for job in jobs] == [True] * reports
