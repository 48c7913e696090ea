"""A joined agent's mail, as text for a model."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tessera.core.errors import InvalidState, NotFound
from tessera.messages import Mail
from tessera.team.tools.peer_tools import ReadMail, SendMail

CHUNK_CHARS: Final = 6_000  # clients truncate longer results


class Mailbox:
    """The mail of the agent with this `address`, which is added to the catalog if necessary."""

    def __init__(self, mail: Mail, address: str) -> None:
        self._mail = mail
        self.address = address
        with suppress(InvalidState):  # an earlier session had the address
            mail.add_agent(address)

    def unread(self) -> list[str]:
        """Return the filenames in the inbox, oldest first."""
        return [row.filename for row in self._mail.ls(self.address)]

    def send(self, request: SendMail) -> str:
        """Send a message."""
        try:
            self._mail.send(self.address, request.to, request.text, subject=request.subject)
        except NotFound as error:
            raise NotFound("to: no agent has this name", next="Call peers, and copy a name.") from error
        return "Sent. A reply will wake you, so do not poll for it."

    def read(self, request: ReadMail) -> str:
        """Return a part of a message, by default the oldest unread one, and archive it."""
        unread = self.unread()
        filename = request.filename or next(iter(unread), None)
        if filename is None:
            return "No unread mail."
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
        return "\n".join(lines)
