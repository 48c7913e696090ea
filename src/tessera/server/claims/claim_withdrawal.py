"""Let a stopping worker withdraw a claim whose response it will no longer read.

Closing the connection is not enough. The service may lease a task before it notices the disconnect, and that
task would be stuck until its lease expired.

The worker therefore sends a second claim, with the same idempotency key and `kinds=[]`. The service treats
this as a withdrawal and stops the first claim. If the first claim has already leased tasks, the response
lists those leases, so that the worker can release them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any
from weakref import WeakValueDictionary

from tessera.access.grants import Caller
from tessera.queue.models import Claim


class WithdrawnError(Exception):
    """The client has withdrawn this claim."""


class OpenClaim:
    """A pending request for tasks, which the worker that sent it can still withdraw (cancel)."""

    def __init__(self) -> None:
        self._is_withdrawn = False
        self._attempting = asyncio.Lock()

    async def attempt(self, lease_tasks: Callable[[], Awaitable[Any]]) -> Any:
        """Await `lease_tasks` and return its result.

        Raises:
            WithdrawnError: The worker has already cancelled this request for tasks.
        """
        async with self._attempting:
            if self._is_withdrawn:
                raise WithdrawnError
            return await lease_tasks()

    async def withdraw(self) -> None:
        """Stop this claim from leasing tasks. If it is leasing some right now, wait for that to finish."""
        self._is_withdrawn = True
        async with self._attempting:
            pass


class OpenClaims:
    """The pending claim requests, indexed by API key and idempotency key."""

    def __init__(self) -> None:
        # Weak, because an attempt can outlive the request that started it.
        self._by_key = WeakValueDictionary[tuple[str | None, str], OpenClaim]()

    async def open(self, caller: Caller, params: Claim) -> OpenClaim:
        """Register a claim request, so that the worker can withdraw it later.

        By convention, a request with `kinds=[]` is a withdrawal. It cancels the earlier request that has the
        same idempotency key.
        """
        if params.idempotency_key is None:
            return OpenClaim()
        key = caller.key_id, params.idempotency_key
        if params.kinds != []:
            return self._by_key.setdefault(key, OpenClaim())
        earlier = self._by_key.get(key)
        if earlier is not None:
            await earlier.withdraw()
            self._by_key.pop(key, None)
        return OpenClaim()
