"""The fast path: a request that has arrived whole, for a verb that is one transaction, goes from its bytes
to the bytes of its answer by calls alone. Most of what a swarm asks is of that kind, claims, heartbeats and
submits, and a task of the loop, its futures and the scope of ASGI cost more than such a verb.

Whatever is not as it should be, a wrong key, a body that is none, a claim that waits, takes the ordinary way
(`service.py`) from its beginning, which says what is wrong.

Why: docs/decisions/service.md#small-requests-take-a-fast-path
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any, Final

from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import TesseraError
from tessera.core.models import Model
from tessera.queue.models import Claim, ClaimBatch, Empty
from tessera.queue.task_traces import of_tasks
from tessera.service import answers, tracing
from tessera.service.admission import Turn
from tessera.service.answers import FastWords, Pairs
from tessera.service.edge_secret import Edge
from tessera.service.key_cache import Keys, secret_of
from tessera.service.metrics import GONE, Metrics
from tessera.service.request import Request
from tessera.service.request_parsing import Headers, ask_of_body, refuse_own_key, refuse_unread
from tessera.service.response_headers import ResponseHeaders
from tessera.service.responses import plain_head
from tessera.service.routes import BATCHES, Routes, Target
from tessera.service.waiting import Waits
from tessera.storage.port import EngineOnLoop

EXPRESS_BODY_BYTES_MAX: Final = 65_536


class FastPath:
    """The fast path of one service."""

    def __init__(
        self,
        engine: EngineOnLoop,
        routes: Routes,
        keys: Keys,
        edge: Edge,
        waits: Waits,
        replies: ResponseHeaders,
        metrics: Metrics,
        runtime: Runtime,
    ) -> None:
        self.call = engine.call
        self.soon = asyncio.get_running_loop().call_soon
        self.waits = waits
        self.replies = replies
        self.metrics = metrics
        self.elapsed_us = runtime.elapsed_us
        self.keys = keys
        self._edge = edge
        self._targets = {
            route.template.encode(): target
            for route in routes
            if "{" not in route.template
            and (target := route.target("POST", {})) is not None
            and _is_one_transaction(target)
        }

    @property
    def paths(self) -> Iterable[bytes]:
        """Where requests may come that can go this way."""
        return self._targets.keys()

    def passage(self, path: bytes, pairs: Pairs, client: Any) -> FastRequest | None:
        """How a POST goes this way, by its headers; None if it does not."""
        request = FastRequest(self, self._targets[path], Headers(pairs), client)
        headers = request.headers
        try:
            self._edge.refuse(request)
            request.caller = self.keys.known(secret_of(headers))
            refuse_unread(headers, EXPRESS_BODY_BYTES_MAX)
        except TesseraError:
            return None
        if request.caller is None or headers.last(b"content-length") is None:  # whose body is in chunks
            return None
        return request


def _is_one_transaction(target: Target) -> bool:
    row = target.row
    return not (
        row.reads
        or row.takes_steps
        or row.body == "bytes"
        or row.needs == "nothing"
        or issubclass(row.ask, BATCHES)
    )


class FastRequest(Request):
    """One request on its way."""

    __slots__ = ("_fast_path", "_turn", "ask", "target")

    ask: Model
    words: FastWords

    def __init__(self, fast_path: FastPath, target: Target, headers: Headers, client: Any) -> None:
        self._fast_path = fast_path
        self.target = target
        self.headers = headers
        self.client = client
        self.method = "POST"
        self.path = self.route = target.template
        self.verb = target.name

    def heard(self, body: bytes) -> bool:
        """Whether the request goes this way, now that its body is there."""
        headers = self.headers
        try:
            refuse_own_key(headers, body)
            ask = ask_of_body(self.target.row, {}, {}, headers, body)
        except TesseraError:
            return False
        self.ask = of_tasks(ask, tracing.traceparent_of(headers))
        return not (isinstance(ask, Claim) and ask.wait_seconds)

    def go(self, words: FastWords) -> None:
        """Take it; the answer goes out by the words."""
        fast_path = self._fast_path
        self.words = words
        fast_path.replies.begin(self)
        if isinstance(self.ask, Claim):
            self._to_the_gate(self.ask)
        else:
            fast_path.call(self._ran, self.target.run, self.caller, self.ask)

    def _ran(self, outcome: Any) -> None:
        fast_path = self._fast_path
        fast_path.metrics.took(self.target.name, fast_path.elapsed_us() - self.started_us)
        self._reply(outcome)

    def _to_the_gate(self, ask: Claim) -> None:
        assert self.caller is not None
        gate, key_id = self._fast_path.waits.gate, self.caller.key_id
        try:
            gate.count(key_id)
        except TesseraError as refusal:
            self._reply(refusal)
        else:
            gate.ask(self._enter, key_id, ask.limit if isinstance(ask, ClaimBatch) else 1)

    def _enter(self, turn: Turn | TesseraError) -> None:
        if isinstance(turn, TesseraError):
            self._reply(turn)
            return
        if self.words.is_closing():
            self._fast_path.waits.gate.leave(turn, got=False)
            self._gone()
            return
        self._turn = turn
        self._fast_path.call(self._claimed, self.target.run, self.caller, self.ask)

    def _claimed(self, outcome: Any) -> None:
        fast_path = self._fast_path
        took_us = fast_path.waits.gate.leave(self._turn, got=not isinstance(outcome, Empty | Exception))
        fast_path.metrics.took(self.target.name, took_us)
        fast_path.soon(self._hand_over, outcome)  # until then the loop hears who has hung up

    def _hand_over(self, outcome: Any) -> None:
        if self.words.is_closing():
            assert self.caller is not None
            assert isinstance(self.ask, Claim)
            self._fast_path.waits.give_back(self.caller, self.ask, outcome)
            self._gone()
        else:
            self._reply(outcome)

    def _reply(self, outcome: Any) -> None:
        replies = self._fast_path.replies
        try:
            if isinstance(outcome, BaseException):
                answer = replies.failed(self, outcome)
            else:
                answer = answers.answered(self.target.row, outcome)
        except Exception as error:  # nobody stands above to say so
            answer = replies.failed(self, error)
        if answer.headers is answers.PLAIN and replies.are_plain:
            head = plain_head(answer.status) % (self.id.encode(), replies.today(), len(answer.body))
            self.words.send(head + answer.body)
        else:
            answer.reply(replies.headers(self), self.words)
        replies.note(self, answer)

    def _gone(self) -> None:
        self._fast_path.replies.note(self, None, GONE)
