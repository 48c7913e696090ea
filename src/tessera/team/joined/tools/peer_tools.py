"""The tools with which a joined agent sees its peers, and sends and reads mail.

They run in the MCP server, so they also work for an agent whose commands run in a sandbox.
"""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta

from tessera.core.models import Model
from tessera.mcp.declarations import Result
from tessera.mcp.short_tools import own_tool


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


# Each function takes the agent's session and the request, and blocks.
TOOLS: Final = (
    own_tool(
        "peers",
        ListPeers,
        lambda session, _: session.roster.peers(
            session.member, session.starter.offer() if session.starter.is_set_up else ""
        ),
        "List your own name and the other agents', with what they are doing.",
    ),
    own_tool(
        "send_mail",
        SendMail,
        lambda session, request: Result(session.mailbox.send(request)),
        "Send mail, which wakes its recipient.",
        to="a name from peers, all, operator (the user), or the filename of mail to reply to",
    ),
    own_tool(
        "read_mail",
        ReadMail,
        lambda session, request: session.mailbox.read(request),
        "Read your oldest unread mail.",
        filename="to continue a long message",
    ),
)
