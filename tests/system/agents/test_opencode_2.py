"""The real opencode 2 as a lead, a teammate and a started agent, and why either version has stopped."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import closing

import psutil
import pytest

import tessera
from tessera.core.names import TEAM_QUEUE
from tessera.core.runtime import real_runtime
from tessera.team.joined.programs.opencode import Opencode
from tests.system.agents.leads import WAKE, Team
from tests.system.agents.scripts import Call, Refuse, Say, Steps, document, long_turn, say
from tests.system.agents.terminals import Terminal

LIMIT = {"type": "rate_limit_error", "message": "Not now."}


@pytest.fixture
def team() -> Iterator[Team]:
    with Team() as team:
        team.home.install_opencode_2()
        yield team


def shell(command: str) -> Call:
    return Call("shell", {"command": command})


def configure_model(team: Team, **model: object) -> dict:
    """Add a second model, `other`, and return the provider's settings."""
    file = team.home.path / ".config/opencode/opencode.json"
    provider = json.loads(file.read_text())["provider"]["scripted"]
    provider["models"] = {"scripted": model, "other": model}
    team.home.configure(".config/opencode/opencode.json", provider={"scripted": provider})
    return provider


def until_status(terminal: Terminal, text: str) -> None:
    terminal.wait(lambda: text in " ".join(terminal.home.run("tessera", "status").split()), text)


def test_a_lead_gets_the_result_and_cost_of_a_sandboxed_agent(team: Team) -> None:
    def review() -> Steps:
        yield Call("overview")
        diff = yield shell("git diff")
        yield Say(f"{diff}\nDONE")

    team.work = review
    configure_model(team, cost={"input": 1_000, "output": 2_000})
    team.start("opencode")
    team.delegate("opencode")
    wake = team.wake()

    assert "| Review my changes | done by opencode#" in wake
    assert "\n> +RATE = 91\n" in wake
    costs = team.store.costs(TEAM_QUEUE)
    assert costs.tokens in (45, 60)  # with or without a title
    assert costs.total_usd == pytest.approx(costs.tokens / 15 * 0.02)

    team.terminal.until("Here is the review")
    team.call("shell", command="echo tessera answer yes")
    team.terminal.until("Permission required")
    until_status(team.terminal, "waiting for your answer")


def test_a_teammate_is_woken_with_its_agent_and_model(team: Team) -> None:
    home = team.home
    mail = []

    def turn(prompt: str) -> Steps:
        if "read_mail" in prompt:
            mail.append((yield Call("read_mail")))
        elif WAKE in prompt:
            lease = document((yield Call("claim")))["lease"]
            yield Call("write", {"path": "tax.py", "content": "Changed"})
            yield Call("submit", {name: lease[name] for name in ("task_id", "fencing_token")})
        yield Say("Finished.")

    def script_for(request):
        return lambda: turn([each for each in request.prompts if WAKE in each or "Hello" in each][-1])

    team.model.script_for = script_for
    configure_model(team)
    assert "opencode --standalone" in home.run(
        "tessera", "mcp", "install", "opencode", "--queue=jobs", "--yes"
    )
    terminal = team.enter_context(closing(Terminal(home)))
    terminal.start("opencode")
    terminal.press("BTab")
    terminal.until("Plan · scripted")
    terminal.enter("/models")
    terminal.until("Select model")
    terminal.enter("other")
    terminal.close_dialog("Enter", "Select variant")
    until_status(terminal, "cannot be woken until you have sent it a message")
    terminal.enter("Hello")
    terminal.until("Finished")

    home.run("tessera", "enqueue", "jobs", "Change the rate", "--wait")
    assert team.model.turns[-1].document["model"] == "other"
    assert (home.project / "tax.py").read_text() == "RATE = 91\n"

    (agent,) = json.loads(home.run("tessera", "status", "--json"))["agents"]
    home.run("tessera", "message", "send", agent["name"], "-m", "See the plan.")
    terminal.wait(lambda: "See the plan." in str(mail), "the mail")
    assert f"opencode 2.2.5 in {home.project} can receive wakes" in home.run("tessera", "wake", "doctor")


@pytest.mark.slow
def test_terminals_in_one_directory_keep_their_own_conversations(team: Team) -> None:
    home = team.home
    home.run("tessera", "mcp", "install", "opencode", "--queue=jobs", "--yes")
    terminals = {}

    def names() -> set[str]:
        return {each["name"] for each in json.loads(home.run("tessera", "status", "--json"))["agents"]}

    for prompt in ("First.", "Second."):
        terminal = team.enter_context(closing(Terminal(home)))
        terminal.start("opencode")
        (name,) = terminal.wait(lambda: names() - terminals.keys(), "its name")
        terminal.enter(prompt)
        terminal.until("Here is the review")
        terminals[name] = terminal
    terminal.leave()
    terminal.enter("opencode --standalone --continue")
    terminal.until("Second.")

    for name in terminals:
        home.run("tessera", "message", "send", name, "-m", "See the plan.")
    for terminal in terminals.values():
        assert terminal.until("read_mail").count(WAKE) == 1
    assert names() == terminals.keys()


@pytest.mark.slow
def test_a_terminal_on_the_shared_server_is_told_what_to_change(team: Team) -> None:
    team.home.run("tessera", "mcp", "install", "opencode", "--queue=jobs", "--yes")
    terminal = team.enter_context(closing(Terminal(team.home)))
    terminal.enter("opencode")
    until_status(terminal, "Start it with `opencode --standalone`")

    terminal.leave()
    terminal.wait(lambda: not json.loads(team.home.run("tessera", "status", "--json"))["agents"], "its exit")


@pytest.mark.slow
def test_without_a_sandbox_a_started_agent_must_ask(team: Team) -> None:
    file = team.home.path / "outside"

    def write() -> Steps:
        yield shell(f"touch {file}")

    team.work = write
    team.start("opencode", sandbox=False)
    team.delegate("opencode")

    assert f"touch {file}" in team.wake()
    assert not file.exists()


@pytest.mark.slow
def test_a_budget_stops_a_turn_and_a_long_wait_is_a_usage_limit(team: Team) -> None:
    def endless() -> Steps:
        while True:
            yield shell("sleep 0.1")

    def limited() -> Steps:
        yield Refuse(429, LIMIT, (("retry-after", "200"), ("x-should-retry", "true")))

    home = team.home
    team.model.script_for = None
    file = home.write("costs.toml", 'agents = [{ program = "opencode" }]\n[sandbox]\nnetwork = "none"')
    work = f"tessera work q --agent opencode --account q --once --config {file} --task-tokens=100"
    with tessera.open(str(home.project / "tessera.db")) as store:
        store.define_queue("q")
        store.enqueue(queue="q", kind="code", brief={"do": "Never stop"}, task_id="t")
        team.model.script = endless
        home.run("sh", "-c", work)
        assert store.task("t").park_reason == "May the agent spend more than 100 tokens on this task?"
        assert "cannot open a copy" in home.run("sh", "-c", "tessera open t 2>&1; true")

        store.resume("t", "allow")
        team.model.script = limited
        assert "It takes no tasks until" in home.run("sh", "-c", f"{work} 2>&1")


@pytest.mark.slow
def test_a_sandbox_gets_stored_keys_and_the_set_up_warns_of_other_logins(team: Team) -> None:
    home = team.home
    provider = configure_model(team)
    del provider["options"]["apiKey"]
    home.configure(".config/opencode/opencode.json", provider={"scripted": provider})
    oauth = {"type": "oauth", "methodID": "device", "refresh": "r", "access": "a", "expires": 0}
    for name, value in {
        "scripted": {"type": "key", "key": "stored-key-8f3a2b71"},
        "github-copilot": oauth,
    }.items():
        login = json.dumps({"integrationID": name, "value": value})
        home.run("opencode", "api", "--standalone", "post", "/api/credential", "--data", login)

    printed = home.run("sh", "-c", "tessera team 2>&1; true")
    assert "opencode 2 cannot use your login to github-copilot" in printed
    assert not (home.project / "swarm.toml").exists()

    team.start("claude")
    team.work = say("My key is stored-key-8f3a2b71.\nDONE")
    team.delegate("opencode")
    assert "done by opencode#" in team.wake()
    assert "Bearer stored-key-8f3a2b71" in team.model.logins
    (task,) = team.store.tasks().tasks
    assert "My key is [redacted]" in str(team.store.transcript(task.task_id))


@pytest.mark.slow
@pytest.mark.parametrize("version", [1, 2])
def test_a_conversation_records_why_it_has_stopped(version: int, monkeypatch: pytest.MonkeyPatch) -> None:
    end = threading.Event()

    def limited() -> Steps:
        yield Refuse(429, LIMIT, (("retry-after-ms", "10"),))

    with Team() as team:
        team.callback(end.set)
        model = team.model
        model.script_for = None
        if version == 2:
            team.home.install_opencode_2()
        monkeypatch.setenv("HOME", str(team.home.path))
        monkeypatch.delenv("XDG_CONFIG_HOME", raising=False)
        team.open_terminal("opencode")
        terminal = team.terminal
        agent = Opencode(psutil.Process(terminal.started()[0].pid))

        def stop() -> str | None:
            turn = agent.last_turn(conversation, real_runtime())
            return "planning" if turn.is_planning else None if turn.stop == "unknown" else turn.stop

        def becomes(expected: str | None, prompt: str) -> None:
            terminal.wait(lambda: model.times_seen(prompt), prompt)
            terminal.wait(lambda: agent.activity(conversation) == "idle", "the end of the turn")
            terminal.wait(lambda: stop() == expected, str(expected))

        started_us = real_runtime().now_us()
        model.script = long_turn(end)
        terminal.enter("Think.")
        conversation = terminal.wait(lambda: agent.sessions() and agent.conversation(""), "a conversation")
        terminal.wait(lambda: model.times_seen("Think."), "the request")
        assert stop() is None
        terminal.press("Escape")
        terminal.until("again to interrupt")
        terminal.press("Escape")
        becomes("interrupted", "Think.")
        resumed = Opencode(psutil.Process(terminal.started()[0].pid))
        resumed.sessions()
        times = {each.last_turn(conversation, real_runtime()).interrupted_us for each in (agent, resumed)}
        assert [started_us < each < real_runtime().now_us() for each in times] == [True]

        model.script = limited
        terminal.enter("Spend.")
        becomes("limited", "Spend.")

        model.script = say("Yes.")
        terminal.enter("Answer.")
        becomes(None, "Answer.")

        terminal.press("BTab")
        terminal.until("Plan · scripted scripted")
        terminal.enter("Consider.")
        becomes("planning", "Consider.")
