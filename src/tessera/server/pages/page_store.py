"""Let a page run code that is written for the Python API, with the signed-in user's permissions."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, TypeVar, cast

from tessera import models
from tessera.api.operations import SURFACE
from tessera.api.tessera import Door, Tessera
from tessera.server.pages.page_request import PageActions, PageRequest

T = TypeVar("T")


async def with_store(actions: PageActions, request: PageRequest, action: Callable[[Tessera, str], T]) -> T:
    """Call `action` in a thread, with a store and the user's name. Operations run on the event loop."""
    loop = asyncio.get_running_loop()

    def call(verb: str, ask: bytes, body: object = b"") -> Any:
        row = SURFACE[verb]
        run = actions.read if row.reads else actions.write
        return asyncio.run_coroutine_threadsafe(
            run(request, verb, models.decode(ask, row.request)), loop
        ).result()

    name = (request.session.key_name if request.session else None) or "a user of the web UI"
    return await asyncio.to_thread(action, Tessera(cast(Door, SimpleNamespace(call=call))), name)
