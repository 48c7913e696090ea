"""The record that declares a tool, and the lists of the servers that have no generated file."""

import os
import subprocess
import sys

import pytest

from tessera.mcp.declarations import find
from tessera.mcp.protocol import INVALID_PARAMS, Fault
from tessera.mcp.short_tools import TOOLS
from tests.support.last_release import released_source

LIST = b'{"jsonrpc":"2.0","id":1,"method":"tools/list"}\n'
SWARM = """
import asyncio, sys
from tessera.swarm.runners.agent_tools.tools_requests import ToolRequests
sys.stdout.buffer.write(asyncio.run(ToolRequests().respond(sys.stdin.buffer.read())))
"""
SERVERS = {
    "wake": ["-m", "tessera", "wake", "mcp"],
    "delegate": ["-m", "tessera", "mcp", "stdio", "--delegate", "."],
    "swarm": ["-c", SWARM],
}


@pytest.mark.costly
@pytest.mark.usefixtures("new_interpreters")
@pytest.mark.parametrize("server", SERVERS)
def test_a_server_lists_its_tools_as_released(server, tmp_path) -> None:
    def listed(**variables: str) -> bytes:
        command = [sys.executable, *SERVERS[server]]
        environment = os.environ | variables
        return subprocess.run(
            command, input=LIST, cwd=tmp_path, env=environment, capture_output=True, check=True
        ).stdout

    released = listed(PYTHONPATH=str(released_source()))

    assert b'"inputSchema"' in released
    if server == "swarm":  # `report`, its last tool, has gained a hint that only Claude Code reads
        released = released.removesuffix(b"}]}}") + b',"_meta":{"anthropic/alwaysLoad":true}}]}}'
    assert listed() == released


def test_adapting_a_tool_leaves_the_original_alone() -> None:
    adapted = TOOLS["split"].adapted(description="Divide.", omitted=["task_id"], optional=["task_id"])
    del adapted.takes["properties"]["children"]["items"]

    assert adapted.listed()["description"] == "Divide."
    assert "task_id" not in [*adapted.takes["properties"], *adapted.takes["required"]]
    assert "task_id" in TOOLS["split"].takes["required"]
    assert "items" in TOOLS["split"].takes["properties"]["children"]


def test_an_unknown_tool_is_a_protocol_error() -> None:
    with pytest.raises(Fault, match="unknown tool") as raised:
        find(TOOLS, "read_lease")
    assert raised.value.code == INVALID_PARAMS
