"""Agent programs as workers: they find the guide as a skill, and their reply becomes the task's output."""

from __future__ import annotations

import json

import pytest

import tessera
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


@pytest.mark.parametrize("program", [pytest.param("claude", marks=pytest.mark.slow), "codex"])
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


@pytest.mark.parametrize(
    ("program", "reports"),
    [
        ("claude", True),
        ("codex", True),
        ("codex", False),
        pytest.param("claude", False, marks=pytest.mark.slow),
    ],
)
def test_the_answer_is_the_output(home: Home, model: Model, program: str, reports: bool) -> None:
    """`tessera work --text` submits the agent's reply, and records a job if the agent reports its usage."""
    model.script = say("Looks fine.\nShip it.")
    task_id = f"{program}-{reports}"
    command = (REPORTING if reports else ONE_SHOT)[program]

    with tessera.open(home.project / "tessera.db") as store:
        store.define_queue("review")
        store.enqueue(queue="review", kind="code", brief={"pull_request": 7}, task_id=task_id)
        home.run(
            "tessera", "work", "review", "--worker", "w", "--once", "--text", "--", *command, "Review it."
        )
        assert [result.output for result in store.results(task_id)] == ["Looks fine.\nShip it."]
        assert [job.usage["output_tokens"] > 0 for job in store.jobs(task_id).jobs] == [True] * reports
    assert any('{"pull_request":7}' in prompt for prompt in model.turns[-1].prompts)


@pytest.mark.parametrize("program", ["claude", "codex"])
def test_words_are_the_prompt(home: Home, model: Model, program: str) -> None:
    model.script = say("Sales rose.\n売上は伸びた。")
    words = f'Summarise the "Q3" report for {program}'
    enqueue = ("tessera", "enqueue", "jobs", words, "--id", f"words-{program}")
    home.run(*enqueue)
    home.run("tessera", "work", "jobs", "--drain", "--", *ONE_SHOT[program])
    assert model.times_seen(words) == 1
    assert home.run(*enqueue, "--wait") == "Sales rose.\n売上は伸びた。\n"


@pytest.mark.parametrize(
    "command",
    [
        ONE_SHOT["claude"],
        (*ONE_SHOT["codex"], "-"),
        (*REPORTING["codex"], "Do this:"),
        ("claude", "-p", "--verbose", "--input-format", "stream-json", "--output-format", "stream-json"),
    ],
    ids=["claude", "codex", "codex with a prompt", "claude with messages"],
)
def test_the_model_gets_all_that_its_task_was_told(home: Home, model: Model, command, tmp_path) -> None:
    model.script = say("Painted.")
    told = ["Use British spelling.", "The door is oak.", "Mind the hinges.", "Which colour?", "Dark green."]
    with tessera.open(tmp_path / "told.db") as store:
        store.define_queue("doors")
        store.set_instructions("doors", told[0])
        survey = store.enqueue("doors", "Survey the door")
        store.submit(survey, store.claim("doors", "w").fencing_token, told[1], idempotency_key="survey")
        brief = {"type": "user", "message": {"role": "user", "content": "Paint the door"}}
        task_id = store.enqueue("doors", brief, depends_on=[survey])
        store.note(told[2], task_id)
        store.park(task_id, store.claim("doors", "w").fencing_token, told[3])
        store.resume(task_id, told[4])

        home.run("tessera", "work", "doors", "--store", str(tmp_path / "told.db"), "--drain", "--", *command)

        assert store.result(task_id) == "Painted."
    prompts = "".join(model.turns[-1].prompts)
    assert [text for text in ["Paint the door", *told] if text not in prompts] == []
