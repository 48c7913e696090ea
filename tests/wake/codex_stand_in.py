"""Fakes for the Codex background server and the `codex` executable.

The server returns the state that a test sets up. The executable either listens on a port, like a Codex
terminal, or queues a message.
"""

from __future__ import annotations

import json
import shutil
import stat
import subprocess
import sys
import tempfile
import threading
from pathlib import Path
from typing import Any

from websockets.sync.server import ServerConnection, unix_serve

PROGRAM = """\
#!{python}
import json, os, socket, subprocess, sys, time
home = os.environ["CODEX_HOME"]
if sys.argv[1:2] == ["queue"]:
    with open(home + "/queued.jsonl", "a") as file:
        file.write(json.dumps([*sys.argv[2:], home]) + "\\n")
    sys.exit("no such conversation" if os.path.exists(home + "/refuse") else 0)
names = os.environ.get("LOCKS", "").split()
if sys.argv[1:2] == ["app-server"]:
    sys.exit(subprocess.call(sys.argv[2:]))
locks = [open(home + "/thread-writer-locks/" + name + ".lock", "w") for name in names]
if "HOOK" in os.environ:
    subprocess.run(json.loads(os.environ["HOOK"]), input=os.environ["PAYLOAD"].encode(), check=True)
with socket.create_server(("127.0.0.1", 0)) as server:
    print(server.getsockname()[1] if sys.argv[1:2] != ["exec"] else 0, flush=True)
    time.sleep(600)
"""


class Codex:
    """A Codex home directory with fake terminals and a server backed by `threads`, `ports` and `queues`."""

    def __init__(self, path: Path) -> None:
        self.home = path / "codex-home"
        (self.home / "thread-writer-locks").mkdir(parents=True)
        (self.home / "app-server-control").mkdir()
        self.program = path / "codex"
        self.program.write_text(PROGRAM.format(python=sys.executable))
        self.program.chmod(stat.S_IRWXU)
        self.threads: dict[str, dict[str, Any]] = {}
        self.ports: dict[str, int | None] = {}
        self.queues: dict[str, list[str]] = {}
        self.started: list[str] = []  # queued messages for which a client started a turn
        self.unknown: set[str] = set()  # methods that the simulated release does not support
        self._running: list[subprocess.Popen[str]] = []
        self._server: Any = None

    def open(self, *words: str, directory: Path, locks: str = "", **environ: str) -> tuple[int, int]:
        """Start a terminal and return its pid and port.

        If HOOK is set, the terminal first runs that command with PAYLOAD on stdin.
        """
        terminal = subprocess.Popen(
            [self.program, *words],
            cwd=directory,
            stdout=subprocess.PIPE,
            text=True,
            env=environ | {"CODEX_HOME": str(self.home), "LOCKS": locks},
        )
        self._running.append(terminal)
        assert terminal.stdout is not None
        return terminal.pid, int(terminal.stdout.readline())

    def end(self, pid: int) -> None:
        """Kill a terminal."""
        terminal = next(process for process in self._running if process.pid == pid)
        terminal.kill()
        terminal.communicate()
        self._running.remove(terminal)

    def loads(
        self, thread_id: str, directory: Path, port: int | None, *, status: str = "idle", **about: Any
    ) -> None:
        """Add a loaded conversation that belongs to the terminal listening on `port`."""
        state = {"type": status, "activeFlags": about.pop("flags", [])}
        self.threads[thread_id] = {
            "id": thread_id,
            "cwd": str(directory),
            "status": state,
            "cliVersion": "0.177.3",
            **about,
        }
        self.ports[thread_id] = port
        self.queues[thread_id] = []
        (self.home / "thread-writer-locks" / f"{thread_id}.lock").touch()

    def writes(self, thread_id: str, *lines: dict[str, Any]) -> None:
        """Append lines to a conversation's transcript."""
        path = (
            self.home / "sessions" / "2026" / "12" / "24" / f"rollout-2026-12-24T14-35-03-{thread_id}.jsonl"
        )
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("a") as file:
            file.writelines(json.dumps(line) + "\n" for line in lines)

    def queued(self) -> list[list[str]]:
        """Return the arguments and CODEX_HOME of each `codex queue` call."""
        path = self.home / "queued.jsonl"
        return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []

    def serve(self) -> None:
        """Start the background server."""
        short = Path(tempfile.mkdtemp(prefix="tc", dir="/tmp"))
        (self.home / "app-server-control" / "app-server-control.sock").symlink_to(short / "s")
        self._server = unix_serve(self._handle, str(short / "s"), compression=None)
        self._short = short
        threading.Thread(target=self._server.serve_forever).start()

    def close(self) -> None:
        """Stop all terminals and the server."""
        for terminal in list(self._running):
            self.end(terminal.pid)
        if self._server is not None:
            self._server.shutdown()
            shutil.rmtree(self._short)

    def _handle(self, connection: ServerConnection) -> None:
        for line in connection:
            request = json.loads(line)
            if "id" not in request:
                connection.send(json.dumps({"method": "configWarning", "params": {"summary": "a notice"}}))
                continue
            method = request["method"]
            params = request["params"]
            if method in self.unknown or params.get("threadId", "") not in {"", *self.threads}:
                response: dict[str, Any] = {"error": {"code": -32600, "message": "refused"}}
            else:
                response = {"result": self._result(method, params)}
            connection.send(json.dumps({"id": request["id"], **response}))

    def _result(self, method: str, params: dict[str, Any]) -> dict[str, Any]:
        thread_id = params.get("threadId", "")
        if method == "initialize":
            return {"userAgent": "stand-in"}
        if method == "thread/loaded/list":
            return {"data": list(self.threads)}
        if method == "thread/read":
            return {"thread": self.threads[thread_id]}
        if method == "mcpServerStatus/list":
            port = self.ports[thread_id]
            return {
                "data": []
                if port is None
                else [{"name": "codex_tui", "httpOrigin": f"http://127.0.0.1:{port}"}]
            }
        waiting = self.queues[thread_id]
        if method == "thread/queue/list":
            texts = [{"id": text, "input": [{"type": "text", "text": text}]} for text in waiting]
            return {"data": texts}
        assert method == "thread/queue/start"
        waiting.remove(params["queuedSubmissionId"])
        self.started.append(params["queuedSubmissionId"])
        return {"turn": {}}
