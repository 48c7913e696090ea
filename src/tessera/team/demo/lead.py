"""A lead without a model, whose tool calls the demo chooses.

The demo's process registers a session as Claude Code does, but in the demo's directory. The real MCP server
and wake service therefore treat it like any lead.
"""

from __future__ import annotations

import json
import os
import socket
from contextlib import ExitStack, suppress
from typing import Any, Final, TextIO

from tessera.core.errors import TesseraError
from tessera.core.system.atomic_write import atomic_write
from tessera.core.system.child_process import ChildProcess
from tessera.core.system.socket_paths import socket_address
from tessera.team.agents.launching.programs import TESSERA
from tessera.team.demo.scratch import Scratch

# Relative to the repository, because a socket's path must be short.
WAKE_HOME: Final = "../state/run"
_INBOX: Final = "../state/lead.sock"
_SESSION: Final = "scripted-lead"
_META: Final = {  # this revision of MCP needs no handshake
    "io.modelcontextprotocol/protocolVersion": "2026-07-28",
    "io.modelcontextprotocol/clientCapabilities": {},
}


class ScriptedLead(ExitStack):
    """A context manager that owns the lead's session and MCP server. The lead is busy until `end_turn`."""

    def __init__(self, place: Scratch, log: TextIO) -> None:
        super().__init__()
        self._place = place
        self._log = log
        self._transcript = place.state / "projects" / "demo" / f"{_SESSION}.jsonl"
        self._transcript.parent.mkdir(parents=True)
        self._transcript.touch()
        with socket_address(os.path.normpath(place.repository / _INBOX)) as address:
            self._inbox = self.enter_context(socket.create_server(address, family=socket.AF_UNIX))
        self._inbox.setblocking(False)
        (place.state / "sessions").mkdir()
        self._report("busy")

        argv = (*TESSERA, "mcp", "stdio", "--short", "--queue", "jobs")
        env = os.environ | {"TESSERA_WAKE_SOCKET": f"{WAKE_HOME}/wake.sock"}
        stdin, requests = os.pipe()
        responses, stdout = os.pipe()
        self._requests = self.enter_context(os.fdopen(requests, "wb", buffering=0))
        self._responses = self.enter_context(os.fdopen(responses, "rb"))
        self.server = ChildProcess(
            argv, env=env, cwd=place.repository, stdin=stdin, stdout=stdout, stderr=log
        )
        self.enter_context(self.server)
        os.close(stdin)
        os.close(stdout)

    def call(self, tool: str, **arguments: Any) -> str:
        """Call an MCP tool, and return the text that a model would read. Raise `TesseraError` if it fails."""
        call = {"name": tool, "arguments": arguments, "_meta": _META}
        request = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call})
        self._requests.write(f"{request}\n".encode())
        response = self._responses.readline().decode()
        self._log.write(f"{request}\n{response}")
        result = json.loads(response or "{}").get("result")
        if not result or result.get("isError"):
            raise TesseraError(f"the demo cannot continue, because `{tool}` failed: see {self._log.name}")
        return str(result["content"][0]["text"])

    def end_turn(self) -> None:
        """Report the lead as idle, so that it can be woken."""
        self._report("idle")

    def receive(self) -> str:
        """Return the prompt of the next wake, or "" if none has arrived. The transcript confirms it."""
        with suppress(BlockingIOError), self._inbox.accept()[0] as connection:
            connection.setblocking(True)
            with connection.makefile("rb") as wake, self._transcript.open("ab") as transcript:
                line = wake.readline()
                transcript.write(line)
            return str(json.loads(line)["message"]["content"])
        return ""

    def _report(self, status: str) -> None:
        record = {
            "pid": os.getpid(),
            "sessionId": _SESSION,
            "cwd": str(self._place.repository),
            "messagingSocketPath": _INBOX,
            "status": status,
        }
        with atomic_write(self._place.state / "sessions" / f"{os.getpid()}.json", sync=False) as file:
            file.write(json.dumps(record).encode())
