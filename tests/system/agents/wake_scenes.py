"""What must hold for a wake, whatever the agent program and its terminal. Nobody calls `tessera wake attach`:
the hooks that `tessera wake install-hooks` wrote, or `tessera wake run`, are all that the user has set up.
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

PLACES = ["plain", "tmux", "wake run"]
# How an agent asks before it runs a command, and the key that refuses.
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


class Seat:
    """An agent in a terminal, started again if a test has ended it, and the wake service that it shares a
    user with.
    """

    def __init__(self, home: Home, model: Model, program: str, place: str) -> None:
        self.home, self.model, self.program, self.place = home, model, program, place
        self.terminal = Terminal(home, plain=place != "tmux")
        self.wakes: list[str] = []
        self.client = Client(home.path / "run" / "tessera-wake" / "wake.sock")

    def sit(self) -> None:
        """The agent stands at its prompt."""
        if self.terminal.started():
            self.terminal.until(READY[self.program])
        elif self.place == "wake run":
            harness = "other" if self.program == "opencode" else self.program
            self.terminal.start(self.program, "tessera", "wake", "run", "--harness", harness, "--")
        else:
            self.terminal.start(self.program)

    def wake(self, text: str) -> str:
        """Send a wake once the agent can be reached; its id."""

        self.terminal.wait(self.endpoints, f"{self.program} to be known to the service")
        message_id = self.home.run("tessera", "wake", "send", "api", "-m", text).split()[0]
        self.wakes.append(message_id)
        return message_id

    def endpoints(self) -> list[dict[str, Any]]:
        """What takes wakes for the repository now."""
        return self.client.call("endpoints", live=True, repo="api")["endpoints"]

    def message(self, message_id: str) -> dict[str, Any]:
        """What the service knows of the wake."""
        return self.client.call("message", message_id=message_id)["message"]

    def until_taken(self, message_id: str) -> None:
        """Wait until the agent has given the wake to its model, and the service knows."""

        def taken() -> bool:
            return (
                self.message(message_id)["state"] == "acknowledged" and self.model.times_seen(message_id) > 0
            )

        try:
            self.terminal.wait(taken, "the wake to be taken up")
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.message(message_id)}") from None

    def until_waiting(self, message_id: str) -> None:
        """Wait until the service has tried to deliver the wake: the agent has it in its queue, or
        cannot take it.
        """

        def tried() -> bool:
            message = self.message(message_id)
            return message["state"] != "pending" or bool(message["deferred_reason"])

        self.terminal.wait(tried, "the service to look at the agent")


class Scenes:
    """The scenes of one agent program. They share the program, which each finds at its prompt."""

    program: ClassVar[str]

    @pytest.fixture(scope="class")
    @classmethod
    def served_home(cls, home: Home) -> Home:
        """A home with a wake service, whose agents have our hooks."""
        home.start("tessera", "wake", "serve")
        until((home.path / "run" / "tessera-wake" / "wake.sock").exists, "the service")
        if cls.program != "opencode":  # it tells what it took by its server
            home.run("tessera", "wake", "install-hooks", cls.program, "--yes")
        return home

    @pytest.fixture(scope="class", params=PLACES)
    @classmethod
    def shared_seat(cls, request: pytest.FixtureRequest, served_home: Home, shared_model: Model) -> Any:
        seat = Seat(served_home, shared_model, cls.program, request.param)
        yield seat
        seat.terminal.close()
        assert {wake: seat.model.times_seen(wake) for wake in seat.wakes} == dict.fromkeys(seat.wakes, 1)

    @pytest.fixture
    def seat(self, shared_seat: Seat, model: Model) -> Seat:
        shared_seat.sit()
        return shared_seat

    def test_untouched(self, seat: Seat) -> None:
        """A session that nobody has touched takes a wake up, once, and the next one too."""
        first = seat.wake("The first.")
        seat.until_taken(first)
        second = seat.wake("The second.")
        seat.until_taken(second)

    def test_draft(self, seat: Seat) -> None:
        """What somebody has half written stays as it is: the wake arrives beside it."""
        draft = f"A half-written line in {seat.place}"
        seat.terminal.type(draft)
        seat.terminal.until(draft)
        wake = seat.wake("While somebody writes.")
        seat.until_taken(wake)
        assert draft in seat.terminal.screen()
        seat.terminal.press("Enter")
        seat.terminal.wait(lambda: seat.model.times_seen(draft), "the line to be sent")
        assert any(said.strip() == draft for one in seat.model.turns for said in one.prompts)

    def test_during_a_turn(self, seat: Seat) -> None:
        """A wake that comes during a turn is taken up after it."""
        end = threading.Event()
        seat.model.script = long_turn(end)
        prompt = f"Think for long in {seat.place}."
        seat.terminal.enter(prompt)
        seat.terminal.wait(lambda: seat.model.times_seen(prompt), "the turn to begin")
        seat.model.script = say("Understood.")
        wake = seat.wake("During a turn.")
        seat.until_waiting(wake)
        assert seat.model.times_seen(wake) == 0
        end.set()
        seat.until_taken(wake)

    def test_during_a_question(self, seat: Seat) -> None:
        """A wake answers no question for the user: it is taken up once the user has answered."""
        seat.model.script = COMMANDS[seat.program]
        seat.terminal.enter(f"Run the command in {seat.place}.")
        seat.terminal.until(QUESTIONS[seat.program])
        seat.model.script = say("Understood.")
        wake = seat.wake("During a question.")
        seat.until_waiting(wake)
        assert seat.model.times_seen(wake) == 0
        assert re.search(QUESTIONS[seat.program], seat.terminal.screen())
        seat.terminal.press("Escape")
        seat.until_taken(wake)
        assert not (seat.home.project / "asked").exists()

    def test_after_the_end(self, seat: Seat) -> None:
        """Once the agent has ended, wakes are refused, and the shell behind it gets nothing."""
        seat.terminal.leave()
        seat.terminal.wait(lambda: not seat.endpoints(), "the service to know that the agent has ended")
        seat.home.run("tessera", "wake", "send", "api", "-m", "touch typed", code=1)
        seat.terminal.enter("echo $((40 + 2))")
        assert "touch typed" not in seat.terminal.until("(?m)^42")

    def test_killed(self, seat: Seat) -> None:
        """A wake that waits for the end of a turn does not reach the shell when the agent is killed."""
        end = threading.Event()
        seat.model.script = long_turn(end)
        prompt = f"Think until you are killed in {seat.place}."
        seat.terminal.enter(prompt)
        seat.terminal.wait(lambda: seat.model.times_seen(prompt), "the turn to begin")
        wake = seat.wake("touch typed")
        seat.until_waiting(wake)
        seat.wakes.remove(wake)
        seat.terminal.kill()
        end.set()
        seat.terminal.wait(lambda: not seat.endpoints(), "the service to know that the agent has ended")
        seat.terminal.enter("echo $((40 + 2))")
        assert "typed" not in seat.terminal.until("(?m)^42")
        assert not (seat.home.project / "typed").exists()
        assert seat.model.times_seen(wake) == 0
