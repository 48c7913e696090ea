"""The status board at `/board`, a read-only summary of the queues that needs no API key."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any, Final

from msgspec import Struct

from tessera import models
from tessera.access.guard import Guarded
from tessera.api.operations import OPERATIONS
from tessera.core.limits import SECOND_US
from tessera.core.models import Nothing
from tessera.core.timestamps import rfc3339
from tessera.monitoring.triage.ui_queries import paused_until, recent_throughput
from tessera.server.authentication import ANONYMOUS
from tessera.server.http.responses import Response
from tessera.server.pages.monitoring.attention import HANDLED, shown_counts, totals_by_state
from tessera.server.pages.page_request import POLICY_LIVE, PageActions, PageRequest, PublicPage, check_query
from tessera.server.pages.sparklines import CHART_HEIGHT, CHART_WIDTH, Activity, bars

CHARTS_MAX: Final = 20  # queues for which the dashboard charts the last hour
BOARD_SECONDS: Final = 1  # how long a rendered dashboard is cached

_DONE = Guarded(recent_throughput, None)
_PAUSED_UNTIL = Guarded(paused_until, None)


class Chart(Struct, frozen=True):
    """A chart of the tasks that a queue completed in the last hour."""

    queue: str
    path: str
    done: int
    highest: int


class Board:
    """The status board and its activity data. All visitors share one rendering of the page."""

    def __init__(self, actions: PageActions) -> None:
        self._actions = actions
        self._activity = Activity()
        self._reading = asyncio.Lock()  # concurrent reads would count events twice
        self._health = OPERATIONS["health"].run()

        self._rendering = asyncio.Lock()
        self._rendered: dict[bool, tuple[int, str, PublicPage]] = {}  # live flag -> (time, version, page)

    async def sample(self) -> None:
        """Update the board's per-minute counts of completed tasks. Called every few seconds."""
        async with self._reading:
            self._activity.add(await self._actions.engine.read(_DONE, ANONYMOUS, self._activity.place))

    async def show(self, request: PageRequest) -> Response:
        """Show the board. The `still` parameter turns off automatic refresh."""
        check_query(request.fields, "still")
        live = "still" not in request.fields
        async with self._rendering:
            at, version, board = self._rendered.get(live, (0, "", None))
            now_us = self._actions.runtime.elapsed_us()
            if board is None or version != request.version or now_us - at >= BOARD_SECONDS * SECOND_US:
                rendering = partial(
                    PublicPage, "board.html", live=live, live_version=request.version, **await self._context()
                )
                board = await self._actions.engine.compute(rendering)
                self._rendered[live] = (now_us, request.version, board)
        return board.response(request, POLICY_LIVE)

    async def _context(self) -> dict[str, Any]:
        health: models.Health = await self._actions.engine.read(self._health, ANONYMOUS, Nothing())
        queue_health = shown_counts(health.queues, await self._actions.engine.read(HANDLED, ANONYMOUS, None))
        await self.sample()
        pauses = await self._actions.engine.read(_PAUSED_UNTIL, ANONYMOUS, None)
        minutes = {name: self._activity.minutes(name) for name in queue_health}
        busy = {name: minutes[name] for name in self._activity.busiest(CHARTS_MAX) if name in minutes}
        return dict(
            health=health,
            pauses=pauses,
            rows=sorted(queue_health.items(), key=lambda row: (-row[1].dead, row[0] not in pauses, row[0])),
            sums=totals_by_state(queue_health),
            hour={name: sum(done) for name, done in minutes.items()},
            since=None if self._activity.since is None else rfc3339(self._activity.since)[11:16],  # HH:MM
            charts=[Chart(name, bars(done), sum(done), max(done)) for name, done in busy.items()],
            chart_width=CHART_WIDTH,
            chart_height=CHART_HEIGHT,
        )
