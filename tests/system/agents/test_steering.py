"""A person's message reaches the model of a real agent program in the middle of a turn."""

from __future__ import annotations

import pytest

import tessera
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Steps
from tests.system.agents.waiting import until

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("program", ["claude", "codex"])
def test_a_message_interrupts_a_long_command(home: Home, model: Model, program: str) -> None:
    command = f"touch started; until [ -e {home.path}/{program}.stop ]; do sleep 1; done"
    message = f"Use tabs, {program}."

    def endless() -> Steps:
        while not model.times_seen(message):
            yield (
                Call("Bash", {"command": command})
                if program == "claude"
                else Call("exec_command", {"cmd": command})
            )
        while True:  # the script is replayed with the results of the calls above
            yield Say("I used tabs.\nDONE")

    model.script = endless
    home.run(
        "git", "-c", "user.name=t", "-c", "user.email=t@example.com", "commit", "--allow-empty", "-m", "Start"
    )
    with tessera.open(str(home.project / "tessera.db")) as store:
        store.define_queue("tasks")
        store.enqueue(queue="tasks", kind="code", brief={"do": "Indent it"}, task_id=program)
        options = ("--agent", program, "--allow", "all", "--no-sandbox")  # a sandbox would hide the stop file
        worker = home.start("tessera", "work", "tasks", "--worker", "w", "--once", *options)
        until(lambda: any((path / "started").exists() for path in home.worktrees()), "the command")
        home.run("tessera", "tell", program, message)
        until(lambda: model.times_seen(message), "the message to reach the model")
        (home.path / f"{program}.stop").touch()  # Codex leaves the command running in the background
        assert worker.wait(120) == 0
        assert [result.output["answer"] for result in store.results(program)] == ["I used tabs."]
    prompts = "\n".join(model.turns[-1].prompts)
    assert (prompts.count("# Your task: Indent it"), prompts.count(message)) == (1, 1)
