"""Restrict the MCP tools of an agent that is run by a worker.

The worker claims the task and starts the agent. The worker also saves its own state in the task's checkpoint,
and asks people to approve the agent's actions. The agent must not interfere by overwriting the checkpoint or
by imitating an approval request.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from tessera.core.errors import Forbidden

# The worker claims and submits, and only people answer.
HIDDEN_TOOLS: Final = frozenset(("queues", "claim", "submit", "release", "resume", "answer"))
APPROVAL_PREFIX: Final = "May the agent"  # begins every question about a permission or a budget
_QUESTION_FIELDS: Final = {"ask": ("question", "answer_schema"), "park": ("reason", "input_schema")}


def check(operation: str, fields: Mapping[str, Any]) -> None:
    """Raise `Forbidden` if an agent tries to save a checkpoint or to imitate an approval request.

    Both are reserved for the worker process that runs the agent. A question looks like an approval request if
    it starts with "May the agent" or its schema contains `$comment`.
    """
    if operation == "heartbeat" and fields.get("checkpoint") is not None:
        raise Forbidden(
            "agents cannot save a checkpoint here: the task's checkpoint belongs to its worker, "
            "the process that runs the agent",
            next="Save your state with the `note` tool instead, if you have that tool.",
        )
    text, schema = question_in(operation, fields)
    if " ".join(text.split()).casefold().startswith(APPROVAL_PREFIX.casefold()):
        raise Forbidden(
            f"questions that start with {APPROVAL_PREFIX!r} are reserved for approvals",
            next="Reword the question. If an action needs approval, attempt it, and Tessera asks a person.",
        )
    if isinstance(schema, dict) and "$comment" in schema:
        raise Forbidden(
            "the question's schema must not have `$comment`, which is reserved for Tessera's own use",
            next="Remove it from the schema.",
        )


def question_in(operation: str, fields: Mapping[str, Any]) -> tuple[str, Any]:
    """Return the text and answer schema of the question that a tool call asks a person.

    Only the `ask` and `park` (wait for input) tools ask questions. For other tools, the text is empty.
    """
    text, schema = _QUESTION_FIELDS.get(operation, ("", ""))
    return str(fields.get(text, "")), fields.get(schema)


def offered(tools: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Filter the MCP tool list for an agent that is run by a worker process.

    The worker manages the task's lease, so tools such as `claim` and `submit` are left out. The `checkpoint`
    argument is removed from the other tools.
    """
    for tool in tools:
        tool["inputSchema"].get("properties", {}).pop("checkpoint", None)
    return [tool for tool in tools if tool["name"] not in HIDDEN_TOOLS]
