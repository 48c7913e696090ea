"""Let a stopping worker withdraw a claim whose response it will no longer read.

Closing the connection is not enough. The service may lease a task before it notices the disconnect, and that
task would be stuck until its lease expired.

The worker therefore sends a second claim, with the same idempotency key and `kinds=[]`. The service treats
this as a withdrawal: it stops the first claim and returns any leases that the first claim obtained. The
worker then releases those leases.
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
    """A claim that may still lease a task."""

    def __init__(self) -> None:
        self._is_withdrawn = False
        self._attempting = asyncio.Lock()

    async def attempt(self, lease_tasks: Callable[[], Awaitable[Any]]) -> Any:
        """Await `lease_tasks` and return its result. Raise `WithdrawnError` if the claim was withdrawn."""
        async with self._attempting:
            if self._is_withdrawn:
                raise WithdrawnError
            return await lease_tasks()

    async def withdraw(self) -> None:
        """Prevent further attempts, and wait for the one in progress to finish."""
        self._is_withdrawn = True
        async with self._attempting:
            pass


class OpenClaims:
    """The claims that may still lease a task, by API key and idempotency key."""

    def __init__(self) -> None:
        # Weak, because an attempt can outlive the request that started it.
        self._by_key = WeakValueDictionary[tuple[str | None, str], OpenClaim]()

    async def open(self, caller: Caller, params: Claim) -> OpenClaim:
        """Register a claim request. If its `kinds` is empty, first withdraw the claim that it repeats."""
        if params.idempotency_key is None:
            return OpenClaim()
        key = caller.key_id, params.idempotency_key
        if params.kinds != []:
            return self._by_key.setdefault(key, OpenClaim())
        if (earlier := self._by_key.get(key)) is not None:
            await earlier.withdraw()
            self._by_key.pop(key, None)
        return OpenClaim()


def is_wait_or_withdrawal(params: object) -> bool:
    """Return True for a claim that long polls or withdraws another claim. The fast path handles neither."""
    return isinstance(params, Claim) and (params.wait_seconds > 0 or params.kinds == [])
