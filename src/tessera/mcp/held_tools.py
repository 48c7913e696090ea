"""Limits on an agent whose task a worker holds for it.

The worker keeps its own state in the task's checkpoint, and asks people for approvals. The agent may neither
write that checkpoint nor ask a question that passes for one of the worker's.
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
    """Raise `Forbidden` if an agent's request does something that is reserved for its worker."""
    if operation == "heartbeat" and fields.get("checkpoint") is not None:
        raise Forbidden("the task's checkpoint belongs to its worker", next="Save your state in a note.")
    text, schema = question_in(operation, fields)
    if " ".join(text.split()).casefold().startswith(APPROVAL_PREFIX.casefold()):
        raise Forbidden(
            f"questions that start with {APPROVAL_PREFIX!r} are reserved for approvals",
            next="Reword the question. If an action needs approval, attempt it, and a person is asked.",
        )
    if isinstance(schema, dict) and "$comment" in schema:
        raise Forbidden("a schema's $comment is reserved for the worker", next="Remove it from the schema.")


def question_in(operation: str, fields: Mapping[str, Any]) -> tuple[str, Any]:
    """Return the text and schema of the question that a request asks. The text is empty if it asks none."""
    text, schema = _QUESTION_FIELDS.get(operation, ("", ""))
    return str(fields.get(text, "")), fields.get(schema)


def offered(tools: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Remove the hidden tools and the `checkpoint` argument from a tool list."""
    for tool in tools:
        tool["inputSchema"].get("properties", {}).pop("checkpoint", None)
    return [tool for tool in tools if tool["name"] not in HIDDEN_TOOLS]
