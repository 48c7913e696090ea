"""The response class for Starlette and FastAPI. Importing this module imports Starlette."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable

from starlette.responses import StreamingResponse
from starlette.types import Receive, Scope, Send


class DeferredResponse(StreamingResponse):
    """A response that gets its status and headers in a thread, so that an async view does not block."""

    def __init__(self, start: Callable[[], tuple[int, dict[str, str]]], body: AsyncIterator[bytes]) -> None:
        super().__init__(body)
        self._start = start

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Send the response. Headers that the view has set take precedence."""
        self.status_code, headers = await asyncio.to_thread(self._start)
        self.headers.update(headers | {name: self.headers[name] for name in headers if name in self.headers})
        await super().__call__(scope, receive, send)
