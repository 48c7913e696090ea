"""Test the service with the MCP inspector CLI, which uses the official TypeScript client."""

from __future__ import annotations

import json
from typing import Any

from interop.mcp.conftest import Run
from tests.server.running import HOST, RunningService
from tests.server.tools import DEFAULT_TOOLS

INSPECTOR = "inspector/clients/launcher/build/index.js"


def inspect(
    run: Run, service: RunningService, method: str, *more: str, key: str | None = None
) -> tuple[int, Any]:
    """Run the inspector and return its exit code with its JSON output, or with its stderr."""
    process = run(
        INSPECTOR,
        "--cli",
        f"http://{HOST}:{service.port}/mcp",
        "--transport",
        "http",
        "--header",
        f"Authorization: Bearer {key or service.admin}",
        "--method",
        method,
        *more,
    )
    return process.returncode, json.loads(process.stdout) if process.stdout.startswith(
        "{"
    ) else process.stderr


def tool(run: Run, service: RunningService, name: str, **arguments: Any) -> tuple[int, Any]:
    """Call a tool and return the inspector's exit code and output."""
    options = [word for field, value in arguments.items() for word in ("--tool-arg", f"{field}={value}")]
    return inspect(run, service, "tools/call", "--tool-name", name, *options)


def test_h04_inspector_lists_and_calls_the_tools(run: Run, service: RunningService) -> None:
    """H04: the inspector lists the seven tools, claims and submits a task, and reports an error result."""
    task_id = service.enqueue("q", brief={"do": "it"})
    code, listed = inspect(run, service, "tools/list")
    assert (code, [entry["name"] for entry in listed["tools"]]) == (0, DEFAULT_TOOLS)

    code, claimed = tool(run, service, "claim", queue="q", worker="w")
    lease = claimed["structuredContent"]["lease"]
    assert (code, lease["task_id"], lease["brief"]) == (0, task_id, {"do": "it"})

    submission = {"task_id": task_id, "fencing_token": 1, "output": '{"a": 1}', "idempotency_key": "once"}
    code, submitted = tool(run, service, "submit", **submission)
    assert (code, submitted["structuredContent"]["state"]) == (0, "done")

    code, rejected = tool(run, service, "heartbeat", task_id=task_id, fencing_token=1)
    assert code != 0
    assert json.loads(rejected["content"][0]["text"])["code"] == "stale_lease"


def test_wrong_key_is_rejected(run: Run, service: RunningService) -> None:
    """A wrong API key cannot list the tools."""
    code, output = inspect(run, service, "tools/list", key="tessera_of_nobody")

    assert code != 0
    assert "tools" not in output
