"""Restrict the MCP tools of an agent that is run by a worker.

The worker claims the task and starts the agent. It keeps its own state in the task's checkpoint, and asks
people to approve the agent's actions. The agent must therefore not write the checkpoint, or ask a question
that looks like an approval request.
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
    """Raise `Forbidden` if an agent's tool call does something reserved for its worker process.

    Only the process that runs the agent may save the task's checkpoint (its resume state), or ask for
    approval with a question that starts with "May the agent" or has `$comment` in its schema.
    """
    if operation == "heartbeat" and fields.get("checkpoint") is not None:
        raise Forbidden(
            "you cannot save a checkpoint: the task's checkpoint belongs to its worker process, "
            "which started you",
            next="Save your state in a note.",
        )
    text, schema = question_in(operation, fields)
    if " ".join(text.split()).casefold().startswith(APPROVAL_PREFIX.casefold()):
        raise Forbidden(
            f"questions that start with {APPROVAL_PREFIX!r} are reserved for approvals",
            next="Reword the question. If an action needs approval, attempt it, and a person is asked.",
        )
    if isinstance(schema, dict) and "$comment" in schema:
        raise Forbidden(
            "the question's schema must not have `$comment`, which is reserved for Tessera's own use",
            next="Remove it from the schema.",
        )


def question_in(operation: str, fields: Mapping[str, Any]) -> tuple[str, Any]:
    """Return the question text and answer schema from an `ask` or `park` tool call.

    The text is empty for other operations.
    """
    text, schema = _QUESTION_FIELDS.get(operation, ("", ""))
    return str(fields.get(text, "")), fields.get(schema)


def offered(tools: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the MCP tools to offer an agent whose task a worker process has claimed for it.

    Tools such as `claim` and `submit` are left out, and the `checkpoint` argument is removed from the others.
    """
    for tool in tools:
        tool["inputSchema"].get("properties", {}).pop("checkpoint", None)
    return [tool for tool in tools if tool["name"] not in HIDDEN_TOOLS]
