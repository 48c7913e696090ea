"""A client that fails over between several nodes."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import TypeVar

import tessera
from tessera.core.errors import RateLimited, TesseraError, Unavailable
from tessera.library import Tessera

TIMEOUT_SECONDS = 90  # give up if no node responds for this long
PAUSE_SECONDS = 0.05

Result = TypeVar("Answer")


class FailoverClient:
    """A client for each node, all with the same API key. Not thread-safe."""

    def __init__(self, urls: Sequence[str], key: str | None = None, first: int = 0) -> None:
        self._clients = [tessera.Client(url, key, retries=0) for url in urls]
        self._at = first % len(urls)

    def call(self, action: Callable[[Tessera], Result], idempotent: bool = True) -> Result:
        """Run an action, moving to the next node after `Unavailable` or `RateLimited`.

        An action that may already have taken effect is retried only if it is `idempotent`. Otherwise the
        error is raised with `definite` set to False.
        """
        end = time.monotonic() + TIMEOUT_SECONDS
        attempts = 0
        while True:
            try:
                return action(self._clients[self._at])
            except (Unavailable, RateLimited) as error:
                if not (error.definite or idempotent) or time.monotonic() > end:
                    raise
            self._at = (self._at + 1) % len(self._clients)
            attempts += 1
            if attempts % len(self._clients) == 0:
                time.sleep(PAUSE_SECONDS)

    def close(self) -> None:
        """Close all connections."""
        for client in self._clients:
            client.close()


def outcome_is_unknown(error: TesseraError) -> bool:
    """Return True if the failed request may have taken effect."""
    return isinstance(error, Unavailable | RateLimited) and not error.definite
