"""MCP test helpers, using either the official client or raw messages."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

import httpx2
from mcp import Client
from mcp.client.streamable_http import streamable_http_client

from tests.server.running import HOST, Reply, RunningService

HANDSHAKE = "legacy"
STATELESS = "2026-07-28"
MODES = (HANDSHAKE, STATELESS)
DEFAULT_TOOLS = ["queues", "claim", "heartbeat", "submit", "split", "park", "resume"]
ACCEPT = {"accept": "application/json, text/event-stream"}
Act = Callable[[Client], Awaitable[Any]]


async def session(
    service: RunningService,
    action: Act,
    mode: str = STATELESS,
    key: str | None = None,
    path: str = "/mcp",
    **headers: str,
) -> Any:
    """Run `act` with a new official client and return its result."""
    sent = {"authorization": f"Bearer {key or service.admin}", **headers}
    async with httpx2.AsyncClient(headers=sent, timeout=120, verify=False) as http:
        transport = streamable_http_client(f"http://{HOST}:{service.port}{path}", http_client=http)
        async with Client(transport, mode=mode) as client:
            return await action(client)


def talk(
    service: RunningService, action: Act, mode: str = STATELESS, key: str | None = None, **headers: str
) -> Any:
    """Run `act` with a new official client from a synchronous test."""
    return asyncio.run(session(service, action, mode, key, **headers))


def call(
    service: RunningService, tool: str, *, mode: str = STATELESS, key: str | None = None, **given: Any
) -> Any:
    """Call one tool and return its result."""
    return talk(service, lambda client: client.call_tool(tool, given), mode, key)


def good(result: Any) -> Any:
    """Return a successful tool's value, checking that its text and structured content agree."""
    assert not result.is_error, result.content
    assert json.loads(result.content[0].text) == result.structured_content
    return result.structured_content


def refused(result: Any) -> dict[str, Any]:
    """Return a failed tool's problem, checking that its text is readable and gives the next step."""
    assert result.is_error
    assert result.structured_content is None
    problem: dict[str, Any] = json.loads(result.content[0].text)
    assert {"title", "status", "detail", "code", "definite", "next"} <= problem.keys()
    return problem


def post(
    service: RunningService, method: str, params: Any = None, *, key: str = "admin", **headers: str
) -> Reply:
    """Post one raw message in a revision with a handshake. Underscores in header names become hyphens."""
    extra = {name.replace("_", "-"): value for name, value in headers.items()}
    message = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params or {}}
    return service.post("/mcp", message, key=key, headers={**ACCEPT, **extra})


def hold(service: RunningService, queue: str, key: str | None = None) -> dict[str, Any]:
    """Claim a task in a new queue and return the lease."""
    service.queue(queue)
    service.enqueue(queue)
    lease: dict[str, Any] = good(call(service, "claim", key=key, queue=queue, worker="w"))["lease"]
    return lease


def of(lease: dict[str, Any], **extra: Any) -> dict[str, Any]:
    """Return the arguments that identify a lease."""
    return {"task_id": lease["task_id"], "fencing_token": lease["fencing_token"], **extra}
