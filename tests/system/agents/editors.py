"""Codex as an editor's extension runs it: a server on stdin and stdout, with several conversations."""

from __future__ import annotations

import json
import subprocess
from itertools import count
from pathlib import Path
from typing import Any

from tests.system.agents.homes import Home
from tests.system.agents.waiting import until


class CodexEditor:
    """One `codex app-server`."""

    def __init__(self, home: Home) -> None:
        self._ids = count(1)
        self._output = home.path / "editor.jsonl"
        with self._output.open("wb") as output:
            self._server = subprocess.Popen(
                ["codex", "app-server"], cwd=home.path, env=home.env, stdin=subprocess.PIPE, stdout=output
            )
        self.call("initialize", clientInfo={"name": "codex_vscode", "version": "1"})

    def open(self, directory: Path) -> str:
        """Start a conversation, and return its id."""
        return self.call("thread/start", cwd=str(directory))["thread"]["id"]

    def prompt(self, thread: str, text: str) -> None:
        """Start a turn."""
        self.call("turn/start", threadId=thread, input=[{"type": "text", "text": text}])

    def call(self, method: str, **params: Any) -> Any:
        """Send a request, and return its result."""
        number = next(self._ids)
        self._server.stdin.write(
            json.dumps({"id": number, "method": method, "params": params}).encode() + b"\n"
        )
        self._server.stdin.flush()
        return until(lambda: self._response(number), f"a response to {method}")["result"]

    def close(self) -> None:
        """Stop the server."""
        self._server.terminate()
        self._server.communicate()

    def _response(self, number: int) -> dict[str, Any] | None:
        messages = map(json.loads, self._output.read_bytes().split(b"\n")[:-1])
        return next((each for each in messages if each.get("id") == number and "method" not in each), None)
