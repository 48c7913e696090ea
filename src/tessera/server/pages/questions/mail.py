"""Reply to the mail that agents have sent to the user, or mark it as read.

Why: docs/decisions/web-ui.md#mail
"""

from __future__ import annotations

import asyncio
from typing import Final

from tessera.core.errors import Forbidden, NotFound
from tessera.server.http.responses import Response
from tessera.server.pages.handlers import Handlers
from tessera.server.pages.page_request import PageRequest, done

_USER_ID: Final = "tessera-operator"  # under which the team registers the user in the catalog


class MailActions(Handlers):
    """Handlers for the forms below a message. Only the user to whom the message is shown can use them."""

    async def reply(self, request: PageRequest) -> Response:
        """Send a reply to a message's author, and mark the message as read."""
        return await self._close(request, request.required_text("text"))

    async def mark_read(self, request: PageRequest) -> Response:
        """Move a message to the user's archive."""
        return await self._close(request, reply="")

    async def _close(self, request: PageRequest, reply: str) -> Response:
        if request.caller.is_viewer:
            raise Forbidden("a key with the `view` scope cannot act on mail: sign in with `tessera sign-in`")
        filename = request.path_params["filename"]
        if all(message.filename != filename for message in await self._attention.unread_mail(request)):
            raise NotFound("this message is not among your unread mail: reload the page")
        await asyncio.to_thread(_archive, filename, reply)
        path = "/work" if request.form_value("next") == "/work" else "/admin"
        return done(request, path, "Reply sent." if reply else "Marked as read.")


def _archive(filename: str, reply: str) -> None:
    """Send `reply`, unless it is empty, and archive the message."""
    # Imported lazily, because most services have no mail.
    from tessera.core.locations.default_catalog import default_catalog
    from tessera.messages import AgentId, Mail

    user = AgentId(_USER_ID)
    with Mail(default_catalog()) as mail:
        if reply:
            mail.reply(user, filename, reply)
        mail.archive(user, filename)
