"""Recognise the user who runs the service, so that only that user sees their mail in the web UI.

Mail is the messages that agents and the user send each other. It is kept in that user's files, not in the
store, so the permissions of API keys do not cover it.

Why: docs/decisions/web-ui.md#mail
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from tessera.access import sign_in
from tessera.core.system.identity import user_name
from tessera.server.pages.page_request import PageRequest

MailReader = Callable[[], Sequence[Any]]  # returns the unread messages, oldest first


def peer_uids(client_port: int, server_port: int) -> frozenset[int]:
    """Return the user ids that own a local TCP connection from `client_port` to `server_port`.

    The set is empty if the client is on another machine, and on systems other than Linux.
    """
    client = f":{client_port:04X}"
    server = f":{server_port:04X}"
    uids: set[int] = set()
    for table in ("tcp", "tcp6"):
        with suppress(OSError):
            rows = map(str.split, Path("/proc/net", table).read_text().splitlines())
            # Columns 1 and 2 are the local and remote addresses, and column 7 is the owner.
            uids.update(int(row[7]) for row in rows if row[1].endswith(client) and row[2].endswith(server))
    return frozenset(uids)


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
    if messages and not peer_uids(ends.client_port, ends.server_port) <= {os.getuid(), 0}:
        return ()
    return messages
