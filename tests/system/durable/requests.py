"""Observe the requests that a worker sends to its store."""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from tessera.client.asynchronous import AsyncHttpTransport
from tessera.client.synchronous import HttpTransport
from tessera.opening import LocalTransport
from tessera.worker.store_access import LoopTransport


def watch_requests(around: Callable[[str], AbstractContextManager[Any]], patch: Any = setattr) -> None:
    """Send each request inside `around(operation)`, from the event loop and from a task's thread."""

    def in_thread(call: Any) -> Any:
        def watched(self: Any, operation: str, *request: Any) -> Any:
            is_passed_on = threading.current_thread().name.startswith("tessera-worker-store")  # by the loop
            with nullcontext() if is_passed_on else around(operation):
                return call(self, operation, *request)

        return watched

    def on_loop(call: Any) -> Any:
        async def watched(self: Any, operation: str, *request: Any) -> Any:
            with around(operation):
                return await call(self, operation, *request)

        return watched

    for transport in (LocalTransport, HttpTransport):
        patch(transport, "call", in_thread(transport.call))
    for transport in (LoopTransport, AsyncHttpTransport):
        patch(transport, "call", on_loop(transport.call))
