"""Helpers that call a service's MCP tools through the official MCP client."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

import httpx2
from mcp import Client
from mcp.client.streamable_http import streamable_http_client

TOOL_NAMES = {"queues", "claim", "heartbeat", "submit", "split", "park", "resume"}
REVISIONS = ("legacy", "2026-07-28")  # the revision with a handshake, and the stateless revision


def run_session(url: str, key: str, revision: str, act: Callable[[Client], Awaitable[Any]]) -> Any:
    """Open an MCP session with an API key and return the result of `act(client)`."""

    async def run() -> Any:
        async with httpx2.AsyncClient(headers={"Authorization": f"Bearer {key}"}, timeout=60) as http:
            transport = streamable_http_client(f"{url.rstrip('/')}/mcp", http_client=http)
            async with Client(transport, mode=revision) as client:
                return await act(client)

    return asyncio.run(run())


def call_tool(url: str, key: str, revision: str, tool: str, **given: Any) -> Any:
    """Call one tool and return its result, which the client validates against the output schema."""
    return run_session(url, key, revision, lambda client: client.call_tool(tool, given))


def problem(result: Any) -> Any:
    """Assert that a tool result is an error, and return its problem document."""
    assert result.is_error, result
    return json.loads(result.content[0].text)
