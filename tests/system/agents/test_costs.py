"""A task's budget stops real agent programs in mid-turn, and a user can inspect their work afterwards."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable

import pytest

import tessera
from tessera.core.timestamps import rfc3339
from tessera.repository.git.checkout import Checkout
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Refuse, Say, Steps
from tests.system.agents.terminals import Terminal

pytestmark = pytest.mark.slow

REQUEST_USD = 0.00014  # Claude Code's cost estimate for the scripted model's 15 tokens
STEPS = {
    "claude": Call("Bash", {"command": "true"}),
    "codex": Call("exec_command", {"cmd": "sleep 0.1"}),
    "opencode": Call("bash", {"command": "sleep 0.1"}),
}
VARIANTS = [("claude", False), ("codex", False), ("opencode", False), ("opencode", True)]


def work_command(home: Home, queue: str, program: str, *, sandbox: bool) -> tuple[str, ...]:
    """Return the command that runs one task. A sandbox has its own network, with only the model."""
    Checkout(home.project, create_first_commit=True)
    section = 'network = "none"' if sandbox else "enabled = false"
    file = home.write("costs.toml", f'agents = [{{ program = "{program}" }}]\n[sandbox]\n{section}')
    options = f"--worker w --agent {program} --account {queue} --allow execute --once --config {file}"
    return "tessera", "work", queue, *options.split()


@pytest.mark.parametrize(("program", "sandbox"), VARIANTS)
def test_an_endless_turn_stops_at_the_budget(
    home: Home, model: Model, terminal: Callable[..., Terminal], program: str, sandbox: bool
) -> None:
    """After approval the same conversation gets the budget again, and each request is counted once."""

    def endless() -> Steps:
        while True:
            yield STEPS[program]

    def short() -> Steps:
        yield STEPS[program]
        yield Say("Finished.\nDONE")

    bound, shown = ("usd=0.0008", "0.0008 USD") if program == "claude" else ("tokens=100", "100 tokens")
    name = f"{program}-{sandbox}".lower()
    work = (*work_command(home, name, program, sandbox=sandbox), f"--task-{bound}")
    before = len(model.requests)
    with tessera.open(str(home.project / "tessera.db")) as store:
        store.define_queue(name)
        store.enqueue(queue=name, kind="code", brief={"do": "Never stop"}, task_id=name)
        model.script = endless
        home.run(*work)
        assert store.task(name).park_reason == f"May the agent spend more than {shown} on this task?"

        store.resume(name, "allow")
        model.script = short
        home.run(*work)
        assert [(item.error, item.output and item.output["answer"]) for item in store.results(name)] == [
            (None, "Finished.")
        ]
        requests = len(model.requests) - before
        costs = store.costs(name)
        if program == "claude":
            # title requests may arrive late
            assert requests - 2 <= round(costs.total_usd / REQUEST_USD) <= requests
        else:
            requests -= sum(not request.tools for request in model.requests[before:])  # titles
            assert costs.tokens == pytest.approx(requests * 15, abs=30)  # a request may have been interrupted
            assert [item.name for item in costs.models] == [
                "scripted/scripted" if program == "opencode" else "scripted"
            ]

    screen = terminal()
    home.trust_worktree(f"opened.{screen.tmux('display-message', '-p', '#{pane_pid}').strip()}")
    screen.enter(f"exec tessera open {name}")
    screen.until("Finished")
    assert any("/worktrees/opened." in item.cwd() for item in screen.started()[:3])


@pytest.mark.parametrize(("program", "sandbox"), VARIANTS)
def test_a_usage_limit_pauses_the_account_until_it_resets(
    home: Home, model: Model, program: str, sandbox: bool
) -> None:
    """Each program signals the limit in its own way, and the provider's message does not describe it."""
    seconds = 3 * 86_400
    reset = (int(time.time()) + seconds) // 60 * 60
    headers = {
        "anthropic-ratelimit-unified-status": "rejected",
        "anthropic-ratelimit-unified-reset": str(reset),
        "anthropic-ratelimit-unified-representative-claim": "seven_day",
        "retry-after": time.strftime("%a, %d %b %Y %H:%M:%S GMT", time.gmtime(reset)),
    }
    error = {"type": "usage_limit_reached", "message": "Not now.", "resets_at": reset}

    def limited() -> Steps:
        yield STEPS[program]
        yield Refuse(429, error, tuple(headers.items()))

    model.script = limited
    queue = f"limited-{program}-{sandbox}".lower()
    work = shlex.join(work_command(home, queue, program, sandbox=sandbox))
    # Only a subscription has usage limits.
    login = {"ANTHROPIC_API_KEY": "", "CLAUDE_CODE_OAUTH_TOKEN": "scripted"}
    with tessera.open(str(home.project / "tessera.db")) as store:
        store.define_queue(queue)
        store.enqueue(queue=queue, kind="code", brief={"do": "Reach the limit"}, task_id=queue)
        printed = home.run("sh", "-c", f"{work} 2>&1", **login)
        assert f"It takes no tasks until {rfc3339(reset * 1_000_000)[:16]} UTC" in printed, printed
        assert store.results(queue) == []
