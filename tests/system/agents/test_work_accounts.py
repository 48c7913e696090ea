"""`tessera work` with the real `claude -p` and `codex exec`, whose provider reports limits and logins."""

from __future__ import annotations

import csv
import itertools
import time
from collections.abc import Iterator
from contextlib import closing

import pytest

import tessera
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Refuse, Say, Steps

COMMANDS = {"claude": ("claude", "-p"), "codex": ("codex", "exec", "-")}


@pytest.fixture
def home(model: Model) -> Iterator[Home]:
    """A home with a subscription, and a sheet of three prompts."""
    with closing(Home(model, default_codex=True)) as home:
        home.env["CLAUDE_CODE_OAUTH_TOKEN"] = home.env.pop("ANTHROPIC_API_KEY")
        home.env["CLAUDE_CODE_MAX_RETRIES"] = "1"  # it would retry a refused login for minutes
        home.write("api/prompts.csv", "id,prompt\n1,First\n2,Second\n3,Third\n")
        home.run("tessera", "enqueue", "jobs", "--file", "prompts.csv", "--column", "prompt")
        yield home


def limit(seconds: int) -> Refuse:
    reset = int(time.time()) + seconds
    headers = {
        "anthropic-ratelimit-unified-status": "rejected",
        "anthropic-ratelimit-unified-reset": str(reset),
        "anthropic-ratelimit-unified-representative-claim": "five_hour",
    }
    return Refuse(429, {"type": "usage_limit_reached", "resets_at": reset}, tuple(headers.items()))


def work(home: Home, program: str, *options: str) -> str:
    command = " ".join(["tessera work jobs --drain", *options, "--", *COMMANDS[program]])
    return home.run("sh", "-c", f"{command} 2>&1; echo exit $?", seconds=600)


@pytest.mark.parametrize("program", COMMANDS)
def test_a_limit_and_a_missing_login_use_no_attempt(home: Home, model: Model, program: str) -> None:
    refusals = {
        "the account is limited until": limit(9_000),
        "cannot use its account": Refuse(401, {"type": "authentication_error", "message": "Expired"}),
    }
    for expected, refusal in refusals.items():
        model.script = lambda refusal=refusal: (yield refusal)
        printed = work(home, program)
        assert expected in printed
        assert printed.endswith("exit 1\n")

    with tessera.open(home.project / "tessera.db") as store:
        assert [(task.state, task.failures) for task in store.tasks("jobs").tasks] == [("ready", 0)] * 3


@pytest.mark.slow
@pytest.mark.parametrize("program", COMMANDS)
def test_a_worker_waits_for_the_reset_and_the_sheet_gets_its_answers(
    home: Home, model: Model, program: str
) -> None:
    requests = itertools.count()

    def script() -> Steps:
        yield limit(70) if next(requests) == 1 else Say("An answer")

    model.script = script

    assert "pausing until" in work(home, program, "--wait")

    printed = home.run("tessera", "results", "jobs", "--sheet", "prompts.csv")
    assert [row[1:3] for row in csv.reader(printed.splitlines()[1:])] == [
        [prompt, "An answer"] for prompt in ("First", "Second", "Third")
    ]
