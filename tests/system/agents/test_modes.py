"""A wake or an interrupt does not lift the restrictions that the user has chosen in a real agent program."""

import asyncio
import json
import os
import threading

import pytest

from tessera.wake.sessions.live_sessions import PROGRAMS
from tests.system.agents.scripts import Call, Say, long_turn
from tests.system.agents.waiting import until


def ask_to_write(home, model, program, *, interrupts=False):
    """Wake the agent to write a file. Return the file, and the model's first request with the wake."""
    module = PROGRAMS[program]
    name = f"m_{os.urandom(8).hex()}"
    file = home.project / name
    end = threading.Event()

    def script():
        yield {
            "claude": Call("Write", {"file_path": str(file), "content": "x"}),
            "codex": Call("exec_command", {"cmd": f"touch {name}"}),
            "opencode": Call("write", {"filePath": str(file), "content": "x"}),
        }[program]
        yield Say(f"Tried {name}")

    def idle():
        return [each for each in module.find([module.home_of(home.env)]) if each.status == "idle"]

    [session] = until(idle, "an idle session")
    if interrupts:
        model.script = long_turn(end)
        asyncio.run(module.deliver(session, f"{name}0", f"Think {name[2:]}"))
        until(lambda: model.times_seen(f"Think {name[2:]}"), "the turn")
    model.script = script
    asyncio.run((module.interrupt if interrupts else module.deliver)(session, name, f"Write {name}"))
    end.set()
    requests = until(lambda: [each for each in model.turns if name in str(each.prompts)], "the wake")
    return file, json.dumps(requests[0].document)


def test_opencode_keeps_its_agent(terminal, home, model):
    screen = terminal()
    screen.enter("opencode --port 0 --agent plan")
    screen.until_ready("opencode")
    for interrupts in (False, True):
        file, _ = ask_to_write(home, model, "opencode", interrupts=interrupts)
        screen.until(f"Tried {file.name}")
        assert not file.exists()

    screen.press("Tab")
    screen.until("Build · scripted scripted")
    screen.enter("Go ahead.")
    until(lambda: model.times_seen("Go ahead."), "the user's message")
    file, _ = ask_to_write(home, model, "opencode")
    until(file.exists, "the file")


@pytest.mark.slow
@pytest.mark.parametrize("interrupts", [False, True])
def test_claude_code_stays_in_plan_mode(terminal, home, model, interrupts):
    screen = terminal()
    screen.enter(f"claude --permission-mode {'plan' if interrupts else 'acceptEdits'}")
    screen.until_ready("claude")
    if not interrupts:
        screen.press("BTab")
    screen.until("plan mode on")
    file, _ = ask_to_write(home, model, "claude", interrupts=interrupts)
    screen.until(f"Tried {file.name}|Do you want to")

    assert not file.exists()
    screen.kill()


@pytest.mark.slow
def test_codex_stays_read_only_and_in_plan_mode(terminal, home, model):
    screen = terminal()
    screen.enter("codex --sandbox read-only")
    screen.until_ready("codex")
    screen.press("BTab")
    screen.until("Plan mode")
    for interrupts in (False, True):
        file, request = ask_to_write(home, model, "codex", interrupts=interrupts)
        screen.until(f"Tried {file.name}")
        assert "# Plan Mode" in request  # Codex only instructs the model
        assert not file.exists()
