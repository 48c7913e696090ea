"""Restrict the MCP tools of an agent that is run by a worker.

The agent cannot do what is the worker's job: claiming and submitting the task, saving the task's checkpoint,
and asking people to approve the agent's actions.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from tessera.core.errors import Forbidden

# The worker claims and submits, and only people answer.
HIDDEN_TOOLS: Final = frozenset(("queues", "claim", "claim_next", "submit", "release", "resume", "answer"))


def check_held_call(operation: str, fields: Mapping[str, Any]) -> None:
    """Raise `Forbidden` if an agent's tool call saves a checkpoint, which only its worker may do."""
    if operation == "heartbeat" and fields.get("checkpoint") is not None:
        raise Forbidden(
            "agents cannot save a checkpoint here: the task's checkpoint belongs to its worker, "
            "the process that runs the agent",
            next="Save your state with the `note` tool instead, if you have that tool.",
        )


def offered_when_held(tools: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Filter the MCP tool list for an agent that is run by a worker process.

    Only the worker may claim the task, submit its result or save its checkpoint. This removes tools such as
    `claim` and `submit`, and every tool's `checkpoint` argument.
    """
    for tool in tools:
        tool["inputSchema"].get("properties", {}).pop("checkpoint", None)
    return [tool for tool in tools if tool["name"] not in HIDDEN_TOOLS]
