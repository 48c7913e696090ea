"""Start an MCP server, and talk to it as an agent would."""

from __future__ import annotations

import json
import subprocess
from typing import Any

META = {  # this revision needs no handshake
    "io.modelcontextprotocol/protocolVersion": "2026-07-28",
    "io.modelcontextprotocol/clientCapabilities": {},
}


class McpClient:
    """Talks to an MCP server on its stdin and stdout."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def request(self, method: str, **params: Any) -> Any:
        """Return a request's result, or its JSON-RPC error."""
        assert self._process.stdin
        assert self._process.stdout
        message = {"jsonrpc": "2.0", "id": 1, "method": method, "params": {**params, "_meta": META}}
        self._process.stdin.write(f"{json.dumps(message)}\n")
        self._process.stdin.flush()
        response = json.loads(self._process.stdout.readline())
        return response.get("result") or response["error"]

    def call(self, name: str, **arguments: Any) -> str:
        """Return the text of a tool's result or error."""
        result = self.request("tools/call", name=name, arguments=arguments)
        return str(result.get("message") or result["content"][0]["text"])

    def tools(self) -> dict[str, Any]:
        """Return the arguments of each tool."""
        return {
            tool["name"]: tool["inputSchema"]["properties"] for tool in self.request("tools/list")["tools"]
        }


def start(command: list[str], env: dict[str, str]) -> subprocess.Popen[str]:
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=env, text=True)
