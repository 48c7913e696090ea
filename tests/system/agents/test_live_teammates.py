"""A real lead and worker in two terminals: what a task costs, and why one stops."""

from __future__ import annotations

import json
import re
import threading
import time
from collections.abc import Iterator
from contextlib import closing

import pytest

import tessera
from tessera.core.timestamps import instant_us
from tests.system.agents import tool_calls
from tests.system.agents.leads import WAKE, Team
from tests.system.agents.scripts import Call, Refuse, Say, Script, Steps, say
from tests.system.agents.terminals import Terminal
from tests.system.agents.wire import Request

PAIRS = [("claude", "codex"), ("codex", "claude")]
WORK = "has work for you"
LUNCH = "When is lunch?"


class Pair(Team):
    """`work` is the script for the worker's wakes."""

    def open(self, lead: str, worker: str, set_up: str = "team") -> None:
        self.worker = worker
        if set_up == "team":
            self.start(lead, sandbox=False)
        else:
            for program in (lead, worker):
                self.home.run("tessera", "mcp", "install", program, "--queue", "jobs", "--yes")
            self.home.configure(".claude/settings.json", permissions={"allow": ["mcp__tessera"]})
            self.store = self.enter_context(tessera.open(self.home.project / ".git/tessera/tessera.db"))
            self.open_terminal(lead)
        self.worker_terminal = self.enter_context(closing(Terminal(self.home, plain=True)))
        self.worker_terminal.start(worker)
        self.terminal.wait(
            lambda: sum(each.takes_tasks for each in self.store.joined_agents()) == 2, "both to join"
        )

    def of_worker(self) -> list[Request]:
        return self.model.conversation(WORK)

    def of_lead(self) -> list[Request]:
        return self.model.conversation("Please delegate")

    def news(self, text: str) -> str:
        """Wait for a wake of the lead that contains `text`, and return it."""

        def found() -> list[str]:
            return [each for request in self.of_lead() for each in request.prompts if text in each]

        return self.terminal.wait(found, f"the lead to read {text!r}")[0]

    def status(self) -> str:
        return " ".join(self.home.run("tessera", "status").split())

    def _script_for(self, request: Request) -> Script:
        if not any(WORK in prompt for prompt in request.prompts):
            return super()._script_for(request)
        newest = next(each for each in reversed(request.prompts) if WAKE in each or LUNCH in each)
        return say("At noon.") if LUNCH in newest else self.work


@pytest.fixture
def pair() -> Iterator[Pair]:
    with Pair() as pair:
        yield pair


def does_tasks(program: str) -> Steps:
    text = yield Call("next_task")
    while found := re.search(r'\{"lease":\{.*', text):
        lease = json.loads(found[0])["lease"]
        output = yield tool_calls.shell(program, "expr 40 + 2")
        if f"RESULT {lease['task_id']}:" in text:
            yield Say(f"RESULT {lease['task_id']}: It is {output.split()[-1]}.")
        ids = {name: lease[name] for name in ("task_id", "fencing_token")}
        text = yield Call("next_task", {**ids, "output": output})


@pytest.mark.parametrize("set_up", ["team", "install"])
@pytest.mark.parametrize(("lead", "worker"), PAIRS)
def test_a_task_costs_its_work_and_one_request(pair: Pair, lead: str, worker: str, set_up: str) -> None:
    pair.work = lambda: does_tasks(worker)
    pair.open(lead, worker, set_up)

    pair.call("delegate", text="Compute the number")
    assert "> It is 42." in pair.news("done by")
    pair.terminal.until("Here is the review")
    assert (len(pair.of_worker()), len(pair.of_lead())) == (3, 3)

    pair.store.pause_queue("jobs")
    for name in "abc":
        pair.store.enqueue("jobs", f"Compute {name}", recipient=worker)
    pair.store.resume_queue("jobs")
    pair.worker_terminal.wait(lambda: len(pair.store.tasks(state="done").tasks) == 4, "all results")
    assert len(pair.of_worker()) == 3 + 7


@pytest.mark.parametrize(("lead", "worker"), PAIRS)
def test_after_escape_the_task_waits_for_the_user(pair: Pair, lead: str, worker: str) -> None:
    is_thinking = threading.Event()
    is_over = threading.Event()
    pair.callback(is_over.set)

    def thinks() -> Steps:
        yield Call("next_task")
        is_thinking.set()
        is_over.wait(600)

    pair.work = thinks
    pair.open(lead, worker)
    pair.call("delegate", text="Rewrite everything")
    pair.worker_terminal.wait(is_thinking.is_set, "the worker to start")
    time.sleep(1)
    pair.worker_terminal.press("Escape")
    pair.worker_terminal.until("(?i)interrupted")
    is_over.set()
    pair.worker_terminal.enter(LUNCH)

    assert "waits for the user's answer" in pair.news("was interrupted in its terminal")
    assert "was interrupted in its terminal" in pair.status()
    (task,) = pair.store.tasks(state="leased").tasks
    assert pair.model.times_seen("You still hold") == 0

    (question,) = pair.store.questions(open=True).questions
    pair.work = say("Continuing.")
    pair.home.run("tessera", "answer", question.question_id, "Continue")
    pair.worker_terminal.wait(lambda: pair.model.times_seen(f"{task.task_id} has a new note"), "the answer")


@pytest.mark.slow
@pytest.mark.parametrize(("lead", "worker"), PAIRS)
def test_the_lead_hears_of_a_dialog_and_then_of_a_killed_worker(pair: Pair, lead: str, worker: str) -> None:
    def asks() -> Steps:
        yield Call("next_task")
        yield tool_calls.run(worker, "touch ../outside")

    pair.work = asks
    pair.home.ask_before_commands()
    pair.open(lead, worker)
    pair.call("delegate", text="Touch a file")

    assert "has it, for " in pair.news("is waiting for your answer to a dialog")
    assert "is waiting for your answer to a dialog" in pair.status()

    pair.worker_terminal.kill()
    pair.news("That agent has exited")
    assert 'has exited with "Touch a file"' in pair.status()


@pytest.mark.slow
@pytest.mark.parametrize(("lead", "worker"), PAIRS)
def test_the_lead_hears_of_a_usage_limit(pair: Pair, lead: str, worker: str) -> None:
    reset = int(time.time()) + 9_000
    headers = {
        "anthropic-ratelimit-unified-status": "rejected",
        "anthropic-ratelimit-unified-reset": str(reset),
        "anthropic-ratelimit-unified-representative-claim": "five_hour",
        "x-codex-primary-used-percent": "100",
        "x-codex-primary-reset-at": str(reset),
    }

    def is_limited() -> Steps:
        yield Refuse(429, {"type": "usage_limit_reached", "resets_at": reset}, tuple(headers.items()))

    pair.work = is_limited
    pair.home.env["CLAUDE_CODE_OAUTH_TOKEN"] = pair.home.env.pop("ANTHROPIC_API_KEY")  # a subscription
    pair.open(lead, worker)
    pair.call("delegate", text="Review")

    until = re.search(r"has reached its usage limit, until (\S+) (\S+)Z", pair.news("usage limit"))
    assert until
    assert instant_us(f"{until[1]}T{until[2]}Z") == reset * 1_000_000
    assert "has reached its usage limit" in pair.status()
    assert len(pair.of_worker()) == 1
