"""The `tessera wake mcp` server, which lets a sandboxed agent acknowledge wake-up prompts."""

from __future__ import annotations

import asyncio
from typing import Annotated, Any, Final

import msgspec

from tessera.core.documents.decoding_errors import expected
from tessera.mcp import stdio
from tessera.mcp.declarations import Caller, Declaration, Offer, Result, by_name, find, listing
from tessera.wake.client import Client
from tessera.wake.errors import WakeError

_ID: Final = r"^m_[0-9a-f]{16}$"
_NOTE_CHARS_MAX: Final = 512


class _Ack(msgspec.Struct, frozen=True):
    """The arguments of the `wake_ack` tool."""

    message_id: Annotated[str, msgspec.Meta(pattern=_ID)]
    note: Annotated[str, msgspec.Meta(max_length=_NOTE_CHARS_MAX)] = ""


def serve(client: Client) -> None:
    """Run the MCP server that lets agents acknowledge wake-up prompts, until stdin is closed."""

    async def call(_: Caller, name: str, arguments: dict[str, Any]) -> Result:
        tool = find(_TOOLS, name)
        try:
            request = msgspec.convert(arguments, tool.request)
        except msgspec.ValidationError as error:
            why, field = expected(error, tool.request)
            return Result(f"invalid_request: {field and field + ': '}{why}", is_error=True)
        return await asyncio.to_thread(tool.function, client, request)

    instructions = "Acknowledge each [Tessera wake m_…] once."
    asyncio.run(stdio.serve(Offer(instructions, lambda: listing(_TOOLS), call, name="tessera-wake")))


def _acknowledge(client: Client, ack: _Ack) -> Result:
    try:
        response = client.call("ack", message_id=ack.message_id, source="mcp", note=ack.note or None)
    except WakeError as error:
        return Result(f"{error.code}: {error.detail}", is_error=True)
    result = {"message_id": ack.message_id, "state": response["state"], "already": response["already"]}
    text = msgspec.json.encode(result)
    return Result(text.decode(), msgspec.Raw(text))


_TOOLS: Final = by_name(
    Declaration(
        name="wake_ack",
        description="Acknowledge that you have read a wake. Returns whether it was already acknowledged.",
        request=_Ack,
        function=_acknowledge,
        takes={  # unlike a generated schema, it allows further arguments
            "type": "object",
            "properties": {
                "message_id": {
                    "type": "string",
                    "pattern": _ID,
                    "description": "The id in the wake's header.",
                },
                "note": {
                    "type": "string",
                    "default": "",
                    "maxLength": _NOTE_CHARS_MAX,
                    "description": "Optional note for the sender.",
                },
            },
            "required": ["message_id"],
        },
        gives={"type": "object", "additionalProperties": True},
    )
)
