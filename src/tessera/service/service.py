"""The ASGI application: one dispatcher over the surface. In this order: edge secret, path and method, key,
size and body, verb; the verb checks the rest inside its transaction. (Contract §2, order of checks.)

Why: docs/decisions/service.md#one-dispatcher-over-the-table-of-verbs
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from typing import Any

from tessera import models
from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import MethodNotAllowed, NotFound
from tessera.core.limits import BATCHES_AT_ONCE
from tessera.core.models import Model
from tessera.core.settings import Settings
from tessera.lite.local_log import LOCAL
from tessera.lite.ordered_log import OrderedLog
from tessera.queue import waitable
from tessera.queue.models import Claim, ListEvents
from tessera.queue.task_traces import of_tasks
from tessera.service import answers, tracing
from tessera.service.answers import Answer, Send
from tessera.service.blob_routes import BlobRoutes
from tessera.service.body_limits import refuse_many_parts
from tessera.service.builtin_routes import METRICS, OPEN_PATHS
from tessera.service.cors import Cors
from tessera.service.edge_secret import Edge
from tessera.service.event_followers import Followers
from tessera.service.fast_path import FastPath
from tessera.service.key_cache import NOBODY, Keys, secret_of
from tessera.service.mcp import ALLOW, PATHS, Mcp
from tessera.service.metrics import GONE, OK, Metrics
from tessera.service.notifier import LOG, Notifier
from tessera.service.pages.routes import Pages
from tessera.service.prometheus import Beside, PrometheusExporter
from tessera.service.public_documents import Documents, only_reads
from tessera.service.request import Request
from tessera.service.request_log import RequestLog
from tessera.service.request_parsing import (
    Bodies,
    Gone,
    Receive,
    Scope,
    ask_of_body,
    ask_of_strings,
    query_fields,
    refuse_key_in_query,
    refuse_own_key,
)
from tessera.service.response_headers import ResponseHeaders
from tessera.service.routes import BATCHES, Routes, Target
from tessera.service.waiting import Waits
from tessera.storage.operations_on_loop import carry_out_on_loop
from tessera.storage.port import EngineOnLoop, News
from tessera.surface import SURFACE


class Service:
    """The service on one engine. Call everything from the loop's thread."""

    def __init__(
        self,
        engine: EngineOnLoop,
        settings: Settings,
        runtime: Runtime,
        requests: RequestLog,
        beside: Iterable[Beside] = (),
        spans: Any = None,
        ordered: OrderedLog = LOCAL,
    ) -> None:
        self._spans = spans
        self._ordered = ordered
        self._engine = engine
        self._runtime = runtime
        self._edge = Edge(settings.edge_secret)
        self._routes = Routes(SURFACE.values())
        self._keys = Keys(engine, runtime)
        self._cors = Cors(settings.cors_origins)
        self._documents = Documents(engine, self._cors)
        self._bodies = Bodies()
        self._raw = BlobRoutes(engine, self._bodies)
        self._pages = Pages(engine, self._keys, self._bodies, settings, runtime)
        self._notifier = Notifier()
        self._followers = Followers(engine, self._notifier)
        self._metrics = Metrics()
        self._replies = ResponseHeaders(runtime, self._cors, self._metrics, requests, spans)
        self._waits = Waits(engine, settings, runtime, self._notifier, self._metrics, ordered)
        self.exposition = PrometheusExporter(
            engine, self._metrics, self._waits.gate, lambda: self._followers.number, beside
        )
        self._mcp = Mcp(
            self._routes, settings, self._holder, self._body, self._carry_out, self._metrics.came, spans
        )
        self._batches = asyncio.Semaphore(BATCHES_AT_ONCE)
        # A trace is of a task of the loop, so a service that traces has the ordinary way alone.
        self.fast_path = (
            None
            if spans is not None
            else FastPath(
                engine,
                self._routes,
                self._keys,
                self._edge,
                self._waits,
                self._replies,
                self._metrics,
                runtime,
            )
        )
        self.refuse_unheard = self._replies.refuse_unheard
        engine.watch(self._tell)

    def stop(self) -> None:
        """Claim nothing any more, and let go of whoever waits. All else is still answered."""
        self._replies.stopping = True
        self._waits.stop()
        self._followers.stop()
        self._notifier.ring_all()

    def listening(self) -> AbstractContextManager[asyncio.Event]:
        """An event that is set whenever the log has new lines."""
        return self._notifier.listening(LOG)

    async def sample(self) -> None:
        """Note for the board how much has been done by now."""
        await self._pages.sample()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        if scope["type"] != "http":
            raise ValueError(f"the service speaks HTTP, not {scope['type']}")
        request = Request.of(scope, receive, send)
        if self._spans is None or not tracing.is_traced(request.path):
            await self._serve(request)
        else:
            with self._spans.request(tracing.traceparent_of(request.headers)):
                await self._serve(request)

    async def _serve(self, request: Request) -> None:
        self._replies.begin(request)
        outcome = OK
        try:
            answer = await self._answer(request)
        except Gone:
            answer, outcome = None, GONE
        except Exception as error:
            answer = self._replies.failed(request, error)
        if answer is not None:
            await answer.send(request.send, self._replies.headers(request), request.words)
        self._replies.note(request, answer, outcome)

    async def _answer(self, request: Request) -> Answer | None:
        """The answer, or None if it has been sent or there is nobody to send it to."""
        path = request.path
        if path not in OPEN_PATHS:
            self._edge.refuse(request)
        if path in self._documents:
            request.route = path
            return await self._documents.answer(path, request)
        if path == METRICS:
            request.route = METRICS
            return await self._figures(request)
        if path in PATHS:
            request.route = PATHS[path]
            if request.method == "OPTIONS":
                return self._cors.preflight(ALLOW)
            return await self._mcp.post(request)
        found = self._routes.find(path)
        if found is None:
            if (page := self._pages.find(path)) is not None:
                request.route = page[0].template
                return await self._pages.answer(request, *page, self._edge.address(request))
            refuse_key_in_query(request.query)
            raise NotFound("there is nothing at this path: /docs lists all that there are")
        route, named = found
        request.route = route.template
        if request.method == "OPTIONS":
            return self._cors.preflight(route.allow)
        if route.target(request.method, {}) is None:
            raise MethodNotAllowed(allow=route.allow)
        refuse_key_in_query(request.query)
        fields = query_fields(request.query)
        target = route.target(request.method, fields)
        assert target is not None
        request.verb = target.row.name
        caller = request.caller = await self._caller(request, target)
        if target.row.body == "bytes":
            ask = ask_of_strings(target.row, named, fields, request.headers)
            return await self._raw.put(target, caller, ask, request.headers, request.receive)
        if target.row.answer_body == "bytes":
            return await self._raw.get(route, target, caller, (named, fields), request)
        ask = await self._ask(request, target, named, fields)
        return await self._run(request, target, caller, ask)

    async def _figures(self, request: Request) -> Answer:
        """The figures of the service and its store, for an admin's key."""
        if (answer := only_reads(request, self._cors)) is not None:
            return answer
        caller = request.caller = await self._holder(request)
        grants.is_admin(caller)
        accept = (request.headers.last(b"accept") or b"").decode("latin-1")
        return answers.text(*await self.exposition.page(caller, accept))

    async def _caller(self, request: Request, target: Target) -> Caller:
        return NOBODY if target.row.needs == "nothing" else await self._holder(request)

    async def _holder(self, request: Request) -> Caller:
        secret = secret_of(request.headers)
        return await self._keys.caller(secret, self._edge.address(request))

    async def _ask(
        self, request: Request, target: Target, named: dict[str, str], fields: dict[str, str]
    ) -> Model:
        row = target.row
        if row.reads:
            return ask_of_strings(row, named, fields, request.headers)
        body = await self._body(request)
        return ask_of_body(row, named, fields, request.headers, body)

    async def _body(self, request: Request) -> bytes:
        whole = request.words is not None and not request.words.unread()
        body = await self._bodies.read(request.headers, request.receive, whole=whole)
        refuse_own_key(request.headers, body)
        refuse_many_parts(body)
        return body

    async def _run(self, request: Request, target: Target, caller: Caller, ask: Model) -> Answer | None:
        if isinstance(ask, ListEvents) and ask.follow and request.method == "GET":
            await self._followers.follow(request, target, caller, ask, self._replies.headers(request))
            return None
        headers = request.headers
        trace = tracing.traceparent_of(headers) if self._spans is None else self._spans.here()
        ask = of_tasks(ask, trace)
        answer = await self._carry_out(target, caller, ask, request.receive, request.gone)
        return answers.answered(target.row, answer)

    async def _carry_out(
        self, target: Target, caller: Caller, ask: Model, receive: Receive, gone: Callable[[], bool]
    ) -> Any:
        """A verb's answer, by whichever door it was asked for."""
        answer = await self._carried_out(target, caller, ask, receive, gone)
        if self._spans is not None:
            await tracing.tell(self._spans, self._engine, target, ask, answer)
        return answer

    async def _carried_out(
        self, target: Target, caller: Caller, ask: Model, receive: Receive, gone: Callable[[], bool]
    ) -> Any:
        if isinstance(ask, Claim):
            return await self._waits.claim(target, caller, ask, receive, gone)
        if isinstance(ask, models.ClaimNext | models.ClaimTask):
            return await self._waits.win(target, caller, ask, gone)
        since_us = self._runtime.elapsed_us()
        try:
            if target.row.takes_steps:
                return await carry_out_on_loop(target.row.verb(ask, self._ordered), self._engine, caller)
            if target.row.reads:
                return await self._waits.look(target, caller, ask, receive)
            if isinstance(ask, BATCHES):
                async with self._batches:
                    return await self._engine.submit(target.run, caller, ask)
            return await self._engine.submit(target.run, caller, ask)
        finally:
            if not waitable.seconds(ask):  # whoever waits for something to come is not kept by the engine
                self._metrics.took(target.row.name, self._runtime.elapsed_us() - since_us)

    def _tell(self, news: News) -> None:
        if news.foreign or any(type_ == "key_revoked" for type_, _ in news.events):
            self._keys.forget()
        self._waits.tell(news)
        self._notifier.tell(news)
