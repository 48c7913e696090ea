"""An agent without a model, whose tool calls the demo chooses.

It registers its session as Claude Code does, but in the demo's directory. The real MCP server and wake
service therefore treat it like any agent that has joined a queue.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, TextIO

from tessera.core.errors import TesseraError
from tessera.core.system.atomic_write import atomic_write
from tessera.core.system.child_process import ChildProcess
from tessera.swarm.demo import team_session
from tessera.swarm.runners.launching.programs import TESSERA

QUEUE: Final = "jobs"


class ToolFailed(RuntimeError):
    """A tool returned an error. The message is what a model would read."""


class TeamAgent(ExitStack):
    """A context manager that owns an agent's processes. The agent is busy until `end_turn`."""

    def __init__(self, name: str, directory: Path, env: Mapping[str, str], log: TextIO) -> None:
        super().__init__()
        self.name = name
        self._directory = directory
        self._log = log
        self._address = f"{name}.sock"  # relative, because a socket's path must be short
        self._transcript = directory / "projects" / "demo" / f"{name}.jsonl"
        self._transcript.parent.mkdir(parents=True, exist_ok=True)
        self._transcript.touch()
        self._bytes_seen = 0
        (directory / self._address).unlink(missing_ok=True)
        (directory / "sessions").mkdir(exist_ok=True)

        session = (sys.executable, "-I", "-S", team_session.__file__, self._address, str(self._transcript))
        argv = (*session, *TESSERA, "mcp", "stdio", "--short", "--queue", QUEUE)
        stdin, requests = os.pipe()
        responses, stdout = os.pipe()
        self._requests = self.enter_context(os.fdopen(requests, "wb", buffering=0))
        self._responses = self.enter_context(os.fdopen(responses, "rb"))
        self.process = ChildProcess(argv, env=env, cwd=directory, stdin=stdin, stdout=stdout, stderr=log)
        self.enter_context(self.process)
        os.close(stdin)
        os.close(stdout)
        self.start_turn()

    def call(self, tool: str, **arguments: Any) -> Any:
        """Call an MCP tool, and return its structured result or else its text. Raise `ToolFailed`."""
        call = {"name": tool, "arguments": arguments}
        request = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call})
        self._requests.write(f"{request}\n".encode())
        response = self._responses.readline().decode()
        self._log.write(f"{self.name}: {request}\n{response}")
        if not response:
            raise TesseraError(
                f"the demo cannot continue, because {self.name} has exited: see {self._log.name}"
            )
        result = json.loads(response)["result"]
        if result.get("isError"):
            raise ToolFailed(result["content"][0]["text"])
        return result.get("structuredContent") or result["content"][0]["text"]

    def start_turn(self) -> None:
        """Report the agent as busy, so that it is not woken."""
        self._report("busy")

    def end_turn(self) -> None:
        """Report the agent as idle."""
        self._bytes_seen = self._transcript.stat().st_size
        self._report("idle")

    def is_woken(self) -> bool:
        """Return True if a wake has arrived since the agent's last turn."""
        return self._transcript.stat().st_size > self._bytes_seen

    def _report(self, status: str) -> None:
        record = {
            "pid": self.process.pid,
            "sessionId": self.name,
            "cwd": str(self._directory),
            "messagingSocketPath": self._address,
            "status": status,
        }
        with atomic_write(self._directory / "sessions" / f"{self.process.pid}.json", sync=False) as file:
            file.write(json.dumps(record).encode())
