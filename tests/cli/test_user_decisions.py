"""An agent's shell or MCP server cannot answer a person's question, unless its program asks first."""

import json
import os
import sys
from pathlib import Path

import pytest

import tessera
from tessera.team.agents.launching.programs import TESSERA
from tests.cli.set_up_home import home, run  # noqa: F401
from tests.support.reviews import park_for_review
from tests.support.team import mcp_client

# ruff: noqa: F811


@pytest.fixture(autouse=True)
def programs(home, monkeypatch):
    (home / "bin").mkdir()
    for name in ("claude", "claude-agent-acp", "opencode"):
        (home / "bin" / name).touch(0o755)
    monkeypatch.setenv("PATH", f"{home / 'bin'}:{os.environ['PATH']}")


@pytest.fixture
def store(run):
    """The store of a repository that `tessera team` has set up for Claude Code and opencode."""
    Path("swarm.toml").write_text('[[agents]]\ncommand = "true"\n[sandbox]\nenabled = false\n')
    run("team", "claude", "opencode", "--yes")
    with tessera.open(".git/tessera/tessera.db") as opened:
        yield opened


def park(store, purpose="permission", subject=None):
    store.define_queue("q")
    store.enqueue(queue="q", kind="k", brief={}, task_id="t")
    store.park("t", store.claim("q", "team").fencing_token, "May it?", purpose=purpose, subject=subject)
    return store.questions("t").questions[0].question_id


def as_agent(monkeypatch, markers, words):
    monkeypatch.setattr(sys, "argv", ["tessera", *words])
    for name in markers.split():
        monkeypatch.setenv(name, "1")


@pytest.mark.parametrize(
    "command",
    [
        "answer t allow",
        "answer t allow --worker ann",
        "questions answer {question} allow",
        "resume t allow",
        "answer fix approve",
        "review approve fix",
        "review reject fix",
        "review request-changes fix -m Smaller",
    ],
)
def test_no_command_answers_for_the_user(run, store, monkeypatch, command):
    park_for_review(store, "code", "fix")
    words = command.format(question=park(store)).split()
    as_agent(monkeypatch, "CODEX_THREAD_ID", words)

    refusal = run(*words, code=1).stderr

    assert "CODEX_THREAD_ID shows" in refusal
    assert "in a separate terminal" in refusal
    assert len(store.questions(open=True).questions) == 2


@pytest.mark.parametrize(
    ("markers", "has_rules", "may_answer"),
    [
        ("CLAUDECODE", True, True),
        ("OPENCODE", True, True),
        ("CLAUDECODE", False, False),
        ("OPENCODE", False, False),
        ("GEMINI_CLI", True, False),
        ("CLAUDECODE CODEX_THREAD_ID", True, False),
    ],
)
def test_only_a_program_that_asks_first_may_answer(run, store, monkeypatch, markers, has_rules, may_answer):
    question_id = park(store)
    for name in () if has_rules else (".claude/settings.local.json", ".opencode/opencode.json"):
        Path(name).write_text("{}")
    words = ["answer", "t", "allow"]
    as_agent(monkeypatch, markers, words)

    run(*words, code=0 if may_answer else 1)

    assert (store.question(question_id).answer == "allow") == may_answer


def test_a_spelling_that_no_rule_matches_is_refused(run, store, monkeypatch):
    park(store)
    words = ["--store", ".git/tessera/tessera.db", "resume", "t", "allow"]
    as_agent(monkeypatch, "CLAUDECODE", words)

    assert "only the user" in run(*words, code=1).stderr


def test_an_agent_answers_an_ordinary_question(run, store, monkeypatch):
    question_id = park(store, "general")
    as_agent(monkeypatch, "CODEX_THREAD_ID", [])

    run("answer", "t", "blue")

    assert store.question(question_id).answer == "blue"


@pytest.mark.costly
def test_tools_without_a_queue_cannot_answer_for_the_user(store):
    question_id = park(store)

    with mcp_client.start(
        [*TESSERA, "mcp", "stdio", "--short", "--tools", "all"], dict(os.environ)
    ) as process:
        client = mcp_client.McpClient(process)
        answered = client.call("answer", question_id=question_id, answer="allow")
        resumed = client.call("resume", task_id="t", input="allow")

    assert [json.loads(each)["code"] for each in (answered, resumed)] == ["forbidden"] * 2
    assert store.question(question_id).answered_at is None
