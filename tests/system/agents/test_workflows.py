"""Durable workflows call the real Claude Code and Codex, in the team that `tessera init` sets up."""

from __future__ import annotations

import json
import random
import re
import subprocess
import threading
import time
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

import tessera
from tests.support import long_runs
from tests.system.agents.homes import ROOT, Home
from tests.system.agents.scripts import Call, Refuse, Say, Script, Steps
from tests.system.agents.tool_calls import shell
from tests.system.agents.waiting import TIMEOUT_SECONDS, until
from tests.system.agents.wire import Request

MIGRATE = ("tessera", "up", "--app", f"{ROOT}/examples/coding_agents/migrate.py:migrate")
MODULES = [f"module{number}" for number in range(10 if long_runs.LONG else 3)]
RIVALS = MODULES[:2]  # both create the file PORTED
# Text in a process's command line. The empty string matches all processes, which are then killed together.
VICTIMS = ("", "bin/tessera up", "worker_process work", "worker_process land", "main work")
LIMIT_SECONDS = 6
PAUSED = "has reached its account's usage limit"


def program_of(request: Request) -> str:
    return "claude" if request.api == "messages" else "codex"


class Migration:
    """The model's part: Claude Code reaches its usage limit in the middle of its first module."""

    def __init__(self, log: Path) -> None:
        self.log = log
        self.edited = {module: threading.Event() for module in RIVALS}
        self.finished: set[str] = set()  # the tasks whose report was acknowledged
        self.repeated: list[str] = []

    def script_for(self, request: Request) -> Script:
        prompts = "\n".join(request.prompts)
        program = program_of(request)
        task = re.findall(r"git worktree of your own: \S+/(\S+)\+\d+,", prompts)[-1]
        module = "".join(re.findall(r"# Your task: Port (\w+)", prompts)[-1:])

        def script() -> Steps:
            if task in self.finished:
                self.repeated.append(task)
            if module:
                yield from self._port(program, module)
            message = f"Ported {module}." if module else f"```json\n{json.dumps(MODULES)}\n```"
            while "Recorded" not in (yield Call("report", {"outcome": "done", "message": message})):
                pass  # a kill has interrupted the call
            self.finished.add(task)
            yield Say("Finished.")

        return script

    def _port(self, program: str, module: str) -> Steps:
        command = f"sed -i s/requests/httpx/ {module}.py"
        if module in RIVALS:
            command += f" && echo {module} >> PORTED && grep ^module PORTED | sort -u -o PORTED"
        while "exit 0" not in (yield shell(program, f"{command}; echo exit $?")):
            pass
        if module in RIVALS:
            self.edited[module].set()
        if program == "claude" and PAUSED not in self.log.read_text():
            yield usage_limit()
        for event in self.edited.values() if module in RIVALS else ():
            event.wait(TIMEOUT_SECONDS)  # so that neither starts from the other's work


def usage_limit() -> Refuse:
    headers = {
        "anthropic-ratelimit-unified-status": "rejected",
        "anthropic-ratelimit-unified-reset": str(int(time.time()) + LIMIT_SECONDS),
        "anthropic-ratelimit-unified-representative-claim": "five_hour",
    }
    return Refuse(429, {"type": "usage_limit_reached", "message": "Not now."}, tuple(headers.items()))


def kill(workers: subprocess.Popen[bytes], victim: str, rng: random.Random) -> None:
    """Kill one of the team's matching processes, or all if `victim` is empty."""
    found = []
    with suppress(psutil.Error):
        top = psutil.Process(workers.pid)
        for one in (top, *top.children(recursive=True)):
            with suppress(psutil.Error):
                found += [one] if victim in " ".join(one.cmdline()[:6]) else []
    for one in [rng.choice(found)] if victim and found else found:
        with suppress(psutil.Error):
            one.kill()
    if victim in VICTIMS[:2]:
        workers.wait()


@long_runs.cases("engine", "sqlite", "postgres")
def test_a_migration_survives_kills_a_usage_limit_and_a_conflict(
    own_home: Home,
    engine: str,
    request: pytest.FixtureRequest,
) -> None:
    """No finished agent run repeats, and each change lands exactly once."""
    home = own_home
    rng = random.Random(engine)
    log = own_home.write("log", "")
    model = home.model
    migration = Migration(log)
    model.script_for = migration.script_for
    url = request.getfixturevalue("dsn") if engine == "postgres" else str(home.project / "tessera.db")
    # Only a subscription has usage limits.
    home.env |= {"TESSERA_STORE": url, "ANTHROPIC_API_KEY": "", "CLAUDE_CODE_OAUTH_TOKEN": "scripted"}
    for module in MODULES:
        home.write(f"api/{module}.py", "import requests\n")
    home.run("sh", "-c", "git add . && git commit -m 'Add the modules'")
    agents = ("--agent", "claude", "--agent", "codex", "--count", "1")
    home.run("tessera", "init", *agents, "--check", "! grep -s '<<<<' PORTED")
    home.turn_review_off()

    def result() -> list[str]:
        return re.findall(r'^\[".*\]$', log.read_text(), re.MULTILINE)

    workers = home.start(*MIGRATE)
    seen = 0
    kills = []
    if not long_runs.LONG:
        until(lambda: PAUSED in log.read_text() or workers.poll() is not None, "the usage limit")
    for victim in rng.sample(VICTIMS * 3, 15) if long_runs.LONG else [""]:
        until(lambda: len(model.turns) > seen or workers.poll() is not None, "an agent")  # noqa: B023
        time.sleep(rng.uniform(0, 4))  # the random moment is the test's input
        if workers.poll() is not None:
            break
        kill(workers, victim, rng)
        seen = len(model.turns)
        kills = [*kills, victim]
        if workers.poll() is not None and not result():
            workers = home.start(*MIGRATE)
    with suppress(subprocess.TimeoutExpired):
        workers.wait(TIMEOUT_SECONDS * (4 if long_runs.LONG else 1))

    output = log.read_text()
    request.node.add_report_section("call", "team", f"{output}\nkilled: {kills}")
    assert workers.returncode is not None
    commits = json.loads(result()[0])
    history = home.run("git", "log", "--first-parent", "--format=%H %s").splitlines()[:-2]
    assert sorted(history) == sorted(
        f"{commit} Port {module} to httpx" for commit, module in zip(commits, MODULES, strict=True)
    )
    assert {(home.project / f"{module}.py").read_text() for module in MODULES} == {"import httpx\n"}
    assert (home.project / "PORTED").read_text().split() == RIVALS
    assert migration.repeated == []
    assert set(map(program_of, model.turns)) == {"claude", "codex"}
    assert PAUSED in output
    assert model.times_seen("A merge in your worktree has conflicts")
    home.run("tessera", "verify", f"HEAD~{len(MODULES)}..HEAD", "--receipts")
    until(lambda: not home.processes(), "the team's processes to end")
    assert home.worktrees() == []
    with tessera.open(url) as store:
        tasks = store.tasks().tasks
        assert {(task.state, task.failures) for task in tasks} == {("done", 0)}
        assert len(store.tasks("workflows").tasks) == 1
        assert len(store.tasks("tasks").tasks) <= 1 + len(MODULES) + 1, "the survey, the ports and one repair"
        assert store.verify().findings == []


@pytest.mark.slow  # `team/agents/test_calls.py` covers follow-ups with the scripted agent
@pytest.mark.parametrize("program", ["claude", "codex"])
def test_follow_ups_and_corrections_resume_the_conversation(own_home: Home, program: str) -> None:
    """Each request is charged once, and a read-only call sees earlier work but leaves nothing."""
    home = own_home
    model = own_home.model
    model.requests.clear()

    def script_for(request: Request) -> Script:
        command = re.findall(r"^Do: (.+)|^Your result is not valid", "\n".join(request.prompts), re.M)[-1]

        def script() -> Steps:
            output = yield shell(program, f'echo "<$({command or "true"})>"')
            seen = re.findall(r"<(\d*)>", output)[-1]
            yield Say(f"Saw {seen}.\nDONE" if command else "```json\n[2]\n```\nDONE")

        return script

    model.script_for = script_for
    priced = ("--model", "gpt-5.5") if program == "codex" else ()
    home.run("tessera", "init", "--agent", program, *priced, "--count", "1", "--check", "true")
    home.turn_review_off()

    workflow = Path(__file__).with_name("conversation_workflow.py")
    result = json.loads(home.run("tessera", "up", "--app", f"{workflow}:converse").splitlines()[-1])

    assert (result["seen"], result["discarded"], result["output"]) == ("Saw 1.", True, [2])
    assert home.run("git", "show", "--format=", "--name-only", result["landed"]).split() == ["draft"]
    message = home.run("git", "log", "-1", "--format=%B")
    assert (message.count("Source-Commit"), "json" in message) == (2, False)
    assert (home.project / "draft").read_text() == "1\n2\n"
    assert json.dumps(model.turns[-1].document).count("Saw .") == 2, "both earlier replies"
    draft, look, final = result["costs"]
    assert draft > 0
    assert (look, final) == pytest.approx((draft, 2 * draft))
    assert home.run("git", "branch", "--list", "tessera/*") == ""
