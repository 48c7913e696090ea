"""Real agent programs read a task's attachments and use its effort, and their share does not hurry them."""

from __future__ import annotations

import json
import re
from contextlib import closing

import pytest

import tessera
from tessera.changes import attachments
from tessera.changes.assignments import Assignment, with_assignment
from tessera.team.agents.acp_client.conversation import SHARE_NOTE
from tests.support.long_runs import LONG
from tests.system.agents.homes import Home
from tests.system.agents.live_scenes import set_sandbox
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Steps, say
from tests.system.agents.tool_calls import shell
from tests.system.agents.waiting import until

MODELS = {"claude": "opus", "codex": "gpt-5.5", "opencode": "scripted/scripted"}
EFFORT = r'"(?:reasoning_)?effort": "(\w+)"'
CASES = [("claude", "unconfined")]
if LONG:
    CASES = [(program, how) for program in MODELS for how in ("sandboxed", "unconfined", "live")]


def read(program: str, path: str) -> Call:
    if program == "codex":
        return shell(program, f"cat {path}")
    return Call("Read", {"file_path": path}) if program == "claude" else Call("read", {"filePath": path})


def set_up(home: Home, program: str, how: str) -> None:
    """Configure one agent with a low effort, and unless it is live a reviewer with a high one."""
    home.env |= {"TESSERA_PORT": "0", "CLAUDE_CODE_EFFORT_LEVEL": "medium"}
    settings = json.loads((home.path / ".config/opencode/opencode.json").read_text())
    variants = {name: {"reasoningEffort": name} for name in ("low", "high")}
    settings["provider"]["scripted"]["models"]["scripted"] = {"reasoning": True, "variants": variants}
    home.configure(".config/opencode/opencode.json", **settings)
    home.run("tessera", "init", "--agent", program, "--count", "1", "--check", "true")
    home.trust_worktree(f"live.{program}-1")
    model = "scripted" if (program, how) == ("codex", "live") else MODELS[program]  # avoids an upgrade dialog
    agent = f'program = "{program}"\nmodel = "{model}"\n'
    author = 'effort = "low"\n' * ((program, how) != ("opencode", "live")) + "live = true\n" * (how == "live")
    review = "by_default = false\n" if how == "live" else f'{agent}effort = "high"\n'
    text = f'[[agents]]\n{agent}{author}[review]\n{review}[landing]\ncheck = "true"\n'
    home.write("api/swarm.toml", f"{text}[budget]\nday_usd = 20\n[sandbox]\n")
    set_sandbox(home, 'network = "open"' if how == "sandboxed" else "enabled = false")


@pytest.mark.parametrize(("program", "how"), CASES)
def test_files_efforts_and_shares(program: str, how: str) -> None:
    with closing(Model(say("Understood."))) as model, closing(Home(model)) as home:
        set_up(home, program, how)
        seen = {}

        def script() -> Steps:
            prompt = "\n".join(model.turns[-1].prompts)
            review = re.findall(r'\{"review": "([^"]+)"', prompt)
            found = re.search(r"- /data/ann/app\.log: (\S+)", prompt)
            seen["reviewer" if review else "author"] = (yield read(program, found[1])) if found else prompt
            if review:
                yield Say(json.dumps({"review": review[-1], "decision": "approve", "comment": "Good."}))
            elif found:
                yield shell(program, "echo fixed > fixed.txt") if program == "codex" else edit(program)
                yield Say("Fixed.\nDONE")
            else:
                yield Say("Ready.")

        def edit(program: str) -> Call:
            name = "file_path" if program == "claude" else "filePath"
            path = str(home.worktrees()[0] / "fixed.txt")
            return Call("Write" if program == "claude" else "write", {name: path, "content": "fixed\n"})

        model.script = script
        file = attachments.file_with("/data/ann/app.log", b"the disk was full\n")
        with tessera.open(str(home.project / "tessera.db")) as store:
            store.define_queue("tasks")
            brief = with_assignment({"do": "Fix the crash"}, Assignment(attachments=(file.attachment,)))
            store.enqueue(queue="tasks", kind="code", brief=brief, task_id="t", title="Fix the crash")
            attachments.send(store, "t", [file])
            home.start("tessera", "up")
            try:
                until(lambda: (home.project / "fixed.txt").exists(), "the change to land")
            except AssertionError:
                pytest.fail(f"{seen} {store.questions('t')} {(home.path / 'log').read_text()}")

            assert "the disk was full" in seen["author"]
            assert how == "live" or "the disk was full" in seen["reviewer"]
            assert [each for each in store.questions("t").questions if each.purpose == "permission"] == []

        requests = [json.dumps(request.document) for request in model.turns]
        efforts = {effort for request in requests for effort in re.findall(EFFORT, request)}
        if (program, how) != ("opencode", "live"):
            assert efforts == ({"low"} if how == "live" else {"low", "high"})
        with_figure = [request for request in requests if "USD budget: $" in request]
        assert len(with_figure) == (len(requests) if program == "claude" and how != "live" else 0)
        assert all(SHARE_NOTE in request for request in with_figure)
