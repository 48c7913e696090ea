"""A worker's sockets work in a directory whose path is too long for a socket address."""

from __future__ import annotations

import asyncio
import os
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from tessera.core.runtime import real_runtime
from tessera.team.agents.agent_tools import ToolSocket
from tessera.team.agents.live.relay_client import RelayClient
from tests.support.team.mcp_client import McpClient, start


@pytest.fixture
def scratch(tmp_path: Path) -> Path:
    directory = tmp_path / ("long" * 30)
    directory.mkdir()
    return directory


def test_an_agent_gets_its_tools(scratch: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """On every version of Python, asyncio is made to inspect a Unix server's address as 3.13 does."""
    create = asyncio.SelectorEventLoop.create_unix_server

    def inspecting(*args, sock, **options):
        if options.get("cleanup_socket", True):
            os.stat(sock.getsockname())
        return create(*args, sock=sock, **options)

    monkeypatch.setattr(asyncio.SelectorEventLoop, "create_unix_server", inspecting)

    with ToolSocket(scratch) as tools, start(tools.command, {}) as relay:
        assert "report" in McpClient(relay).tools()


@pytest.mark.costly
def test_the_relay_of_a_live_session_starts_its_program(scratch: Path) -> None:
    with closing(RelayClient(scratch / "inbox", real_runtime())) as relay:
        command = relay.command("codex", scratch, ["echo", "started"])

        assert subprocess.check_output(command, text=True) == "started\n"
