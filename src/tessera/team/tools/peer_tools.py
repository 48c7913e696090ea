"""The tools with which a joined agent sees its peers, and sends and reads mail.

They run in the MCP server, so they also work for an agent whose commands run in a sandbox.
"""

from __future__ import annotations

import asyncio
from typing import Annotated, Any, Final, Protocol

from msgspec import Meta

from tessera.core.canonical_json import strict_json
from tessera.core.errors import TesseraError
from tessera.core.models import Model, decode
from tessera.mcp.protocol import Result
from tessera.mcp.short_tools import error_result
from tessera.mcp.tool_schemas import input_schema, shortened


class ListPeers(Model, frozen=True):
    """A request to list the agents that have joined this store's queues."""


class SendMail(Model, frozen=True):
    """A message to send."""

    to: str
    text: str
    subject: str | None = None


class ReadMail(Model, frozen=True):
    """A request for the oldest unread message, or for more of the message `filename`."""

    filename: str | None = None
    first: Annotated[int, Meta(ge=0)] = 0


class Peers(Protocol):
    """What a joined agent can do with its peers. Each method may block, and returns text for the model."""

    def peers(self) -> str: ...

    def send_mail(self, request: SendMail) -> str: ...

    def read_mail(self, request: ReadMail) -> str: ...


# Each tool's request, description, and descriptions of arguments.
TOOLS: Final[dict[str, tuple[type[Model], str, dict[str, str]]]] = {
    "peers": (ListPeers, "List your own name and the other agents', with what they are doing.", {}),
    "send_mail": (SendMail, "Send mail, which wakes its recipient.", {"to": "a name from peers or a sender"}),
    "read_mail": (ReadMail, "Read your oldest unread mail.", {"filename": "to continue a long message"}),
}


def listed() -> list[dict[str, Any]]:
    """Return the tools' entries in `tools/list`."""
    return [
        {
            "name": name,
            "description": description,
            "annotations": {"destructiveHint": False, "openWorldHint": False},
            "inputSchema": shortened(input_schema(request, texts, frozenset()), request.__struct_fields__),
        }
        for name, (request, description, texts) in TOOLS.items()
    ]


async def call(peers: Peers, name: str, arguments: dict[str, Any]) -> Result:
    """Call one of the `TOOLS`, and return its result or error."""
    try:
        request = decode(strict_json(arguments), TOOLS[name][0])
        return Result(await asyncio.to_thread(_run, peers, request))
    except TesseraError as error:
        return error_result(error)


def _run(peers: Peers, request: Model) -> str:
    match request:
        case SendMail():
            return peers.mailbox.send(request)
        case ReadMail():
            return peers.mailbox.read(request)
    return peers.roster.peers(peers.member)
