"""Restrict the MCP tools of an agent that is run by a worker.

The agent cannot do what is the worker's job: claiming and submitting the task, saving the task's checkpoint,
and asking people to approve the agent's actions.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from tessera.core.errors import Forbidden
from tessera.core.old_markers import APPROVAL_PREFIX, PROBLEM_ENDING

# The worker claims and submits, and only people answer.
HIDDEN_TOOLS: Final = frozenset(("queues", "claim", "claim_next", "submit", "release", "resume", "answer"))
_QUESTION_FIELDS: Final = {"ask": ("question", "answer_schema"), "park": ("reason", "input_schema")}


def check(operation: str, fields: Mapping[str, Any]) -> None:
    """Raise `Forbidden` if an agent's tool call does something that only the agent's worker may do.

    The agent may not:

    - Save a checkpoint.
    - Ask a question that a person or an older worker could mistake for one of Tessera's own.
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
            next="Reword the question. You do not need to request approvals: "
            "Tessera asks a person automatically when one of your actions needs approval.",
        )
    if text.endswith(PROBLEM_ENDING):
        raise Forbidden(
            "the question's last two sentences copy a message that only Tessera may send",
            next="Reword the last sentence and ask again.",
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

    Only the worker may claim the task, submit its result or save its checkpoint. This removes tools such as
    `claim` and `submit`, and every tool's `checkpoint` argument.
    """
    for tool in tools:
        tool["inputSchema"].get("properties", {}).pop("checkpoint", None)
    return [tool for tool in tools if tool["name"] not in HIDDEN_TOOLS]
