"""Serve the MCP tools with which an agent hands tasks to one checkout's team and waits for the results.

The store is not imported or opened until the first tool call, so that the server starts quickly.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from threading import Lock
from typing import TYPE_CHECKING, Any, Final

import msgspec

from tessera.core.canonical_json import strict_json
from tessera.core.errors import Forbidden, NotFound, ScopeDenied, TesseraError, Unauthorized
from tessera.core.locations.git_layout import is_agents_process
from tessera.core.loggers import get_logger
from tessera.core.models import decode
from tessera.mcp import stdio
from tessera.mcp.declarations import Declaration, Offer, Result, find, listing
from tessera.team.lead import blocking_tools

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.team.lead.blocking_delegation import Progress

POLL_SECONDS: Final = 1.0
KEY_NAME: Final = "delegating agent"
_START: Final = "Ask the user to run `tessera up` in the repository, then call again."
log = get_logger("tessera.mcp")


def serve(directory: Path, url: str, key: str | None) -> None:
    """Serve the tools for the team in `directory`, whose store is `url`, until stdin is closed."""
    logging.basicConfig(stream=sys.stderr, level=logging.WARNING)
    with Session(directory, url, key) as session:
        offer = Offer(
            blocking_tools.INSTRUCTIONS,
            lambda: listing(blocking_tools.TOOLS),
            lambda _, name, arguments: session.call(name, arguments),
        )
        asyncio.run(stdio.serve(offer))


class Session(ExitStack):
    """One client's connection to a team.

    The tools act with a restricted API key, which exists only in memory. It is replaced when it expires, and
    revoked when the session is closed.
    """

    def __init__(self, directory: Path, url: str, key: str | None) -> None:
        super().__init__()
        self._directory = directory
        self._url = url
        self._key = key
        self._lock = Lock()
        self._issuer: Tessera | None = None
        self._restricted: Tessera | None = None
        self._queues: list[str] = []

    async def call(self, name: str, arguments: dict[str, Any]) -> Result:
        """Call a tool and return its result or error. Raise `UnknownTool` if the tool is unknown."""
        from tessera.mcp.tool_catalog import problem

        tool = find(blocking_tools.TOOLS, name)
        clock = asyncio.get_running_loop().time
        try:
            request: Any = decode(strict_json(arguments), tool.request)
            until = clock() + (request.wait_seconds if name == "status" else 0)
            while True:
                progress = await asyncio.to_thread(self._run, tool, request)
                if progress.finished or progress.user_action or clock() >= until:
                    return Result(msgspec.json.encode(progress).decode())
                await asyncio.sleep(min(POLL_SECONDS, until - clock()))
        except TesseraError as error:
            return Result(problem(error).decode(), is_error=True)
        except Exception:
            log.exception("a tool failed")
            return Result(problem(TesseraError()).decode(), is_error=True)

    def store(self) -> Tessera:
        """Return the store as the tools use it: with a valid key that covers only the team's queues."""
        from tessera.repository import config

        queues = config.read(self._directory / config.FILE).queues
        with suppress(Unauthorized):
            if self._restricted is not None and queues == self._queues:
                self._restricted.queues_page(limit=1)
                return self._restricted
        issuer = self._issuer = self._issuer or self.enter_context(self._open())
        if not {queue.name for queue in issuer.queues() if queue.coding_agents}.issuperset(queues):
            raise NotFound(
                "no team is running: the store lacks the queues in swarm.toml, or the API key does not "
                f"cover them ({', '.join(queues)})",
                next=_START,
            )
        try:
            issued = issuer.issue_key(name=KEY_NAME, queues=queues, scopes=["delegate"], days=1)
        except ScopeDenied:  # the user has supplied a restricted key
            self._restricted = issuer
        else:
            self.callback(_revoke, issuer, issued.grant.key_id)
            self._restricted = issuer.as_key(issued.key)
        self._queues = queues
        return self._restricted

    def _run(self, tool: Declaration, request: Any) -> Progress:
        from tessera.changes.git_history.reader import reader_of
        from tessera.team.lead.blocking_delegation import Delegation

        if is_agents_process():  # it could otherwise multiply its budget
            raise Forbidden("a team's agent cannot use these tools", next="Do the work, or use `split`.")
        with self._lock:
            store = self.store()
            delegation = Delegation(store, self._queues, self._is_running(store), reader_of(self._directory))
            return tool.function(delegation, request)

    def _open(self) -> Tessera:
        from tessera.opening import open
        from tessera.repository.git.checkout import Checkout
        from tessera.team.supervisor import default_store

        url = default_store.find(Checkout(self._directory), self._url)
        if "://" not in url and not Path(url).exists():
            raise NotFound(f"no team is running, and its store {url} does not exist yet", next=_START)
        return open(url, key=self._key)

    def _is_running(self, store: Tessera) -> bool:
        """Return True if `tessera up` runs in the checkout, or if a shared store has a live worker."""
        from tessera.team.supervisor import locks

        if locks.is_running(locks.up_lock(self._directory)):
            return True
        return "://" in self._url and any((store.workers_page().alive or {}).values())


def _revoke(store: Tessera, key_id: str) -> None:
    with suppress(TesseraError):  # the key expires within a day anyway
        store.revoke_key(key_id)
