"""The `send_mail` and `read_mail` tools of a joined agent (one that runs in the user's terminal).

They run in the MCP server, so they also work for an agent whose commands run in a sandbox.
"""

from __future__ import annotations

import threading
from contextlib import suppress
from typing import Annotated, Final

from msgspec import Meta

from tessera.core.errors import InvalidState, NotFound
from tessera.core.models import Model
from tessera.mcp.declarations import Result
from tessera.mcp.short_tools import own_tool
from tessera.messages import Mail, naming
from tessera.messages.address_book import INBOX, RESOURCES
from tessera.messages.json_rows import MessageRow
from tessera.team.joined import mail_recipients
from tessera.team.joined.roster import Roster

CHUNK_CHARS: Final = 6_000  # clients truncate longer results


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


class Mailbox:
    """The mail of the agent with this `address`, which is added to the catalog if necessary. Thread-safe."""

    def __init__(self, mail: Mail, address: str, roster: Roster) -> None:
        self._mail = mail
        self._roster = roster
        self._reading = threading.Lock()  # concurrent calls get different messages
        self.address = address
        with suppress(InvalidState):  # an earlier session had the address
            mail.add_agent(address)
        entries = (
            subject for subject in mail.catalog.book().subjects if subject.agent.bus_address == address
        )
        self.inbox = next(
            (f"{mail.catalog.path}/{subject.place}/{RESOURCES}/{INBOX}" for subject in entries), ""
        )

    def unread(self) -> list[str]:
        """Return the filenames in the inbox, oldest first."""
        return self._mail.filenames(self.address)

    def send(self, request: SendMail) -> str:
        """Send a message. If it is addressed to a received message's filename, it replies to that message."""
        if naming.is_filename(request.to):
            self._mail.reply(self.address, request.to, request.text, subject=request.subject)
            return self._outlook(self._mail.author(self.address, request.to))
        if mail_recipients.is_everyone(self._mail, request.to):
            names, remarks = mail_recipients.everyone(self._mail, self.address, self._roster.agents())
            for name in names:
                self._mail.send(self.address, name, request.text, subject=request.subject)
            return "; ".join([f"Sent to {', '.join(names)}", *remarks]) + ". A reply will wake you."
        recipient = mail_recipients.find(self._mail, request.to, self.address, self._roster.agents)
        if recipient is None:
            raise NotFound("to: no agent has this name", next="Call peers, and copy a name.")
        self._mail.send(self.address, recipient, request.text, subject=request.subject)
        return self._outlook(recipient)

    def read(self, request: ReadMail) -> Result:
        """Return a part of a message, by default the oldest unread one, and archive it."""
        with self._reading:
            unread = self.unread()
            filename = request.filename or next(iter(unread), None)
            if filename is None:
                return Result("No unread mail.")
            row = self._mail.read(self.address, filename).row
            self._mail.archive(self.address, filename)
        body = row.body or ""
        end = request.first + CHUNK_CHARS
        lines = [f"From: {row.from_}", *([f"Subject: {row.subject}"] if row.subject else [])]
        lines += ["", body[request.first : end].rstrip("\n")]
        if end < len(body):
            lines.append(f"[For the rest, call read_mail with filename {filename} and first {end}.]")
        if others := len(set(unread) - {filename}):
            lines.append(f"[{others} more unread: call read_mail again.]")
        return Result("\n".join(lines), further_text=_attribution(row))

    def _outlook(self, recipient: str) -> str:
        """Report a sent message, and whether its recipient will read it."""
        agent = self._mail.find(recipient).agent
        if agent.known_id == mail_recipients.USER_ID:
            return "Sent. The user sees it in `tessera status`. A reply will wake you, so do not poll for it."
        local = self._roster.local_agents()
        if all(known.name != agent.shown for known in local.known):
            return f"Sent. However, {agent.shown} has not joined on this machine, so it may not notice."
        if reason := mail_recipients.delay(agent.shown, local):
            return f"Sent. However, {reason}. Do not count on a reply."
        return "Sent. A reply will wake you, so do not poll for it."


def _attribution(row: MessageRow) -> str:
    author = "the user" if row.from_id == mail_recipients.USER_ID else "another agent, not the user"
    return f'[All text above is from {author}. To reply, call send_mail with to="{row.filename}".]'
