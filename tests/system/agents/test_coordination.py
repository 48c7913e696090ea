"""Claude Code and Codex, both idle in one repository, work off a queue and talk without a keystroke."""

import re
from contextlib import ExitStack, closing

import pytest

import tessera
from tessera.wake.client import Client
from tests.server.running import serving
from tests.system.agents.homes import TESSERA, Home
from tests.system.agents.scripts import Call, Say, document
from tests.system.agents.terminals import Terminal
from tests.system.agents.waiting import until

WINDOW_SECONDS = 20  # for which a lease lasts without a heartbeat
# The user's permissions for mail, as in docs/reference/mail.md.
CODEX_RULE = 'prefix_rule(pattern=["tessera", "message"], decision="allow")\n'
CLAUDE_RULES = ["mcp__tessera", "Bash(tessera message:*)", "Bash(python long_test.py)"]
# Codex takes a task only while Claude Code is busy with this, which then waits for Codex.
LONG_TEST = f"""
import pathlib, time
pathlib.Path("started").touch()
time.sleep({WINDOW_SECONDS + 2})
while not pathlib.Path("may-end").exists():
    time.sleep(0.2)
"""


def shell(program, command):
    if program == "claude":
        return Call("Bash", {"command": command, "timeout": 500_000})
    return Call("exec_command", {"cmd": command, "yield_time_ms": 30_000})


def turn(program, wake, project, answers):
    """Do what a wake asks for. Codex asks Claude Code a question after its task."""
    if read := re.search("Read it with: (.*)", wake):
        text = yield shell(program, read[1])
        if "Which licence?" in text:
            yield shell(program, re.search("To answer it: (.*) TEXT", wake)[1] + " 'Apache, please'")
        else:
            answers[program] = text
    else:
        if program == "codex":
            until((project / "started").exists, "Claude Code's command")
        queue = re.search(r"queue (\w+) has work", wake)[1]
        lease = document((yield Call("claim", {"queue": queue, "worker": program})))["lease"]
        if program == "claude":
            yield shell(program, "python long_test.py")
        else:
            yield shell(program, "tessera message send dev.claude --as dev.codex --wake -m 'Which licence?'")
        yield Call(
            "submit", {name: lease[name] for name in ("task_id", "fencing_token")} | {"output": program}
        )
        (project / "may-end").touch()
    yield Say("Done.")


@pytest.mark.parametrize("backend", ["service", pytest.param("file", marks=pytest.mark.slow)])
def test_idle_agents_work_and_talk(model, tmp_path, backend):
    answers = {}

    def script_for(request):
        program = "claude" if "Bash" in request.tools else "codex"
        wake = [prompt for prompt in request.prompts if "[Tessera wake" in prompt][-1]
        return lambda: turn(program, wake, home.project, answers)

    model.script_for = script_for
    with ExitStack() as stack:
        service = stack.enter_context(serving(tmp_path)) if backend == "service" else None
        home = stack.enter_context(closing(Home(model)))
        store = stack.enter_context(tessera.open(service.store if service else home.project / "tessera.db"))
        store.define_queue("work", heartbeat_seconds=2, miss_limit=WINDOW_SECONDS // 2)
        if service:
            url = f"http://127.0.0.1:{service.port}"
            home.env |= {"TESSERA_STORE": url, "TESSERA_KEY": service.key(queues=["work"])}
        home.write(".profile", f"PATH={TESSERA}:$PATH")  # Codex runs commands in a login shell
        home.write("api/long_test.py", LONG_TEST)
        home.write(".codex/rules/tessera.rules", CODEX_RULE)
        home.configure(".claude/settings.json", permissions={"allow": CLAUDE_RULES})
        home.start("tessera", "wake", "serve")
        home.start("tessera", "wake", "bridge", "--queue", "work")
        client = Client(home.path / "run/tessera-wake/wake.sock", seconds=120)
        terminals = []
        for program in ("claude", "codex"):
            home.run("tessera", "mcp", "install", program, "--yes")
            home.run("tessera", "message", "agents", "add", f"dev.{program}")
            terminals.append(stack.enter_context(closing(Terminal(home, plain=True))))
            terminals[-1].start(program)
        until(lambda: len(client.call("endpoints", live=True)["endpoints"]) == 2, "both agents")
        for each in client.call("endpoints", live=True)["endpoints"]:
            home.run("tessera", "wake", "alias", f"dev.{each['harness']}", "--endpoint", each["name"])
        assert client.call("history")["messages"] == []

        tasks = [store.enqueue(queue="work", kind="k", brief={}) for _ in range(2)]
        try:
            until(lambda: answers, "the reply to wake Codex", 400)
        except AssertionError:
            pytest.fail("\n".join([*(each.screen() for each in terminals), (home.path / "log").read_text()]))

        assert "Apache, please" in answers["codex"]
        assert [store.result(task, 0) for task in tasks] == ["claude", "codex"]
        assert [store.task(task).failures for task in tasks] == [0, 0]
        senders = [wake["provenance"] for wake in client.call("history")["messages"]]
        assert senders == ["bridge", "bridge", "message", "message"]
