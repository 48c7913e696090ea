"""Agent programs with real MCP sessions and bridges, on a simulated machine that can sleep and reboot."""

from __future__ import annotations

import asyncio
import json
import threading
from concurrent.futures import Future
from contextlib import closing
from dataclasses import replace
from functools import partial
from itertools import count

from tessera.core.limits import SECOND_US
from tessera.messages import Mail
from tessera.team.joined import joining
from tessera.team.joined.conversation import Conversation, Host
from tessera.team.joined.joined_session import Team
from tessera.team.joined.joining import Joining
from tessera.team.joined.leases.agent_session import AgentSession
from tessera.team.joined.leases.lease_files import LeaseTokens
from tessera.team.joined.routing import Teammate
from tessera.team.joined.tools import tool_sets
from tessera.team.waking.rules import queue_rule
from tessera.wake.presence import Member, Presence, Process, Route, RunningBridge
from tessera.wake.sessions.session import Session
from tests.support.simulation.loops import ScheduledLoop
from tests.support.simulation.transcripts import TRANSCRIPTS, ClaudeTranscript
from tests.support.simulation.wakes import Agent, WakeHost

STORE = "store"


class Machine(WakeHost):
    """A wake service that does nothing while no wake is open, so that days pass quickly."""

    def __init__(self, cluster, directory):
        self._has_wakes = threading.Event()
        super().__init__(cluster, directory)
        self.running = set()  # process ids
        self.presence = Presence(directory / "state", lambda process: process.pid in self.running)
        self.mail = Mail(directory / "mail", runtime=cluster.runtime)
        self.transcripts = {}  # by conversation
        self._pids, self._slept_us = count(1), 0
        elapsed_us = cluster.runtime.elapsed_us
        self.runtime = replace(cluster.runtime, elapsed_us=lambda: elapsed_us() - self._slept_us)

    def start(self, turn, **options):
        """Start an idle agent, which calls `turn(agent, prompt)` for each wake."""
        agent = Program(self, turn, **options)
        programs = self._service.sessions.programs
        programs[agent.program] = programs[Agent.program]
        fields = {"name": agent.node.name, "repos": ["api"], "kind": "file", "target": {"path": "/unused"}}
        agent.endpoint_id = self.handle("register", **fields)["endpoint_id"]
        self.agents[agent.endpoint_id] = agent
        agent.start_server()
        return agent

    def start_listed_bridge(self):
        """Start a bridge by hand, as `tessera wake bridge --queue q` does."""
        rule = queue_rule("q", "api")
        route = Route(rule.queue, rule.kind, rule.wake, rule.endpoint)
        self.presence.save(RunningBridge("bridge", STORE, [route], self.new_process()))
        return self.start_bridge(rule)

    def new_process(self):
        self.running.add(pid := next(self._pids))
        return Process(pid, "")

    def members(self):
        return self.presence.running(Member)

    def suspend(self, seconds):
        """Close the laptop. Its monotonic clock does not count the time."""
        for agent in self.agents.values():
            agent.node.freeze(seconds)
        self._process.freeze(seconds)
        self._slept_us += seconds * SECOND_US
        self.cluster.sleep(seconds)

    def close(self):
        self.mail.close()
        super().close()

    def handle(self, op, **fields):
        if op == "send":
            self._has_wakes.set()
        return super().handle(op, **fields)

    def wait_for_deliveries(self):
        self._has_wakes.clear()
        recipients = [
            self.agents[each["endpoint_id"]] for each in self.wakes(state=["pending", "awaiting_ack"])
        ]
        if not any(each.node.is_alive for each in recipients):
            self._has_wakes.wait()
        super().wait_for_deliveries()


class Program(Agent, joining.Agent):
    """An agent program and its MCP server. Without `joins`, it has the tools of a plain `mcp install`.

    A turn that returns text has that as its final message. Other endings are written to `transcript`.
    """

    records_messages = True

    def __init__(
        self,
        machine,
        turn,
        *,
        joins=True,
        program="agent",
        resumes=None,
        tools="joined",
        directory="/api",
        store_log="",
        state_file="",
    ):
        super().__init__(machine, lambda _: self._take(turn, self.prompts[-1]), is_native=True)
        self._directory = str(directory)
        self._machine, self._joins = machine, joins
        self._process = self._server = machine.new_process()
        self._tools = tools
        self._store_log = store_log
        self.state_file = state_file
        self.program = program
        self.prompts = []
        self.reports = []
        self.clear(resumes and resumes.conversation(""))

    def clear(self, conversation=None):
        """Start a new conversation, or resume an earlier one."""
        self._conversation = conversation or self._machine.runtime.new_id("c")
        self.name = f"{self.program} {self._conversation}"
        machine = self._machine
        path = machine.directory / "projects" / "api" / f"{self._conversation}.jsonl"
        path.parent.mkdir(parents=True, exist_ok=True)
        transcript = TRANSCRIPTS.get(self.program, ClaudeTranscript)(path, machine.runtime)
        self.transcript = machine.transcripts.setdefault(self._conversation, transcript)

    def press_escape(self):
        self.transcript.interrupt()
        self.status = "idle"

    def chat(self, answer="Lunch is at noon."):
        """Have the user talk about something else."""
        self._take(lambda *_: answer, "When is lunch?")

    def _take(self, turn, prompt):
        self.transcript.prompt(prompt)
        if isinstance(message := turn(self, prompt), str):
            self.transcript.finish(message)

    def start_server(self):
        machine = self._machine
        host = Host(self, self._server, STORE, machine, machine.presence, machine.runtime)
        self.holder = Conversation(host, "")
        if self._joins:
            stem = f"pc.api-{self.program}-"
            team = Team(
                ["q"],
                STORE,
                lambda _: self.node.store,
                machine.mail,
                stem,
                self._directory,
                int,
                self._store_log,
            )
            joining = Joining(host, team)
            self.holder = joining.session("")
            self.node.spawn(joining.run)
        self._loop = Future()
        self.node.spawn(self._serve)

    def kill(self):
        self._machine.running.discard(self._process.pid)
        self.node.kill()

    def result(self, tool, *caller, **arguments):
        """Return a tool's whole result. A joined agent may also pass a `Caller`."""
        loop = self._loop.result()
        return asyncio.run_coroutine_threadsafe(self._call(tool, arguments, *caller), loop).result()

    def call(self, tool, **arguments):
        """Return a tool's structured result, its text, or its error document."""
        result = self.result(tool, **arguments)
        if result.is_error:
            return json.loads(result.text)
        return json.loads(bytes(result.structured)) if result.structured else result.text

    def claim(self):
        """Claim a task, and return the arguments that name its lease, or None."""
        lease = self.call("claim", queue="q", worker="agent").get("lease")
        return lease and {name: lease[name] for name in ("task_id", "fencing_token")}

    async def write(self, delivery, gate):
        self.prompts.append(delivery.message.body)
        return await super().write(delivery, gate)

    def sessions(self):
        home = str(self._machine.directory)
        return {"": Session(self.program, self._conversation, self._process.pid, "", "/api", home)}

    def conversation(self, thread):
        return self._conversation

    def activity(self, conversation):
        return "ended" if conversation != self._conversation and self.status == "idle" else self.status

    def last_turn(self, conversation, runtime):
        return self._machine.transcripts[conversation].turns.last()

    def _serve(self):
        with closing(ScheduledLoop(self.node.scheduler)) as loop:
            loop.call_soon(self._open_tools, loop)
            loop.run_forever()

    def _open_tools(self, loop):
        runtime = self._machine.runtime
        directory = self._machine.directory / "leases"
        if self._joins:
            self._call = Teammate(self.holder, self._execute, directory, runtime, self._tools).call
        else:
            session = AgentSession(self._execute, self.holder, LeaseTokens(directory), runtime, "short")
            self._call = partial(tool_sets.call, "short", execute=session.execute)
        self._loop.set_result(loop)

    async def _execute(self, tool, arguments):
        return self.node.store.door.call(tool.row.name, tool.ask(arguments)[1])
