"""`/board`: how the queues are, for everybody who can reach the service. No key, nothing to do but look."""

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
from tessera.service.answers import NO_STORE, Answer
from tessera.service.key_cache import NOBODY
from tessera.service.pages.activity import Activity
from tessera.service.pages.charts import CHART_HEIGHT, CHART_WIDTH, bars
from tessera.service.pages.templates_rendering import page
from tessera.service.pages.trouble import SETTLED_DEAD, with_dead_left
from tessera.service.pages.visit import GUARD, HTML, POLICY_LIVE, PageActions, Visit, refuse_fields
from tessera.surface import SURFACE
from tessera.triage.queue_figures import done_lately

_DONE = Guarded(done_lately, None)


class Chart(Struct, frozen=True):
    """A queue's last hour."""

    queue: str
    path: str
    done: int
    highest: int


class Board:
    """The page, rendered at most once a second however many look at it, and what its charts are made of."""

    def __init__(self, desk: PageActions) -> None:
        self._desk = desk
        self._activity = Activity()
        self._reading = asyncio.Lock()  # or two would add the same lines
        self._health = SURFACE["health"].run()
        self._queues = Guarded(dashboard_queries.every_queue, None)
        self._rendering = asyncio.Lock()
        self._rendered: dict[bool, tuple[int, bytes, bytes]] = {}  # by whether it refreshes: when, and what

    async def sample(self) -> None:
        """Read in the log what was done since the last time; called every few seconds."""
        async with self._reading:
            self._activity.add(await self._desk.engine.read(_DONE, NOBODY, self._activity.place))

    async def show(self, visit: Visit) -> Answer:
        """The board; with `?still` one that stands still."""
        refuse_fields(visit.fields, "still")
        plain, packed = await self._body("still" not in visit.fields)
        headers = [HTML, NO_STORE, POLICY_LIVE, *GUARD, (b"vary", b"accept-encoding")]
        if packs(visit):
            return Answer(HTTPStatus.OK, [*headers, (b"content-encoding", b"gzip")], packed)
        return Answer(HTTPStatus.OK, headers, plain)

    async def _body(self, live: bool) -> tuple[bytes, bytes]:
        async with self._rendering:
            at, plain, packed = self._rendered.get(live, (0, b"", b""))
            now_us = self._desk.runtime.elapsed_us()
            if not plain or now_us - at >= BOARD_SECONDS * SECOND_US:
                words = await self._words()
                plain, packed = await self._desk.engine.compute(partial(_made, live, words))
                self._rendered[live] = (now_us, plain, packed)
            return plain, packed

    async def _words(self) -> dict[str, Any]:
        health: models.Health = await self._desk.engine.read(self._health, NOBODY, Nothing())
        queue_health = with_dead_left(health.queues, await self._desk.engine.read(SETTLED_DEAD, NOBODY, None))
        await self.sample()
        queues: list[models.QueueConfig] = await self._desk.engine.read(self._queues, NOBODY, Nothing())
        busy = [name for name in self._activity.busiest(CHARTS_MAX) if name in queue_health]
        paused = {one.name for one in queues if one.paused}
        return dict(
            health=health,
            paused=paused,
            rows=sorted(queue_health.items(), key=lambda one: (-one[1].dead, one[0] not in paused, one[0])),
            sums={state: _sum(queue_health, state) for state in models.QueueCounts.__struct_fields__},
            hour={name: sum(self._activity.minutes(name)) for name in queue_health},
            since=None if self._activity.since is None else rfc3339(self._activity.since)[11:16],
            charts=[_chart(name, self._activity.minutes(name)) for name in busy],
            chart_width=CHART_WIDTH,
            chart_height=CHART_HEIGHT,
        )


def packs(visit: Visit) -> bool:
    """Whether the browser takes gzip."""
    accepted = visit.request.headers.last(b"accept-encoding") or b""
    parts = [part.strip().split(b";") for part in accepted.lower().split(b",")]
    return any(part[0].strip() == b"gzip" and b"q=0" not in b"".join(part[1:]).split() for part in parts)


def _made(live: bool, words: dict[str, Any]) -> tuple[bytes, bytes]:
    plain = page("board.html", live=live, **words)
    return plain, gzip.compress(plain, 6, mtime=0)


def _chart(name: str, minutes: list[int]) -> Chart:
    return Chart(name, bars(minutes), sum(minutes), max(minutes))


def _sum(queues: dict[str, models.QueueHealth], state: str) -> int:
    return sum(getattr(queue, state) for queue in queues.values())
