"""A lead and a worker in terminals, connected by Tessera or hcom, and the scripted model that plays both.

The model uses only tools whose definitions it has seen, and reads each output before it answers. It batches
the calls that need no output of each other.
"""

from __future__ import annotations

import json
import os
import re
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import psutil

from tests.system.agents import tool_calls
from tests.system.agents.homes import Home
from tests.system.agents.leads import WAKE
from tests.system.agents.model import Model
from tests.system.agents.scripts import Call, Say, Script, Step, Steps
from tests.system.agents.terminals import Terminal
from tests.system.agents.wire import Request

GOAL = "Please hand out job"  # begins each of the user's prompts to the lead
ADDEND = 7_654_000  # a task's result is this plus its number, which occurs nowhere else
COMMAND = re.compile(rf"expr {ADDEND} \+ \d+")


class Exchange(NamedTuple):
    """A model request other than for a title, with the monotonic time at which it arrived."""

    at: float
    is_of_lead: bool
    request: Request
    step: Step


class _RecordingModel(Model):
    def __init__(self) -> None:
        super().__init__()
        self.exchanges: list[Exchange] = []
        self.latest: dict[bool, Request] = {}  # by whether it is the lead's

    def answer(self, request: Request) -> tuple[str, Step]:
        if not request.tools:
            return super().answer(request)
        at = time.monotonic()
        self.latest[is_of_lead(request)] = request
        call_id, step = super().answer(request)
        self.exchanges.append(Exchange(at, is_of_lead(request), request, step))
        return call_id, step


class Pair(ExitStack):
    """Two agent programs with a home of their own. Subclasses connect them.

    Attributes:
        commands: Those of the current job's tasks.
        hangs: True if the model is not to answer a worker that has a task.
        is_hanging: Set once it has left such a request unanswered.
    """

    def __init__(self, lead: str, worker: str) -> None:
        super().__init__()
        self.lead = lead
        self.worker = worker
        self.model = self.enter_context(closing(_RecordingModel()))
        self.model.script_for = self._script_for
        self.home = self.enter_context(closing(Home(self.model, default_codex=True)))
        self.commands: list[str] = []
        self.hangs = False
        self.is_hanging = threading.Event()
        self._is_closed = threading.Event()
        self.callback(self._is_closed.set)
        self._tasks = 0
        self._is_handed_out = True

    def start(self) -> None:
        """Set up both programs as their users would, and start them."""
        self.worker_terminal = self._open(self.worker, "worker")
        self.lead_terminal = self._open(self.lead, "lead")

    def hand_out(self, tasks: int) -> None:
        """Prompt the lead to hand out some tasks."""
        self.commands = [f"expr {ADDEND} + {self._tasks + number}" for number in range(1, tasks + 1)]
        self._tasks += tasks
        self._is_handed_out = False
        self.lead_terminal.enter(f"{GOAL} {self._tasks}.")

    def has_results(self) -> bool:
        """Return True if the lead's model has seen the results of the current job."""
        seen = self._conversation(of_lead=True)
        return all(result_of(command) in seen for command in self.commands)

    def own_processes(self) -> list[psutil.Process]:
        """Return the processes that connect the agents."""
        found = []
        for process in self.home.processes():
            with suppress(psutil.Error, OSError):
                found += [process] if os.path.samefile(process.exe(), self._executable()) else []
        return found

    def is_hand_over(self, step: Step) -> bool:
        """Return True if a step passes a task or a result to the other agent."""
        raise NotImplementedError

    def _executable(self) -> str:
        raise NotImplementedError

    def _set_up(self, program: str, role: str) -> str:
        """Prepare a program, and return the command that starts it."""
        raise NotImplementedError

    def _send(self, text: str) -> Call:
        raise NotImplementedError

    def _report(self) -> Steps:
        yield Say("That is what I have.")

    def _work(self, request: Request) -> Steps:
        raise NotImplementedError

    def _open(self, program: str, role: str) -> Terminal:
        command = self._set_up(program, role)
        terminal = self.enter_context(closing(Terminal(self.home, plain=True)))
        terminal.enter(command)
        terminal.until_ready(program)
        return terminal

    def _script_for(self, request: Request) -> Script:
        if not is_of_lead(request):
            return lambda: self._work(request)
        if self._is_handed_out:
            return self._report
        self._is_handed_out = True
        return self._delegate

    def _delegate(self) -> Steps:
        yield batch([self._send(f"Run {command} and report its output.") for command in self.commands])
        yield Say("Waiting.")

    def _run(self, command: str) -> Call:
        if self.hangs:
            self.is_hanging.set()
            self._is_closed.wait()
        return tool_calls.shell(self.worker, command)

    def _conversation(self, *, of_lead: bool) -> str:
        request = self.model.latest.get(of_lead)
        return json.dumps(request.document) if request else ""


class TesseraPair(Pair):
    """Two agents in a repository that `tessera team` has set up."""

    def start(self) -> None:
        self.home.write(".gitconfig", "[user]\nname = User\nemail = user@example.org\n")
        self.home.run("git", "commit", "--allow-empty", "-m", "Start")
        self._install()
        super().start()

    def _install(self) -> None:
        self.home.run("tessera", "team", "--yes")

    def is_hand_over(self, step: Step) -> bool:
        if isinstance(step, Say):
            return step.text.startswith("RESULT")
        return any(call.tool.endswith("delegate") or "output" in call.arguments for call in calls_of(step))

    def _executable(self) -> str:
        return sys.executable

    def _set_up(self, program: str, role: str) -> str:
        return program

    def _send(self, text: str) -> Call:
        return Call("delegate", {"text": text})

    def _report(self) -> Steps:
        wakes = [prompt for prompt in self.model.latest[True].prompts if WAKE in prompt]
        if not all(result_of(command) in wakes[-1] for command in self.commands):
            yield Call("status")
        yield from super()._report()

    def _work(self, request: Request) -> Steps:
        text = yield Call("next_task")
        while lease := lease_in(text):
            output = (yield self._run(COMMAND.findall(json.dumps(lease["brief"]))[0])).split()[-1]
            if (mark := f"RESULT {lease['task_id']}:") in text:
                yield Say(f"{mark} {output}")
            ids = {name: lease[name] for name in ("task_id", "fencing_token")}
            text = yield Call("next_task", {**ids, "output": output})
        yield Say("Nothing is left.")


class QueuePair(TesseraPair):
    """Two agents in a repository that `tessera mcp install --queue` has set up."""

    def _install(self) -> None:
        for program in (self.lead, self.worker):
            self.home.run("tessera", "mcp", "install", program, "--queue", "jobs", "--yes")

    def _set_up(self, program: str, role: str) -> str:
        return "claude --allowedTools mcp__tessera" if program == "claude" else program


class HcomPair(Pair):
    """Two agents that hcom has started. Its relay is off by default."""

    def __init__(self, lead: str, worker: str, executable: str) -> None:
        super().__init__(lead, worker)
        self._hcom = Path(executable).resolve()
        self.home.env["PATH"] += f"{os.pathsep}{self._hcom.parent}"

    def is_hand_over(self, step: Step) -> bool:
        return any("hcom send" in json.dumps(call.arguments) for call in calls_of(step))

    def _executable(self) -> str:
        return str(self._hcom)

    def _set_up(self, program: str, role: str) -> str:
        return f"hcom {program} --tag {role}"

    def _send(self, text: str) -> Call:
        return tool_calls.shell(self.lead, f"hcom send @worker- -- {text}")

    def _work(self, request: Request) -> Steps:
        while True:  # messages also arrive within a turn, so each step follows from the whole conversation
            yield self._next_step(self._conversation(of_lead=False))

    def _next_step(self, seen: str) -> Step:
        commands = dict.fromkeys(COMMAND.findall(seen))
        if unrun := [each for each in commands if result_of(each) not in seen]:
            return batch(list(map(self._run, unrun)))
        if replies := [reply for each in commands if (reply := f"Result {result_of(each)}.") not in seen]:
            return tool_calls.shell(self.worker, f"hcom send @lead- -- {' '.join(replies)}")
        return Say("Nothing is left.")


def is_of_lead(request: Request) -> bool:
    """Return True if a request belongs to the lead's conversation."""
    return any(GOAL in prompt for prompt in request.prompts)


def result_of(command: str) -> str:
    """Return what a task's command prints."""
    return str(ADDEND + int(command.split()[-1]))


def batch(calls: Sequence[Call]) -> Call:
    """Return several calls as one response."""
    return replace(calls[-1], preceded_by=tuple(calls[:-1]))


def calls_of(step: Step) -> tuple[Call, ...]:
    """Return the calls in a response."""
    return (*step.preceded_by, step) if isinstance(step, Call) else ()


def lease_in(text: str) -> dict[str, Any] | None:
    """Return the first JSON object in a text that has a task's id and brief, at any depth."""
    decode: Callable[[str, int], tuple[Any, int]] = json.JSONDecoder().raw_decode
    for start in re.finditer(r"\{", text):
        with suppress(ValueError):
            found, _ = decode(text, start.start())
            if {"task_id", "brief"} <= found.keys():
                return found
    return None
