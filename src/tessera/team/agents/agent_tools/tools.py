"""Serve Tessera's tools to one agent on a Unix socket, so that the agent needs no key and no store.

Each socket is tied to one lease. A process that connects to the socket can act only on that lease's task.

Why: docs/decisions/coding-agents.md#an-agents-authority-is-its-own-task
"""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from importlib import import_module
from pathlib import Path
from typing import Final, Self

import msgspec

from tessera.core.locations.store_urls import TASK_SCHEME
from tessera.core.system.socket_paths import socket_address
from tessera.landing.lifecycle.agent_checkpoint import Report
from tessera.repository.processes.launcher import Launcher
from tessera.repository.sandbox.launcher import SandboxLauncher
from tessera.repository.sandbox.policy import Access
from tessera.team.agents import tools_relay
from tessera.team.agents.agent_tools.tools_requests import CheckPaths, Operation, ToolRequests
from tessera.team.agents.committing import path_locks
from tessera.worker import Context

CONNECTIONS_MAX: Final = 32
MESSAGE_BYTES_MAX: Final = 8 * 2**20


class ToolSocket:
    """Serves Tessera's MCP tools to one agent, on a Unix socket in a background thread.

    Call `close` when done.

    Attributes:
        path: The socket's path.
        access: Read access to the socket's directory, to be granted to the agent's sandbox.
        requests: Handles what the agent sends.
    """

    def __init__(self, scratch: Path) -> None:
        """Listen on a socket under `scratch`, which must be private and not writable from any sandbox."""
        directory = scratch / "tools"
        directory.mkdir()
        self.path = directory / "socket"
        self.access = Access(read=(directory,))
        relay = shutil.copyfile(tools_relay.__file__, directory / "relay.py")
        self._relay = [os.path.realpath(sys.executable), "-I", "-S", str(relay), str(self.path)]
        self.requests = ToolRequests()
        self._connections = 0
        self._closed = asyncio.Event()
        self._listener = socket.socket(socket.AF_UNIX)
        with socket_address(self.path) as address:
            self._listener.bind(address)
        self._listener.listen()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, name="tessera-tools", daemon=True)
        self._thread.start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def command(self) -> list[str]:
        """What an agent program runs as its MCP server: a script that forwards stdio to the socket."""
        import_module("tessera.mcp.sdk_server")  # now, because the program's first turn would not wait for it
        return self._relay

    @contextmanager
    def serving(self, context: Context, on_report: Callable[[Report], None] | None = None) -> Iterator[None]:
        """Context manager that lets the agent's tools act on the lease in `context`.

        Outside the `with` block, the tools are still listed, but every call is refused. `on_report`
        receives the calls of the `report` tool.
        """
        self.requests.context = context
        self.requests.on_report = on_report
        try:
            yield
        finally:
            self.requests.context = self.requests.on_report = None

    def environment(self, launcher: Launcher, store_env: Mapping[str, str]) -> dict[str, str]:
        """Return the environment variables that an agent's `tessera` and `git` commands need.

        Without a sandbox, `tessera` commands reach the store through `store_env`. In a sandbox, they use this
        socket. The git variables enable a pre-commit hook that enforces the tasks' file locks.
        """
        if isinstance(launcher, SandboxLauncher):
            store_env = {"TESSERA_STORE": f"{TASK_SCHEME}{self.path}"}
        hooks = self.path.with_name("hooks")
        check = [*self._relay, "paths"]
        return {
            **store_env,
            **path_locks.environment(launcher.worktree, hooks, check, launcher.environment()),
        }

    def close(self) -> None:
        """Stop listening and close all connections. A request that has reached the store may still finish."""
        self.requests.context = None
        with suppress(RuntimeError):  # already closed
            self._loop.call_soon_threadsafe(self._closed.set)

    def _run(self) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:  # cancels the connections on exit
            runner.run(self._listen())

    async def _listen(self) -> None:
        # From Python 3.13, `start_unix_server` would inspect the address, which may be an expired alias.
        server = await asyncio.start_server(self._serve, sock=self._listener, limit=MESSAGE_BYTES_MAX)
        await self._closed.wait()
        server.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Respond to one connection. An oversized message ends the connection."""
        self._connections += 1
        try:
            with suppress(OSError, ValueError, asyncio.CancelledError):
                if self._connections <= CONNECTIONS_MAX and (line := await reader.readline()):
                    await self._respond(line, reader, writer)
                writer.close()
                await writer.wait_closed()
        finally:
            self._connections -= 1
            writer.transport.abort()

    async def _respond(self, line: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Respond to a command's only request, or else serve the MCP client that has sent this first line."""
        try:
            request = msgspec.json.decode(line, type=Operation | CheckPaths)
        except (ValueError, RecursionError):
            connection = _McpConnection(line, reader, writer)
            await self.requests.mcp_server().serve(connection, connection)
        else:
            writer.write(await self.requests.respond(request) + b"\n")


class _McpConnection:
    """A socket as the text file that the MCP SDK reads and writes. A failure ends it like end of file."""

    def __init__(self, first: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._first = first
        self._reader = reader
        self._writer = writer

    async def __aiter__(self) -> AsyncIterator[str]:
        yield self._first.decode(errors="replace")
        with suppress(OSError, ValueError):
            async for line in self._reader:
                yield line.decode(errors="replace")

    async def write(self, text: str) -> None:
        self._writer.write(text.encode())

    async def flush(self) -> None:
        with suppress(OSError):
            await self._writer.drain()
