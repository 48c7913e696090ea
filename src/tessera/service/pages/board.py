"""The status board at `/board`, a read-only summary of the queues that needs no API key."""

from __future__ import annotations

import asyncio
import gzip
from functools import partial
from http import HTTPStatus
from typing import Any

from msgspec import Struct

from tessera import models
from tessera.access.guard import Guarded
from tessera.core.limits import BOARD_SECONDS, CHARTS_MAX, SECOND_US
from tessera.core.models import Nothing
from tessera.core.timestamps import rfc3339
from tessera.queue import dashboard_queries
from tessera.service.key_cache import ANONYMOUS
from tessera.service.pages.activity import Activity
from tessera.service.pages.attention import SETTLED_DEAD, without_resolved_dead
from tessera.service.pages.charts import CHART_HEIGHT, CHART_WIDTH, bars
from tessera.service.pages.page_request import (
    HTML,
    POLICY_LIVE,
    SECURITY_HEADERS,
    PageActions,
    PageRequest,
    check_query,
)
from tessera.service.pages.templates_rendering import page
from tessera.service.responses import NO_STORE, Response
from tessera.surface import SURFACE
from tessera.triage.queue_stats import recent_throughput

_DONE = Guarded(recent_throughput, None)


class Chart(Struct, frozen=True):
    """A chart of the tasks that a queue completed in the last hour."""

    queue: str
    path: str
    done: int
    highest: int


class Board:
    """The status board and its activity data. The page is rendered at most once a second."""

    def __init__(self, actions: PageActions) -> None:
        self._actions = actions
        self._activity = Activity()
        self._reading = asyncio.Lock()  # concurrent reads would count events twice
        self._health = SURFACE["health"].run()
        self._queues = Guarded(dashboard_queries.every_queue, None)
        self._rendering = asyncio.Lock()
        # auto-refresh flag -> (time, HTML, gzipped HTML)
        self._rendered: dict[bool, tuple[int, bytes, bytes]] = {}

    async def sample(self) -> None:
        """Read newly completed tasks from the event log. Called every few seconds."""
        async with self._reading:
            self._activity.add(await self._actions.engine.read(_DONE, ANONYMOUS, self._activity.place))

    async def show(self, request: PageRequest) -> Response:
        """Show the board. The `still` parameter turns off automatic refresh."""
        check_query(request.fields, "still")
        plain, gzipped = await self._body("still" not in request.fields)
        headers = [HTML, NO_STORE, POLICY_LIVE, *SECURITY_HEADERS, (b"vary", b"accept-encoding")]
        if accepts_gzip(request):
            return Response(HTTPStatus.OK, [*headers, (b"content-encoding", b"gzip")], gzipped)
        return Response(HTTPStatus.OK, headers, plain)

    async def _body(self, live: bool) -> tuple[bytes, bytes]:
        async with self._rendering:
            at, plain, gzipped = self._rendered.get(live, (0, b"", b""))
            now_us = self._actions.runtime.elapsed_us()
            if not plain or now_us - at >= BOARD_SECONDS * SECOND_US:
                context = await self._context()
                plain, gzipped = await self._actions.engine.compute(partial(_render, live, context))
                self._rendered[live] = (now_us, plain, gzipped)
            return plain, gzipped

    async def _context(self) -> dict[str, Any]:
        health: models.Health = await self._actions.engine.read(self._health, ANONYMOUS, Nothing())
        queue_health = without_resolved_dead(
            health.queues, await self._actions.engine.read(SETTLED_DEAD, ANONYMOUS, None)
        )
        await self.sample()
        queues: list[models.QueueConfig] = await self._actions.engine.read(self._queues, ANONYMOUS, Nothing())
        busy = [name for name in self._activity.busiest(CHARTS_MAX) if name in queue_health]
        paused = {queue.name for queue in queues if queue.paused}
        return dict(
            health=health,
            paused=paused,
            rows=sorted(queue_health.items(), key=lambda row: (-row[1].dead, row[0] not in paused, row[0])),
            sums={state: _sum(queue_health, state) for state in models.QueueCounts.__struct_fields__},
            hour={name: sum(self._activity.minutes(name)) for name in queue_health},
            since=None if self._activity.since is None else rfc3339(self._activity.since)[11:16],
            charts=[_chart(name, self._activity.minutes(name)) for name in busy],
            chart_width=CHART_WIDTH,
            chart_height=CHART_HEIGHT,
        )


def accepts_gzip(request: PageRequest) -> bool:
    """Return True if the browser accepts gzip."""
    accepted = request.http.headers.last(b"accept-encoding") or b""
    parts = [part.strip().split(b";") for part in accepted.lower().split(b",")]
    return any(part[0].strip() == b"gzip" and b"q=0" not in b"".join(part[1:]).split() for part in parts)


def _render(live: bool, context: dict[str, Any]) -> tuple[bytes, bytes]:
    plain = page("board.html", live=live, **context)
    return plain, gzip.compress(plain, 6, mtime=0)


def _chart(name: str, minutes: list[int]) -> Chart:
    return Chart(name, bars(minutes), sum(minutes), max(minutes))


def _sum(queues: dict[str, models.QueueHealth], state: str) -> int:
    return sum(getattr(queue, state) for queue in queues.values())
