"""A real lead in a terminal and the agents that it starts, on one scripted model."""

from __future__ import annotations

import time
from contextlib import ExitStack, closing

import psutil

import tessera
from tessera.core.locations import repository_store
from tessera.team.started.records import Records
from tests.system.agents.homes import Home
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Script, Steps, say
from tests.system.agents.terminals import Terminal
from tests.system.agents.wire import Request

TASK = "# Your task"  # begins a started agent's first prompt
WAKE = "[Tessera wake"


class Team(ExitStack):
    """A repository with an uncommitted edit and a new file. `work` is the script of every started agent."""

    def __init__(self) -> None:
        super().__init__()
        self.model = self.enter_context(closing(Model()))
        self.model.script_for = self._script_for
        self.home = self.enter_context(closing(Home(self.model, default_codex=True)))
        self.work: Script = say("Nothing is wrong.\nDONE")
        self.called_at = 0.0  # when the lead's model last called a tool
        self._calls: dict[str, Call] = {}  # by the user's prompt
        self.home.write(".gitconfig", "[user]\nname = User\nemail = user@example.org\n")
        self.home.write("api/tax.py", "RATE = 19\n")
        self.home.run("git", "add", ".")
        self.home.run("git", "commit", "-m", "Start")
        self.home.write("api/tax.py", "RATE = 91\n")
        self.home.write("api/cart.py", "ITEMS = []\n")
        repository = repository_store.repository_of(self.home.project)
        assert repository is not None
        self.records = Records(repository)

    def start(self, lead: str, *, sandbox: bool = True) -> None:
        """Run `tessera team`, and start the lead in a terminal."""
        if not sandbox:
            agents = ("--agent", "claude", "--agent", "codex", "--agent", "opencode")
            self.home.run("tessera", "init", "--no-sandbox", *agents)
        self.home.run("tessera", "team", "--yes")
        url = repository_store.default_location(self.records.repository)
        self.store = self.enter_context(tessera.open(url))
        self.open_terminal(lead)

    def open_terminal(self, lead: str) -> None:
        """Start a lead, and wait for its MCP server as a person who types a prompt would."""
        self.terminal = self.enter_context(closing(Terminal(self.home, plain=True)))
        self.terminal.start(lead)
        if lead == "claude":  # it offers the tools of a server that connects during a turn only on request
            self.terminal.wait(self.home.path.joinpath("run/tessera-wake/wake.sock").exists, "the MCP server")

    def call(self, tool: str, **arguments: object) -> None:
        """Enter a prompt on which the lead calls a tool and ends its turn."""
        prompt = f"Please {tool}, request {len(self._calls)}."
        self._calls[prompt] = Call(tool, arguments)
        self.terminal.enter(prompt)

    def delegate(self, to: str, text: str = "Review my changes") -> None:
        """Have the lead start an agent."""
        self.call("delegate", text=text, to=to, worktree="read")

    def requests(self, *, of_lead: bool) -> list[Request]:
        """Return the model requests of the lead or of the started agents, without those for titles."""
        return [request for request in self.model.turns if _is_lead(request) == of_lead]

    def wakes(self) -> list[str]:
        """Return the wakes that the lead's model has seen."""
        prompts = (prompt for request in self.requests(of_lead=True) for prompt in request.prompts)
        return list(dict.fromkeys(prompt for prompt in prompts if WAKE in prompt))

    def wake(self, number: int = 1) -> str:
        """Wait for the lead's first, second or later wake, and return it."""
        return self.terminal.wait(lambda: self.wakes()[number - 1 :], f"wake {number}")[0]

    def supervisor(self) -> psutil.Process | None:
        """Return the supervisor, if it is running."""
        running = self.records.running()
        return psutil.Process(running.process.pid) if running else None

    def _script_for(self, request: Request) -> Script:
        if not _is_lead(request):
            return self.work
        for prompt in reversed(request.prompts):
            if WAKE in prompt:
                break
            if call := self._calls.get(prompt.strip()):
                return lambda: self._lead(call)
        return say("Here is the review.")

    def _lead(self, call: Call) -> Steps:
        self.called_at = self.called_at or time.monotonic()
        yield call
        yield Say("Waiting.")


def _is_lead(request: Request) -> bool:
    return not any(prompt.startswith(TASK) for prompt in request.prompts)
