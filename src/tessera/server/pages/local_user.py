"""Show the mail of the user who runs the service to that user, and to no other key.

Mail is in that user's files, so no grant of the store covers it. Why: docs/decisions/web-ui.md#mail
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from typing import Any

from tessera.access import sign_in
from tessera.core.system.user_name import user_name
from tessera.server.pages.access import local_peers
from tessera.server.pages.page_request import PageRequest

MailReader = Callable[[], Sequence[Any]]  # returns the unread messages, oldest first


def may_be_owner(request: PageRequest) -> bool:
    """Return True for a local request of a session that began with a sign-in link of the service's user."""
    session = request.session
    if session is None or not session.key_sha256.startswith(sign_in.LINK_PREFIX):
        return False
    is_local = request.address.startswith(("127.", "::ffff:127.")) or request.address == "::1"
    return is_local and session.key_name == sign_in.key_name(user_name())


def unread_mail(request: PageRequest, read: MailReader) -> Sequence[Any]:
    """Return the mail, unless the connection belongs to another user of this machine. This blocks."""
    messages = read()
    ends = request.http.exchange.endpoints
    if messages and not local_peers.peer_uids(ends.client_port, ends.server_port) <= {os.getuid(), 0}:
        return ()
    return messages
