"""`tessera mcp install --queue`, and the reasons that commands give when a task waits for an agent."""

import json
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from msgspec.structs import replace

import tessera
from tessera.mcp import tool_server
from tessera.team.waking.bridge import announced
from tessera.team.waking.rules import queue_rule
from tessera.wake.paths import state_directory
from tessera.wake.presence import Member, Presence, Problem, Process, store_id, this_process
from tests.cli.set_up_home import files, git, home, install, run  # noqa: F401
from tests.system.agents.waiting import until

pytestmark = pytest.mark.costly

# ruff: noqa: F811

STORE = ".git/tessera/tessera.db"


def join(**fields):
    member = Member("pc.api-claude-1", store_id(STORE), ["jobs"], "claude", "/api", *[this_process()] * 2)
    Presence(state_directory()).save(replace(member, **fields))


def test_nothing_changes_without_consent(run, home):
    before = files(home)
    shown = run("mcp", "install", "codex", "--queue", "jobs", input="n\n", code=1).stderr

    for change in ("Define the queue jobs", STORE, "repos.csv", "wt/.codex/config.toml", "info/exclude"):
        assert change in shown
    assert files(home) == before
    assert not Path(".git/tessera").exists()


@pytest.mark.parametrize("client", ["claude", "codex", "opencode"])
def test_the_set_up_is_repeatable_and_is_undone_without_losing_data(run, home, monkeypatch, client):
    (home / ".claude.json").write_text('{\n  "theme": "dark"\n}\n')
    before = files(home)
    install(run, client)
    assert run.json("mcp", "install", client, "--queue", "jobs")["changed"] is False
    assert git("status", "--short") == git("status", "--short", cwd="../wt") == ""
    monkeypatch.chdir("../wt")
    run("enqueue", "jobs", "k", "{}", "--id", "kept")
    run("mcp", "install", client, "--remove", "--yes")

    assert files(home) == before
    assert not Path(f".{client}").exists()
    assert run.json("tasks", "show", "kept")["state"] == "ready"


def test_each_repository_gets_its_own_settings_store_and_name(run, home, monkeypatch):
    git("init", "--quiet", "other/api", cwd=home)
    for directory in ("api", "other/api"):
        monkeypatch.chdir(home / directory)
        install(run, "claude")
        install(run, "codex")
        run("enqueue", "jobs", "k", "{}", "--id", "same")
        server = tomllib.loads(Path(".codex/config.toml").read_text())["mcp_servers"]["tessera"]
        assert server["args"][:4] == ["mcp", "stdio", "--queue", "jobs"]
        assert server["omit_tools_from"] == ["deferred"]
        assert Path(STORE).exists()

    settings = json.loads((home / ".claude.json").read_text())
    assert set(settings) == {"projects"}
    assert set(settings["projects"]) == {str(home / "api"), str(home / "other/api")}
    assert not (home / ".codex").exists()
    registry = (home / ".config/gita/repos.csv").read_text()
    assert [row.split(",")[1] for row in registry.splitlines()] == ["api", "other/api"]


def test_an_earlier_store_queue_and_gita_entry_are_kept(run, home):
    run("queues", "define", "jobs", "--lease-seconds", "77")
    registry = home / ".config/gita/repos.csv"
    registry.parent.mkdir(parents=True)
    registry.write_text(f"{home / 'api'},mine,,\n")

    assert "git clean" in install(run).stderr
    assert run.json("queues", "list")["queues"][0]["lease_seconds"] == 77
    assert (
        "take precedence" in run("mcp", "install", "claude", "--queue", "q", "--store", "x.db", code=1).stderr
    )
    run("mcp", "install", "claude", "--remove", "--yes")
    assert "mine" in registry.read_text()
    assert not Path(STORE).exists()


def test_bad_input_changes_nothing(run, home, monkeypatch):
    before = files(home)
    assert "name" in run("mcp", "install", "claude", "--queue", "Not a name", "--yes", code=1).stderr
    run("mcp", "install", "claude", "--queue", "jobs", "--delegate", code=2)
    assert files(home) == before
    (home / ".claude.json").write_text("{")
    assert "not valid JSON" in run("mcp", "install", "claude", "--queue", "jobs", "--yes", code=1).stderr
    assert not Path(".git/tessera").exists()
    monkeypatch.chdir(home)
    assert "git init" in run("mcp", "install", "claude", "--queue", "jobs", code=1).stderr


def test_the_tool_list_has_under_4000_tokens():
    listed = tool_server.list_file("joined").read_bytes()
    for_the_model = listed.replace(b',"_meta":{"anthropic/alwaysLoad":true}', b"")

    assert len(for_the_model) / 4 < 4_000
    assert {"put_record", "peers", "send_mail", "read_mail"} < {tool["name"] for tool in json.loads(listed)}


@pytest.mark.parametrize("ended", ["process", "terminal"])
def test_a_missing_agent_is_explained_everywhere(run, ended):
    install(run)
    join(**{ended: Process(this_process().pid, "an earlier start")})
    start = "claude --allowedTools mcp__tessera"

    assert start in run("enqueue", "jobs", "k", "{}", "--id", "t").stderr
    assert [each["command"] for each in run.json("status")["attention"]] == [start]
    assert start in run("doctor", code=1).stdout
    assert "tessera wake serve" not in (advice := run("wake", "doctor", code=1).stdout)
    assert start in advice
    with run.process("logs", "t", "--follow") as process:
        assert start in process.stderr.readline()


@pytest.mark.parametrize(
    ("state", "problem"), [("idle", None), ("busy", None), ("blocked", Problem("is waiting for your answer"))]
)
def test_status_lists_the_joined_agents(run, state, problem):
    install(run)
    join(activity=state, problem=problem)
    run("enqueue", "jobs", "k", "{}")
    status = run.json("status")

    assert [(each["name"], each["state"]) for each in status["agents"]] == [("pc.api-claude-1", state)]
    expected = ["pc.api-claude-1 is waiting for your answer"] if problem else []
    assert [each["summary"] for each in status["attention"]] == expected
    assert f"pc.api-claude-1  {state}" in run("status").stdout
    run("doctor", code=int(bool(problem)))


@pytest.mark.parametrize(
    ("obstacle", "reason"), [("delay", "delayed until"), ("pause", "queues resume jobs")]
)
def test_a_task_that_cannot_start_needs_no_agent(run, obstacle, reason):
    install(run)
    run("enqueue", "jobs", "k", "{}", "--id", "t", "--delay", "86400" if obstacle == "delay" else "0")
    if obstacle == "pause":
        run("pause", "jobs")

    assert "no agent" not in run("status").stdout
    with run.process("logs", "t", "--follow") as process:
        assert reason in process.stderr.readline()


def test_a_cleaned_checkout_keeps_its_store_and_is_repaired_by_the_suggested_command(run):
    install(run, "codex")
    run("enqueue", "jobs", "k", "{}")
    git("clean", "-fdx")
    (problem,) = run.json("status")["attention"]
    run(*problem["command"].split()[1:], "--yes")

    assert [each["command"] for each in run.json("status")["attention"]] == ["codex"]


def test_an_agent_that_has_rejoined_is_not_listed_as_unresponsive(run):
    install(run)
    run("queues", "define", "jobs", "--lease-seconds", "1")
    run("enqueue", "jobs", "k", "{}")
    run("claim", "jobs", "--worker", "pc.api-claude-1")
    until(lambda: run("reap") and "stopped responding" in run("status").stdout, "the lease to expire")
    join()

    assert "stopped responding" not in run("status").stdout


def test_a_moved_repository_keeps_its_store_and_asks_for_its_settings(run, home, monkeypatch):
    install(run)
    run("enqueue", "jobs", "k", "{}")
    monkeypatch.chdir((home / "api").rename(home / "moved"))

    commands = [each["command"] for each in run.json("status")["attention"]]
    assert commands == ["tessera mcp install claude --queue jobs"]


def test_a_set_up_by_hand_is_told_about_its_missing_bridge(run, home):
    (home / ".config/gita").mkdir(parents=True)
    (home / ".config/gita/repos.csv").write_text(f"{home / 'api'},api,,\n")
    run("queues", "define", "jobs")
    run("mcp", "install", "claude", "--yes")
    run("enqueue", "jobs", "k", "{}")
    bridge = "tessera wake bridge --queue jobs"

    assert [each["command"] for each in run.json("status")["attention"]] == [bridge]
    assert bridge in run("doctor").stdout
    assert bridge in run("wake", "doctor", code=1).stdout
    with announced(state_directory(), "tessera.db", [queue_rule("jobs", "api")]) as report:
        assert run.json("status")["attention"] == []
        report(["rule jobs: no agent is running"])
        assert "no agent is running" in run("status").stdout


def test_tell_names_the_user_and_not_the_holder(run):
    install(run)
    run("enqueue", "jobs", "k", "{}", "--id", "t")
    run("claim", "jobs", "--worker", "the-agent")
    run("tell", "t", "Use tabs.")

    assert run.json("notes", "list", "--task", "t")["notes"][0]["worker"] not in (None, "the-agent")


def test_a_service_that_was_started_on_demand_exits_when_it_is_unused(run):
    code = "from tessera.wake.server import daemon; daemon.UNUSED_SECONDS = 0.1; import tessera.__main__"
    command = [sys.executable, "-c", f"{code}; tessera.__main__.main()", "wake", "serve", "--until-unused"]
    finished = subprocess.run(command, capture_output=True, text=True, timeout=120, check=True)

    assert "no agent needs the service" in finished.stderr


def test_an_agent_on_another_machine_has_joined(run):
    install(run)
    with tessera.open(STORE) as store:
        store.announce_agent("mac.api-codex-1", ["jobs"], "codex", "idle", "mac")
    assert not run("enqueue", "jobs", "Say hello").stderr
    assert not run.json("status")["attention"]
