"""Wake tests that every agent program must pass in every kind of terminal.

No test calls `tessera wake attach`. The only setup is `tessera wake install-hooks` or `tessera wake run`.
"""

from __future__ import annotations

import re
import threading
from typing import Any, ClassVar

import pytest

from tessera.wake.client import Client
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Script, call, long_turn, say
from tests.system.agents.terminals import READY, Terminal
from tests.system.agents.waiting import until

LAUNCH_MODES = ["plain", "tmux", "wake run"]
# For each program: a tool call that needs permission, and the text of the permission prompt.
COMMANDS: dict[str, Script] = {
    "claude": call("Bash", command="touch asked", description="Touch a file"),
    "codex": call(
        "exec_command", cmd="touch asked", sandbox_permissions="require_escalated", justification="May I?"
    ),
    "opencode": call("bash", command="touch asked", description="Touch a file"),
}
QUESTIONS = {
    "claude": "Do you want to proceed",
    "codex": "Would you like to run",
    "opencode": "Permission required",
}


class TerminalAgent:
    """An agent in a terminal, with a client for the wake service of the same home."""

    def __init__(self, home: Home, model: Model, program: str, mode: str) -> None:
        self.home = home
        self.model = model
        self.program = program
        self.mode = mode
        self.terminal = Terminal(home, plain=mode != "tmux")
        self.wakes: list[str] = []
        self.client = Client(home.path / "run" / "tessera-wake" / "wake.sock")

    def ensure_ready(self) -> None:
        """Wait for the agent's prompt, starting the agent first if it is not running."""
        if self.terminal.started():
            self.terminal.until(READY[self.program])
        elif self.mode == "wake run":
            harness = "other" if self.program == "opencode" else self.program
            self.terminal.start(self.program, "tessera", "wake", "run", "--harness", harness, "--")
        else:
            self.terminal.start(self.program)

    def wake(self, text: str) -> str:
        """Send a wake once the agent is reachable, and return its id."""

        self.terminal.wait(self.endpoints, f"{self.program} to be known to the service")
        message_id = self.home.run("tessera", "wake", "send", "api", "-m", text).split()[0]
        self.wakes.append(message_id)
        return message_id

    def endpoints(self) -> list[dict[str, Any]]:
        """Return the repository's live wake endpoints."""
        return self.client.call("endpoints", live=True, repo="api")["endpoints"]

    def message(self, message_id: str) -> dict[str, Any]:
        """Return the service's record of a wake."""
        return self.client.call("message", message_id=message_id)["message"]

    def until_taken(self, message_id: str) -> None:
        """Wait until the model has seen the wake and the service has marked it as acknowledged."""

        def taken() -> bool:
            return (
                self.message(message_id)["state"] == "acknowledged" and self.model.times_seen(message_id) > 0
            )

        try:
            self.terminal.wait(taken, "the wake to be taken up")
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.message(message_id)}") from None

    def until_waiting(self, message_id: str) -> None:
        """Wait until the service has tried to deliver the wake, so that it is queued in the agent or
        deferred.
        """

        def tried() -> bool:
            message = self.message(message_id)
            return message["state"] != "pending" or bool(message["deferred_reason"])

        self.terminal.wait(tried, "a delivery attempt")


class Scenes:
    """Base class for one agent program's wake tests. They share the program, which is idle as each test
    starts.
    """

    program: ClassVar[str]

    @pytest.fixture(scope="class")
    @classmethod
    def served_home(cls, home: Home) -> Home:
        """A home with a running wake service and Tessera's hooks installed."""
        home.ask_before_commands()
        home.start("tessera", "wake", "serve")
        until((home.path / "run" / "tessera-wake" / "wake.sock").exists, "the service")
        if cls.program != "opencode":  # opencode reports deliveries through its own server
            home.run("tessera", "wake", "install-hooks", cls.program, "--yes")
        return home

    @pytest.fixture(scope="class", params=LAUNCH_MODES)
    @classmethod
    def shared_agent(cls, request: pytest.FixtureRequest, served_home: Home, shared_model: Model) -> Any:
        agent = TerminalAgent(served_home, shared_model, cls.program, request.param)
        yield agent
        agent.terminal.close()
        assert {wake: agent.model.times_seen(wake) for wake in agent.wakes} == dict.fromkeys(agent.wakes, 1)

    @pytest.fixture
    def agent(self, shared_agent: TerminalAgent, model: Model) -> TerminalAgent:
        shared_agent.ensure_ready()
        return shared_agent

    def test_untouched(self, agent: TerminalAgent) -> None:
        """A session without any user input receives two consecutive wakes, once each."""
        first = agent.wake("The first.")
        agent.until_taken(first)
        second = agent.wake("The second.")
        agent.until_taken(second)

    def test_draft(self, agent: TerminalAgent) -> None:
        """A wake leaves a half-typed line intact."""
        draft = f"A half-written line in {agent.mode}"
        agent.terminal.type(draft)
        agent.terminal.until(draft)
        wake = agent.wake("While somebody writes.")
        agent.until_taken(wake)
        assert draft in agent.terminal.screen()
        agent.terminal.press("Enter")
        agent.terminal.wait(lambda: agent.model.times_seen(draft), "the line to be sent")
        assert any(prompt.strip() == draft for turn in agent.model.turns for prompt in turn.prompts)

    def test_during_a_turn(self, agent: TerminalAgent) -> None:
        """A wake that arrives during a turn is delivered after it."""
        end = threading.Event()
        agent.model.script = long_turn(end)
        prompt = f"Think for long in {agent.mode}."
        agent.terminal.enter(prompt)
        agent.terminal.wait(lambda: agent.model.times_seen(prompt), "the turn to begin")
        agent.model.script = say("Understood.")
        wake = agent.wake("During a turn.")
        agent.until_waiting(wake)
        assert agent.model.times_seen(wake) == 0
        end.set()
        agent.until_taken(wake)

    def test_during_a_question(self, agent: TerminalAgent) -> None:
        """A wake does not answer a permission prompt. It is delivered after the user has responded."""
        agent.model.script = COMMANDS[agent.program]
        agent.terminal.enter(f"Run the command in {agent.mode}.")
        agent.terminal.until(QUESTIONS[agent.program])
        agent.model.script = say("Understood.")
        wake = agent.wake("During a question.")
        agent.until_waiting(wake)
        assert agent.model.times_seen(wake) == 0
        assert re.search(QUESTIONS[agent.program], agent.terminal.screen())
        agent.terminal.close_dialog("Escape", QUESTIONS[agent.program])
        agent.until_taken(wake)
        assert not (agent.home.project / "asked").exists()

    def test_after_exit(self, agent: TerminalAgent) -> None:
        """After the agent exits, wakes are rejected and nothing is typed into the shell."""
        agent.terminal.leave()
        agent.terminal.wait(lambda: not agent.endpoints(), "the service to know that the agent has ended")
        agent.home.run("tessera", "wake", "send", "api", "-m", "touch typed", code=1)
        agent.terminal.enter("echo $((40 + 2))")
        assert "touch typed" not in agent.terminal.until("(?m)^42")

    def test_killed(self, agent: TerminalAgent) -> None:
        """A wake that is waiting for a turn to end does not reach the shell when the agent is killed."""
        end = threading.Event()
        agent.model.script = long_turn(end)
        prompt = f"Think until you are killed in {agent.mode}."
        agent.terminal.enter(prompt)
        agent.terminal.wait(lambda: agent.model.times_seen(prompt), "the turn to begin")
        wake = agent.wake("touch typed")
        agent.until_waiting(wake)
        agent.wakes.remove(wake)
        agent.terminal.kill()
        end.set()
        agent.terminal.wait(lambda: not agent.endpoints(), "the service to know that the agent has ended")
        agent.terminal.enter("echo $((40 + 2))")
        assert "typed" not in agent.terminal.until("(?m)^42")
        assert not (agent.home.project / "typed").exists()
        assert agent.model.times_seen(wake) == 0
