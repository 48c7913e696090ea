"""The long poll with which an open web UI page learns when to refresh.

All pages share one watcher, which reads the store only while a page is waiting. After each commit, the
watcher checks the event log for changes. It also checks each running task for progress reports, transcripts
and steps, because those are not logged.

PostgreSQL sends no notification for the unlogged writes. On PostgreSQL, the watcher therefore also polls
while any task is running.
"""

from __future__ import annotations

import asyncio
import re
import zlib
from collections import Counter
from contextlib import suppress
from http import HTTPStatus
from typing import Final

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.monitoring.triage.ui_queries import Snapshot, snapshot
from tessera.server.http.responses import NO_STORE, Response
from tessera.server.long_polling import until_disconnect
from tessera.server.pages.page_request import SECURITY_HEADERS, PageActions, PageRequest, check_query

WAIT_SECONDS: Final = 15  # a page also refreshes after this long, to update texts such as "5 min ago"
WAITS_PER_BROWSER_MAX: Final = 3  # a browser opens at most six connections to a host
_VERSION: Final = re.compile(r"(?P<seq>[0-9]{1,19})-(?P<reports>[0-9]{1,10})")
_WAITS_MAX: Final = 500
_CHECK_SECONDS: Final = 0.2
_LINGER_US: Final = 3 * SECOND_US  # how long the watcher outlasts the last request
_REST_FACTOR: Final = 10  # the watcher reads the store for at most a tenth of the time


class LiveUpdates:
    """Tells web UI pages when to refresh, by answering their long polls.

    A poll returns when a queue that its user can access has changed.
    """

    def __init__(self, actions: PageActions) -> None:
        self._actions = actions
        self._changed_at: dict[str | None, int] = {}  # the latest event number when each queue last changed
        self._reset_at = 0  # the latest event number when anything may have changed
        self._snapshot: Snapshot | None = None
        self._committed = True
        self._updated = asyncio.Event()
        self._waits: Counter[str] = Counter()  # open polls, by browser
        self._asked_us = 0  # when a page last polled
        self._watcher: asyncio.Task[None] | None = None
        self._stopping = False

    def version(self, caller: Caller | None) -> str:
        """Return a version string that changes whenever a queue visible to `caller` changes.

        Pass None for the public status board, which has no signed-in user and shows all queues.
        A page's next poll may reach another process, so the version depends only on the store: it is an
        event number and a checksum of the running tasks' reports.
        """
        if self._snapshot is None:
            return "0"
        changes = (seq for name, seq in self._changed_at.items() if _sees(caller, name))
        reports = sum(mark for name, mark in self._snapshot.running.items() if _sees(caller, name))
        return f"{max(changes, default=self._reset_at)}-{zlib.crc32(b'%d' % reports)}"

    def _newest_version(self, caller: Caller | None, known: str) -> str:
        """Return the current version, or `known` if it comes from a process that has seen as much."""
        version = self.version(caller)
        current = _VERSION.fullmatch(version)
        client = _VERSION.fullmatch(known)
        if client is None:
            return version
        if current is None:  # the watcher has yet to read the store
            return known
        is_newer = int(current["seq"]) > int(client["seq"]) or current["reports"] != client["reports"]
        return version if is_newer else known

    def on_commit(self) -> None:
        """Note that the store may have changed."""
        self._committed = True

    def stop(self) -> None:
        """Make all pending long polls return now, and stop watching the store."""
        self._stopping = True
        self._updated.set()
        if self._watcher is not None:
            self._watcher.cancel()

    async def wait(self, request: PageRequest) -> Response:
        """Handle a page's long poll: wait until the page's data changes, then respond with its new version.

        The page sends the version that it has in the `version` query parameter. The wait ends after
        `WAIT_SECONDS` at most. To limit open connections, a browser that already has several polls waiting
        gets an immediate response.
        """
        check_query(request.fields, "version")
        caller = None if request.session is None else request.caller
        browser = request.secret or request.address
        self._asked_us = self._actions.runtime.elapsed_us()
        if not self._stopping and (self._watcher is None or self._watcher.done()):
            self._watcher = asyncio.create_task(self._watch())
        known = request.fields.get("version", "")
        if self._waits[browser] < WAITS_PER_BROWSER_MAX and self._waits.total() < _WAITS_MAX:
            self._waits[browser] += 1
            try:
                await until_disconnect(
                    self._until_changed(caller, known), request.http.exchange.wait_for_disconnect
                )
            finally:
                self._waits -= Counter([browser])
                self._asked_us = self._actions.runtime.elapsed_us()
        version = self._newest_version(caller, known)
        if caller is not None and version != known:
            await self._actions.read(request, self._actions.key_name_query, None)  # rejects a revoked key
        headers = [(b"content-type", b"text/plain; charset=utf-8"), NO_STORE, *SECURITY_HEADERS]
        return Response(HTTPStatus.OK, headers, version.encode())

    async def _until_changed(self, caller: Caller | None, known: str) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(WAIT_SECONDS):
                while self._newest_version(caller, known) == known and not self._stopping:
                    await self._updated.wait()

    async def _watch(self) -> None:
        engine = self._actions.engine
        elapsed_us = self._actions.runtime.elapsed_us
        last_mark = None
        while self._waits or elapsed_us() - self._asked_us < _LINGER_US:
            began_us = elapsed_us()
            mark = engine.commit_mark()  # reveals other processes' commits; None if the engine cannot
            # Workers report progress only under a lease, so only then can an unannounced commit matter.
            running = self._snapshot is not None and bool(self._snapshot.running)
            if self._committed or mark != last_mark or (mark is None and running):
                self._committed = False
                last_mark = mark
                try:
                    self._record(await engine.read(snapshot, self._snapshot))
                except TesseraError:
                    self._committed = True
                    await asyncio.sleep(1)
            pause_seconds = _CHECK_SECONDS * (2 if mark is None else 1)
            await asyncio.sleep(max(pause_seconds, _REST_FACTOR * (elapsed_us() - began_us) / SECOND_US))

    def _record(self, latest: Snapshot) -> None:
        self._snapshot = latest
        if latest.changed is None:
            self._reset_at = latest.seq
            self._changed_at.clear()
        elif latest.changed:
            self._changed_at.update(dict.fromkeys(latest.changed, latest.seq))
        else:
            return
        updated, self._updated = self._updated, asyncio.Event()
        updated.set()


def _sees(caller: Caller | None, queue: str | None) -> bool:
    if caller is None:
        return queue is not None
    if queue is None:  # the events of keys, records, files and feeds
        return caller.admin or "store" in caller.scopes
    return grants.sees_queue(caller, queue)
